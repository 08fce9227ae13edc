//! Recognizes the deliberate differences. An excuse holds only while the manual has its row, and only if the life has its cause.

use std::collections::BTreeSet;

use super::life::{Life, Step, Verb};
use super::player::{GENERATED, INPUTS, OBJECTS, PASSWORD, key_of};
use crate::observation::{DISK, FATE, Mismatch, NEW, Observation};
use crate::process::step_of;
use crate::record::Answer;

const PAGE: &str = include_str!("../../../../docs/reference/stacks/helm-differences.md");

const KEPT_VOLUMES: &str = "kept-volumes";
const NO_EMPTY_START: &str = "no-empty-start";
const GENERATED_PASSWORDS: &str = "generated-passwords";
const RESTART_FOR_DATA: &str = "restart-for-data";
const NO_DELETE_HOOKS: &str = "no-delete-hooks";
const NO_ROLLBACK_PAST_HOOK: &str = "no-rollback-past-hook";

/// The event of the drawn hooks for deletes. The warning must name it.
pub(super) const DELETE_HOOK: &str = "pre-delete";

fn listed(row: &'static str) -> Option<&'static str> {
    PAGE.contains(&format!("\n| `{row}` |")).then_some(row)
}

/// A life up to its current step.
pub(super) struct History<'a> {
    pub(super) life: &'a Life,
    pub(super) answers: &'a [Answer],
    /// The observations of rswarm after each earlier step.
    pub(super) seen: &'a [Observation],
    /// Whether rswarm has warned of a hook for deletes.
    pub(super) has_warned: bool,
}

/// The way on after a refusal.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum WayOn {
    Flag(&'static str),
    /// No command gives the state that Kubernetes has.
    End,
}

fn passwords(seen: &Observation) -> impl Iterator<Item = &String> {
    let aspects = seen.0.values().flatten();
    aspects
        .filter(|(aspect, _)| key_of(aspect) == Some(PASSWORD))
        .flat_map(|(_, values)| values)
}

/// The marks in a claim of the disk, or in a folder of a container.
fn marks<'a>(seen: &'a Observation, subject: &str, aspect: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    seen.values(subject, aspect)
        .iter()
        .flat_map(|marks| marks.split_whitespace())
}

fn is_on_disk(seen: &Observation, mark: &str) -> bool {
    seen.aspects(DISK)
        .any(|claim| marks(seen, DISK, claim).any(|other| other == mark))
}

/// Each replica's marks that pass the filter, in the order of an observation.
fn only_marks(replicas: &[String], stays: impl Fn(&str) -> bool) -> Vec<String> {
    let rest = |marks: &String| Vec::from_iter(marks.split(' ').filter(|mark| stays(mark))).join(" ");
    let mut rests = Vec::from_iter(replicas.iter().map(rest));
    rests.sort();
    rests
}

