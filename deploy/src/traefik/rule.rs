//! Reads the rule of a router as a list of hosts with paths.

/// Most hosts with paths of one rule. Each `&&` of two lists multiplies them.
const MATCHES_MAX: usize = 256;
/// Deepest nesting of parentheses, which the parser follows by recursion.
const DEPTH_MAX: usize = 16;

/// One alternative of a rule. An empty part matches all requests.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleMatch {
    pub host: String,
    /// The prefix as it is written. Traefik compares letters, not segments.
    pub prefix: String,
    /// Whether the rule removes the prefix, as `PathPrefixStrip` of Traefik 1 does.
    pub strips: bool,
}

type Matches = Result<Vec<RuleMatch>, String>;

/// Reads a rule of Traefik 2 and 3.
pub(super) fn rule(text: &str) -> Matches {
    let mut rest = text;
    let all = any_of(&mut rest, 0)?;
    if !rest.trim().is_empty() {
        return Err(unreadable(rest));
    }
    with_hosts(all)
}

/// Reads a rule of Traefik 1, such as `Host:a,b;PathPrefix:/api`.
pub(super) fn frontend_rule(text: &str) -> Matches {
    let mut all = vec![RuleMatch::default()];
    for part in text.split(';').filter(|part| !part.trim().is_empty()) {
        let (name, values) = part.split_once(':').ok_or_else(|| unreadable(part))?;
        all = both(&all, &matcher(name.trim(), values.split(',').map(str::trim))?)?;
    }
    with_hosts(all)
}

fn with_hosts(all: Vec<RuleMatch>) -> Matches {
    if all.iter().any(|one| one.host.is_empty()) {
        return Err("matches all hosts, and a route needs a name: add Host".into());
    }
    Ok(all)
}

fn unreadable(rest: &str) -> String {
    let near: String = rest.trim().chars().take(20).collect();
    format!(
        "the rule cannot be read at \"{near}\": a route has only Host and PathPrefix, joined by && and ||"
    )
}

fn take(rest: &mut &str, sign: &str) -> bool {
    let after = rest.trim_start().strip_prefix(sign);
    after.map(|after| *rest = after).is_some()
}

fn any_of(rest: &mut &str, depth: usize) -> Matches {
    let mut all = Vec::new();
    loop {
        let mut joined = term(rest, depth)?;
        while take(rest, "&&") {
            joined = both(&joined, &term(rest, depth)?)?;
        }
        all.extend(joined);
        check_number(all.len())?;
        if !take(rest, "||") {
            return Ok(all);
        }
    }
}

fn term(rest: &mut &str, depth: usize) -> Matches {
    if depth > DEPTH_MAX {
        return Err(format!("has more than {DEPTH_MAX} levels of parentheses"));
    }
    let all = if take(rest, "(") {
        any_of(rest, depth + 1)?
    } else {
        let call = rest.trim_start().split_once('(');
        let (name, after) = call.ok_or_else(|| unreadable(rest))?;
        *rest = after;
        let mut values = vec![quoted(rest)?];
        while take(rest, ",") {
            values.push(quoted(rest)?);
        }
        matcher(name.trim(), values.into_iter())?
    };
    take(rest, ")").then_some(all).ok_or_else(|| unreadable(rest))
}

fn quoted<'a>(rest: &mut &'a str) -> Result<&'a str, String> {
    let quote = ["`", "\""].into_iter().find(|quote| take(rest, quote));
    let parts = quote.and_then(|quote| rest.split_once(quote));
    let (value, after) = parts.ok_or_else(|| unreadable(rest))?;
    *rest = after;
    Ok(value)
}

fn matcher<'a>(name: &str, values: impl Iterator<Item = &'a str>) -> Matches {
    let kind = name.to_ascii_lowercase();
    let one = |value: &str| {
        let mut found = RuleMatch::default();
        match kind.as_str() {
            "host" if value.is_empty() => return Err("a host is empty: is a variable not set?".to_owned()),
            "host" => found.host = value.to_owned(),
            // Traefik 1 and 2 have patterns in braces. `${` begins a variable that is not filled in.
            "pathprefix" | "pathprefixstrip" if value.replace("${", "").contains('{') => {
                return Err(format!("{value} is a pattern, and the path of a route is plain"));
            }
            "pathprefix" | "pathprefixstrip" => {
                (found.prefix, found.strips) = (value.to_owned(), kind == "pathprefixstrip");
            }
            _ => {
                return Err(format!(
                    "a route cannot match by {name}: it has only Host, also as *.example.com, and PathPrefix"
                ));
            }
        }
        Ok(found)
    };
    values.map(one).collect()
}

fn both(left: &[RuleMatch], right: &[RuleMatch]) -> Matches {
    check_number(left.len() * right.len())?;
    let one = |a: &String, b: &String| match (a.as_str(), b.as_str()) {
        (text, "") | ("", text) => Ok(text.to_owned()),
        _ => Err(format!(
            "needs both {a} and {b}: a route has one host and one path"
        )),
    };
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    let joined = pairs.map(|(a, b)| {
        Ok(RuleMatch {
            host: one(&a.host, &b.host)?,
            prefix: one(&a.prefix, &b.prefix)?,
            strips: a.strips || b.strips,
        })
    });
    joined.collect()
}

fn check_number(count: usize) -> Result<(), String> {
    if count > MATCHES_MAX {
        return Err(format!("has more than {MATCHES_MAX} pairs of host and path"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_a_list_of_hosts_with_paths() {
        let deep = format!("{}Host(`a`)", "(".repeat(100_000));
        let wide = format!("Host({0}`a`) && PathPrefix({0}`/`)", "`a`,".repeat(16));
        for (text, wanted) in [
            ("Host(`a`, \"b\")", Ok("a b")),
            ("host(`a`)||Host(`b`) && PathPrefix(`/x`)", Ok("a b/x")),
            (
                "(Host(`a`) || Host(`b`)) && PathPrefix(`/x`,`/y`)",
                Ok("a/x a/y b/x b/y"),
            ),
            ("Host(`a`) || PathPrefix(`/x`)", Err("matches all hosts")),
            ("Host(`a`) && Host(`b`)", Err("needs both a and b")),
            ("Host(`a`) && !PathPrefix(`/x`)", Err("by !PathPrefix")),
            ("Host(`a`) && !(PathPrefix(`/x`))", Err("cannot be read")),
            ("Host(`a`) && Path(`/x`)", Err("by Path:")),
            ("Host(`a`) && PathPrefix(`/{id:.*}`)", Err("is a pattern")),
            ("Host(`a`) Host(`b`)", Err("cannot be read")),
            ("Host(`a`", Err("cannot be read")),
            ("Host(``)", Err("is empty")),
            ("", Err("cannot be read")),
            (&deep, Err("levels of parentheses")),
            (&wide, Err("more than 256")),
        ] {
            let names = |all: Vec<RuleMatch>| Vec::from_iter(all.into_iter().map(|m| m.host + &m.prefix));
            match (rule(text).map(names), wanted) {
                (Ok(got), Ok(wanted)) => assert_eq!(got.join(" "), wanted),
                (Err(got), Err(wanted)) => assert!(got.contains(wanted), "{got}"),
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }
}
