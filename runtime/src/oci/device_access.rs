//! Decides which device files a container may use: rules of `config.json` in their order, then the default devices.

use super::spec::DeviceAccess;
use crate::resources::devices::{self, DeviceRule};

/// All kinds of access to a device.
const ALL: &str = "rwm";

/// Returns the rules that allow devices. `None`: the container may use all devices.
///
/// # Errors
/// A sentence that names the rule which is invalid, or which this runtime cannot apply.
pub(super) fn allowed(rules: &[DeviceAccess]) -> Result<Option<Vec<DeviceRule>>, String> {
    let mut open: Option<Vec<DeviceRule>> = Some(Vec::new());
    for rule in rules {
        let text = text(rule);
        let wanted = DeviceRule::parse(&text).map_err(|e| format!("linux.resources.devices: {e}"))?;
        let is_for_all = text == format!("a *:* {ALL}");
        match (rule.allow, &mut open) {
            (allow, open) if is_for_all => *open = (!allow).then(Vec::new),
            (true, None) => {}
            (true, Some(list)) => list.extend(wanted),
            (false, Some(list)) => wanted.iter().try_for_each(|denied| remove(list, *denied)).map_err(|()| {
                format!(
                    "linux.resources.devices forbids \"{text}\", a part of what an earlier rule allows: allow only the other devices"
                )
            })?,
            (false, None) => {
                return Err(format!(
                    "linux.resources.devices forbids \"{text}\" after it has allowed all devices: allow only the other devices"
                ));
            }
        }
    }
    if let Some(list) = &mut open {
        list.extend(devices::rules(&[]));
    }
    Ok(open)
}

/// Formats a rule as the kernel reads it, such as `c 1:3 rwm`.
fn text(rule: &DeviceAccess) -> String {
    let number = |n: Option<i64>| match n {
        Some(n @ 0..) => n.to_string(),
        _ => "*".to_owned(),
    };
    let or = |text: &str, default: &str| {
        if text.is_empty() {
            default.to_owned()
        } else {
            text.to_owned()
        }
    };
    // As in runc, the letter `a` means nothing.
    let access = or(&rule.access.replace('a', ""), ALL);
    // The kernel does not care about the order of the letters, and the comparison with all of them does.
    let known = ALL.chars().filter(|c| access.contains(*c));
    let access: String = known
        .chain(access.chars().filter(|c| !ALL.contains(*c)))
        .collect();
    format!(
        "{} {}:{} {access}",
        or(&rule.kind, "a"),
        number(rule.major),
        number(rule.minor)
    )
}

/// Removes a denied access from the list. Fails if only some devices of a rule lose it.
fn remove(list: &mut Vec<DeviceRule>, denied: DeviceRule) -> Result<(), ()> {
    let covers = |a: Option<u32>, b: Option<u32>| a.is_none() || a == b;
    let meets = |a: Option<u32>, b: Option<u32>| a.is_none() || b.is_none() || a == b;
    for rule in list.iter_mut() {
        let is_met = rule.block == denied.block
            && rule.access & denied.access != 0
            && meets(rule.major, denied.major)
            && meets(rule.minor, denied.minor);
        if is_met && !(covers(denied.major, rule.major) && covers(denied.minor, rule.minor)) {
            return Err(());
        }
        if is_met {
            rule.access &= !denied.access;
        }
    }
    list.retain(|rule| rule.access != 0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_apply_in_their_order() {
        let defaults = devices::rules(&[]).len();
        let rule = |allow: bool, text: &str| {
            let words: Vec<&str> = text.split([' ', ':']).collect();
            DeviceAccess {
                allow,
                kind: words[0].into(),
                major: words[1].parse().ok(),
                minor: words[2].parse().ok(),
                access: words[3].into(),
            }
        };
        let nothing = DeviceAccess::default();
        /// What the row shows, the rules, and the lines that are allowed in addition to the default ones.
        type Row<'a> = (&'a str, Vec<DeviceAccess>, Result<Option<Vec<&'a str>>, &'a str>);
        let rows: [Row<'_>; 7] = [
            ("no rules", vec![], Ok(Some(vec![]))),
            (
                "all are forbidden, then one is allowed",
                vec![nothing.clone(), rule(true, "c 10:229 rw")],
                Ok(Some(vec!["c 10:229 rw"])),
            ),
            (
                "all are allowed",
                vec![nothing.clone(), rule(true, "a *:* mrw")],
                Ok(None),
            ),
            (
                "a part of the access is taken back",
                vec![rule(true, "b 8:1 rw"), rule(false, "b 8:* w")],
                Ok(Some(vec!["b 8:1 r"])),
            ),
            (
                "nothing is taken from other devices",
                vec![rule(true, "b 8:1 r"), rule(false, "b 9:1 r")],
                Ok(Some(vec!["b 8:1 r"])),
            ),
            (
                "an exception from a rule",
                vec![rule(true, "b 8:* r"), rule(false, "b 8:1 r")],
                Err("b 8:1 r"),
            ),
            ("an unknown type", vec![rule(true, "x 8:1 r")], Err("x 8:1 r")),
        ];
        for (name, rules, want) in rows {
            match (allowed(&rules), want) {
                (Ok(got), Ok(want)) => {
                    let own = got.map(|list| {
                        list.iter()
                            .take(list.len() - defaults)
                            .map(|r| r.line())
                            .collect::<Vec<_>>()
                    });
                    assert_eq!(
                        own,
                        want.map(|list| list.into_iter().map(str::to_owned).collect()),
                        "{name}"
                    );
                }
                (Err(problem), Err(part)) => assert!(problem.contains(part), "{name}: {problem}"),
                (got, want) => panic!("{name}: {got:?}, not {want:?}"),
            }
        }
    }
}
