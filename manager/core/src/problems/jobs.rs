//! The problem of a schedule whose runs are left out.

use model::cron::CronSchedule;
use model::job::JobStatus;
use model::object::Service;
use model::problem::ProblemKind as K;

use super::findings::{Findings, service_object};

/// Finds a job whose newest run is still active, although the schedule has passed a later time.
pub(super) fn of_schedule(service: &Service, job: &JobStatus, out: &mut Findings) {
    let newest = job
        .runs
        .last()
        .filter(|run| run.ended_at.is_none() && job.missed > 0);
    let Some((run, schedule)) = newest.zip(service.spec.schedule.as_ref()) else {
        return;
    };
    // The admission has checked the schedule.
    let Ok(times) = CronSchedule::new(&schedule.cron, &schedule.timezone) else {
        return;
    };
    let began = run.started_at.max(run.due_at.unwrap_or_default());
    if times
        .next(began)
        .is_some_and(|next| service.next_run() > Some(next))
    {
        let name = &service.spec.name;
        let summary = format!("Job {name} has missed a run");
        out.add(K::RunsMissed, service_object(service), summary, format!("rswarm service logs --tail 50 {name}"))
            .because(&format!(
                "run {} has not ended: after `rswarm service update --concurrency replace {name}` the next run ends it; then set that option back. deploy.run_timeout limits each run",
                run.iteration
            ));
    }
}
