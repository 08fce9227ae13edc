//! Recognises the regular expressions whose effect a route can have. Each function returns `None` for all others.

/// Most alternatives of a pattern. Each becomes a route.
const ALTERNATIVES_MAX: usize = 64;

/// Any label of a host name, as the guides for Authentik write it.
const DNS_LABEL: &str = "[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?";

/// A pattern without its anchors, and without the escapes of characters that are usual in URLs.
fn bare(regex: &str) -> String {
    let inner = regex.trim_start_matches('^').trim_end_matches('$');
    inner
        .replace(r"\\", r"\")
        .replace(r"\.", ".")
        .replace(r"\/", "/")
        .replace(r"\-", "-")
}

/// A replacement whose groups have the form `$1`. Files whose variables are not filled in have `$$`.
fn plain_groups(replacement: &str) -> String {
    replacement
        .replace("$$", "$")
        .replace("${1}", "$1")
        .replace("${2}", "$2")
}

fn is_literal(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "./-_~".contains(c))
}

fn after_scheme(regex: &str) -> Option<&str> {
    regex.strip_prefix("https?://").or(regex.strip_prefix("https://"))
}

/// The texts of a pattern with at most one group of alternatives, such as `/(card|cal)dav`.
pub(super) fn literals(regex: &str) -> Option<Vec<String>> {
    let regex = bare(regex);
    let (before, rest) = regex.split_once('(').unwrap_or((regex.as_str(), ")"));
    let (group, after) = rest.trim_start_matches("?:").split_once(')')?;
    let parts = group.split('|').take(ALTERNATIVES_MAX + 1);
    let all: Vec<String> = parts.map(|part| format!("{before}{part}{after}")).collect();
    (all.len() <= ALTERNATIVES_MAX && all.iter().all(|text| !text.is_empty() && is_literal(text)))
        .then_some(all)
}

/// The hosts of routes for `HostRegexp`. A wildcard must not match more names than the pattern.
pub(super) fn hosts(regex: &str) -> Option<Vec<String>> {
    let mut regex = bare(regex).replace(DNS_LABEL, "[^.]+");
    // Traefik 1 and 2 write `{NAME:PATTERN}`, or `{NAME}` for one label.
    if let Some((inner, rest)) = regex.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        regex = format!(
            "{}{rest}",
            inner.split_once(':').map_or("[^.]+", |(_, pattern)| pattern)
        );
    }
    let Some((class, rest)) = regex.split_once(['+', '*']) else {
        return literals(&regex);
    };
    let (class, rest) = class
        .strip_prefix('(')
        .zip(rest.strip_prefix(')'))
        .unwrap_or((class, rest));
    let has_all = class.contains("a-z") && class.contains("0-9");
    let others = class
        .replace("a-z", "")
        .replace("A-Z", "")
        .replace("0-9", "")
        .replace(['_', '.'], "");
    let is_label = matches!(class, "." | "[^.]") || (has_all && others == "[-]");
    let is_wildcard = is_label && rest.starts_with('.') && is_literal(rest);
    (is_wildcard || (class, rest) == (".", "")).then(|| vec![format!("*{rest}")])
}

/// Whether Traefik 3 matches further names with a pattern that [`hosts`] accepts, apart from further labels below a wildcard.
pub(super) fn matches_further_hosts(regex: &str) -> bool {
    let (has_start, rest) = match regex.split_once(['+', '*']) {
        Some((_, rest)) => (true, rest.trim_start_matches(')')),
        None => (regex.starts_with('^'), regex),
    };
    let is_exact = has_start && rest.ends_with('$') && !rest.replace(r"\.", "").contains('.');
    !(is_exact || rest.is_empty() || regex.starts_with('{'))
}

/// Whether the wildcard of a pattern that [`hosts`] accepts also matches a dot.
pub(super) fn spans_labels(regex: &str) -> bool {
    let class = regex.split_once(['+', '*']).unwrap_or_default().0;
    class.contains('.') && !class.contains("[^")
}

/// Whether a redirect leads only the requests of plain HTTP to HTTPS.
pub(super) fn redirects_to_https(regex: &str, replacement: &str) -> bool {
    bare(regex).starts_with("http://") && !regex.contains('|') && replacement.starts_with("https://")
}

