//! Plans and deploys a stack file that came from a browser. The file sees nothing of the machine that serves the console.

use std::cell::RefCell;
use std::collections::BTreeMap;

use client::calls::{CallError, Client};
use client::stack::{
    DeployOptions, FoundProject, Frontend, ImageOptions, Machine, Messages, OpenedStack, ProjectOptions,
    ShownPlan, StackError, prepare,
};
use deploy::{Files, FolderEntry, Problem, ReadError};
use model::spec::{ImageId, MountKind, Reading, StackSpec};
use proto::control::plan_stack_request::Subject;
use proto::control::{DeployStackRequest, PlanStackRequest};
use proto::convert::WireError;
use proto::host::{BuildOptions, ImageEvent, RegistryAuth};
use tonic::Status;

use super::texts::{FormTexts, VARIABLES, as_in_field};
use crate::error::PageError;

/// Name of a file that has none, in problems and in the command.
pub(super) const FILE: &str = "stack.yml";
/// The folder in which relative paths begin. No machine has it.
pub(super) const FOLDER: &str = "/(browser)/files/stack";
/// All relative paths begin so, also those that lead to the parents of the folder.
const ROOT: &str = "/(browser)";
const NO_FILES: &str = "a file from the browser has no other files beside it: put the content into this file or into a variable, or deploy with the command line";

/// Takes [`FOLDER`] out of the paths in a message, because the visitor has never seen it.
pub(super) fn as_typed(message: &str) -> String {
    let folders = [(FOLDER, "."), ("/(browser)/files", ".."), (ROOT, "../..")];
    (folders.iter()).fold(message.to_owned(), |text, (folder, typed)| {
        text.replace(folder, typed)
    })
}

/// The fields of the form.
#[derive(Debug, Default, Clone)]
pub(super) struct StackDraft {
    pub(super) name: String,
    pub(super) texts: FormTexts,
    /// Path of the first file in the source; absent: [`FILE`].
    pub(super) path: Option<String>,
    /// The fingerprint of the texts with which a stack was opened; absent: the file describes the whole stack.
    pub(super) opened: Option<String>,
    pub(super) compose: bool,
    pub(super) prune: bool,
    pub(super) start_empty: bool,
    /// The index of the plan that the user has seen; absent: the user asks for the plan.
    pub(super) index: Option<u64>,
}

/// Why a draft has no plan, or was not deployed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DraftError {
    #[error("the file has mistakes")]
    Problems(Vec<Problem>),
    #[error("{0}")]
    Refused(String),
}

impl From<StackError> for DraftError {
    fn from(error: StackError) -> Self {
        match error {
            StackError::Problems(problems) => Self::Problems(problems),
            StackError::Refused(why) => Self::Refused(why),
        }
    }
}

impl From<Status> for DraftError {
    fn from(status: Status) -> Self {
        Self::Refused(PageError::from(status).message)
    }
}

impl From<WireError> for DraftError {
    fn from(error: WireError) -> Self {
        Self::Refused(causes::chain(&error))
    }
}

impl CallError for DraftError {}

/// What became of a draft.
pub(super) enum DraftOutcome {
    Deployed,
    /// The texts are those that were opened.
    Unchanged,
    /// With `saves`, the deploy stores new texts even if no object changes.
    Planned {
        plan: Box<ShownPlan>,
        index: u64,
        saves: bool,
    },
    Failed(DraftError),
}

/// The two texts of the form, as the only files of a machine.
struct FormFiles(BTreeMap<String, Vec<u8>>);

impl Files for FormFiles {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        match self.0.get(path) {
            Some(text) if text.len() > max => Err(ReadError::TooLarge(max)),
            Some(text) => Ok(text.clone()),
            None => Err(ReadError::Other(NO_FILES.into())),
        }
    }

    fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Other(NO_FILES.into()))
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Other(NO_FILES.into()))
    }
}

/// The browser as the frontend of a deploy. It has no logins for registries and builds nothing, but collects warnings.
#[derive(Default)]
struct BrowserFrontend(RefCell<Vec<String>>);

impl Messages for BrowserFrontend {
    fn note(&self, _: &str) {}

    fn warn(&self, text: &str) {
        self.0.borrow_mut().push(text.to_owned());
    }
}

impl Frontend for BrowserFrontend {
    type Error = DraftError;

    const CAN_LOG_IN: bool = false;

    async fn login(&self, _: &str) -> Result<Option<RegistryAuth>, DraftError> {
        Ok(None)
    }

    async fn build(
        &self,
        _: &Client<DraftError>,
        service: &str,
        _: &deploy::Build,
        _: BuildOptions,
    ) -> Result<ImageId, DraftError> {
        let why = format!("the console cannot build the image of service {service}: use `rswarm build`");
        Err(DraftError::Refused(why))
    }

    async fn follow_pull(&self, _: tonic::Streaming<ImageEvent>) -> Result<(), DraftError> {
        Ok(())
    }
}

