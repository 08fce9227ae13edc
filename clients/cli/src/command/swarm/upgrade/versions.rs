//! Decides which program a cluster may get, and how far the conversion of its state has come.

use model::Level;

use super::order::{Member, is_manager, leads};

/// Maximum number of hosts that one message names.
const NAMED_MAX: usize = 5;
/// Where users read how to return to the release before.
const WAY_BACK: &str = "the manual has the way back, under \"Upgrade rswarm\"";

/// The level of a version such as `0.8.0+24afbdeb` is its middle number; absent: the text is no version of 0.x.
fn level_of(version: &str) -> Option<Level> {
    let (minor, _) = version.strip_prefix("0.")?.split_once('.')?;
    minor.parse().ok().map(Level::new)
}

/// The names of those `members` whose programs are below `level`; absent if there are none.
fn below<'a>(level: Level, members: impl IntoIterator<Item = &'a Member>) -> Option<String> {
    let hosts = members.into_iter().map(|(node, _)| &node.description);
    let hosts = hosts.filter(|host| host.level < level);
    first_names(hosts.map(|host| host.hostname.as_str()), NAMED_MAX)
}

/// At `most` so many of the sorted `names`, and the number of the others; absent if there are none.
pub(super) fn first_names<'a>(names: impl Iterator<Item = &'a str>, most: usize) -> Option<String> {
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    let more = names.len().saturating_sub(most);
    names.truncate(most);
    let names = names.join(", ");
    match more {
        0 => (!names.is_empty()).then_some(names),
        _ => Some(format!("{names} and {more} more")),
    }
}

fn managers(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| is_manager(member))
}

/// Checks that the hosts of a cluster whose state is at `stored` can get the program of this `version`, one by one.
pub(super) fn check(version: &str, stored: Level, members: &[Member]) -> Result<(), String> {
    let (previous, is_alone) = (Level::PREVIOUS, members.len() == 1);
    if let Some(old) = below(previous, members).filter(|_| !is_alone) {
        return Err(format!(
            "the rswarm on {old} is older than 0.{previous}: first run `swarm upgrade` of rswarm 0.{previous}, and then its `swarm update --level newest`. Or stop the daemons of all hosts, managers first, install the new program on each, and start them all; containers keep running"
        ));
    }
    let Some(target) = level_of(version) else {
        return Ok(());
    };
    if target < stored {
        return Err(format!(
            "the state of the cluster is converted to level {stored}, which rswarm {version} cannot read, so this command puts no such program back: {WAY_BACK}"
        ));
    }
    if target < previous {
        return Err(format!(
            "rswarm {version} is older than 0.{previous}: install it with `swarm upgrade` of rswarm 0.{previous}"
        ));
    }
    if target > previous && stored < previous && !is_alone && below(target, members).is_some() {
        let leader = members.iter().find(|member| leads(member));
        let leader = leader.map_or("a manager", |(node, _)| &node.description.hostname);
        return Err(format!(
            "the cluster still uses feature level {stored}: while all nodes are up, run `rswarm swarm update --level {previous}` on {leader}, and then repeat this command"
        ));
    }
    Ok(())
}

/// Checks that a host may get its program of the level `before` again, while the state is at `stored`.
pub(super) fn check_rollback(name: &str, before: Level, stored: Level) -> Result<(), String> {
    if before < stored {
        return Err(format!(
            "The state of the cluster is converted, so this command puts no earlier release back. Containers keep running. Let the new program run on {name}; or {WAY_BACK}."
        ));
    }
    Ok(())
}

/// Whether the program of this `version` converts a state at `stored`, once all managers run it.
pub(super) fn converts(version: &str, stored: Level) -> bool {
    stored < Level::OURS && level_of(version).is_some_and(|target| target >= Level::OURS)
}

/// Whether `version` is that of an earlier release than this one.
pub(super) fn is_earlier(version: &str) -> bool {
    level_of(version).is_some_and(|target| target < Level::OURS)
}

