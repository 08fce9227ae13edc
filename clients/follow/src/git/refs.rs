//! Finds a branch or tag in the list that a Git server sends (gitprotocol-pack, gitprotocol-v2).

use std::collections::BTreeSet;

use super::GitError;

/// The beginning of the whole name of each branch.
pub(super) const BRANCHES: &str = "refs/heads/";
/// Most bytes of a list: about 200,000 branches and tags.
pub(super) const LIST_MAX: usize = 16 << 20;
/// Longest name of a branch or tag, in bytes.
const NAME_MAX: usize = 1024;

pub(super) fn too_long() -> GitError {
    GitError::lasting(format!(
        "its list of branches and tags has more than {} MiB: delete some",
        LIST_MAX >> 20
    ))
}

fn damaged() -> GitError {
    GitError::passing("the answer of the server is incomplete, or not that of a Git server")
}

/// Whether a text is the whole ID of a commit.
pub(super) fn is_id(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The names that a reference may have on the server. The branch is first, so that a new tag cannot replace a protected branch.
pub(super) fn whole_names(reference: &str) -> Result<Vec<String>, GitError> {
    if reference.len() > NAME_MAX || reference.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c)) {
        return Err(GitError::lasting(format!(
            "{reference} is not the name of a branch or tag"
        )));
    }
    Ok(match reference {
        "" | "HEAD" => vec!["HEAD".to_owned()],
        name if name.starts_with("refs/") => vec![name.to_owned()],
        name => vec![format!("refs/heads/{name}"), format!("refs/tags/{name}")],
    })
}

/// The request of version 2 for these names.
pub(super) fn request(names: &[String]) -> String {
    let packet = |name: &String| {
        format!(
            "{:04x}ref-prefix {name}\n",
            name.len() + "0000ref-prefix \n".len()
        )
    };
    let prefixes: Vec<String> = names.iter().map(packet).collect();
    format!("0014command=ls-refs\n00010009peel\n{}0000", prefixes.concat())
}

/// The lines of an answer. Lines that are no text are left out.
pub(super) fn lines(mut packets: &[u8]) -> Result<Vec<&str>, GitError> {
    let mut lines = Vec::new();
    while packets != b"0000" {
        let digits = packets.get(..4).and_then(|digits| str::from_utf8(digits).ok());
        let length = digits.and_then(|digits| usize::from_str_radix(digits, 16).ok());
        let (packet, rest) = length
            .and_then(|length| packets.split_at_checked(length.max(4)))
            .ok_or_else(damaged)?;
        let line = str::from_utf8(&packet[4..]).unwrap_or_default().trim_end();
        if let Some(words) = line.strip_prefix("ERR ") {
            return Err(GitError::lasting(format!("the server says: {words}")));
        }
        if line.split(' ').any(|word| word == "object-format=sha256") {
            return Err(GitError::lasting(
                "its commits have IDs of SHA-256: use a repository with the usual SHA-1",
            ));
        }
        if !line.is_empty() {
            lines.push(line);
        }
        packets = rest;
    }
    Ok(lines)
}

/// Returns the whole name of a reference, and its commit.
pub(super) fn find(packets: &[u8], reference: &str) -> Result<(String, String), GitError> {
    let lines = lines(packets)?;
    for name in whole_names(reference)? {
        // The commit of an annotated tag comes after the tag: on its own line, or in version 2 on the same one.
        for line in lines.iter().rev() {
            let mut words = line.split([' ', '\0']);
            let id = words.next().unwrap_or_default();
            if words
                .next()
                .is_some_and(|found| found.trim_end_matches("^{}") == name)
            {
                let id = words.find_map(|word| word.strip_prefix("peeled:")).unwrap_or(id);
                if is_id(id) {
                    return Ok((name, id.to_ascii_lowercase()));
                }
            }
        }
    }
    Err(GitError::lasting(match reference {
        "" => "it has no default branch: push a commit, or name a branch".to_owned(),
        name => format!("it has no branch or tag {name}: push it, or name another one"),
    }))
}

/// Returns all branches. An empty list is an error: a new mirror gives one, and so does an answer that was cut after its greeting.
pub(super) fn branches(packets: &[u8]) -> Result<BTreeSet<String>, GitError> {
    let mut branches = BTreeSet::new();
    for line in lines(packets)? {
        let mut words = line.split([' ', '\0']);
        match (words.next(), words.next()) {
            (Some("#" | "version" | "shallow"), _) => {}
            (Some(id), Some(name)) if is_id(id) => {
                branches.extend(name.strip_prefix(BRANCHES).map(str::to_owned));
            }
            _ => return Err(damaged()),
        }
    }
    if branches.is_empty() {
        return Err(GitError::passing(
            "the server lists no branch at all, so no stack is added or removed: push a branch",
        ));
    }
    Ok(branches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(lines: &[&str]) -> String {
        let packet = |line: &&str| {
            let line = line.replace("ID", &"0".repeat(40));
            format!("{:04x}{line}\n", line.len() + 5)
        };
        Vec::from_iter(lines.iter().map(packet)).concat() + "0000"
    }

    #[test]
    fn only_a_whole_answer_is_a_list_of_branches() {
        let (main, other) = ("ID refs/heads/main", "ID refs/heads/try/0000");
        let greeting = answer(&["# service=git-upload-pack"]);
        let old = greeting
            + &answer(&[
                "ID HEAD\0thin-pack",
                main,
                other,
                "ID refs/tags/try/b",
                "shallow ID",
            ]);
        for whole in [old, answer(&[main, other])] {
            let whole = whole.as_bytes();
            assert_eq!(Vec::from_iter(branches(whole).unwrap()), ["main", "try/0000"]);
            for end in 0..whole.len() {
                assert!(branches(&whole[..end]).is_err(), "{end}");
            }
        }
        for lines in [
            &[][..],
            &["ID capabilities^{}\0"],
            &[main, "ID"],
            &[main, "try later"],
            &[main, "ERR busy"],
        ] {
            assert!(branches(answer(lines).as_bytes()).is_err(), "{lines:?}");
        }
    }
}
