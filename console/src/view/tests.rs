//! Tests of the views, with objects in place of a daemon.

use std::sync::Arc;

use model::object::{Meta, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::spec::{ServiceMode, ServiceSpec};
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, TaskId, Timestamp};
use proto::control::{ClusterVolume, Info, RouteCertificate, RouteStatus, VolumeCopy, VolumeDetails};
use proto::types::{Handover, JobTally, ServiceStatus, WorkProgress};

use super::health::{CountedService, HostNames};
use super::layout::Section;
use super::overview::ClusterSurvey;
use super::paging::{PAGE_ROWS, PageQuery, pager};
use super::parts::Tone;
use super::*;
use crate::error::PageError;
use crate::visit::Visit;

const NOW: Timestamp = Timestamp(100_000_000);

fn service(name: &str, running: u64, desired: u32, rollout: Option<UpdateState>) -> CountedService {
    let mode = ServiceMode::Replicated { replicas: desired };
    let spec = ServiceSpec {
        name: name.into(),
        mode,
        ..ServiceSpec::default()
    };
    let mut service = Service::new(ServiceId(name.len() as u128), Meta::default(), spec);
    service.update = rollout.map(|state| UpdateStatus::begun(state, NOW, "3 of 90 requests failed"));
    let status = ServiceStatus {
        running,
        desired: desired.into(),
    };
    CountedService {
        service: Arc::new(service),
        stack: None,
        status,
        tally: None,
    }
}

fn task(of: &CountedService, slot: u32, state: TaskState, error: &str) -> Task {
    let mut task = Task {
        id: TaskId(slot.into()),
        service: of.service.id,
        service_name: of.service.spec.name.clone(),
        slot: SlotKey::Replica(slot),
        ..Task::default()
    };
    (task.status.state, task.status.at, task.status.error) = (state, NOW, error.into());
    task
}

fn joined(parts: PageParts) -> String {
    parts.into_iter().map(|(_, part)| part.0).collect()
}

#[test]
fn a_service_has_one_word_for_its_state() {
    for (running, desired, done, rollout, wanted) in [
        (2, 2, 0, None, (Tone::Good, "Running")),
        (1, 2, 0, None, (Tone::Warn, "Partly ready")),
        (0, 2, 0, None, (Tone::Bad, "Not ready")),
        (0, 0, 0, None, (Tone::Idle, "No replicas")),
        (0, 2, 2, None, (Tone::Good, "Completed")),
        (0, 1, 0, Some(UpdateState::Updating), (Tone::Busy, "Updating")),
        (1, 2, 0, Some(UpdateState::Paused), (Tone::Warn, "Rollout paused")),
        (0, 2, 0, Some(UpdateState::Paused), (Tone::Bad, "Not ready")),
        (2, 2, 0, Some(UpdateState::Completed), (Tone::Good, "Running")),
    ] {
        let tally = (done > 0).then_some(JobTally {
            completed: done,
            total: desired,
        });
        let counted = CountedService {
            tally,
            ..service("web", running, desired, rollout)
        };
        assert_eq!(counted.health(), wanted, "{running}/{desired} {rollout:?}");
    }
}

#[test]
fn the_overview_lists_the_worst_problem_first_with_its_reason() {
    let (well, flaky, down) = (
        service("a", 1, 1, None),
        service("bb", 1, 1, None),
        service("ccc", 0, 1, None),
    );
    let mut survey = ClusterSurvey {
        services: vec![well.clone()],
        ..ClusterSurvey::default()
    };
    let mut long_ago = task(&well, 1, TaskState::Failed, "forgotten");
    long_ago.status.at = Timestamp(1);
    survey.failed_tasks.push(Arc::new(long_ago));
    assert!(joined(overview::parts(&survey, NOW)).contains("No problems"));
    survey.is_partial = true;
    assert!(!joined(overview::parts(&survey, NOW)).contains("No problems"));
    survey
        .failed_tasks
        .push(Arc::new(task(&flaky, 1, TaskState::Failed, "exit 3")));
    survey.reasons.insert(down.service.id, "no suitable node".into());
    survey.services.extend([flaky, down]);
    let (name, services) = ("data".into(), vec!["ccc".into()]);
    survey.volumes.push(ClusterVolume {
        name,
        services,
        is_blocked: true,
        ..Default::default()
    });
    let certificate = Some(RouteCertificate {
        expires_at_ms: 2 * NOW.0,
        error: "no DNS".into(),
        ..Default::default()
    });
    survey.routes.push(RouteStatus {
        certificate,
        ..Default::default()
    });
    let page = joined(overview::parts(&survey, NOW));
    let places = [
        "4 problems",
        "no suitable node",
        "Volume waits",
        "no DNS",
        "bb.1: exit 3",
    ]
    .map(|text| page.find(text).expect(text));
    assert!(places.is_sorted(), "{page}");
}

