//! Interpolates variables in values, such as `$VAR` and `${VAR:-default}`, like docker/cli and compose.

use model::spec::Reading;

use crate::node::FILE_MAX;

/// Variables of the environment.
pub type Vars<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Deepest nesting of default values.
const DEPTH_MAX: usize = 32;

/// The warning for a variable without a value, in Docker's words.
pub(crate) fn unset_warning(name: &str) -> String {
    format!("The \"{name}\" variable is not set. Defaulting to a blank string.")
}

/// Fills in the variables of a text. Calls `unset` with the name of each variable without a value. A `$` that no name, `{`
/// or `$` follows is itself.
///
/// # Errors
/// A syntax error, or the message of a required variable (`?`). Errors do not repeat the text, which may be a password.
pub(crate) fn interpolate(
    text: &str,
    vars: Vars<'_>,
    reading: Reading,
    unset: &mut dyn FnMut(&str),
) -> Result<String, String> {
    Interpolation { vars, reading, unset }.expand(text, 0)
}

struct Interpolation<'a> {
    vars: Vars<'a>,
    reading: Reading,
    unset: &'a mut dyn FnMut(&str),
}

impl Interpolation<'_> {
    fn expand(&mut self, text: &str, depth: usize) -> Result<String, String> {
        if depth > DEPTH_MAX {
            return Err(format!(
                "E_INTERPOLATE: defaults are nested deeper than {DEPTH_MAX}"
            ));
        }
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let (name, tail) = after.split_at(name_length(after));
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing(inner, self.reading).ok_or(
                    "E_INTERPOLATE: a variable has no closing brace: add it, or write $$ for a dollar sign",
                )?;
                out.push_str(&self.braced(&inner[..end], depth)?);
                rest = &inner[end + 1..];
            } else if name.is_empty() {
                out.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                out.push_str(&self.value(name));
                rest = tail;
            }
            if out.len() > FILE_MAX {
                return Err(format!(
                    "E_INTERPOLATE: with its variables the value has more than {FILE_MAX} bytes, which is the maximum"
                ));
            }
        }
        Ok(out + rest)
    }

    fn value(&mut self, name: &str) -> String {
        (self.vars)(name).unwrap_or_else(|| {
            (self.unset)(name);
            String::new()
        })
    }

    fn braced(&mut self, inner: &str, depth: usize) -> Result<String, String> {
        let (name, action) = inner.split_at(name_length(inner));
        if name.is_empty() {
            return Err("E_INTERPOLATE: the braces after $ do not begin with the name of a variable: write $$ for a dollar sign".to_owned());
        }
        if action.is_empty() {
            return Ok(self.value(name));
        }
        let (colon, action) = action.strip_prefix(':').map_or((false, action), |a| (true, a));
        let found = (self.vars)(name).filter(|v| !colon || !v.is_empty());
        match (action.split_at_checked(1), found) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            // Docker's stacks take a default as it is written, such as the hash `$2y$05$abc`.
            (Some(("-", word)), None) if self.reading == Reading::Swarm && is_literal(word) => {
                Ok(word.to_owned())
            }
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand(word, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", "")), None) => Err(format!("required variable {name} is missing a value")),
            (Some(("?", message)), None) => Err(format!(
                "required variable {name} is missing a value: {}",
                self.expand(message, depth + 1)?
            )),
            _ => Err(format!(
                "E_INTERPOLATE: only :-, -, :+, +, :? or ? can follow the name {name}: write $$ to leave the variable to a shell"
            )),
        }
    }
}

/// The position of the closing brace for a brace before the text. Compose skips all pairs of braces, as in
/// `${A:-{"a":1}}`, and Swarm only those of variables.
fn closing(text: &str, reading: Reading) -> Option<usize> {
    let mut open = 0usize;
    let bytes = text.as_bytes();
    for (i, b) in bytes.iter().enumerate() {
        match b {
            b'{' if reading == Reading::Compose || bytes[..i].ends_with(b"$") => open += 1,
            b'}' if open == 0 => return Some(i),
            b'}' => open -= 1,
            _ => {}
        }
    }
    text.rfind('}').filter(|_| reading == Reading::Compose)
}

/// Whether a text has a `$` that begins no variable, and no variable in braces.
fn is_literal(text: &str) -> bool {
    let has_lone_dollar = |part: &str| part.split('$').skip(1).any(|after| name_length(after) == 0);
    !text.contains("${") && text.split("$$").any(has_lone_dollar)
}

fn name_length(text: &str) -> usize {
    let first = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if first {
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(text.len())
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form() {
        let vars = |n: &str| match n {
            "A" => Some("1".to_owned()),
            "E" => Some(String::new()),
            _ => None,
        };
        for (text, want) in [
            ("$A-${A}-$$A", Some("1-1-$A")),
            ("${X:-d}${X-d}", Some("dd")),
            ("${E:-d}|${E-d}", Some("d|")),
            ("${A:+x}${E:+x}${E+y}${X+z}", Some("xy")),
            ("${X:-${Y:-deep}}", Some("deep")),
            ("${X}", Some("")),
            ("${X:?no x}", None),
            ("${E?x}", Some("")),
            ("${E:?x}", None),
            ("${", None),
            ("${A", None),
            ("$", Some("$")),
            ("$2y$10$(x)$|5$ $é", Some("$2y$10$(x)$|5$ $é")),
            ("${A:+${E:-${X-$$}}}", Some("$")),
            ("${A:0:1}", None),
            ("${1}", None),
        ] {
            for reading in [Reading::Swarm, Reading::Compose] {
                let got = interpolate(text, &vars, reading, &mut |_| {});
                assert_eq!(got.as_deref().ok(), want, "{text}");
            }
        }
        let filled = |text: &str, reading| interpolate(text, &vars, reading, &mut |_| {});
        assert_eq!(filled("${A:-{x}}", Reading::Swarm).unwrap(), "1}");
        assert_eq!(filled("${A:-{x}}", Reading::Compose).unwrap(), "1");
        assert_eq!(filled("${X:-a{b}", Reading::Compose).unwrap(), "a{b");
        assert_eq!(
            filled("${X:-$2y$A}${X:-$$$A}", Reading::Swarm).unwrap(),
            "$2y$A$1"
        );
        assert_eq!(filled("${X:-$2y$A}", Reading::Compose).unwrap(), "$2y1");
        let deep = format!("{}x{}", "${A1:-".repeat(10_000), "}".repeat(10_000));
        assert!(filled(&deep, Reading::Compose).is_err());
    }
}
