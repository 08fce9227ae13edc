//! Checks that docs/reference/errors.md lists the error codes and messages in the source code.
//!
//! `UPDATE=1 cargo test -p simulator --test all -- error_reference::` writes the page again.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const PAGE: &str = "docs/reference/errors.md";

const BEGIN: &str = "# Exit codes and error codes

This page is generated from the program: do not edit it. [Troubleshooting](../operate/troubleshooting.md) says what to do.

## Exit codes

Here the new task of `web` never passes its readiness check, so the rollout pauses at its deadline:

```console
h1# rswarm service update -q --ready-cmd false --update-deadline 8s web
web
Serving: web has no ready task
Cause:   service web: update paused because web.1 did not become ready within 8s: not ready
Next:    deploy a corrected version, or try again with `rswarm service resume web`, or go back with `rswarm service rollback web`
h1# echo $?
4
```

| code | meaning |
|---|---|
| 0 | success |
| 1 | failure; the message names the reason |
| 2 | the service was rolled back |
| 3 | the rollout is paused, because a task has failed or a user has paused it |
| 4 | the tasks were not ready in time, also if the rollout has paused at its progress deadline; or the work on a volume did not end in time |
| 5 | a preview shows changes, or a stack or the cluster would not survive the loss of a host |
| 70 | the daemon ended because of an internal error |
| 74 | the daemon cannot write the log of the cluster |
| 125 | wrong usage of a command |
| 130 | interrupted; the cluster goes on with the change |

`exec` and `run` exit with the code of their command: 126 where it cannot be run, and 127 where it does not exist.

## Error codes

Scripts can rely on these codes. An ellipsis stands for a name, a number or another reason.

| code | message |
|---|---|
";

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if path.is_dir() && !["target", "tests", "benches"].contains(&name.as_str()) && !name.starts_with('.')
        {
            sources(&path, found);
        } else if name.ends_with(".rs") && !name.contains("tests") {
            found.push(path);
        }
    }
}

/// The text of a string literal as users see it: without the line breaks of the source code, and with `…` instead of
/// placeholders. `literal` begins after the opening quotation mark.
fn message(literal: &str) -> String {
    let (mut text, mut depth) = (String::new(), 0);
    let mut chars = literal.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if depth == 0 => break,
            '\\' => match chars.next() {
                Some('\n') => while chars.next_if(|c| c.is_whitespace()).is_some() {},
                Some('n') => text.push(' '),
                Some(other) => text.push(other),
                None => break,
            },
            '{' | '}' if depth == 0 && chars.next_if_eq(&c).is_some() => text.push(c),
            '{' => {
                text.push_str(if depth == 0 { "…" } else { "" });
                depth += 1;
            }
            '}' => depth -= 1,
            _ if depth == 0 => text.push(c),
            _ => {}
        }
    }
    text.trim().replace('|', "\\|")
}

#[test]
fn the_reference_lists_every_error_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (mut files, mut codes) = (Vec::new(), BTreeMap::<String, String>::new());
    sources(&root, &mut files);
    files.sort();
    for file in files {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for rest in code.split("\"E_").skip(1) {
            let is_code = |c: char| c.is_ascii_uppercase() || c == '_';
            let Some((name, rest)) = rest
                .split_once(": ")
                .filter(|(name, _)| name.chars().all(is_code))
            else {
                continue;
            };
            // The message that says most, where several begin with one code.
            let said = message(rest);
            let known = codes.entry(format!("E_{name}")).or_default();
            if said.len() > known.len() {
                *known = said;
            }
        }
    }
    assert!(codes.len() > 30, "only {} codes were found", codes.len());
    let rows = codes
        .iter()
        .map(|(code, said)| format!("| `{code}` | {said} |\n"));
    let page = BEGIN.to_owned() + &rows.collect::<String>();
    if std::env::var_os("UPDATE").is_some() {
        fs::create_dir_all(root.join(PAGE).parent().expect("a folder")).expect("make the folder of the page");
        fs::write(root.join(PAGE), &page).expect("write the page");
    }
    let known = fs::read_to_string(root.join(PAGE)).unwrap_or_default();
    assert!(
        known == page,
        "{PAGE} is out of date: UPDATE=1 cargo test -p simulator --test all -- error_reference::"
    );
}
