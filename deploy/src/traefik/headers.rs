//! Gives a route the effect of the middleware `headers`.

use std::collections::BTreeMap;

use super::draft::{DraftRoute, mapping, text, texts};
use super::labels::LabelGroup;
use super::setting::{NO_EQUIVALENT, Remark, TraefikSetting, is_among};
use crate::node::YamlValue;

/// Switches, each with the header of answers that it sets.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("framedeny", "x-frame-options", "DENY"),
];
/// Options with the value of a header of answers. They win over the switches.
const VALUES: [(&str, &str); 8] = [
    ("contentsecuritypolicy", "content-security-policy"),
    (
        "contentsecuritypolicyreportonly",
        "content-security-policy-report-only",
    ),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("customframeoptionsvalue", "x-frame-options"),
    ("featurepolicy", "feature-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("publickey", "public-key-pins"),
    ("referrerpolicy", "referrer-policy"),
];
/// The options of CORS, of HSTS and of the redirect to HTTPS, which are read together.
const JOINT: &str = "accesscontrolallowcredentials accesscontrolallowheaders accesscontrolallowmethods accesscontrolalloworigin
    accesscontrolalloworiginlist accesscontrolexposeheaders accesscontrolmaxage addvaryheader forcestsheader hostsproxyheaders
    sslforcehost sslproxyheaders sslredirect ssltemporaryredirect stsincludesubdomains stspreload stsseconds";
const HSTS_HEADER: &str = "strict-transport-security";

/// Applies the middleware, and returns whether it sends clients of plain HTTP to HTTPS.
pub(super) fn apply(group: &LabelGroup<'_>, route: &mut DraftRoute) -> Result<bool, Remark> {
    let mut response: BTreeMap<String, String> = BTreeMap::new();
    for (option, label) in &group.options {
        let option = option.strip_prefix("headers.").unwrap_or_default();
        let (option, name) = option.split_once('.').unwrap_or((option, ""));
        if let Some(&(_, header, value)) = SWITCHES.iter().find(|row| row.0 == option) {
            if label.is_true()? {
                response
                    .entry(header.to_owned())
                    .or_insert_with(|| value.to_owned());
            }
            continue;
        }
        if let Some(&(_, header)) = VALUES.iter().find(|row| row.0 == option) {
            response.extend(
                custom(header, label)?
                    .into_iter()
                    .filter(|(_, value)| !value.is_empty()),
            );
            continue;
        }
        match option {
            "customrequestheaders" => route.tasks.request_headers.extend(custom(name, label)?),
            "customresponseheaders" => response.extend(custom(name, label)?),
            "sslhost" if !group.is_true("headers.sslforcehost")? => {}
            "sslhost" | "allowedhosts" if label.list().contains(&route.host) => {}
            "sslhost" | "allowedhosts" => {
                return label.fail(format!(
                    "keeps clients from {}: remove that host from the rule",
                    route.host
                ));
            }
            "isdevelopment" if !label.is_true()? => {}
            _ if is_among(option, JOINT) => {}
            _ => return label.fail(NO_EQUIVALENT),
        }
    }
    // An answer passes the first middleware last.
    let age = group
        .options
        .get("headers.stsseconds")
        .filter(|age| age.value != "0");
    if let Some(age) = age.filter(|_| !route.response_headers.contains_key(HSTS_HEADER)) {
        let hsts = mapping([
            ("max_age", text(&age.duration())),
            (
                "include_subdomains",
                YamlValue::Bool(group.is_true("headers.stsincludesubdomains")?),
            ),
            ("preload", YamlValue::Bool(group.is_true("headers.stspreload")?)),
        ]);
        route.keys.entry("hsts").or_insert(hsts);
    }
    if route.keys.contains_key("hsts") {
        response.remove(HSTS_HEADER);
    }
    response.append(&mut route.response_headers);
    route.response_headers = response;
    if let Some(cors) = cors(group)? {
        route.keys.entry("cors").or_insert(cors);
    }
    Ok(group.is_true("headers.sslredirect")? || group.is_true("headers.ssltemporaryredirect")?)
}

/// The header with this name. Without a name, the value is a list of Traefik 1: `A:b||C:d`.
fn custom(name: &str, label: &TraefikSetting) -> Result<Vec<(String, String)>, Remark> {
    let pairs: Option<Vec<(&str, &str)>> = match name {
        "" => label
            .value
            .split_terminator("||")
            .map(|pair| pair.split_once(':'))
            .collect(),
        _ => Some(vec![(name, label.value.as_str())]),
    };
    let mut all = Vec::new();
    for (name, value) in pairs.ok_or_else(|| label.remark("needs the name of a header"))? {
        let name = name.trim().to_ascii_lowercase();
        // The proxy passes WebSocket on without these.
        if value.is_empty() || !is_among(&name, "connection upgrade") {
            all.push((name, value.trim().replace('\n', " ")));
        }
    }
    Ok(all)
}

fn cors(group: &LabelGroup<'_>) -> Result<Option<YamlValue>, Remark> {
    let get = |option: &str| group.options.get(&format!("headers.accesscontrol{option}"));
    let list = |option: &str, default: &str| -> Vec<String> {
        let given = get(option)
            .map(TraefikSetting::list)
            .filter(|all| !all.is_empty());
        given.unwrap_or_else(|| default.split_whitespace().map(str::to_owned).collect())
    };
    let origins = [list("alloworiginlist", ""), list("alloworigin", "")].concat();
    if origins.is_empty() {
        return Ok(None);
    }
    // Browsers send no credentials to the origin `*`.
    let credentials =
        group.is_true("headers.accesscontrolallowcredentials")? && origins.iter().all(|origin| origin != "*");
    Ok(Some(mapping([
        ("origins", texts(&origins)),
        // Without a list, a route allows all, and Traefik only those that need no permission.
        ("methods", texts(&list("allowmethods", "GET HEAD POST"))),
        ("headers", texts(&list("allowheaders", "Accept"))),
        ("expose", texts(&list("exposeheaders", ""))),
        ("credentials", YamlValue::Bool(credentials)),
        (
            "max_age",
            get("maxage").map_or(YamlValue::Null, |age| text(&age.duration())),
        ),
    ])))
}