/// The way back into the cluster for the managers that have missed the conversion; absent if there are none.
pub(super) fn step_for_late_managers(stored: Level, members: &[Member]) -> Option<String> {
    let late = below(stored, managers(members))?;
    Some(format!(
        "the state was converted while {late} ran an earlier release, whose daemon now exits at its start. This command needs a running daemon, so install the new program there by hand, with its package or install.sh"
    ))
}

/// How far an upgrade has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Conversion {
    /// These managers run an earlier release, and keep the state as it is.
    HeldBy(String),
    /// All managers run this release, and the leader has yet to convert the state.
    Due,
    /// The state is converted. These workers, if any, still run an earlier release.
    Done(Option<String>),
}

impl Conversion {
    pub(super) fn of(stored: Level, members: &[Member]) -> Self {
        if stored >= Level::OURS {
            return Self::Done(below(Level::OURS, members));
        }
        below(Level::OURS, managers(members)).map_or(Self::Due, Self::HeldBy)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::order::tests::cluster;
    use super::*;

    /// Nodes with the roles of `letters`, whose programs have the levels of `digits`.
    fn running(letters: &str, digits: &str) -> Vec<Member> {
        let mut members = cluster(letters);
        for ((node, _), digit) in members.iter_mut().zip(digits.chars()) {
            Arc::make_mut(node).description.level = Level::new(digit.to_digit(10).unwrap());
        }
        members
    }

    #[test]
    fn a_wrong_way_is_refused_with_the_host_and_the_next_step() {
        for (letters, digits, stored, version, expected) in [
            ("LFW", "888", 8, "0.9.0+24afbdeb", "Ok"),
            ("LFW", "998", 9, "0.9.0", "Ok"),
            ("L", "3", 3, "0.9.0", "Ok"),
            ("L", "8", 7, "0.9.0", "Ok"),
            ("FLW", "888", 7, "0.9.0", "--level 8` on h2"),
            ("FLW", "889", 7, "0.9.0", "--level 8` on h2"),
            ("LFW", "878", 7, "0.9.0", "on h2 is older than 0.8: first run"),
            ("LFW", "777", 7, "0.8.0", "on h1, h2, h3 is older"),
            ("LWWWWWW", "3333333", 3, "x", "h4, h5 and 2 more is older"),
            // All daemons were stopped and started, so none needs a restart.
            ("LFW", "999", 3, "0.9.0", "Ok"),
            ("LFW", "899", 8, "0.8.0", "Ok"),
            ("LFW", "889", 7, "0.8.0", "Ok"),
            ("LFW", "999", 9, "0.8.0", "puts no such program back"),
            ("LFW", "888", 7, "0.7.0", "0.7.0 is older than 0.8"),
            ("LFW", "999", 9, "0.12.1", "Ok"),
        ] {
            let got = format!(
                "{:?}",
                check(version, Level::new(stored), &running(letters, digits))
            );
            assert!(got.contains(expected), "{digits} {stored} {version}: {got}");
        }
    }

    #[test]
    fn no_earlier_release_is_put_back_after_the_conversion() {
        for (before, stored, is_allowed) in [(8, 8, true), (8, 9, false), (9, 9, true), (3, 3, true)] {
            let got = check_rollback("h1", Level::new(before), Level::new(stored));
            assert_eq!(got.is_ok(), is_allowed, "{before} {stored}");
        }
    }

    #[test]
    fn a_manager_that_has_missed_the_conversion_needs_an_installation_by_hand() {
        let step = |digits, stored| step_for_late_managers(Level::new(stored), &running("LFAW", digits));
        let said = step("9988", 9).unwrap();
        assert!(
            said.contains("while h3 ran") && said.contains("by hand"),
            "{said}"
        );
        assert_eq!([step("9988", 8), step("9998", 9)], [None, None]);
    }

    #[test]
    fn the_conversion_is_due_when_all_managers_run_this_release() {
        for (digits, stored, expected) in [
            ("899", 8, Conversion::HeldBy("h1".into())),
            ("998", 8, Conversion::Due),
            ("998", 9, Conversion::Done(Some("h3".into()))),
            ("999", 9, Conversion::Done(None)),
        ] {
            let got = Conversion::of(Level::new(stored), &running("LFW", digits));
            assert_eq!(got, expected, "{digits} {stored}");
        }
    }
}
