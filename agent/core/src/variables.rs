//! Puts secrets among the variables of a container, and replaces `$(NAME)` by the rules of Kubernetes.

use model::InvalidValue;

/// Most bytes that references add to one list. The kernel takes no more, and each variable could double the one before it.
const ADDED_MAX: usize = 2 << 20;

fn name_of(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

/// The last value of a variable in a list of `NAME=value`. A name alone removes the variable.
pub fn value_of<'a>(name: &str, env: &'a [String]) -> Option<&'a str> {
    let entry = env.iter().rfind(|entry| name_of(entry) == name)?;
    Some(entry.split_once('=')?.1)
}

/// The variables of a spec with those of its secrets. Each secret takes the place of its bare name, or else comes first. With
/// `expands`, references to earlier variables are replaced, but never inside a secret.
///
/// # Errors
/// The result is too long.
pub fn resolve(env: &[String], secrets: &[String], expands: bool) -> Result<Vec<String>, InvalidValue> {
    let mut all = secrets.to_vec();
    all.retain(|secret| env.iter().all(|entry| entry != name_of(secret)));
    let mut room = ADDED_MAX;
    for entry in env {
        let resolved = match entry.split_once('=') {
            Some((name, value)) if expands => format!("{name}={}", expand(value, &all, &mut room)?),
            Some(_) => entry.clone(),
            None => secrets
                .iter()
                .rfind(|secret| name_of(secret) == entry)
                .unwrap_or(entry)
                .clone(),
        };
        all.push(resolved);
    }
    Ok(all)
}

/// Replaces the references in the words of a command.
///
/// # Errors
/// The result is too long.
pub fn expand_words(words: &[String], env: &[String]) -> Result<Vec<String>, InvalidValue> {
    let mut room = ADDED_MAX;
    words.iter().map(|word| expand(word, env, &mut room)).collect()
}

fn expand(text: &str, env: &[String], room: &mut usize) -> Result<String, InvalidValue> {
    let too_long = || {
        InvalidValue(format!(
            "the values for $(NAME) have more than {ADDED_MAX} bytes: make them shorter"
        ))
    };
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let Some((name, behind)) = after.strip_prefix('(').and_then(|inner| inner.split_once(')')) else {
            out.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        if let Some(value) = value_of(name, env) {
            *room = room.checked_sub(value.len()).ok_or_else(too_long)?;
            out.push_str(value);
        } else {
            out.extend(["$(", name, ")"]);
        }
        rest = behind;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn only_earlier_variables_count_and_secrets_stay_as_they_are() {
        for (env, secrets, wanted) in [
            ("A=1 B=$(A)$(C) C=3", "", "A=1 B=1$(C) C=3"),
            (
                "A=1 B=$$(A)/$$$(A)/${A}/$()/$(A$$/$",
                "",
                "A=1 B=$(A)/$1/${A}/$()/$(A$/$",
            ),
            ("A=1 A=$(A)2 A B=$(A)", "", "A=1 A=12 A B=$(A)"),
            ("A=$(S) S B=$(S)", "S=$$$(A)", "A=$(S) S=$$$(A) B=$$$(A)"),
            ("A=<$(S)>", "S=", "S= A=<>"),
            ("A=$(S)", "S", "S A=$(S)"),
        ] {
            assert_eq!(resolve(&list(env), &list(secrets), true), Ok(list(wanted)));
        }
        assert_eq!(
            resolve(&list("A=$$$(S)"), &list("S=1"), false),
            Ok(list("S=1 A=$$$(S)"))
        );
    }

    #[test]
    fn variables_that_double_each_other_are_refused() {
        assert!(resolve(&list(&"A=$(A)$(A) ".repeat(64)), &[], true).is_err());
    }
}
