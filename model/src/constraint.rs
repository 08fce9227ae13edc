//! Placement constraints: conditions on the properties of a node. `KEY==VALUE` and `KEY!=VALUE` work as in Docker's
//! Swarm; there are more operators.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use crate::object::{Node, NodeRole};
use ipnet::IpNet;
use regex_lite::{Regex, RegexBuilder};

/// Maximum number of placement constraints of one service.
pub const CONSTRAINTS_MAX: usize = 64;
/// Maximum length of a placement constraint, in bytes. Each one is evaluated for every node and task.
pub const LENGTH_MAX: usize = 256;
/// Maximum memory for a compiled regular expression, in bytes.
pub const REGEX_MAX: usize = 64 << 10;

/// Whether a node satisfies all constraints. A constraint that cannot be parsed holds on no node; the manager refuses
/// such constraints when a service is created.
pub fn all_hold(node: &Node, constraints: &[String]) -> bool {
    constraints.iter().all(|c| parse(c).is_ok_and(|c| c.holds(node)))
}

/// The reason why a placement constraint is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    /// The constraint has no operator, or an empty side.
    #[error(
        "\"{0}\" is not a constraint: write KEY==VALUE, KEY!=VALUE, KEY<NUMBER (or <=, >, >=), KEY=~REGEX, KEY!~REGEX, \"KEY in A,B\", \
         \"KEY not in A,B\", \"KEY is_set\" or \"KEY is_not_set\", such as node.labels.zone==a"
    )]
    Form(String),
    /// The constraint is longer than [`LENGTH_MAX`].
    #[error("a placement constraint has {0} bytes, but can have at most {LENGTH_MAX}")]
    Long(usize),
    /// Nodes have no property with this name. (Docker's Swarm accepts such a constraint, which then never holds.)
    #[error(
        "\"{0}\" is not a key for constraints: use node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.NAME or engine.labels.NAME"
    )]
    NodeField(String),
    /// The value for `node.ip` is neither an address nor a network.
    #[error("node.ip cannot be compared with \"{0}\": write an address, or a network such as 10.1.0.0/16")]
    Address(String),
    /// The value for a comparison such as `<` is not a number.
    #[error("a placement constraint compares a label with \"{0}\", which is not a number")]
    Number(String),
    /// The value for `=~` or `!~` is not a regular expression.
    #[error("\"{0}\" is not a regular expression: {1}")]
    Regex(String, String),
    /// The regular expression needs more than [`REGEX_MAX`].
    #[error(
        "the regular expression \"{0}\" needs more than {REGEX_MAX} bytes of memory, which is the maximum: use fewer or smaller repetitions"
    )]
    LargeRegex(String),
}

/// A parsed placement constraint.
#[derive(Debug, Clone)]
pub struct Constraint {
    key: NodeField,
    test: Condition,
}

/// A property of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeField {
    /// `node.id`
    Id,
    /// `node.hostname`
    Hostname,
    /// `node.ip`
    Ip,
    /// `node.role`
    Role,
    /// `node.platform.os`
    Os,
    /// `node.platform.arch`
    Arch,
    /// `node.labels.NAME`
    NodeLabel(String),
    /// `engine.labels.NAME`
    EngineLabel(String),
}

