//! Finds the user and groups of a container's program: resolves `user[:group]` with /etc/passwd and /etc/group of the
//! image.

use serde::{Deserialize, Serialize};

/// Maximum user and group ID, as in Docker. Larger numbers are refused, so that none of them becomes 0 by an overflow.
const ID_MAX: u32 = i32::MAX as u32;
/// Maximum number of additional groups that a user gets from /etc/group. The kernel allows 65,536, but a real image has
/// a few.
const GROUPS_MAX: usize = 256;

/// Why the user of a container is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UserError {
    #[error("\"{spec}\" is not a valid user: {rule}")]
    Unreadable { spec: String, rule: &'static str },
    #[error("user \"{0}\" does not exist in this image: use one from its /etc/passwd, or a numeric id")]
    NoUser(String),
    #[error("group \"{0}\" does not exist in this image: use one from its /etc/group, or a numeric id")]
    NoGroup(String),
}

/// A user or a group, given by name or by ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NameOrId {
    Number(u32),
    Text(String),
}

/// The text `user[:group]` after parsing. The names are not looked up yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserSpec {
    pub(crate) user: NameOrId,
    pub(crate) group: Option<NameOrId>,
}

/// User ID, group IDs and home folder of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

impl UserSpec {
    /// Parses the text `user[:group]`. An empty text means root, and an empty group that of the user.
    pub(crate) fn parse(spec: &str) -> Result<Self, UserError> {
        let error = |rule| UserError::Unreadable {
            spec: spec.into(),
            rule,
        };
        let name = |text: &str| -> Result<NameOrId, UserError> {
            // A text that looks like a number must be a number in range, so that no other parser wraps it.
            let has_letter = text.contains(char::is_alphabetic);
            if text.starts_with(['-', '+']) || (text.starts_with(|c: char| c.is_ascii_digit()) && !has_letter)
            {
                let number = text
                    .parse::<u32>()
                    .ok()
                    .filter(|n| *n <= ID_MAX && !text.starts_with('+'));
                return number
                    .map(NameOrId::Number)
                    .ok_or_else(|| error("an id is a number from 0 to 2147483647"));
            }
            let good = !text.is_empty() && text.len() <= 256 && !text.contains(['\0', '\n', ':', '/']);
            if good {
                Ok(NameOrId::Text(text.into()))
            } else {
                Err(error("write it as user, uid, user:group or uid:gid"))
            }
        };
        if spec.is_empty() {
            return Ok(Self {
                user: NameOrId::Number(0),
                group: None,
            });
        }
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
        Ok(Self {
            user: name(user)?,
            group: (!group.is_empty()).then(|| name(group)).transpose()?,
        })
    }

    /// Looks up the user and group names in the given texts of /etc/passwd and /etc/group. Invalid lines are skipped.
    pub(crate) fn resolve(&self, passwd: &str, group: &str) -> Result<User, UserError> {
        let entry = passwd
            .lines()
            .filter_map(PasswdLine::parse)
            .find(|line| match &self.user {
                NameOrId::Number(uid) => line.uid == *uid,
                NameOrId::Text(name) => line.name == name,
            });
        let uid = match (&self.user, &entry) {
            (NameOrId::Number(uid), _) => *uid,
            (NameOrId::Text(_), Some(line)) => line.uid,
            (NameOrId::Text(name), None) => return Err(UserError::NoUser(name.clone())),
        };
        let gid = match &self.group {
            None => entry.as_ref().map_or(0, |line| line.gid),
            Some(NameOrId::Number(gid)) => *gid,
            Some(NameOrId::Text(name)) => group
                .lines()
                .filter_map(GroupLine::parse)
                .find(|line| line.name == name)
                .map(|line| line.gid)
                .ok_or_else(|| UserError::NoGroup(name.clone()))?,
        };
        // An explicit group is the only group. Without one, the user's memberships apply, as at a login.
        let member = entry
            .as_ref()
            .filter(|_| self.group.is_none())
            .map(|line| line.name);
        let groups = group
            .lines()
            .filter_map(GroupLine::parse)
            .filter(|line| member.is_some_and(|name| line.members.split(',').any(|m| m == name)))
            .map(|line| line.gid)
            .take(GROUPS_MAX)
            .collect();
        let home = entry
            .map(|line| line.home)
            .filter(|home| home.starts_with('/'))
            .unwrap_or("/");
        Ok(User {
            uid,
            gid,
            groups,
            home: home.into(),
        })
    }
}

struct PasswdLine<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

impl<'a> PasswdLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        let uid = fields.nth(1)?.parse().ok().filter(|id| *id <= ID_MAX)?;
        let gid = fields.next()?.parse().ok().filter(|id| *id <= ID_MAX)?;
        Some(Self {
            name,
            uid,
            gid,
            home: fields.nth(1).unwrap_or("/"),
        })
    }
}

struct GroupLine<'a> {
    name: &'a str,
    gid: u32,
    members: &'a str,
}

impl<'a> GroupLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.is_empty())?;
        let gid = fields.nth(1)?.parse().ok().filter(|id| *id <= ID_MAX)?;
        Some(Self {
            name,
            gid,
            members: fields.next().unwrap_or(""),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\n:x:0:0::/:\n\nbroken:x:abc:0::/:\nbig:x:4294967296:0::/:\n\
                          app:x:1000:1000:App:/home/app:/bin/sh\n3proxy:x:13:13::/:\n";
    const GROUP: &str = "root:x:0:\napp:x:1000:\nwheel:x:10:root,app\nvideo:x:44:app\n";

    #[test]
    fn a_user_resolves_to_the_expected_ids() {
        type Ids<'a> = (u32, u32, &'a [u32], &'a str);
        let rows: &[(&str, &str, Ids<'_>)] = &[
            ("nothing is root, with root's home", "", (0, 0, &[10], "/root")),
            (
                "a name brings its group, memberships and home",
                "app",
                (1000, 1000, &[10, 44], "/home/app"),
            ),
            (
                "a known number is the same user",
                "1000",
                (1000, 1000, &[10, 44], "/home/app"),
            ),
            (
                "an unknown number gets group 0 and no home",
                "4242",
                (4242, 0, &[], "/"),
            ),
            (
                "an explicit group replaces memberships",
                "app:wheel",
                (1000, 10, &[], "/home/app"),
            ),
            ("an empty group", "1000:", (1000, 1000, &[10, 44], "/home/app")),
            ("a name may begin with a digit", "3proxy", (13, 13, &[], "/")),
            ("numbers need no files", "7:8", (7, 8, &[], "/")),
            ("the largest id", "2147483647", (2_147_483_647, 0, &[], "/")),
        ];
        for (name, spec, (uid, gid, groups, home)) in rows {
            let user = UserSpec::parse(spec).unwrap().resolve(PASSWD, GROUP).unwrap();
            let expected = User {
                uid: *uid,
                gid: *gid,
                groups: groups.to_vec(),
                home: (*home).into(),
            };
            assert_eq!(user, expected, "{name}");
        }
    }

    #[test]
    fn an_invalid_user_never_becomes_root() {
        for bad in [
            "4294967296",
            "2147483648",
            "-1",
            "+0",
            "root:0:0",
            ":",
            ":0",
            "a\nb",
            "a/b",
        ] {
            assert!(UserSpec::parse(bad).is_err(), "{bad:?}");
        }
        for absent in ["nobody", "broken", "big", "app:nogroup", "a:", "0x0", "1e3"] {
            assert!(
                UserSpec::parse(absent).unwrap().resolve(PASSWD, GROUP).is_err(),
                "{absent:?}"
            );
        }
    }
}
