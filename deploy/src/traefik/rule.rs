//! Reads the rule of a router as a list of hosts with paths.

use super::expression::{RuleExpression, parse, parse_frontend};
use super::pattern;

/// Most hosts with paths of one rule. Each `&&` of two lists multiplies them.
const MATCHES_MAX: usize = 256;

/// One alternative of a rule. An empty part matches all requests.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RuleMatch {
    pub host: String,
    /// Whether the host comes from a pattern with which Traefik 3 also matches other names.
    pub has_further_hosts: bool,
    /// Whether the wildcard of the host stands for several labels in Traefik.
    pub spans_labels: bool,
    /// The prefix as it is written. Traefik compares letters, not segments.
    pub prefix: String,
    /// Whether the prefix is the whole path.
    pub exact: bool,
    /// Whether the rule removes the prefix, as `PathPrefixStrip` of Traefik 1 does.
    pub strips: bool,
    /// The subnets of `ClientIP`.
    pub clients: Vec<String>,
    /// The prefixes of `!PathPrefix`, as they are written.
    pub excluded: Vec<String>,
}

impl RuleMatch {
    /// The path of the route.
    pub(super) fn path(&self) -> &str {
        self.prefix.trim_end_matches('/')
    }
}

/// The versions of the language of rules.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum RuleSyntax {
    V2,
    V3,
}

impl RuleSyntax {
    /// The syntax of a version such as `v3` or `2.11`.
    pub(super) fn of_version(version: &str) -> Option<Self> {
        match version.trim_start_matches('v').split('.').next()? {
            "2" => Some(Self::V2),
            "3" => Some(Self::V3),
            _ => None,
        }
    }

    /// Whether a rule has a call that only the other version understands.
    pub(super) fn rejects(self, expression: &RuleExpression) -> bool {
        match expression {
            RuleExpression::Not(inner) => self.rejects(inner),
            RuleExpression::All(parts) | RuleExpression::Any(parts) => {
                parts.iter().any(|part| self.rejects(part))
            }
            RuleExpression::Call(name, values) => {
                values
                    .iter()
                    .any(|value| match (self, name.to_ascii_lowercase().as_str()) {
                        (Self::V2, "pathregexp") | (Self::V3, "hostheader") => true,
                        (Self::V2, "host" | "hostregexp" | "hostsniregexp") => {
                            !value.contains('{') && value.contains(['^', '\\', '(', '+', '*'])
                        }
                        (Self::V2, _) => false,
                        (Self::V3, _) => values.len() > 1 || value.starts_with('{'),
                    })
            }
        }
    }
}

type Matches = Result<Vec<RuleMatch>, String>;

/// Reads a rule; `is_frontend`: one of Traefik 1. An alternative without a host gets the host `*`.
pub(super) fn rule(text: &str, is_frontend: bool) -> Matches {
    let expression = if is_frontend {
        parse_frontend(text)?
    } else {
        parse(text)?
    };
    let mut all: Vec<RuleMatch> = Vec::new();
    for mut new in alternatives(&expression)? {
        if new.host.is_empty() {
            new.host.push('*');
        }
        let requests = |one: &RuleMatch| RuleMatch {
            clients: Vec::new(),
            ..one.clone()
        };
        match all.iter().position(|old| requests(old) == requests(&new)) {
            Some(i) if all[i].clients.is_empty() || new.clients.is_empty() => all[i].clients.clear(),
            Some(i) => all[i].clients.extend(new.clients),
            None => all.push(new),
        }
    }
    Ok(all)
}

fn alternatives(expression: &RuleExpression) -> Matches {
    let mut all = Vec::new();
    match expression {
        RuleExpression::Call(name, values) => {
            for value in values {
                all.extend(matcher(name, value)?);
                check_number(all.len())?;
            }
        }
        RuleExpression::Any(parts) => {
            for part in parts {
                all.extend(alternatives(part)?);
                check_number(all.len())?;
            }
        }
        RuleExpression::All(parts) => {
            all.push(RuleMatch::default());
            for part in parts {
                all = both(&all, &alternatives(part)?)?;
            }
        }
        RuleExpression::Not(inner) => {
            let mut rest = RuleMatch::default();
            for one in alternatives(inner)? {
                let only_prefix = RuleMatch {
                    prefix: one.prefix.clone(),
                    ..RuleMatch::default()
                };
                if one != only_prefix {
                    return Err(
                        "a route can leave out only a PathPrefix: name the requests that it serves".into(),
                    );
                }
                rest.excluded.push(one.prefix);
            }
            all.push(rest);
        }
    }
    Ok(all)
}