impl History<'_> {
    fn now(&self) -> usize {
        self.seen.len()
    }

    pub(super) fn expected(&self) -> &Observation {
        &self.answers[self.now()].seen
    }

    /// The first steps, with their failures in Kubernetes.
    fn steps(&self, count: usize) -> impl Iterator<Item = (&Step, Option<&str>)> {
        let failures = self.answers.iter().map(|answer| answer.failure.as_deref());
        self.life.steps.iter().zip(failures).take(count)
    }

    /// The last step in which Kubernetes has deleted a claim.
    fn deletion_of(&self, claim: &str) -> Option<usize> {
        let exists = |step: usize| !self.answers[step].seen.values(DISK, claim).is_empty();
        (1..=self.now()).rfind(|step| exists(step - 1) && !exists(*step))
    }

    /// Finds the row for a mismatch.
    pub(super) fn excuse(&self, mismatch: &Mismatch, found: &Observation) -> Option<&'static str> {
        let (subject, aspect) = (&mismatch.subject, &mismatch.aspect);
        let is_all = |value: &str| {
            mismatch.found.len() == mismatch.expected.len() && mismatch.found.iter().all(|own| own == value)
        };
        let present = key_of(aspect).and_then(|key| self.expected().values(OBJECTS, key).first());
        let row = match mismatch.kind().as_str() {
            "claim" | "data" if self.has_only_deleted_data_more(mismatch, found) => KEPT_VOLUMES,
            "data" if self.has_lost_only_scratch_files(mismatch, found) => RESTART_FOR_DATA,
            "new-not-kept" if is_all(NEW) && self.gets_new_data(subject, self.now(), found) => {
                RESTART_FOR_DATA
            }
            _ if present.is_some_and(|value| is_all(value)) => RESTART_FOR_DATA,
            _ if key_of(aspect) == Some(PASSWORD) && self.kept_password().is_some_and(is_all) => {
                GENERATED_PASSWORDS
            }
            "fewer-processes" if mismatch.found.is_empty() && self.skips_delete_hook(subject) => {
                NO_DELETE_HOOKS
            }
            _ => return None,
        };
        listed(row)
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
                marks(found, DISK, claim)
                    .filter(|mark| step_of(mark).is_some_and(|step| Some(step) < deletion)),
            );
        }
        let rest = only_marks(&mismatch.found, |mark| !deleted.contains(mark));
        rest == mismatch.expected || (mismatch.subject == DISK && rest.concat() == mismatch.expected.concat())
    }

    /// Whether a workload of rswarm has changed, in this step, to the value that the ConfigMap or Secret has in Kubernetes.
    /// A second generated password is no reason for a restart.
    fn gets_new_data(&self, subject: &str, step: usize, found: &Observation) -> bool {
        let Some(before) = step.checked_sub(1).map(|earlier| &self.seen[earlier]) else {
            return false;
        };
        let after = self.seen.get(step).unwrap_or(found);
        INPUTS.iter().any(|(aspect, key)| {
            let [old, new] = [before, after].map(|seen| seen.values(subject, aspect).first());
            old.zip(new).is_some_and(|(old, new)| {
                old != new
                    && self.answers[step].seen.values(OBJECTS, key).contains(new)
                    && !(old.starts_with(GENERATED) && new.starts_with(GENERATED))
            })
        })
    }

    /// Whether an `emptyDir` lacks exactly the files from before such a restart.
    fn has_lost_only_scratch_files(&self, mismatch: &Mismatch, found: &Observation) -> bool {
        let (subject, expected) = (&mismatch.subject, self.expected());
        let restart = (0..=self.now()).rfind(|step| self.gets_new_data(subject, *step, found));
        mismatch.found
            == only_marks(&mismatch.expected, |mark| {
                step_of(mark) >= restart || is_on_disk(expected, mark)
            })
    }

    /// The last password of rswarm, if Helm has another one that no value has just given. After `down`, it needs a volume.
    fn kept_password(&self) -> Option<&str> {
        let (last, before) = (self.seen.iter().flat_map(passwords).last()?, self.seen.last()?);
        let of_helm = self.expected().values(OBJECTS, PASSWORD).first()?;
        let is_rolled_back = self
            .steps(self.now() + 1)
            .filter(|(step, failure)| {
                matches!(step, Step::Command { .. }) && (failure.is_none() || step.runs(Verb::Rollback))
            })
            .last()
            .is_some_and(|(step, _)| step.runs(Verb::Rollback));
        let was_generated = self
            .seen
            .iter()
            .flat_map(passwords)
            .any(|value| value.starts_with(GENERATED));
        let is_remembered = passwords(before).next().is_some() || before.aspects(DISK).next().is_some();
        (is_remembered && (of_helm.starts_with(GENERATED) || (is_rolled_back && was_generated)))
            .then_some(last)
    }

    /// Whether this job has run in Kubernetes as a hook of this uninstall, and rswarm has warned of it.
    fn skips_delete_hook(&self, subject: &str) -> bool {
        let has = |text: &str, line: String| text.lines().any(|own| own.trim() == line);
        self.has_warned
            && self.life.steps[self.now()].runs(Verb::Uninstall)
            && self.expected().values(subject, FATE) == [NEW]
            && self.life.files.values().any(|text| {
                has(text, format!("helm.sh/hook: {DELETE_HOOK}")) && has(text, format!("app: {subject}"))
            })
    }

    /// Finds the row for a command that succeeds in rswarm, and leaves another release than in Helm. So the life ends.
    pub(super) fn excuse_success(&self, found: &Observation) -> Option<&'static str> {
        if self.rolls_back_to_failed_hook() {
            return listed(NO_ROLLBACK_PAST_HOOK);
        }
        let failure = self.answers[self.now()].failure.as_deref()?;
        let is_job_failed = |job: &String| self.skips_delete_hook(job) && failure.contains(job);
        let is_down = found.0.keys().all(|subject| subject == DISK);
        listed(NO_DELETE_HOOKS).filter(|_| is_down && self.expected().0.keys().any(is_job_failed))
    }

    /// Finds the row for a refusal.
    pub(super) fn excuse_refusal(
        &self,
        message: &str,
        before: &Observation,
    ) -> Option<(&'static str, WayOn)> {
        let flag = "--start-empty";
        if message.contains(flag) && self.starts_empty(before) {
            Some((listed(NO_EMPTY_START)?, WayOn::Flag(flag)))
        } else if message.contains("hook") && self.rolls_back_to_failed_hook() {
            Some((listed(NO_ROLLBACK_PAST_HOOK)?, WayOn::End))
        } else {
            None
        }
    }

    /// Whether a workload has last written to a claim, and Kubernetes now gives it an `emptyDir` or a claim that is empty in rswarm too.
    fn starts_empty(&self, before: &Observation) -> bool {
        let expected = self.expected();
        let finds_kept_data = expected
            .aspects(DISK)
            .any(|claim| expected.values(DISK, claim) == [""] && marks(before, DISK, claim).next().is_some());
        let leaves_claim = |subject: &String| {
            let last = self.seen.iter().rposition(|seen| seen.0.contains_key(subject));
            let mut folders = expected
                .aspects(subject)
                .filter_map(|aspect| Some((aspect, aspect.strip_prefix("data ")?)));
            folders.any(|(aspect, folder)| {
                marks(expected, subject, aspect).next().is_none()
                    && last.is_some_and(|step| is_on_disk(before, &format!("{step}.{subject}.{folder}")))
            })
        };
        !finds_kept_data && expected.0.keys().any(leaves_claim)
    }

    /// Helm makes a revision for each deploy that reaches its hooks, and goes back to the one before the last.
    fn rolls_back_to_failed_hook(&self) -> bool {
        let mut revisions = Vec::new();
        for (step, failure) in self.steps(self.now()) {
            if step.runs(Verb::Uninstall) {
                revisions.clear();
            } else if matches!(step, Step::Command { .. })
                && failure.is_none_or(|why| why.contains("hooks failed"))
            {
                revisions.push(failure.unwrap_or_default());
            }
        }
        self.life.steps[self.now()].runs(Verb::Rollback)
            && matches!(revisions[..], [.., target, _] if target.contains("pre-upgrade hooks failed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOOK_FAILS: &str = "upgrade: pre-upgrade hooks failed";

    fn seen(text: &str) -> Observation {
        serde_yaml::from_str(&format!("{{{text}}}")).unwrap()
    }

    /// Each step is `VERB` or `VERB: FAILURE`, with the observations of Kubernetes and of rswarm. The last one is the current step.
    fn ask<T>(
        steps: &[(&str, &str, &str)],
        has_warned: bool,
        question: impl Fn(&History, &Observation) -> T,
    ) -> T {
        let mut life = Life {
            packaged: false,
            files: [("hook.yaml".into(), "helm.sh/hook: pre-delete\napp: hook".into())].into(),
            steps: Vec::new(),
        };
        let (mut answers, mut found) = (Vec::new(), Vec::new());
        for (step, of_kubernetes, of_rswarm) in steps {
            let (verb, failure) = step.split_once(": ").unwrap_or((step, ""));
            life.steps
                .push(serde_yaml::from_str::<Verb>(verb).unwrap().with(""));
            answers.push(Answer {
                failure: (!failure.is_empty()).then(|| failure.to_owned()),
                seen: seen(of_kubernetes),
            });
            found.push(seen(of_rswarm));
        }
        let (now, earlier) = found.split_last().unwrap();
        let history = History {
            life: &life,
            answers: &answers,
            seen: earlier,
            has_warned,
        };
        question(&history, now)
    }

    /// The row for each mismatch of the last step, or `-`.
    fn rows(steps: &[(&str, &str, &str)]) -> String {
        ask(steps, true, |history, found| {
            let mismatches = history.expected().mismatches(found);
            let compared = mismatches.iter().filter(|mismatch| mismatch.subject != OBJECTS);
            Vec::from_iter(compared.map(|mismatch| history.excuse(mismatch, found).unwrap_or("-"))).join(" ")
        })
    }

    /// In the last step, rswarm has refused and is as before.
    fn refusal(steps: &[(&str, &str, &str)], message: &str) -> Option<&'static str> {
        ask(steps, true, |history, before| {
            Some(history.excuse_refusal(message, before)?.0)
        })
    }

    #[test]
    fn each_row_of_the_list_has_an_excuse() {
        let rows = PAGE
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let known = [
            KEPT_VOLUMES,
            NO_EMPTY_START,
            GENERATED_PASSWORDS,
            RESTART_FOR_DATA,
            NO_DELETE_HOOKS,
            NO_ROLLBACK_PAST_HOOK,
        ];
        assert_eq!(BTreeSet::from_iter(rows), BTreeSet::from(known));
    }

    #[test]
    fn only_deleted_data_may_stay() {
        let (empty, written) = ("disk: {claim a: ['']}", "disk: {claim a: [0.web.store]}");
        let mounted = format!("{written}, web: {{data store: [0.web.store]}}");
        for (first, expected, found, excused) in [
            (empty, "", written, KEPT_VOLUMES),
            ("", "", written, "-"),
            (empty, written, empty, "-"),
            (empty, written, "", "-"),
            (empty, "web: {data store: ['']}", &mounted, "kept-volumes -"),
        ] {
            assert_eq!(
                rows(&[("install", first, first), ("upgrade", expected, found)]),
                excused,
                "{expected}, {found}"
            );
        }
    }

    /// A workload with a password, and the Secret.
    fn with_password(fate: &str, used: &str, stored: &str) -> String {
        let [used, stored] = [used, stored].map(|name| name.replace('#', "generated in step "));
        format!("db: {{fate: [{fate}], variable APP_PASSWORD: [{used}]}}, objects: {{password: [{stored}]}}")
    }

    #[test]
    fn a_password_may_stay_unless_a_value_gives_it() {
        let first = with_password("new", "#0", "#0");
        for (verb, of_helm, of_rswarm, excused) in [
            ("upgrade", "#1", "#0", GENERATED_PASSWORDS),
            ("rollback", "chosen", "#0", GENERATED_PASSWORDS),
            ("upgrade", "chosen", "#0", "-"),
            ("upgrade", "#0", "#1", "-"),
            ("upgrade", "#1", "other", "-"),
        ] {
            let [expected, found] = [of_helm, of_rswarm].map(|value| with_password("new", value, value));
            assert_eq!(
                rows(&[("install", &first, &first), (verb, &expected, &found)]),
                excused,
                "{verb} {of_helm} {of_rswarm}"
            );
        }
    }

    #[test]
    fn a_password_outlasts_an_uninstall_only_with_a_volume() {
        let [old, new] = ["#0", "#2"].map(|value| with_password("new", value, value));
        for (left, excused) in [("disk: {claim a: [0.db.store]}", GENERATED_PASSWORDS), ("", "-")] {
            assert_eq!(
                rows(&[
                    ("install", &old, &old),
                    ("uninstall", left, left),
                    ("install", &new, &old)
                ]),
                excused
            );
        }
    }

    #[test]
    fn a_restart_needs_the_new_data_of_kubernetes() {
        let first = with_password("new", "#0", "#0");
        for (stored, of_rswarm, excused) in [
            ("chosen", "chosen", "restart-for-data restart-for-data"),
            ("chosen", "#0", "-"),
            ("#0", "chosen", "- -"),
            ("#1", "#1", "- restart-for-data"),
        ] {
            let (expected, found) = (
                with_password("kept", "#0", stored),
                with_password("new", of_rswarm, stored),
            );
            assert_eq!(
                rows(&[("install", &first, &first), ("upgrade", &expected, &found)]),
                excused,
                "{stored} {of_rswarm}"
            );
        }
    }

    #[test]
    fn such_a_restart_loses_only_the_older_files_of_an_empty_dir() {
        let web = |color: &str, data: &str, disk: &str| {
            format!(
                "web: {{file /in/color: [{color}], data store: ['{data}']}}, objects: {{color: [{color}]}}, {disk}"
            )
        };
        let (red, both) = (web("red", "", ""), "0.web.store 1.web.store");
        let claim = format!("disk: {{claim a: [{both}]}}");
        for (color, data, disk, excused) in [
            ("blue", "1.web.store", "", RESTART_FOR_DATA),
            ("blue", "", "", "-"),
            ("blue", "1.web.store", &claim, "-"),
            ("red", "1.web.store", "", "-"),
        ] {
            let second = web(color, "", "");
            let (expected, found) = (web(color, both, disk), web(color, data, disk));
            assert_eq!(
                rows(&[
                    ("install", &red, &red),
                    ("upgrade", &second, &second),
                    ("upgrade", &expected, &found)
                ]),
                excused,
                "{color} {data} {disk}"
            );
        }
    }

    #[test]
    fn only_a_hook_for_deletes_may_be_left_out_and_only_after_a_warning() {
        let (hook, other) = ("hook: {fate: [new]}", "fill: {fate: [new]}");
        assert_eq!(rows(&[("uninstall", hook, "")]), NO_DELETE_HOOKS);
        assert_eq!(rows(&[("upgrade", hook, "")]), "-");
        assert_eq!(rows(&[("uninstall", other, "")]), "-");
        for (step, found, has_warned, is_excused) in [
            ("uninstall: Job/hook failed", "", true, true),
            ("uninstall: Job/hook failed", "", false, false),
            ("uninstall: Job/hook failed", "web: {fate: [kept]}", true, false),
            ("uninstall: not found", "", true, false),
        ] {
            let row = ask(&[(step, hook, found)], has_warned, |history, found| {
                history.excuse_success(found)
            });
            assert_eq!(row.is_some(), is_excused, "{step}, {found}, {has_warned}");
        }
    }

    #[test]
    fn a_refusal_is_excused_only_where_a_writer_leaves_its_claim_for_an_empty_place() {
        let empty = "web: {data store: ['']}";
        let (renamed, written) = (
            format!("{empty}, disk: {{claim b: ['']}}"),
            "disk: {claim a: [0.web.store]}",
        );
        let (same, of_other) = (
            format!("{empty}, disk: {{claim a: ['']}}"),
            "disk: {claim a: [0.db.store]}",
        );
        for (expected, before, message, is_excused) in [
            (renamed.as_str(), written, "add --start-empty", true),
            (empty, written, "add --start-empty", true),
            (empty, written, "no", false),
            (&same, written, "add --start-empty", false),
            (empty, of_other, "add --start-empty", false),
            ("cache: {data store: ['']}", written, "add --start-empty", false),
            (
                "web: {data store: [0.web.store]}",
                written,
                "add --start-empty",
                false,
            ),
        ] {
            let row = refusal(
                &[("install", empty, empty), ("upgrade", expected, before)],
                message,
            );
            assert_eq!(
                row,
                is_excused.then_some(NO_EMPTY_START),
                "{expected}, {before}, {message}"
            );
        }
    }

    #[test]
    fn a_rollback_may_be_refused_only_if_the_hook_of_its_target_has_failed() {
        for (steps, is_excused) in [
            (&[HOOK_FAILS, "upgrade", "rollback"][..], true),
            (
                &[HOOK_FAILS, "rollback", "upgrade: give a mode", "rollback"],
                true,
            ),
            (&[HOOK_FAILS, "rollback"], false),
            (&[HOOK_FAILS, "upgrade", "upgrade"], false),
            (&[HOOK_FAILS, "upgrade", "upgrade", "rollback"], false),
            (&[HOOK_FAILS, "uninstall", "install", "rollback"], false),
            (
                &["upgrade: post-upgrade hooks failed", "upgrade", "rollback"],
                false,
            ),
        ] {
            let life = Vec::from_iter(["install"].iter().chain(steps).map(|step| (*step, "", "")));
            assert_eq!(
                refusal(&life, "its hook has failed"),
                is_excused.then_some(NO_ROLLBACK_PAST_HOOK),
                "{steps:?}"
            );
        }
    }
}
