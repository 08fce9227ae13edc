//! The words for the capacity of nodes, and for the results of their losses.

use model::units::counted;
use proto::control::{CapacityReply, Lack, Lacks, LossCheck, NodeCapacity, RiskKind, Supply};

use crate::{sizes, words};

/// Maximum number of nodes that the summary names.
const NAMED_MAX: usize = 5;
/// The names of the figures of [`figures`].
pub const FIGURES: [&str; 4] = ["Present", "Reserved", "Used", "Free"];
/// The note for a user who does not see all stacks.
pub const PARTIAL: &str = "You see only the services of your stacks. The reserved, used and free amounts need the role read for all stacks.";
/// The consequence of a lost quorum.
pub const NO_QUORUM: &str = "The managers would have no quorum, so no task would be replaced.";

/// The result of the loss of a node, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossVerdict {
    /// Services would lack tasks, or the managers their quorum.
    Harmful,
    /// The loss was not simulated.
    Unchecked,
    /// The node is down already.
    Down,
    /// Each service would have as many tasks as before.
    Safe,
}

/// The result of the loss of a node, with a few words for it.
pub fn verdict(node: &NodeCapacity) -> (LossVerdict, String) {
    let services = count(node.lacks.as_ref());
    match (node.loss(), node.ends_quorum, services) {
        (LossCheck::Down, ..) => (LossVerdict::Down, "is down".into()),
        (_, true, _) => (LossVerdict::Harmful, "no quorum".into()),
        (LossCheck::Unchecked, ..) => (LossVerdict::Unchecked, "not checked".into()),
        (LossCheck::Checked, _, 0) => (LossVerdict::Safe, "safe".into()),
        (LossCheck::Checked, ..) => (
            LossVerdict::Harmful,
            format!("harms {}", counted(services, "service")),
        ),
    }
}

/// The number of services in a list, also of those that it does not name.
pub fn count(lacks: Option<&Lacks>) -> usize {
    lacks.map_or(0, |lacks| lacks.listed.len() + lacks.more as usize)
}

/// The worst result of all losses, with a sentence about them.
pub fn summary(reply: &CapacityReply) -> (LossVerdict, String) {
    let with = |wanted| reply.nodes.iter().filter(move |node| verdict(node).0 == wanted);
    let [harmful, unchecked, down] =
        [LossVerdict::Harmful, LossVerdict::Unchecked, LossVerdict::Down].map(|own| with(own).count());
    let all = counted(reply.nodes.len() - down, "node");
    let rest = match unchecked {
        0 => String::new(),
        _ => format!(
            "The cluster is too large to check everything: the loss of {unchecked} of {all} was not checked."
        ),
    };
    if harmful > 0 {
        let hosts = with(LossVerdict::Harmful)
            .take(NAMED_MAX)
            .map(|node| node.hostname.clone());
        let more = u32::try_from(harmful.saturating_sub(NAMED_MAX)).unwrap_or(u32::MAX);
        let (any, hosts) = (
            if harmful > 1 { "any one of " } else { "" },
            words::names(hosts, more),
        );
        let text = format!("The loss of {any}{hosts} would do harm. {rest}");
        (LossVerdict::Harmful, text.trim_end().into())
    } else if unchecked > 0 {
        (LossVerdict::Unchecked, rest)
    } else if count(reply.unplaced.as_ref()) > 0 {
        let text = "Some tasks have no node now. The loss of one more node would do no further harm.";
        (LossVerdict::Harmful, text.into())
    } else {
        let whose = if reply.is_partial { "Your" } else { "All" };
        (
            LossVerdict::Safe,
            format!("{whose} services survive the loss of any one node."),
        )
    }
}

/// The name of each resource of a node, with its [`FIGURES`]. A figure that the user may not see is `-`.
pub fn figures(reply: &CapacityReply, node: &NodeCapacity) -> [(&'static str, [String; 4]); 3] {
    let words = |supply: Option<Supply>, show: fn(u64) -> String| {
        let own = supply.unwrap_or_default();
        let absent = if reply.is_partial { "-" } else { "unknown" };
        [own.present, own.reserved, own.used, own.free].map(|figure| figure.map_or(absent.into(), show))
    };
    let bytes = |count| sizes::bytes(count, 1024, 4);
    [
        (
            "CPUs",
            words(node.nano_cpus, |nanos| format!("{:.2}", nanos as f64 / 1e9)),
        ),
        ("Memory", words(node.memory_bytes, bytes)),
        ("Disk", words(node.disk_bytes, bytes)),
    ]
}

/// What a service would lack, such as `would lack 1 of 3 tasks`.
pub fn extent(lack: &Lack) -> String {
    let all = counted(lack.tasks as usize + lack.left as usize, "task");
    match (lack.kind(), lack.left) {
        (RiskKind::Already, _) => format!("lacks {}", counted(lack.tasks as usize, "task")),
        (_, 0) => "would not run".into(),
        _ => format!("would lack {} of {all}", lack.tasks),
    }
}

/// The name of a kind of risk in JSON, and what a service with it would do.
pub fn risk_words(kind: RiskKind) -> (&'static str, &'static str) {
    match kind {
        RiskKind::Already => ("already", "does not fit even with all hosts"),
        RiskKind::Data => ("data", "would wait for its data"),
        RiskKind::Bound => ("bound", "could run nowhere else"),
        RiskKind::Room => ("room", "would not fit"),
        RiskKind::Dependency => ("dependency", "would wait for another service"),
        RiskKind::Quorum => ("quorum", "would wait for the managers"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_checked_losses_without_harm_look_safe() {
        let node = |loss: LossCheck, ends_quorum, more| NodeCapacity {
            loss: loss.into(),
            ends_quorum,
            lacks: Some(Lacks {
                more,
                ..Lacks::default()
            }),
            ..NodeCapacity::default()
        };
        let of_later_release = NodeCapacity {
            loss: 99,
            ..NodeCapacity::default()
        };
        for (own, wanted) in [
            (node(LossCheck::Checked, false, 0), LossVerdict::Safe),
            (node(LossCheck::Down, false, 0), LossVerdict::Safe),
            (node(LossCheck::Checked, false, 1), LossVerdict::Harmful),
            (node(LossCheck::Checked, true, 0), LossVerdict::Harmful),
            (node(LossCheck::Unchecked, false, 0), LossVerdict::Unchecked),
            (of_later_release, LossVerdict::Unchecked),
        ] {
            let reply = CapacityReply {
                nodes: vec![node(LossCheck::Checked, false, 0), own],
                ..CapacityReply::default()
            };
            assert_eq!(summary(&reply).0, wanted, "{reply:?}");
        }
    }
}