/// The host at which the clients of `host` arrive, for the usual ways to write a redirect between hosts.
pub(super) fn redirected_host(host: &str, regex: &str, replacement: &str) -> Option<String> {
    let (regex, replacement) = (bare(regex), plain_groups(replacement));
    let from = after_scheme(&regex)?;
    let from = from.strip_suffix("(.*)").or(from.strip_suffix("(.+)"))?;
    let has_open_end = !from.ends_with('/');
    let group = if from.starts_with("(www.)?") { "$2" } else { "$1" };
    let to = replacement.strip_prefix("https://")?.strip_suffix(group)?;
    let (from, to) = from
        .strip_suffix('/')
        .zip(to.strip_suffix('/'))
        .unwrap_or((from, to));
    let short = host.strip_prefix("www.").unwrap_or(host);
    let (from, compared) = match (
        from.strip_prefix("(?:www.)?").or(from.strip_prefix("(www.)?")),
        to,
    ) {
        (None, "") if from == "www." => return Some(short.to_owned()),
        (Some(""), "" | "www.") => return Some(format!("{to}{short}")),
        (Some(rest), _) => (rest, short),
        (None, _) => (from, host),
    };
    let is_name = |text: &str| text.contains('.') && !text.contains('/') && is_literal(text);
    let target = if from.eq_ignore_ascii_case(compared) {
        to
    } else if has_open_end && compared.to_ascii_lowercase().starts_with(from) {
        return None;
    } else {
        host
    };
    (is_name(from) && is_name(to)).then(|| target.to_owned())
}

/// The single paths of `host` that a pattern redirects, and their target as `HOST/PATH` or as a URL.
pub(super) fn redirected_paths(host: &str, regex: &str, replacement: &str) -> Option<(Vec<String>, String)> {
    let pattern = bare(regex);
    let rest = after_scheme(&pattern).unwrap_or(&pattern);
    let starts = [
        "(https?://[^/]+)",
        "(.*)",
        "(.+)",
        "([^/]+)",
        "([^/]*)",
        "[^/]+",
        host,
        "",
    ];
    let (start, rest) = starts
        .into_iter()
        .find_map(|start| Some((start, rest.strip_prefix(start)?)))?;
    let paths = literals(
        rest.strip_suffix('?')
            .filter(|rest| rest.ends_with('/'))
            .unwrap_or(rest),
    )?;
    // A pattern with an open end may keep clients from further paths.
    let is_single =
        |path: &String| path.starts_with("/.well-known/") || (path.starts_with('/') && regex.ends_with('$'));
    let mut target = plain_groups(replacement);
    if start.starts_with('(') {
        target = target.replacen("$1", host, 1);
    }
    if target.starts_with('/') {
        target.insert_str(0, host);
    }
    // A route keeps the path of the request if its target has none.
    let (_, path) = target
        .split_once("://")
        .map_or(target.as_str(), |(_, rest)| rest)
        .split_once('/')?;
    let is_fixed = !path.is_empty() && !target.contains('$');
    // Such a start also matches below any folder. Discovery and an added slash protect nothing there.
    let spans_folders = matches!(start, "(.*)" | "(.+)" | "");
    let is_harmless =
        |path: &String| path.starts_with("/.well-known/") || target.ends_with(&format!("{host}{path}/"));
    let is_whole = !spans_folders || paths.iter().all(is_harmless);
    (is_fixed && is_whole && paths.iter().all(is_single)).then_some((paths, target))
}