/// The condition that a property of a node must satisfy. The flag of a variant says whether the test must succeed or
/// fail.
#[derive(Debug, Clone)]
enum Condition {
    Among(bool, Vec<String>),
    Compares(Comparison, f64),
    Matches(bool, Regex),
    IsSet(bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// Operators between the name and the value of a property. Longer operators come before their own prefixes.
const OPERATORS: [&str; 8] = ["==", "!=", "=~", "!~", "<=", ">=", "<", ">"];

/// Parses a placement constraint.
///
/// # Errors
/// [`ConstraintError`] if the form, the name of the property or the value is wrong.
pub fn parse(text: &str) -> Result<Constraint, ConstraintError> {
    let form = || ConstraintError::Form(text.to_owned());
    if text.len() > LENGTH_MAX {
        return Err(ConstraintError::Long(text.len()));
    }
    let (name, operator, value) = split(text).ok_or_else(form)?;
    let needs_value = !operator.starts_with("is_");
    if name.is_empty() || value.is_empty() == needs_value {
        return Err(form());
    }
    let key = key(name).ok_or_else(|| ConstraintError::NodeField(name.to_owned()))?;
    let number = || {
        let number = value.parse::<f64>().ok().filter(|n| n.is_finite());
        number.ok_or_else(|| ConstraintError::Number(value.to_owned()))
    };
    let test = match operator {
        "==" => Condition::Among(true, vec![value.to_owned()]),
        "!=" => Condition::Among(false, vec![value.to_owned()]),
        "in" => Condition::Among(true, list(value)),
        "not in" => Condition::Among(false, list(value)),
        "<" => Condition::Compares(Comparison::Less, number()?),
        "<=" => Condition::Compares(Comparison::LessOrEqual, number()?),
        ">" => Condition::Compares(Comparison::Greater, number()?),
        ">=" => Condition::Compares(Comparison::GreaterOrEqual, number()?),
        "=~" => Condition::Matches(true, regex(value)?),
        "!~" => Condition::Matches(false, regex(value)?),
        "is_set" => Condition::IsSet(true),
        "is_not_set" => Condition::IsSet(false),
        _ => return Err(form()),
    };
    if matches!(&test, Condition::Among(_, values) if values.is_empty()) {
        return Err(form());
    }
    if let (NodeField::Ip, Condition::Among(_, values)) = (&key, &test) {
        let is_none = |v: &&String| v.parse::<IpAddr>().is_err() && v.parse::<IpNet>().is_err();
        if let Some(none) = values.iter().find(is_none) {
            return Err(ConstraintError::Address(none.clone()));
        }
    }
    Ok(Constraint { key, test })
}

/// Splits a constraint into the name of a property, an operator and a value.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let text = text.trim();
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let rest = rest.trim();
    // An operator that is a word needs a space around it.
    for word in ["is_set", "is_not_set", "in", "not in"] {
        if let Some(value) = rest.strip_prefix(word)
            && (value.is_empty() || value.starts_with([' ', '(']))
        {
            return Some((name, word, value.trim()));
        }
    }
    let found = OPERATORS.iter().filter_map(|o| Some((text.find(o)?, *o)));
    let (at, operator) = found.min_by_key(|(at, o)| (*at, std::cmp::Reverse(o.len())))?;
    Some((text[..at].trim(), operator, text[at + operator.len()..].trim()))
}

/// Parses a list of values: `a, b` or `(a, b)`.
fn list(text: &str) -> Vec<String> {
    let bare = text.strip_prefix('(').and_then(|t| t.strip_suffix(')'));
    let values = bare.unwrap_or(text).split(',').map(str::trim);
    values.filter(|v| !v.is_empty()).map(str::to_owned).collect()
}

/// Compiles a regular expression. It matches any part of a value and ignores case, as all other comparisons do.
fn regex(text: &str) -> Result<Regex, ConstraintError> {
    let built = RegexBuilder::new(text)
        .case_insensitive(true)
        .size_limit(REGEX_MAX)
        .nest_limit(u32::try_from(LENGTH_MAX).unwrap_or(u32::MAX))
        .build();
    built.map_err(|error| {
        // The errors of the library have no kinds, but they can be compared.
        if RegexBuilder::new("a").size_limit(0).build().err().as_ref() == Some(&error) {
            ConstraintError::LargeRegex(text.to_owned())
        } else {
            ConstraintError::Regex(text.to_owned(), error.to_string())
        }
    })
}

/// The property with this name.
pub fn key(name: &str) -> Option<NodeField> {
    // Labels are case-sensitive; the prefix before them is not.
    let lower = name.to_ascii_lowercase();
    if lower.starts_with("node.labels.") && name.len() > 12 {
        return Some(NodeField::NodeLabel(name[12..].to_owned()));
    }
    if lower.starts_with("engine.labels.") && name.len() > 14 {
        return Some(NodeField::EngineLabel(name[14..].to_owned()));
    }
    Some(match lower.as_str() {
        "node.id" => NodeField::Id,
        "node.hostname" => NodeField::Hostname,
        "node.ip" => NodeField::Ip,
        "node.role" => NodeField::Role,
        "node.platform.os" => NodeField::Os,
        "node.platform.arch" => NodeField::Arch,
        _ => return None,
    })
}

impl Constraint {
    /// Whether the constraint is about the id, name or address of a node. These differ between the nodes of one class.
    pub fn names_one_node(&self) -> bool {
        self.key.names_one_node()
    }

