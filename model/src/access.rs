//! Roles, and the rights that a user has by them.

use std::fmt;
use std::str::FromStr;

/// What a user may do in a stack. Each role includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sees lists, events and charts, without the values of variables.
    Read,
    /// Also reads logs, scales, restarts, steers rollouts and rolls back.
    Operate,
    /// Also creates, changes and removes, and runs commands in tasks. So this role can learn the secrets of the stack.
    Deploy,
    /// May do everything, and so is root on all nodes.
    Admin,
}

impl Role {
    /// All roles, the weakest first.
    pub const ALL: [Self; 4] = [Self::Read, Self::Operate, Self::Deploy, Self::Admin];

    /// Name of the role.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
        }
    }
}

/// A role in one stack or in all. Its text is `ROLE:STACK`, `ROLE:*` or `admin`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The role.
    pub role: Role,
    /// Name of the stack; absent: all stacks, and the objects outside of stacks. [`Role::Admin`] never has one.
    pub stack: Option<String>,
}

/// The error for a text that is no [`Grant`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// The role, cut to 64 characters, does not exist.
    #[error("there is no role {0:?}: use read, operate, deploy or admin")]
    UnknownRole(String),
    /// The text names only this role.
    #[error("the role {0} needs a stack: write {0}:STACK, or '{0}:*' for all stacks")]
    NoStack(&'static str),
    /// The text limits an administrator to a stack.
    #[error(
        "an administrator is root on all nodes, so the role admin takes no stack: use deploy:STACK for one stack"
    )]
    AdminOfStack,
    /// The stack, cut to 64 characters, has a name that grants do not take.
    #[error(
        "a grant cannot name the stack {0:?}: use up to 63 letters, digits, `-` and `.`; with `_`, its names could be those of another stack"
    )]
    StackName(String),
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let cut = |text: &str| text.chars().take(64).collect();
        let (word, stack) = text.trim().split_once(':').unwrap_or((text.trim(), ""));
        let role = (Role::ALL.into_iter())
            .find(|role| role.as_str().eq_ignore_ascii_case(word))
            .ok_or_else(|| GrantError::UnknownRole(cut(word)))?;
        let is_name = stack.len() < 64
            && stack.starts_with(|c: char| c.is_ascii_alphanumeric())
            && (stack.chars()).all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
        let stack = match (role == Role::Admin, stack) {
            (_, "*") | (true, "") => None,
            (true, _) => return Err(GrantError::AdminOfStack),
            (false, "") => return Err(GrantError::NoStack(role.as_str())),
            (false, _) if is_name => Some(stack.to_owned()),
            (false, _) => return Err(GrantError::StackName(cut(stack))),
        };
        Ok(Self { role, stack })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.role, &self.stack) {
            (Role::Admin, None) => out.write_str("admin"),
            (role, stack) => write!(out, "{}:{}", role.as_str(), stack.as_deref().unwrap_or("*")),
        }
    }
}

/// All grants of one user. Without a grant, the user may do nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rights(pub Vec<Grant>);

impl Rights {
    /// The rights of a user who has `role` everywhere.
    pub fn everywhere(role: Role) -> Self {
        Self(vec![Grant { role, stack: None }])
    }

    /// The strongest role for the objects of `stack`; without a stack, for the objects that belong to none.
    pub fn role_in(&self, stack: Option<&str>) -> Option<Role> {
        let holds = |grant: &&Grant| grant.stack.is_none() || grant.stack.as_deref() == stack;
        self.0.iter().filter(holds).map(|grant| grant.role).max()
    }

    /// Whether the user has at least `role` for the objects of `stack`.
    pub fn has(&self, role: Role, stack: Option<&str>) -> bool {
        self.role_in(stack) >= Some(role)
    }

    /// The strongest role in any stack.
    pub fn strongest(&self) -> Option<Role> {
        self.0.iter().map(|grant| grant.role).max()
    }

    /// Whether the user may do everything.
    pub fn is_admin(&self) -> bool {
        self.has(Role::Admin, None)
    }

    /// The message for a user who lacks a role in `stack`; without a stack, in any stack.
    pub fn refusal(&self, role: Role, stack: Option<&str>) -> String {
        let needed = match stack {
            Some(stack) if role != Role::Admin => format!("{}:{stack:.64}", role.as_str()),
            Some(_) | None => role.as_str().to_owned(),
        };
        let grants: Vec<String> = self.0.iter().take(8).map(Grant::to_string).collect();
        format!(
            "E_ROLE: this needs the role {needed}, and you have {}: ask an administrator for a token or a grant with it",
            if grants.is_empty() {
                "none".into()
            } else {
                grants.join(", ")
            }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_read_as_it_is_written() {
        for (text, wanted) in [
            ("deploy:shop", Ok("deploy:shop")),
            (" Read:* ", Ok("read:*")),
            ("admin", Ok("admin")),
            ("admin:*", Ok("admin")),
            ("admin:shop", Err(GrantError::AdminOfStack)),
            ("deploy", Err(GrantError::NoStack("deploy"))),
            ("owner:shop", Err(GrantError::UnknownRole("owner".into()))),
            ("read:shop_db", Err(GrantError::StackName("shop_db".into()))),
            ("read:shop*", Err(GrantError::StackName("shop*".into()))),
        ] {
            let found = text.parse::<Grant>().map(|grant| grant.to_string());
            assert_eq!(found, wanted.map(str::to_owned), "{text}");
        }
    }

    #[test]
    fn the_strongest_grant_for_a_stack_counts() {
        let rights = Rights(["deploy:shop", "read:*"].map(|g| g.parse().unwrap()).into());
        assert_eq!(rights.role_in(Some("shop")), Some(Role::Deploy));
        assert_eq!(rights.role_in(Some("blog")), Some(Role::Read));
        assert_eq!(rights.role_in(None), Some(Role::Read));
        assert!(!rights.is_admin());
        assert_eq!(Rights(vec!["deploy:shop".parse().unwrap()]).role_in(None), None);
    }
}
