//! The running builds of all clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;

use super::arrivals::Arrivals;
use super::progress::Progress;
use super::session::Session;

/// Time for which the progress of a finished build can be read. A build from the cache may end before the client asks for it.
const KEPT: Duration = Duration::from_secs(10);

/// A build of one client.
pub(super) struct Job {
    pub(super) session: Session,
    pub(super) outputs: Vec<Output>,
    pub(super) progress: Progress,
    /// The result of a build that the client controls itself.
    returned: watch::Sender<Option<Result<String, Status>>>,
}

impl Job {
    /// Ends a build that the client controls itself. The result is the ID of the image; empty if there is none.
    pub(super) fn give_back(&self, result: Result<String, Status>) {
        self.returned.send_replace(Some(result));
    }

    /// Waits until the client has given back a result.
    pub(super) async fn returned(&self) -> Result<String, Status> {
        let mut result = self.returned.subscribe();
        let result = result.wait_for(Option::is_some).await;
        let result = result.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(Status::cancelled("the client has given up the build")))
    }
}

/// The builds, by the references that their clients chose.
#[derive(Clone, Default)]
pub(super) struct Jobs(Arc<Arrivals<Arc<Job>>>);

impl Jobs {
    /// Adds a build. It ends when the returned value is dropped.
    pub(super) fn begin(&self, reference: String, session: Session, outputs: Vec<Output>) -> RunningJob {
        let job = Arc::new(Job {
            session,
            outputs,
            progress: Progress::new(&reference),
            returned: watch::Sender::new(None),
        });
        self.0.add(reference.clone(), job.clone());
        RunningJob {
            reference,
            job,
            jobs: self.clone(),
        }
    }

    /// Returns a build as soon as it has started.
    pub(super) async fn get(&self, reference: &str) -> Result<Arc<Job>, Status> {
        let job = self.0.get(reference).await;
        job.ok_or_else(|| Status::not_found(format!("there is no build {reference:.100}")))
    }
}

/// A build until its end.
pub(super) struct RunningJob {
    reference: String,
    pub(super) job: Arc<Job>,
    jobs: Jobs,
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        self.job.progress.end();
        let (jobs, reference, job) = (self.jobs.clone(), self.reference.clone(), self.job.clone());
        tokio::spawn(async move {
            tokio::time::sleep(KEPT).await;
            jobs.0.remove(&reference, |found| Arc::ptr_eq(found, &job));
        });
    }
}

/// The form in which a client gets an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An archive with the layers, for `docker load`.
    Image,
    /// The files of the image as one archive.
    Tar,
    /// The files of the image in a folder.
    Folder,
}

/// One output of a build.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Output {
    /// Names that the image gets on this node.
    pub(super) names: Vec<String>,
    pub(super) is_pushed: bool,
    /// Absent: the client gets nothing.
    pub(super) form: Option<Form>,
}