/// The paths at or below `/.well-known` that a pattern leads to themselves behind a prefix, and that prefix, as Nextcloud's `/index.php`.
pub(super) fn prefixed_discovery(
    host: &str,
    regex: &str,
    replacement: &str,
) -> Option<(Vec<String>, String)> {
    const FOLDER: &str = "/.well-known";
    let (pattern, target) = (bare(regex), plain_groups(replacement));
    let (start, rest) = after_scheme(&pattern).unwrap_or(&pattern).split_once(FOLDER)?;
    let (origin, captures_folder) = start
        .strip_suffix('(')
        .map_or((start, false), |origin| (origin, true));
    let (own, group) = match origin {
        "(.*)" | "(.+)" | "([^/]+)" | "([^/]*)" => ("$1", "$2"),
        _ if origin.is_empty() || origin == host => (host, "$1"),
        _ => return None,
    };
    let (below, kept) = if captures_folder {
        (rest.strip_suffix(')')?, group.to_owned())
    } else {
        let (before, _) = rest
            .split_once('(')
            .filter(|(_, inner)| inner.ends_with(')') && !inner.starts_with('?'))?;
        (rest, format!("{FOLDER}{before}{group}"))
    };
    let path = target.strip_prefix(&format!("https://{own}")).unwrap_or(&target);
    let prefix = path.strip_suffix(&kept)?;
    let paths = match below.trim_matches(['/', '(', ')']) {
        ".*" | ".+" | "[^#]*" => vec![FOLDER.to_owned()],
        _ => literals(&format!("{FOLDER}{below}"))?,
    };
    (prefix.starts_with('/') && !prefix.ends_with('/') && is_literal(prefix))
        .then(|| (paths, prefix.to_owned()))
}

/// The beginning of a path that `replacepathregex` replaces, and its replacement, both without a final slash.
pub(super) fn replaced_prefix(regex: &str, replacement: &str) -> Option<(String, String)> {
    let (pattern, replacement) = (bare(regex).replace("$$", "$"), plain_groups(replacement));
    let ends = [
        ("(/|$)(.*)", "/$2"),
        ("/?(.*)", "/$1"),
        ("/(.*)", "/$1"),
        ("(/.*)?", "$1"),
        ("(/.*)", "$1"),
        ("(.*)", "$1"),
    ];
    ends.into_iter().find_map(|(rest, group)| {
        let (from, to) = (pattern.strip_suffix(rest)?, replacement.strip_suffix(group)?);
        let is_prefix = |text: &str| is_literal(text) && !text.ends_with('/');
        (is_prefix(from) && is_prefix(to)).then(|| (from.to_owned(), to.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirect_of_a_whole_host_is_understood() {
        for (host, regex, replacement, wanted) in [
            (
                "www.a.test",
                r"^https?://www\.(.+)",
                "https://${1}",
                Some("a.test"),
            ),
            ("a.test", r"^https?://www\.(.+)", "https://$${1}", Some("a.test")),
            (
                "a.test",
                r"^https://a\.test/(.*)$",
                "https://b.test/$1",
                Some("b.test"),
            ),
            (
                "c.test",
                r"^https://a\.test/(.*)",
                "https://b.test/$1",
                Some("c.test"),
            ),
            (
                "www.a.test",
                r"^https?://(?:www\.)?a.test(.*)",
                "https://b.test${1}",
                Some("b.test"),
            ),
            ("a.test", r"^https://a\.test/old/(.*)", "https://b.test/$1", None),
            ("a.test", r"^https://a\.test/(.*)", "https://b.test/new/$1", None),
            ("a.test", r"^https://a\.test/(.*)", "https://b.test$1", None),
            ("a.test", r"^https://[a-z]+\.test/(.*)", "https://b.test/$1", None),
            ("a.test", r"^(.*)/admin$", "${1}/admin/", None),
        ] {
            assert_eq!(
                redirected_host(host, regex, replacement).as_deref(),
                wanted,
                "{regex}"
            );
        }
    }

    #[test]
    fn discovery_gets_a_prefix_only_on_its_own_host() {
        for (regex, replacement, wanted) in [
            (
                "https?://([^/]*)(/.well-known[^#]*)",
                "https://${1}/i${2}",
                "/.well-known /i",
            ),
            (
                "https://a.test(/.well-known.*)",
                "https://a.test/i$${1}",
                "/.well-known /i",
            ),
            (r"^(/\.well-known.*)", "/i$1", "/.well-known /i"),
            (
                "https://(.*)/.well-known/(a|b)",
                "https://$1/i/.well-known/$2",
                "/.well-known/a /.well-known/b /i",
            ),
            (
                "https://(.*)/.well-known/(.*)",
                "https://b.test/i/.well-known/$2",
                "",
            ),
            ("https://(.*)/.well-known/(a|b)", "https://$1/dav", ""),
        ] {
            let found = prefixed_discovery("a.test", regex, replacement);
            let found = found.map(|(paths, prefix)| format!("{} {prefix}", paths.join(" ")));
            assert_eq!(found.unwrap_or_default(), wanted, "{regex}");
        }
    }
}