fn matcher(name: &str, value: &str) -> Matches {
    let kind = name.to_ascii_lowercase();
    let host = |host: String| RuleMatch {
        spans_labels: host.starts_with("*.") && kind.ends_with("regexp") && pattern::spans_labels(value),
        host,
        has_further_hosts: kind.ends_with("regexp") && pattern::matches_further_hosts(value),
        ..RuleMatch::default()
    };
    let path = |prefix: String| RuleMatch {
        prefix,
        exact: kind == "path" || (kind == "pathregexp" && value.ends_with('$')),
        strips: kind == "pathprefixstrip",
        ..RuleMatch::default()
    };
    let is_pattern = || {
        format!(
            "{value} is a pattern that a route cannot have: use Host, also as *.example.com, Path or PathPrefix"
        )
    };
    match kind.as_str() {
        _ if value.is_empty() => Err(format!("{name} is empty: is a variable not set?")),
        "hostregexp" | "hostsniregexp" => Ok(pattern::hosts(value)
            .ok_or_else(is_pattern)?
            .into_iter()
            .map(host)
            .collect()),
        // Traefik 1 and 2 have patterns in braces. `${` begins a variable that is not filled in.
        _ if value.replace("${", "").contains('{') => Err(is_pattern()),
        "host" | "hostheader" if value == "*" => Err(format!(
            "{name}(`*`) may match nothing in Traefik: name the hosts, or write PathPrefix(`/`) for all"
        )),
        "host" | "hostheader" | "hostsni" => Ok(vec![host(value.to_owned())]),
        "path" | "pathprefix" | "pathprefixstrip" => Ok(vec![path(value.to_owned())]),
        "pathregexp" => {
            let regex = value.trim_end_matches(".*");
            let has_wildcard = regex.replace(r"\.", "").contains('.');
            let paths = pattern::literals(regex).filter(|_| value.starts_with('^') && !has_wildcard);
            Ok(paths.ok_or_else(is_pattern)?.into_iter().map(path).collect())
        }
        "clientip" => Ok(vec![RuleMatch {
            clients: vec![value.to_owned()],
            ..RuleMatch::default()
        }]),
        _ => Err(format!(
            "a route cannot match by {name}: it has only a host, a path and subnets of clients"
        )),
    }
}

fn both(left: &[RuleMatch], right: &[RuleMatch]) -> Matches {
    check_number(left.len() * right.len())?;
    let one = |a: &String, b: &String| match (a.as_str(), b.as_str()) {
        (text, "") | ("", text) => Ok(text.to_owned()),
        _ => Err(format!(
            "needs both {a} and {b}: a route has one host and one path"
        )),
    };
    let mut all = Vec::new();
    for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (a, b))) {
        if !a.clients.is_empty() && !b.clients.is_empty() {
            return Err("needs a client in two subnets at once: name the smaller one".into());
        }
        check_number(a.excluded.len() + b.excluded.len())?;
        all.push(RuleMatch {
            host: one(&a.host, &b.host)?,
            prefix: one(&a.prefix, &b.prefix)?,
            has_further_hosts: a.has_further_hosts || b.has_further_hosts,
            spans_labels: a.spans_labels || b.spans_labels,
            exact: a.exact || b.exact,
            strips: a.strips || b.strips,
            clients: [a.clients.as_slice(), b.clients.as_slice()].concat(),
            excluded: [a.excluded.as_slice(), b.excluded.as_slice()].concat(),
        });
    }
    Ok(all)
}

fn check_number(count: usize) -> Result<(), String> {
    if count > MATCHES_MAX {
        return Err(format!("has more than {MATCHES_MAX} pairs of host and path"));
    }
    Ok(())
}

/// Whether Traefik may match `host` with the rule that became `pattern`. Its wildcards can span several labels.
pub(super) fn covers(pattern: &str, host: &str) -> bool {
    pattern == host || pattern.strip_prefix('*').is_some_and(|end| host.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_a_list_of_hosts_with_paths() {
        let deep = format!("{}Host(`a`)", "!(".repeat(1_000));
        let long = format!("Host(`{}`)", "a".repeat(20_000));
        let wide = format!("Host({0}`a`) && PathPrefix({0}`/`)", "`a`,".repeat(16));
        let many = format!("HostRegexp(`({}a).test`)", "a|".repeat(64));
        for (text, wanted) in [
            ("Host(`a`, \"b\")", Ok("a b")),
            ("host(`a`)||Host(`b`) && PathPrefix(`/x`)", Ok("a b/x")),
            (
                "(Host(`a`) || Host(`b`)) && PathPrefix(`/x`,`/y`)",
                Ok("a/x a/y b/x b/y"),
            ),
            ("Host(`a`) || PathPrefix(`/x`)", Ok("a */x")),
            ("HostRegexp(`{any:.+}`, `.*`)", Ok("*")),
            ("HostRegexp(`{name}.a`, `{name:[a-z0-9-]+}.b`)", Ok("*.a *.b")),
            (r"HostRegexp(`^.+\.a$`, `^(b|c)\.d$`)", Ok("*.a b.d c.d")),
            ("HostRegexp(`[a-z]+.a`)", Err("is a pattern")),
            ("HostRegexp(`a{any:.*}`)", Err("is a pattern")),
            ("PathRegexp(`^/(x|y)`)", Ok("*/x */y")),
            ("PathRegexp(`/x`)", Err("is a pattern")),
            ("Host(`a`) && Host(`b`)", Err("needs both a and b")),
            ("ClientIP(`::1`) && ClientIP(`::/0`)", Err("two subnets")),
            ("Host(`a`) && !ClientIP(`::1`)", Err("only a PathPrefix")),
            ("Host(`a`) && Method(`GET`)", Err("by Method:")),
            ("Host(`a`) && PathPrefix(`/{id:.*}`)", Err("is a pattern")),
            ("Host(`a`) Host(`b`)", Err("cannot be read")),
            ("Host(`a`", Err("cannot be read")),
            ("Host(``)", Err("is empty")),
            ("", Err("cannot be read")),
            (&deep, Err("levels of parentheses")),
            (&long, Err("bytes")),
            (&wide, Err("more than 256")),
            (&many, Err("is a pattern")),
        ] {
            let names = |all: Vec<RuleMatch>| Vec::from_iter(all.into_iter().map(|m| m.host + &m.prefix));
            match (rule(text, false).map(names), wanted) {
                (Ok(got), Ok(wanted)) => assert_eq!(got.join(" "), wanted),
                (Err(got), Err(wanted)) => assert!(got.contains(wanted), "{got}"),
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
        assert!(rule("", true).is_err());
    }
}
