//! The command line as the frontend of a deploy: its messages, builds and logins.

use client::stack::{Frontend, Messages};
use model::spec::ImageId;
use proto::host::{BuildOptions, ImageEvent, RegistryAuth};

use crate::client::{Client, Fail};
use crate::command::build::{self, Progress};
use crate::command::registry::{self, TransferOutput};
use crate::render;

/// Writes to standard error, because standard output may be YAML or JSON.
#[derive(Default)]
pub(crate) struct Terminal {
    /// How builds show their progress. Pulls show theirs unless it is quiet.
    pub(crate) progress: Progress,
}

impl Terminal {
    pub(crate) fn new(quiet: bool) -> Self {
        let progress = if quiet { Progress::Quiet } else { Progress::Auto };
        Self { progress }
    }
}

impl Messages for Terminal {
    fn note(&self, text: &str) {
        render::progress(text);
    }

    fn warn(&self, text: &str) {
        render::warn(text);
    }

    fn warn_of_cause(&self, text: &str, cause: &str) {
        self.warn(text);
        crate::progress::note_warned(cause);
    }
}

/// Shows warnings and no notes, as Compose does while it reads a project: scripts expect silence from good files.
pub(crate) struct OnlyWarnings;

impl Messages for OnlyWarnings {
    fn note(&self, _: &str) {}

    fn warn(&self, text: &str) {
        Terminal::default().warn(text);
    }
}

impl Frontend for Terminal {
    type Error = Fail;

    const CAN_BUILD_ELSEWHERE: bool = true;

    fn fingerprint(&self, build: &deploy::Build) -> Option<String> {
        build::fingerprint(build)
    }

    fn inputs(&self, build: &deploy::Build) -> Option<String> {
        build::inputs(build)
    }

    async fn login(&self, image: &str) -> Result<Option<RegistryAuth>, Fail> {
        registry::login_for(image).await
    }

    async fn build(
        &self,
        client: &Client,
        service: &str,
        build: &deploy::Build,
        options: BuildOptions,
    ) -> Result<ImageId, Fail> {
        if self.progress != Progress::Quiet {
            self.note(&format!(
                "Building {} for service {service}",
                options.tags.join(", ")
            ));
        }
        let built = build::for_service(client, build, options, self.progress).await;
        let id = built.map_err(|error| {
            Fail::new(format!(
                "the build of service {service} failed, so nothing was deployed: {}",
                error.message
            ))
        })?;
        id.parse()
            .map_err(|_| Fail::new(format!("the daemon built an image with the invalid ID {id}")))
    }

    async fn follow_pull(&self, events: tonic::Streaming<ImageEvent>) -> Result<(), Fail> {
        let output = if self.progress == Progress::Quiet {
            TransferOutput::None
        } else {
            TransferOutput::Stderr
        };
        registry::follow(events, output, "Pull complete").await.map(drop)
    }
}