    /// Whether a node satisfies the constraint. Comparisons ignore case. A missing label is not in any list, matches no
    /// regular expression and is not a number.
    pub fn holds(&self, node: &Node) -> bool {
        self.holds_for(self.key.of(node).as_deref())
    }

    /// Whether no manager can ever satisfy the constraint.
    pub fn excludes_managers(&self) -> bool {
        self.key == NodeField::Role && !self.holds_for(Some("manager"))
    }

    fn holds_for(&self, value: Option<&str>) -> bool {
        match &self.test {
            Condition::IsSet(wanted) => value.is_some() == *wanted,
            Condition::Among(wanted, values) => {
                let is = |v: &String| {
                    if self.key == NodeField::Ip {
                        value.is_some_and(|address| is_at(address, v))
                    } else if self.key == NodeField::Arch {
                        // Docker's nodes have the names of `uname`, which constraints for them contain.
                        value.is_some_and(|arch| canonical(arch) == canonical(&v.to_ascii_lowercase()))
                    } else {
                        value.unwrap_or_default().eq_ignore_ascii_case(v)
                    }
                };
                values.iter().any(is) == *wanted
            }
            Condition::Matches(wanted, regex) => value.is_some_and(|v| regex.is_match(v)) == *wanted,
            Condition::Compares(than, limit) => {
                let number = value.and_then(|v| v.trim().parse::<f64>().ok());
                number.is_some_and(|number| match than {
                    Comparison::Less => number < *limit,
                    Comparison::LessOrEqual => number <= *limit,
                    Comparison::Greater => number > *limit,
                    Comparison::GreaterOrEqual => number >= *limit,
                })
            }
        }
    }
}

impl NodeField {
    /// Whether this is the id, name or address of a node.
    pub fn names_one_node(&self) -> bool {
        matches!(self, Self::Id | Self::Hostname | Self::Ip)
    }

    /// The value of this property for a node; `None` for a label that the node does not have.
    pub fn of<'a>(&self, node: &'a Node) -> Option<Cow<'a, str>> {
        Some(match self {
            Self::Id => node.id.to_string().into(),
            Self::Hostname => node.description.hostname.as_str().into(),
            Self::Role => match node.spec.role {
                NodeRole::Manager => "manager".into(),
                NodeRole::Worker => "worker".into(),
            },
            Self::Os => node.description.platform.os.as_str().into(),
            Self::Arch => node.description.platform.arch.as_str().into(),
            Self::NodeLabel(name) => node.spec.labels.get(name)?.as_str().into(),
            Self::EngineLabel(name) => node.description.engine_labels.get(name)?.as_str().into(),
            Self::Ip => address(&node.description.address)?.to_string().into(),
        })
    }
}

/// Parses the address that a node reports, with or without a port.
fn address(text: &str) -> Option<IpAddr> {
    let with_port = text.parse::<SocketAddr>().map(|at| at.ip());
    with_port.or_else(|_| text.parse()).ok()
}

fn is_at(address: &str, value: &str) -> bool {
    let Ok(address) = address.parse::<IpAddr>() else {
        return false;
    };
    match value.parse::<IpNet>() {
        Ok(net) => net.contains(&address),
        Err(_) => value.parse() == Ok(address),
    }
}

