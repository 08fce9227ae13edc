//! Recognizes the deliberate differences. An excuse holds only while the manual has its row, and only if the life has its cause.

use std::collections::BTreeSet;

use super::player::{GENERATED, PASSWORD};
use crate::observation::{DISK, Mismatch, Observation};
use crate::process::step_of;
use crate::record::Answer;

const PAGE: &str = include_str!("../../../../docs/reference/stacks/helm-differences.md");

const KEPT_VOLUMES: &str = "kept-volumes";
const NO_EMPTY_START: &str = "no-empty-start";
const GENERATED_PASSWORDS: &str = "generated-passwords";

fn listed(row: &'static str) -> Option<&'static str> {
    PAGE.contains(&format!("\n| `{row}` |")).then_some(row)
}

/// A life up to its current step.
pub(super) struct History<'a> {
    pub(super) answers: &'a [Answer],
    /// The observations of rswarm after each earlier step.
    pub(super) seen: &'a [Observation],
}

fn passwords(seen: &Observation) -> impl Iterator<Item = &String> {
    seen.0.keys().flat_map(|subject| seen.values(subject, PASSWORD))
}

/// The marks of a claim.
fn marks<'a>(seen: &'a Observation, claim: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    seen.values(DISK, claim)
        .iter()
        .flat_map(|marks| marks.split_whitespace())
}

impl History<'_> {
    pub(super) fn expected(&self) -> &Observation {
        &self.answers[self.seen.len()].seen
    }

    /// The last step in which Kubernetes has deleted a claim.
    fn deletion_of(&self, claim: &str) -> Option<usize> {
        let exists = |step: usize| !self.answers[step].seen.values(DISK, claim).is_empty();
        (1..=self.seen.len()).rfind(|step| exists(step - 1) && !exists(*step))
    }

    /// Finds the row for a mismatch.
    pub(super) fn excuse(&self, mismatch: &Mismatch, found: &Observation) -> Option<&'static str> {
        match mismatch.kind().as_str() {
            "claim" | "data" if self.has_only_deleted_data_more(mismatch, found) => listed(KEPT_VOLUMES),
            _ if mismatch.aspect == PASSWORD && self.has_kept_password(mismatch) => {
                listed(GENERATED_PASSWORDS)
            }
            _ => None,
        }
    }

    fn has_only_deleted_data_more(&self, mismatch: &Mismatch, found: &Observation) -> bool {
        let mut deleted = BTreeSet::new();
        for claim in found.aspects(DISK) {
            // A container may see the data only through a new claim of the same name.
            let is_claimed_again =
                mismatch.subject != DISK && !self.expected().values(DISK, claim).is_empty();
            if *claim != mismatch.aspect && !is_claimed_again {
                continue;
            }
            let deletion = self.deletion_of(claim);
            deleted.extend(
                marks(found, claim).filter(|mark| step_of(mark).is_some_and(|step| Some(step) < deletion)),
            );
        }
        let rest: Vec<String> = mismatch
            .found
            .iter()
            .map(|marks| Vec::from_iter(marks.split(' ').filter(|mark| !deleted.contains(mark))).join(" "))
            .collect();
        rest == mismatch.expected || (mismatch.subject == DISK && rest.concat() == mismatch.expected.concat())
    }

    /// Whether Helm has gone from one password to a random other one, and rswarm still has its last one.
    fn has_kept_password(&self, mismatch: &Mismatch) -> bool {
        let last = self.seen.iter().flat_map(passwords).last();
        let of_helm: BTreeSet<_> = self.answers[..=self.seen.len()]
            .iter()
            .flat_map(|answer| passwords(&answer.seen))
            .collect();
        of_helm.len() > 1
            && mismatch.found.len() == mismatch.expected.len()
            && mismatch.expected.iter().all(|value| value.starts_with(GENERATED))
            && mismatch.found.iter().all(|value| Some(value) == last)
    }

    /// Finds the row and the flag for a refusal. It needs written data of which no container of Kubernetes sees anything after this step.
    pub(super) fn excuse_refusal(
        &self,
        message: &str,
        before: &Observation,
    ) -> Option<(&'static str, &'static str)> {
        let (flag, expected) = ("--start-empty", self.expected());
        let mounted: Vec<&str> = expected
            .0
            .values()
            .flatten()
            .filter(|(aspect, _)| aspect.starts_with("data "))
            .flat_map(|(_, values)| values)
            .map(String::as_str)
            .collect();
        let is_mounted = |mark| {
            mounted
                .iter()
                .any(|marks| marks.split(' ').any(|other| other == mark))
        };
        let is_left = |claim| marks(before, claim).next().is_some() && !marks(before, claim).any(is_mounted);
        let has_cause = mounted.contains(&"") && before.aspects(DISK).any(is_left);
        listed(NO_EMPTY_START)
            .filter(|_| has_cause && message.contains(flag))
            .map(|row| (row, flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(text: &str) -> Observation {
        serde_yaml::from_str(text).unwrap()
    }

    fn answers(steps: [&str; 2]) -> [Answer; 2] {
        steps.map(|text| Answer {
            failure: None,
            seen: seen(text),
        })
    }

    #[test]
    fn an_excuse_needs_its_cause() {
        let (empty, written) = ("disk: {claim a: ['']}", "disk: {claim a: [0.web.store]}");
        let [old, new, chosen] = ["generated in step 0", "generated in step 1", "chosen"]
            .map(|value| format!("web: {{{PASSWORD}: [{value}]}}"));
        for (first, expected, found, row) in [
            (empty, "{}", written, Some(KEPT_VOLUMES)),
            ("{}", "{}", written, None),
            (empty, written, empty, None),
            (empty, written, "{}", None),
            (&old, &new, &old, Some(GENERATED_PASSWORDS)),
            (&old, &old, &new, None),
            (&old, &chosen, &old, None),
            (&old, &new, "{}", None),
        ] {
            let history = History {
                answers: &answers([first, expected]),
                seen: &[seen(first)],
            };
            let mismatch = &history.expected().mismatches(&seen(found))[0];
            assert_eq!(history.excuse(mismatch, &seen(found)), row, "{mismatch}");
        }
    }

    #[test]
    fn a_container_must_not_keep_a_deleted_claim() {
        let first = "disk: {claim a: ['']}";
        let history = History {
            answers: &answers([first, "web: {data store: ['']}"]),
            seen: &[seen(first)],
        };
        let found = seen("{disk: {claim a: [0.web.store]}, web: {data store: [0.web.store]}}");
        let mismatches = history.expected().mismatches(&found);
        let of_web = mismatches.iter().find(|own| own.subject == "web").unwrap();
        assert_eq!(history.excuse(of_web, &found), None);
    }

    #[test]
    fn the_list_has_the_row_for_which_upgrades_prune() {
        assert!(listed("kept-objects").is_some());
    }

    #[test]
    fn a_refusal_is_excused_only_where_kubernetes_starts_empty() {
        for (data, message, is_excused) in [
            ("", "add --start-empty", true),
            ("", "no", false),
            ("0.web.store", "add --start-empty", false),
        ] {
            let history = History {
                answers: &answers(["{}", &format!("web: {{data store: ['{data}']}}")]),
                seen: &[seen("{}")],
            };
            let excuse = history.excuse_refusal(message, &seen("disk: {claim a: [0.web.store]}"));
            assert_eq!(excuse.is_some(), is_excused, "{data}, {message}");
        }
    }
}