impl StackDraft {
    /// Reads the body of the form's request.
    pub(super) fn from_form(body: &[u8]) -> Self {
        let mut draft = Self::default();
        for (field, value) in form_urlencoded::parse(body) {
            match &*field {
                "name" => draft.name = value.trim().into(),
                "file" => draft.texts.file = as_in_field(&value),
                "variables" => draft.texts.variables = as_in_field(&value),
                "path" => draft.path = Some(value.into()),
                "opened" => draft.opened = Some(value.into()),
                "compose" => draft.compose = true,
                "prune" => draft.prune = true,
                "start-empty" => draft.start_empty = true,
                "index" => draft.index = value.parse().ok(),
                other => draft.texts.others.extend(
                    other
                        .strip_prefix("file:")
                        .map(|path| (path.to_owned(), as_in_field(&value))),
                ),
            }
        }
        draft
    }

    /// Whether a stack was opened, and its texts are as they were.
    pub(super) fn is_unchanged(&self) -> bool {
        self.opened == Some(self.texts.fingerprint())
    }

    fn project(&self) -> (Machine, ProjectOptions) {
        let texts = [(FILE, &self.texts.file), (VARIABLES, &self.texts.variables)];
        let files = texts.map(|(name, text)| (format!("{FOLDER}/{name}"), text.clone().into_bytes()));
        let machine = Machine {
            renderer: None,
            origin: model::spec::StackOrigin::Console,
            folder: FOLDER.into(),
            home: FOLDER.into(),
            vars: BTreeMap::new(),
            files: Box::new(FormFiles(files.into())),
        };
        let options = ProjectOptions {
            reading: if self.compose {
                Reading::Compose
            } else {
                Reading::Swarm
            },
            files: vec![FILE.into()],
            name: Some(self.name.clone()),
            env_files: vec![VARIABLES.into()],
            ..ProjectOptions::default()
        };
        (machine, options)
    }

    async fn request(
        &self,
        client: &Client<DraftError>,
        frontend: &BrowserFrontend,
    ) -> Result<DeployStackRequest, DraftError> {
        if let Some(opened) = &self.opened {
            let stack = OpenedStack::read(client, &self.name, (FOLDER, FILE)).await?;
            if FormTexts::of(&stack.source).fingerprint() != *opened {
                frontend.warn("the files of the stack have changed since you opened them, and your texts take that change back: read the plan, or discard the draft");
            }
            let edited = self
                .texts
                .written_into(stack.source.clone())
                .map_err(DraftError::Problems)?;
            let mut request = stack.prepare(client, frontend, &edited, self.index).await?;
            request.stack.get_or_insert_default().starts_empty = self.start_empty;
            return Ok(request);
        }
        let (machine, project) = self.project();
        let project = FoundProject::find(&machine, &project, frontend)?;
        let mut project = project
            .for_deploy(client, frontend)
            .await?
            .load(self.prune, frontend)?;
        let options = DeployOptions {
            images: ImageOptions {
                build: Some(false),
                ..ImageOptions::default()
            },
            prune: self.prune,
            start_empty: self.start_empty,
            check_index: self.index,
            // A real run would differ only by builds, pulls, logins and a new cluster.
            is_dry_run: true,
            ..DeployOptions::default()
        };
        let request = prepare(client, frontend, &mut project, &options).await?;
        let no_cluster =
            || DraftError::Refused("this host is in no cluster: make one with `rswarm swarm init`".into());
        request.ok_or_else(no_cluster)
    }

    async fn carry_out(
        &self,
        client: &Client<DraftError>,
        frontend: &BrowserFrontend,
    ) -> Result<DraftOutcome, DraftError> {
        if self.is_unchanged() {
            return Ok(DraftOutcome::Unchanged);
        }
        let mut request = self.request(client, frontend).await?;
        let stack: StackSpec = request.stack.clone().unwrap_or_default().try_into()?;
        refuse_relative_mounts(&stack)?;
        let saves = stack.source.is_some_and(|source| source.is_edited);
        let mut refusal = None;
        if self.index.is_some() {
            match client.control().deploy_stack(request.clone()).await {
                Ok(_) => return Ok(DraftOutcome::Deployed),
                Err(status) => refusal = Some(status),
            }
        }
        request.check_index = None;
        let request = PlanStackRequest {
            subject: Some(Subject::Deploy(request)),
            survive: None,
        };
        let plan = client.control().plan_stack(request).await?.into_inner();
        let index = plan.check_index;
        // With another index, the plan was stale, and the user gets the new one.
        if let Some(status) = refusal.filter(|_| self.index == Some(index)) {
            return Err(status.into());
        }
        plan.warnings.iter().for_each(|text| frontend.warn(text));
        let plan = Box::new(ShownPlan::new::<DraftError>(plan, Vec::new())?);
        Ok(DraftOutcome::Planned { plan, index, saves })
    }

