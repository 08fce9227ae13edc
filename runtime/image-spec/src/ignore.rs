//! Rules of `.dockerignore`, which exclude files from the build context.

use causes::InvalidValue;
use wildcards::Pattern;

/// Maximum number of rules in a `.dockerignore`. Each rule is checked for every path.
const RULES_MAX: usize = 10_000;

/// The rules of a `.dockerignore` file or of `--exclude` flags. The last rule that matches a path or one of its parent
/// folders decides whether the path is excluded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IgnoreRules {
    rules: Vec<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    /// The pattern as text: without a slash at its ends, and without the parts `.` and `..`.
    text: String,
    pattern: Pattern,
    /// Whether the rule starts with `!`. Files that match such a rule are included again.
    exception: bool,
}

/// Tells which rules match a path or one of its parent folders.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleMatches {
    matched: Vec<bool>,
}

impl IgnoreRules {
    /// Parses the text of a `.dockerignore` file.
    ///
    /// # Errors
    /// A sentence with the number of the invalid line, and what is wrong.
    pub fn parse(text: &str) -> Result<Self, InvalidValue> {
        let mut rules = Vec::new();
        for (number, line) in text.lines().enumerate() {
            if line.starts_with('#') {
                continue;
            }
            let rule = rule(line).map_err(|e| format!("line {}: {e}", number + 1))?;
            rules.extend(rule);
            if rules.len() > RULES_MAX {
                return Err(InvalidValue(format!("the file has more than {RULES_MAX} rules")));
            }
        }
        Ok(Self { rules })
    }

    /// Returns the rules as lines of a `.dockerignore`, in their shortest form.
    pub fn lines(&self) -> Vec<String> {
        let line = |rule: &Rule| format!("{}{}", if rule.exception { "!" } else { "" }, rule.text);
        self.rules.iter().map(line).collect()
    }

    /// Creates rules from a list of patterns, such as the values of `--exclude`.
    pub fn of(patterns: &[String]) -> Result<Self, InvalidValue> {
        let rules = patterns.iter().map(|p| rule(p)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            rules: rules.into_iter().flatten().collect(),
        })
    }

    /// Returns the rules that match a relative path or one of its parent folders. `above` is the result for the parent
    /// folder; for a path without a parent folder it is empty.
    pub fn look(&self, above: &RuleMatches, path: &str) -> RuleMatches {
        let above = |i: usize| above.matched.get(i) == Some(&true);
        let matched = self.rules.iter().enumerate();
        RuleMatches {
            matched: matched
                .map(|(i, r)| above(i) || r.pattern.matches(path))
                .collect(),
        }
    }

    /// Whether the rules exclude a path. `matches` is the result of [`Self::look`] for this path.
    pub fn excludes(&self, matches: &RuleMatches) -> bool {
        let last = matches.matched.iter().rposition(|m| *m);
        last.is_some_and(|i| !self.rules[i].exception)
    }

    /// Whether a rule with `!` may include a path below an excluded folder again.
    pub fn may_keep_below(&self, folder: &str) -> bool {
        let mut exceptions = self.rules.iter().filter(|r| r.exception);
        exceptions.any(|r| r.pattern.may_match_below(folder))
    }
}

/// Parses one line of a `.dockerignore` file. Returns `None` for an empty line.
fn rule(line: &str) -> Result<Option<Rule>, String> {
    let line = line.trim();
    let (exception, text) = match line.strip_prefix('!') {
        Some(rest) => (true, rest.trim()),
        None => (false, line),
    };
    // Normalises the pattern: no slash at the ends, no ".", no empty parts.
    let mut parts: Vec<&str> = Vec::new();
    for part in text.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    if parts.is_empty() {
        return if exception && text.is_empty() {
            Err("a \"!\" needs a pattern after it".into())
        } else {
            Ok(None)
        };
    }
    let text = parts.join("/");
    let pattern = Pattern::path(&text)?;
    Ok(Some(Rule {
        text,
        pattern,
        exception,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excluded(rules: &IgnoreRules, path: &str) -> bool {
        let mut above = RuleMatches::default();
        for (end, _) in path.match_indices('/') {
            above = rules.look(&above, &path[..end]);
        }
        rules.excludes(&rules.look(&above, path))
    }

    #[test]
    fn the_last_rule_that_matches_decides() {
        let rows: &[(&str, &[&str], &[&str])] = &[
            // rules                                       kept                               left out
            ("", &["a"], &[]),
            ("# a comment\n\n  tmp/ \n", &["a", "x/tmp"], &["tmp", "tmp/a/b"]),
            ("/secret\n./b", &["x/secret"], &["secret", "b"]),
            ("*.md\n!README.md", &["README.md", "docs/a.md"], &["a.md"]),
            ("!README.md\n*.md", &[], &["README.md"]),
            (
                "**/node_modules",
                &["src/a"],
                &["node_modules/x", "a/b/node_modules/c/d"],
            ),
            (
                "*\n!src/\n!**/README.txt\n**/tmp/",
                &["src/main", "README.txt", "docs/README.txt", "api/README.txt"],
                &["notes", "docs/plan", "api/src/part", "src/tmp/junk"],
            ),
            ("*.log\n!keep.log/", &["keep.log", "a.LOG"], &["a.log", ".log"]),
            ("\\!a\n[!b]", &["c"], &["!a", "b", "!"]),
            ("docs\n!docs/public", &["docs/public/a"], &["docs/a"]),
        ];
        for (text, kept, left_out) in rows {
            let rules = IgnoreRules::parse(text).expect(text);
            kept.iter()
                .for_each(|p| assert!(!excluded(&rules, p), "{text:?} {p}"));
            left_out
                .iter()
                .for_each(|p| assert!(excluded(&rules, p), "{text:?} {p}"));
        }
        assert!(
            IgnoreRules::parse("a\n[b")
                .expect_err("broken")
                .to_string()
                .starts_with("line 2")
        );
        assert!(IgnoreRules::parse("!").is_err());
    }

    #[test]
    fn rules_can_be_written_again() {
        let rules = IgnoreRules::parse("# a comment\n/docs/\n\n ! ./docs/../a/*.md \n").expect("rules");
        assert_eq!(rules.lines(), ["docs", "!a/*.md"]);
        assert_eq!(IgnoreRules::parse(&rules.lines().join("\n")), Ok(rules));
    }

    #[test]
    fn a_folder_is_searched_where_a_later_exception_may_match() {
        let rules = IgnoreRules::parse("node_modules\ndocs\n!docs/public").expect("rules");
        assert!(rules.may_keep_below("docs"));
        assert!(!rules.may_keep_below("node_modules"));
    }
}