#[test]
fn a_volume_shows_its_copies_its_work_and_what_has_failed() {
    let details = VolumeDetails {
        now_ms: NOW.0,
        used_bytes: 1_200_000,
        copies: vec![VolumeCopy {
            node: "h3".into(),
            is_standby: true,
            lag_ms: Some(12_000),
            ..Default::default()
        }],
        pause_ns: 171_000_000,
        has_backups: true,
        last_backup_ms: NOW.0 - 5 * 3_600_000,
        ..Default::default()
    };
    let pages = |details| {
        let volumes = vec![ClusterVolume {
            details: Some(details),
            ..Default::default()
        }];
        let (list, services) = (volumes::list(&volumes).0, vec![service("a", 1, 1, None)]);
        let survey = ClusterSurvey {
            volumes,
            services,
            ..Default::default()
        };
        (list, joined(overview::parts(&survey, NOW)))
    };
    let has = |page: &str, texts: &[&str]| assert!(texts.iter().all(|text| page.contains(text)), "{page}");
    let (list, overview) = pages(details.clone());
    has(
        &list,
        &["1.2MB", "h3, 12s behind", "171ms", "5 hours ago", "backup never"],
    );
    has(&overview, &["No problems"]);
    let (list, overview) = pages(VolumeDetails {
        is_late: true,
        backup_error: "no <bucket>".into(),
        diverged: 1,
        handover: Some(Handover {
            target: "h2".into(),
            ..Default::default()
        }),
        progress: Some(WorkProgress {
            done: 3,
            total: 9,
            ..Default::default()
        }),
        ..details
    });
    has(
        &list,
        &["copying to h2", r#"max="9" value="3""#, "no &lt;bucket&gt;"],
    );
    has(
        &overview,
        &[
            "3 problems",
            "Backup failed",
            "Standby late",
            "Diverged copy",
            "Moving",
        ],
    );
}

#[test]
fn a_rollout_shows_each_slot_once_and_the_evidence() {
    let mut web = service("web", 3, 3, Some(UpdateState::Canary));
    let changed = Arc::make_mut(&mut web.service);
    let spec = Arc::make_mut(&mut changed.spec);
    (
        spec.update.canary,
        spec.task.container.image,
        changed.spec_version,
    ) = (1, "web:2".into(), 2);
    let old = |slot| task(&web, slot, TaskState::Running, "");
    let new = |slot, state| Task {
        spec_version: 2,
        id: TaskId(9),
        ..task(&web, slot, state, "")
    };
    let replaced = Task {
        desired: DesiredState::Shutdown,
        ..old(1)
    };
    let tasks = [
        replaced,
        new(1, TaskState::Running),
        old(2),
        new(2, TaskState::Starting),
        old(3),
    ]
    .map(Arc::new);
    let card = rollout::card(&web.service, &tasks, &HostNames::new(), NOW).0;
    for text in [
        "web.1: canary, running",
        "web.2: canary, starting",
        "web.3: old",
        "1 of 3 updated",
        "3 of 90 requests",
    ] {
        assert_eq!(card.matches(text).count(), 1, "{text}: {card}");
    }
}

#[test]
fn markup_in_names_and_errors_stays_short_text() {
    let hostile = "\"><img src=x>";
    let counted = service(hostile, 0, 1, None);
    let failed = Arc::new(task(&counted, 1, TaskState::Failed, &hostile.repeat(100_000)));
    let (hosts, visit) = (HostNames::new(), Visit::with_grants(&["admin"]));
    for view in [
        lists::services(std::slice::from_ref(&counted)),
        lists::tasks(std::slice::from_ref(&failed), &hosts, NOW),
        task::details(&failed, &hosts, NOW),
        service::head(&counted.service, &visit.rights, "Spec"),
        service::spec(&counted.service.spec),
        parts::search("Search", hostile),
    ] {
        assert!(
            !view.0.contains("<img") && view.0.contains("&lt;img") && view.0.len() < 20_000,
            "{}",
            view.0
        );
    }
    assert_eq!(parts::path("services", "../a b?#"), "/services/..%2Fa%20b%3F%23");
}

#[test]
fn a_page_offers_only_what_the_role_permits() {
    let running = task(&service("web", 1, 1, None), 1, TaskState::Running, "");
    for (grant, wanted) in [
        ("read:shop", [false, false, false, false]),
        ("operate:shop", [true, false, false, true]),
        ("deploy:blog", [false, false, true, true]),
        ("deploy:shop", [true, true, true, true]),
        ("admin", [true, true, true, true]),
    ] {
        let visit = Visit::with_grants(&[grant]);
        let head = task::head(&running, Some("shop"), &visit.rights, "Overview");
        let page = layout::page(&visit, Section::Tasks, "web.1", head).0;
        assert_eq!(
            ["/logs", "/terminal", "/deploy", "/audit"].map(|link| page.contains(link)),
            wanted,
            "{grant}"
        );
    }
}

#[test]
fn a_host_that_is_no_manager_says_what_to_do() {
    let error = PageError::from(tonic::Status::unavailable("no quorum"));
    for (active, manager, locked, wanted) in [
        (false, false, false, "rswarm swarm init"),
        (true, false, false, "rswarm -H ssh://MANAGER console"),
        (false, false, true, "rswarm swarm unlock"),
        (true, true, false, "No quorum"),
    ] {
        let info = Info {
            active,
            manager,
            locked,
            ..Info::default()
        };
        assert!(
            trouble::explain(&error, Some(&info)).0.contains(wanted),
            "{wanted}"
        );
    }
}

#[test]
fn a_query_that_cannot_be_read_has_defaults_and_every_page_leads_back() {
    assert_eq!(PageQuery::parse("page=-1&range=year&x=%ff"), PageQuery::default());
    let links = |query| pager(&PageQuery::parse(query), 2 * PAGE_ROWS + 1).0;
    assert!(links("q=a%26b").contains("?q=a%26b&amp;page=2") && !links("").contains("Previous"));
    assert!(links("page=3").contains("401–401 of 401") && !links("page=3").contains("Next"));
    assert!(links("page=4294967295").contains("?page=3"));
    assert_eq!(pager(&PageQuery::default(), PAGE_ROWS).0, "");
}