/// Converts processor names of `uname` to the names that Go uses.
pub fn canonical(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn every_key_and_operator() {
        let mut n = Node {
            id: NodeId(7),
            meta: Default::default(),
            spec: Default::default(),
            description: Default::default(),
            identity: Default::default(),
            status: Default::default(),
        };
        n.description.hostname = "Alpha".into();
        (n.description.platform.os, n.description.platform.arch) = ("linux".into(), "amd64".into());
        n.spec.labels.insert("Zone".into(), "A".into());
        n.description.engine_labels.insert("ssd".into(), "yes".into());
        n.spec.labels.insert("disks".into(), "12".into());
        n.spec.labels.insert("empty".into(), String::new());
        n.description.address = "10.1.2.3:2377".into();
        for (text, want) in [
            ("node.hostname==alpha", true),
            ("node.hostname != alpha", false),
            ("node.labels.Zone==a", true),
            ("node.labels.zone==a", false),
            ("node.labels.zone!=a", true),
            ("engine.labels.ssd==yes", true),
            ("node.role==worker", true),
            ("node.ip==10.1.0.0/16", true),
            ("node.ip==10.1.2.3", true),
            ("node.ip!=10.2.0.0/16", true),
            ("node.platform.os==linux", true),
            ("node.platform.arch==arm64", false),
            ("node.id==0000000000000000000000007", true),
            ("node.labels.disks>9", true),
            ("node.labels.disks > 12", false),
            ("node.labels.disks>=12", true),
            ("node.labels.disks<100", true),
            ("node.labels.disks<=11.5", false),
            ("node.labels.Zone<1", false),
            ("node.labels.none<1", false),
            ("node.hostname=~^al", true),
            ("node.hostname =~ ^PH", false),
            ("node.hostname!~^al", false),
            ("node.labels.none=~.*", false),
            ("node.labels.none!~a", true),
            ("node.labels.Zone=~==|a", true),
            ("node.hostname in beta, alpha", true),
            ("node.hostname in (beta)", false),
            ("node.hostname not in beta,gamma", true),
            ("node.labels.none in a,b", false),
            ("node.labels.none not in a,b", true),
            ("node.ip in 10.2.0.0/16,10.1.2.3", true),
            ("node.ip not in 10.1.0.0/16", false),
            ("node.ip=~^10\\.", true),
            ("node.labels.empty is_set", true),
            ("node.labels.none is_set", false),
            ("node.labels.none is_not_set", true),
            ("node.labels.in==a", false),
        ] {
            assert_eq!(
                parse(text).map(|c| c.holds(&n)).map_err(|e| e.to_string()),
                Ok(want),
                "{text}"
            );
        }
        // A node that reports no address, or a name instead of one.
        for address in ["", "here:2377"] {
            n.description.address = address.into();
            assert!(!parse("node.ip in 0.0.0.0/0").unwrap().holds(&n));
            assert!(parse("node.ip is_not_set").unwrap().holds(&n));
        }
    }

    #[test]
    fn an_unknown_key_is_an_error() {
        for text in [
            "node.label.zone==a",
            "zone==a",
            "node.labels.==a",
            "node.id",
            "node.id==",
            "node.ip==here",
            "node.ip in 10.1.0.0/16,here",
            "node.labels.a=b",
            "node.labels.a<b",
            "node.labels.a<nan",
            "node.labels.a=~(",
            "node.labels.a in",
            "node.labels.a in (,)",
            "node.labels.a is_set b",
            "node.labels.a inside b",
            "in a",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        let long = |n: usize| format!("node.labels.a=={}", "x".repeat(n - 15));
        assert!(parse(&long(LENGTH_MAX)).is_ok());
        let large = parse("node.hostname=~(a{1000}){1000}");
        assert!(matches!(large, Err(ConstraintError::LargeRegex(_))), "{large:?}");
        assert!(matches!(
            parse(&long(LENGTH_MAX + 1)),
            Err(ConstraintError::Long(257))
        ));
    }
}