    /// Deploys the draft if it has the index of its plan, and otherwise plans it. Also returns the warnings.
    pub(super) async fn submit(&self, client: &Client<DraftError>) -> (DraftOutcome, Vec<String>) {
        let frontend = BrowserFrontend::default();
        let outcome = self.carry_out(client, &frontend).await;
        (outcome.unwrap_or_else(DraftOutcome::Failed), frontend.0.take())
    }

    /// The command that does the same, if the two texts are files.
    pub(super) fn command(&self, index: u64) -> String {
        let options = [
            (
                !self.texts.variables.trim().is_empty(),
                format!(" --env-file {VARIABLES}"),
            ),
            (self.compose, " --compose".into()),
            (self.prune, " --prune".into()),
            (self.start_empty, " --start-empty".into()),
        ];
        let options: String = (options
            .into_iter()
            .filter_map(|(is_set, text)| is_set.then_some(text)))
        .collect();
        format!(
            "rswarm stack deploy -c {FILE}{options} --no-build --check-index {index} {}",
            self.name
        )
    }
}

fn refuse_relative_mounts(stack: &StackSpec) -> Result<(), DraftError> {
    for service in &stack.services {
        for mount in service.task.mounts() {
            let path = match &mount.kind {
                MountKind::Bind { source, .. } => Some(source),
                MountKind::Volume { options, .. } => options.get("device"),
                MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
            };
            if path.is_some_and(|path| path.starts_with(ROOT)) {
                return Err(DraftError::Refused(format!(
                    "service {}: the mount at {} has a relative path, and a file from the browser has no folder: use a named volume, a config, or an absolute path of the nodes",
                    service.name, mount.target
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use client::stack::check;
    use deploy::ProjectNode;

    use super::*;

    fn convert(file: &str, compose: bool) -> Result<StackSpec, DraftError> {
        let draft = StackDraft {
            name: "shop".into(),
            texts: FormTexts {
                file: file.replace("REAL", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")),
                variables: "OWN=1\r\nCOPY=${CARGO_PKG_NAME}\r\n".into(),
                ..FormTexts::default()
            },
            compose,
            ..StackDraft::default()
        };
        let ((machine, options), frontend) = (draft.project(), BrowserFrontend::default());
        let mut project = FoundProject::find(&machine, &options, &frontend)?.load()?;
        let stack = check(
            &mut project,
            (ProjectNode::Unknown, &[]),
            &ImageOptions::default(),
            &frontend,
        )?
        .stack;
        refuse_relative_mounts(&stack)?;
        Ok(stack)
    }

    #[test]
    fn the_line_ends_of_a_browser_are_no_change() {
        let texts = FormTexts {
            file: "a\n".into(),
            others: [(".env".into(), "b\n".into())].into(),
            variables: "c\n".into(),
        };
        let body = format!(
            "opened={}&file=a%0D%0A&file%3A.env=b%0D%0A&variables=c%0D%0A",
            texts.fingerprint()
        );
        assert!(StackDraft::from_form(body.as_bytes()).is_unchanged());
        assert!(!StackDraft::from_form(format!("{body}d").as_bytes()).is_unchanged());
    }

    #[test]
    fn a_file_reads_no_file_of_this_machine() {
        for file in [
            "services: {web: {image: a, env_file: REAL}}",
            "services: {web: {image: a, label_file: REAL}}",
            "services: {web: {extends: {file: REAL, service: a}}}",
            "include: [REAL]\nservices: {web: {image: a}}",
            "services: {web: {image: a, secrets: [s]}}\nsecrets: {s: {file: REAL}}",
            "services: {web: {image: a, configs: [c]}}\nconfigs: {c: {file: REAL}}",
        ] {
            for compose in [false, true] {
                let Err(DraftError::Problems(problems)) = convert(file, compose) else {
                    panic!("accepted: {file}");
                };
                assert!(problems[0].message.contains(NO_FILES), "{file}: {problems:?}");
            }
        }
    }

    #[test]
    fn a_file_has_only_the_variables_of_the_form() {
        assert!(std::env::var("CARGO_PKG_NAME").is_ok());
        let file = "services: {web: {image: a, command: ['$OWN', '.$COPY', '.$CARGO_PKG_NAME'], environment: [CARGO_PKG_NAME]}}";
        let stack = convert(file, false).unwrap();
        let container = &stack.services[0].task.container;
        assert_eq!(container.args, ["1", ".", "."]);
        assert!(!container.env.concat().contains("console"));
    }

    #[test]
    fn a_relative_mount_is_refused() {
        for (source, is_refused) in [
            ("./data", true),
            ("../data", true),
            ("~/data", true),
            ("/srv", false),
        ] {
            for compose in [false, true] {
                let file = format!("services: {{web: {{image: a, volumes: ['{source}:/data:ro']}}}}");
                assert_eq!(convert(&file, compose).is_err(), is_refused, "{source}");
            }
        }
    }
}
