//! Creates the plan of a build from a Dockerfile, the build options and the configs of the base images.
//!
//! These functions read only their arguments. If the config of a base image is not known yet, the result names this
//! image. The caller then reads the config and calls [`plan`] again.

mod config_changes;
pub mod copy_spec;
mod flags;
pub mod run_spec;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

pub use config_changes::{WrongChange, change_config};

use self::copy_spec::{CopySpec, FileOrigin};
use self::run_spec::{RunMount, RunMountKind, RunSpec};
use super::budget::PlanBudget;
use super::dockerfile::{self, Dockerfile, Instruction, JoinedText, Mistake, TextPosition};
use super::network::BuildNetwork;
use super::repository::Repository;
use super::words;
use crate::config::ImageConfig;
use crate::platform::{Platform, PlatformError};

/// Maximum number of stages of a Dockerfile.
const STAGES_MAX: usize = 1_000;
/// Maximum number of steps of a stage. An image has fewer layers.
const STEPS_MAX: usize = 10_000;
/// A stage needs about this many times the size that the config of its base image has as JSON.
const CONFIG_FACTOR: usize = 4;
/// The variable PATH for images whose config has none.
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Build arguments for proxies. Every `RUN` step gets them without an `ARG` instruction. They are not part of the image
/// or of the cache key.
const PROXY_ARGS: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];

/// Build options that influence the plan.
#[derive(Debug, Clone, Default)]
pub struct PlanOptions {
    pub build_args: BTreeMap<String, String>,
    /// The stage to build, by name or number; empty: the last stage.
    pub target: String,
    /// Platform of the new image.
    pub platform: Platform,
    /// Platform of the host that builds the image.
    pub host: Platform,
    /// Default network of `RUN` steps.
    pub network: BuildNetwork,
    /// Images that replace others, by the name in the Dockerfile.
    pub images: BTreeMap<String, String>,
    pub without_host_keys: bool,
    pub without_host_network: bool,
}

impl PlanOptions {
    /// Refuses a step that would get more of the host than the build may have.
    fn permitted(&self, action: StepAction) -> Result<StepAction, InstructionError> {
        let is_repository = |address: &String| Repository::read(address).is_some();
        let problem = match &action {
            StepAction::Copy(copy) if self.without_host_keys && copy.addresses.iter().any(is_repository) => {
                "this build may not use the keys of the host: run git clone in a RUN step"
            }
            StepAction::Copy(copy) if self.without_host_network && !copy.addresses.is_empty() => {
                "this build may not use the network of the host: download the file in a RUN step"
            }
            StepAction::Run(run) if self.without_host_network && run.network == BuildNetwork::Host => {
                "this build may not use the network of the host: remove --network=host"
            }
            StepAction::Copy(_) | StepAction::Run(_) | StepAction::Folder { .. } => return Ok(action),
        };
        Err(InstructionError::plain(problem))
    }

    /// Returns the image that a name in the Dockerfile stands for. The tag `latest` may be missing, as in Docker.
    fn image(&self, name: &str) -> String {
        let short = name.strip_prefix("docker.io/").unwrap_or(name);
        let short = short.strip_prefix("library/").unwrap_or(short);
        let short = short.strip_suffix(":latest").unwrap_or(short);
        let replaced = self.images.get(name).or_else(|| self.images.get(short));
        replaced.map_or(name, String::as_str).to_owned()
    }
}

/// The name of an image in the Dockerfile, and the platform that it must have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageName {
    pub name: String,
    pub platform: Platform,
}

/// The result of looking up an image that the Dockerfile uses in `FROM` or `--from`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BaseImage {
    Found(Box<ImageConfig>),
    /// The caller reads no images. The plan then lacks the instructions that need variables of this image.
    Unread,
    /// The reason why the image cannot be used.
    Missing(String),
}

/// What a build stage begins with: no files, an image, or an earlier stage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StageOrigin {
    Scratch,
    Image(ImageName),
    Stage(usize),
}

/// A build step that changes files of the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedStep {
    pub position: TextPosition,
    pub last_line: usize,
    /// The instruction as one line, for messages.
    pub title: String,
    pub action: StepAction,
}

/// What a build step does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepAction {
    /// Creates the folder of a `WORKDIR` instruction if it is missing.
    Folder {
        path: String,
        owner: Option<String>,
    },
    Copy(Box<CopySpec>),
    Run(Box<RunSpec>),
}

/// An entry in the history of the new image, and the number of the step that created its layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedEntry {
    pub created_by: String,
    pub step: Option<usize>,
}

/// A stage of the Dockerfile, which begins with `FROM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedStage {
    /// Name of the stage in lower case; empty if the stage has no name.
    pub name: String,
    pub position: TextPosition,
    /// The `FROM` instruction as one line, for messages.
    pub title: String,
    pub origin: StageOrigin,
    pub platform: Platform,
    pub steps: Vec<PlannedStep>,
    pub config: ImageConfig,
    pub author: Option<String>,
    pub history: Vec<PlannedEntry>,
}

/// What a build must do: the target stage and all stages whose files it needs, by their number in the Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildPlan {
    pub stages: BTreeMap<usize, PlannedStage>,
    pub target: usize,
}

/// The result of [`plan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlanResult {
    Ready(BuildPlan),
    /// The configs of these images are necessary before the plan can be created.
    Needs(BTreeSet<ImageName>),
}

/// Creates the plan of a build. `bases` has the images that the caller has already looked up.
pub fn plan(
    file: &Dockerfile,
    options: &PlanOptions,
    bases: &BTreeMap<ImageName, BaseImage>,
) -> Result<PlanResult, Vec<Mistake>> {
    let mut planner = Planner {
        options,
        bases,
        escape: file.escape,
        globals: platform_args(options),
        stages: Vec::new(),
        budget: PlanBudget::default(),
    };
    let mut early = Vec::new();
    for instruction in &file.instructions {
        let result = match (instruction.word.as_str(), planner.stages.last_mut()) {
            ("FROM", _) => planner.from(instruction),
            ("ARG", None) => planner.global_arg(instruction),
            (_, None) => Err(InstructionError::plain(
                "a Dockerfile must begin with FROM: write FROM IMAGE before this instruction",
            )),
            (_, Some(_)) => planner.in_stage(instruction),
        };
        let mistake = |position, problem: &str| Mistake {
            position,
            problem: format!("{}: {problem}", instruction.word),
        };
        if let Some(refusal) = planner.budget.refusal() {
            return Err(vec![mistake(instruction.position, refusal)]);
        }
        if let Err(fault) = result
            && !planner.may_be_valid(instruction, &fault)
        {
            let spent = planner.budget.spend(fault.problem.len());
            spent.map_err(|refusal| vec![mistake(instruction.position, &refusal)])?;
            let mistake = mistake(fault.position.unwrap_or(instruction.position), &fault.problem);
            match planner.stages.last_mut() {
                Some(stage) => stage.mistakes.push((mistake, fault.depends)),
                None => early.push(mistake),
            }
        }
    }
    planner.finish(early)
}

/// Parses the platform of a new image. Only Linux is supported.
pub(crate) fn platform_of(text: &str) -> Result<Platform, String> {
    let platform: Platform = text.parse().map_err(|e: PlatformError| e.to_string())?;
    if platform.os == "linux" {
        Ok(platform)
    } else {
        Err(format!("images can be built only for linux, not for \"{text}\""))
    }
}

/// Returns the build arguments that exist without an `ARG` instruction, such as `TARGETPLATFORM`.
fn platform_args(options: &PlanOptions) -> BTreeMap<String, String> {
    let mut args = BTreeMap::new();
    for (whose, platform) in [("TARGET", &options.platform), ("BUILD", &options.host)] {
        for (part, value) in [
            ("PLATFORM", platform.to_string()),
            ("OS", platform.os.clone()),
            ("ARCH", platform.architecture.clone()),
            ("VARIANT", platform.variant.clone()),
        ] {
            args.insert(format!("{whose}{part}"), value);
        }
    }
    let stage = if options.target.is_empty() {
        "default"
    } else {
        &options.target
    };
    args.insert("TARGETSTAGE".into(), stage.into());
    args
}

/// Why a Dockerfile instruction is invalid.
#[derive(Debug)]
pub(crate) struct InstructionError {
    pub(crate) problem: String,
    /// Position of the mistake in the Dockerfile; `None` means the start of the instruction.
    pub(crate) position: Option<TextPosition>,
    /// Whether the mistake may be caused by the value of a variable, or by an image that is not known yet.
    pub(crate) depends: bool,
}

impl InstructionError {
    pub(crate) fn plain(problem: impl Into<String>) -> Self {
        Self {
            problem: problem.into(),
            position: None,
            depends: false,
        }
    }

    pub(crate) fn at(position: TextPosition, problem: impl Into<String>) -> Self {
        Self {
            position: Some(position),
            ..Self::plain(problem)
        }
    }

    /// Creates an error that may be caused by the value of a variable. Such an error does not count in a stage that is
    /// not built.
    pub(crate) fn of_value(position: TextPosition, problem: impl Into<String>) -> Self {
        Self {
            depends: true,
            ..Self::at(position, problem)
        }
    }

    /// Marks the error as one of a value, if the text that caused it has variables.
    pub(crate) fn caused_by(self, text: &str) -> Self {
        Self {
            depends: text.contains('$'),
            ..self
        }
    }
}

/// A stage whose instructions are being parsed.
pub(crate) struct OpenStage {
    pub(crate) stage: PlannedStage,
    /// Variables that `ENV` and `ARG` instructions have set so far. A later instruction replaces an earlier value.
    pub(crate) vars: BTreeMap<String, String>,
    /// Whether the stage has a `CMD` instruction. If not, an `ENTRYPOINT` instruction removes the command of the base
    /// image.
    pub(crate) own_cmd: bool,
    /// Whether the configs of all images below this stage are known.
    complete: bool,
    /// The bytes of the budget that were spent before this stage began.
    spent_before: usize,
    needs_stages: BTreeSet<usize>,
    needs_images: BTreeSet<ImageName>,
    mistakes: Vec<(Mistake, bool)>,
}

pub(crate) struct Planner<'a> {
    pub(crate) options: &'a PlanOptions,
    bases: &'a BTreeMap<ImageName, BaseImage>,
    pub(crate) escape: char,
    globals: BTreeMap<String, String>,
    pub(crate) stages: Vec<OpenStage>,
    pub(crate) budget: PlanBudget,
}

impl OpenStage {
    /// Begins a stage that needs nothing else.
    fn new(stage: PlannedStage) -> Self {
        let vars = stage.config.env.iter().filter_map(|e| e.split_once('='));
        Self {
            vars: vars.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            own_cmd: false,
            complete: true,
            spent_before: 0,
            needs_stages: BTreeSet::new(),
            needs_images: BTreeSet::new(),
            mistakes: Vec::new(),
            stage,
        }
    }
}

impl Planner<'_> {
    /// Removes the quotes of one word of an instruction, and replaces its variables.
    pub(crate) fn expand(
        &self,
        rest: &JoinedText,
        word: words::Word<'_>,
    ) -> Result<String, InstructionError> {
        self.spend(word.text.len())?;
        let vars = self.stages.last().map_or(&self.globals, |s| &s.vars);
        words::expand(
            word.text,
            self.escape,
            &|name| vars.get(name).cloned(),
            &self.budget,
        )
        .map_err(|e| InstructionError::of_value(rest.position(word.at), e))
    }

    /// Whether the current stage lacks the variables of its base image.
    pub(crate) fn lacks_variables(&self) -> bool {
        self.stages.last().is_some_and(|stage| !stage.complete)
    }

    /// Whether an error may disappear as soon as the variables of the base image are known.
    pub(crate) fn may_be_valid(&self, instruction: &Instruction, fault: &InstructionError) -> bool {
        let mut texts = instruction.heredocs.iter().map(|heredoc| &heredoc.content);
        let has_variables = instruction.rest.text.contains('$') || texts.any(|text| text.contains('$'));
        // `FROM` sees only the arguments before the first stage.
        fault.depends && has_variables && instruction.word != "FROM" && self.lacks_variables()
    }

    /// Counts a text that the plan keeps.
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), InstructionError> {
        self.budget.spend(bytes).map_err(InstructionError::plain)
    }

    fn global_arg(&mut self, instruction: &Instruction) -> Result<(), InstructionError> {
        for (name, default) in self.args(instruction)? {
            if let Some(value) = self.options.build_args.get(&name).cloned().or(default) {
                self.globals.insert(name, value);
            }
        }
        Ok(())
    }

    /// Parses the names and default values of an `ARG` instruction.
    fn args(&self, instruction: &Instruction) -> Result<Vec<(String, Option<String>)>, InstructionError> {
        let rest = &instruction.rest;
        let list = words::split(&rest.text, self.escape);
        if list.is_empty() {
            return Err(InstructionError::plain(
                "the name of the argument is missing: write NAME or NAME=DEFAULT",
            ));
        }
        let read = |word: &words::Word<'_>| {
            let (name, default) = match word.text.split_once('=') {
                Some((name, value)) => {
                    let at = word.at + name.len() + 1;
                    let default = self.expand(rest, words::Word { at, text: value })?;
                    (name, Some(default))
                }
                None => (word.text, None),
            };
            if name.is_empty() {
                return Err(InstructionError::at(
                    rest.position(word.at),
                    "the name of the argument is missing: write NAME=DEFAULT",
                ));
            }
            Ok((name.to_owned(), default))
        };
        list.iter().map(read).collect()
    }

    fn from(&mut self, instruction: &Instruction) -> Result<(), InstructionError> {
        let rest = &instruction.rest;
        let mut platform = self.options.platform.clone();
        let mut list = Vec::new();
        let mut fault = None;
        for word in words::split(&rest.text, self.escape) {
            // Only arguments before the first FROM are defined here.
            let vars = &self.globals;
            let text = words::expand(
                word.text,
                self.escape,
                &|name| vars.get(name).cloned(),
                &self.budget,
            );
            match text.map_err(|e| InstructionError::of_value(rest.position(word.at), e)) {
                Ok(text) => match text.strip_prefix("--platform=") {
                    Some(wanted) => match platform_of(wanted) {
                        Ok(wanted) => platform = wanted,
                        Err(e) => fault = Some(InstructionError::of_value(rest.position(word.at), e)),
                    },
                    None => list.push((text, word.at)),
                },
                Err(e) => fault = Some(e),
            }
        }
        let words: Vec<&str> = list.iter().map(|(w, _)| w.as_str()).collect();
        let (base, name) = match words.as_slice() {
            [base] => (*base, ""),
            [base, as_, name] if as_.eq_ignore_ascii_case("as") => (*base, *name),
            _ => {
                fault = fault.or_else(|| {
                    Some(InstructionError::plain(
                        "this form is not valid: write FROM IMAGE [AS NAME]",
                    ))
                });
                ("scratch", "")
            }
        };
        if base.is_empty() && fault.is_none() {
            fault = Some(InstructionError::of_value(
                instruction.position,
                "the name of the image is empty: set a value for its argument",
            ));
        }
        let name = name.to_lowercase();
        let proper = name.is_empty()
            || (name.starts_with(|c: char| c.is_ascii_lowercase())
                && name
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')));
        if !proper && fault.is_none() {
            fault = Some(InstructionError::plain(format!(
                "\"{name}\" cannot be the name of a stage: a name starts with a letter and has only letters, digits, \"-\", \"_\" and \".\""
            )));
        }
        if self.stages.len() >= STAGES_MAX {
            return Err(InstructionError::plain(format!(
                "the Dockerfile has more than {STAGES_MAX} stages"
            )));
        }
        let title = format!("FROM {}", words.join(" "));
        // A stage with a mistake is still created, so that mistakes in its instructions are found as well.
        let triggers = self.begin(base, name, platform, instruction.position, title);
        let run = triggers.and_then(|triggers| self.run_triggers(&triggers, instruction));
        fault.map_or(run, Err)
    }

    /// Creates a build stage. Returns the `ONBUILD` instructions of its base image, which the stage must run first.
    fn begin(
        &mut self,
        base: &str,
        name: String,
        platform: Platform,
        position: TextPosition,
        title: String,
    ) -> Result<Vec<String>, InstructionError> {
        let earlier = self.stage_number(base, false);
        let (mut needs_stages, mut needs_images) = (BTreeSet::new(), BTreeSet::new());
        let (mut complete, mut fault) = (true, None);
        let (mut author, mut inherited) = (None, BTreeMap::new());
        let spent_before = self.budget.spent();
        let (origin, mut config) = match earlier {
            Some(number) => {
                let below = &self.stages[number];
                // The new stage copies the config, the variables and the history of that stage.
                let end = self
                    .stages
                    .get(number + 1)
                    .map_or(spent_before, |next| next.spent_before);
                self.spend(end - below.spent_before)?;
                inherited.clone_from(&below.vars);
                needs_stages.insert(number);
                complete = below.complete;
                author.clone_from(&below.stage.author);
                (StageOrigin::Stage(number), below.stage.config.clone())
            }
            None if base == "scratch" || base.is_empty() => (StageOrigin::Scratch, ImageConfig::default()),
            None => {
                let image = ImageName {
                    name: self.options.image(base),
                    platform: platform.clone(),
                };
                let config = match self.bases.get(&image) {
                    Some(BaseImage::Found(config)) => {
                        self.spend(serde_json::to_vec(config).map_or(0, |json| json.len() * CONFIG_FACTOR))?;
                        ImageConfig::clone(config)
                    }
                    Some(BaseImage::Unread) => {
                        complete = false;
                        ImageConfig::default()
                    }
                    Some(BaseImage::Missing(problem)) => {
                        complete = false;
                        fault = Some(InstructionError::of_value(position, problem.clone()));
                        ImageConfig::default()
                    }
                    None => {
                        complete = false;
                        needs_images.insert(image.clone());
                        ImageConfig::default()
                    }
                };
                (StageOrigin::Image(image), config)
            }
        };
        // Imported images often have no PATH, and `ENV PATH=/app/bin:$PATH` would lose the default folders.
        if !config.env.iter().any(|e| e.starts_with("PATH=")) {
            config.env.push(PATH.to_owned());
        }
        let triggers = std::mem::take(&mut config.on_build);
        let stage = PlannedStage {
            name,
            position,
            title,
            origin,
            platform,
            steps: Vec::new(),
            config,
            author,
            history: Vec::new(),
        };
        let mut open = OpenStage {
            complete,
            spent_before,
            needs_stages,
            needs_images,
            ..OpenStage::new(stage)
        };
        // The config has the `ENV` variables of an earlier stage, but not its arguments.
        open.vars.extend(inherited);
        self.stages.push(open);
        fault.map_or(Ok(triggers), Err)
    }

    fn run_triggers(&mut self, triggers: &[String], from: &Instruction) -> Result<(), InstructionError> {
        for text in triggers {
            let wrong = |problem: String| {
                InstructionError::of_value(
                    from.position,
                    format!("the base image contains ONBUILD {text}: {problem}"),
                )
            };
            let file = dockerfile::parse(text)
                .map_err(|m| wrong(m.first().map(|m| m.problem.clone()).unwrap_or_default()))?;
            for mut instruction in file.instructions {
                if matches!(instruction.word.as_str(), "FROM" | "ONBUILD" | "MAINTAINER") {
                    return Err(wrong("the instruction is not allowed in ONBUILD".into()));
                }
                instruction.position = from.position;
                instruction.last_line = from.last_line;
                self.in_stage(&instruction).map_err(|f| wrong(f.problem))?;
            }
        }
        Ok(())
    }

    /// Finds an earlier stage by its name. If `by_number` is true, `name` may also be the number of the stage.
    fn stage_number(&self, name: &str, by_number: bool) -> Option<usize> {
        let lower = name.to_lowercase();
        let named = self
            .stages
            .iter()
            .rposition(|s| !lower.is_empty() && s.stage.name == lower);
        named.or_else(|| name.parse().ok().filter(|n| by_number && *n < self.stages.len()))
    }

    /// Returns where the files of a `--from` flag come from: an earlier stage or an image. If `from` is empty, they
    /// come from the build context.
    pub(crate) fn files_of(&mut self, from: &str) -> FileOrigin {
        if from.is_empty() {
            return FileOrigin::Context;
        }
        // The stage itself is the last one. It cannot copy from itself.
        let own = self.stages.len() - 1;
        if let Some(number) = self.stage_number(from, true).filter(|n| *n != own) {
            self.stages[own].needs_stages.insert(number);
            return FileOrigin::Stage(number);
        }
        let image = ImageName {
            name: self.options.image(from),
            platform: self.stages[own].stage.platform.clone(),
        };
        if !self.bases.contains_key(&image) {
            self.stages[own].needs_images.insert(image.clone());
        }
        FileOrigin::Image(image)
    }

    /// Returns an error if an image in `--from` cannot be used.
    pub(crate) fn check_files(
        &self,
        files: &FileOrigin,
        position: TextPosition,
    ) -> Result<(), InstructionError> {
        match files {
            FileOrigin::Image(image) => match self.bases.get(image) {
                Some(BaseImage::Missing(problem)) => {
                    Err(InstructionError::of_value(position, problem.clone()))
                }
                Some(BaseImage::Found(_) | BaseImage::Unread) | None => Ok(()),
            },
            FileOrigin::Context | FileOrigin::Stage(_) => Ok(()),
        }
    }

    fn in_stage(&mut self, instruction: &Instruction) -> Result<(), InstructionError> {
        let heredocs = instruction.heredocs.iter().map(|heredoc| &heredoc.content);
        let spent = self.budget.spend_on(heredocs.chain([&instruction.rest.text]));
        spent.map_err(InstructionError::plain)?;
        match instruction.word.as_str() {
            "ARG" => self.arg(instruction),
            "WORKDIR" => self.workdir(instruction),
            "COPY" | "ADD" => {
                let spec = self.copy_spec(instruction)?;
                self.spend(spec.target.len() + size_of::<CopySpec>())?;
                let created_by = format!("{} {}", instruction.word, instruction.rest.text);
                let action = self.options.permitted(StepAction::Copy(Box::new(spec)))?;
                self.step(instruction, created_by, action)
            }
            "RUN" => {
                let spec = self.run_spec(instruction)?;
                let lists = spec.argv.iter().chain(&spec.env).chain(&spec.proxy_env);
                let spent = self.budget.spend_on(lists.chain([&spec.cwd, &spec.user]));
                spent.map_err(InstructionError::plain)?;
                let created_by = format!("RUN {}", spec.argv.join(" "));
                let action = self.options.permitted(StepAction::Run(Box::new(spec)))?;
                self.step(instruction, created_by, action)
            }
            _ => {
                self.setting(instruction)?;
                self.entry(format!("{} {}", instruction.word, instruction.rest.text), None);
                Ok(())
            }
        }
    }

    fn entry(&mut self, created_by: String, step: Option<usize>) {
        if let Some(open) = self.stages.last_mut() {
            open.stage.history.push(PlannedEntry { created_by, step });
        }
    }

    fn step(
        &mut self,
        instruction: &Instruction,
        created_by: String,
        action: StepAction,
    ) -> Result<(), InstructionError> {
        let Some(open) = self.stages.last_mut() else {
            return Ok(());
        };
        if open.stage.steps.len() >= STEPS_MAX {
            return Err(InstructionError::plain(format!(
                "the stage has more than {STEPS_MAX} steps"
            )));
        }
        let first = instruction
            .heredocs
            .first()
            .and_then(|h| h.content.lines().next());
        let more = first.map(|line| format!(" ({line} …)")).unwrap_or_default();
        open.stage.steps.push(PlannedStep {
            position: instruction.position,
            last_line: instruction.last_line,
            title: format!("{} {}{more}", instruction.word, instruction.rest.text),
            action,
        });
        let number = open.stage.steps.len() - 1;
        self.entry(created_by, Some(number));
        Ok(())
    }

    fn arg(&mut self, instruction: &Instruction) -> Result<(), InstructionError> {
        for (name, default) in self.args(instruction)? {
            let given = self.options.build_args.get(&name).cloned();
            let value = given.or(default).or_else(|| self.globals.get(&name).cloned());
            self.spend(value.as_ref().map_or(0, String::len))?;
            if let (Some(value), Some(open)) = (value, self.stages.last_mut()) {
                open.vars.insert(name, value);
            }
        }
        self.entry(format!("ARG {}", instruction.rest.text), None);
        Ok(())
    }

    fn workdir(&mut self, instruction: &Instruction) -> Result<(), InstructionError> {
        let rest = &instruction.rest;
        let text = self.expand(
            rest,
            words::Word {
                at: 0,
                text: &rest.text,
            },
        )?;
        if text.is_empty() {
            return Err(
                InstructionError::plain("the path is missing: write the path of a folder")
                    .caused_by(&rest.text),
            );
        }
        let Some(open) = self.stages.last_mut() else {
            return Ok(());
        };
        let path = join(&open.stage.config.working_dir, &text);
        open.stage.config.working_dir.clone_from(&path);
        if path == "/" {
            self.entry("WORKDIR /".into(), None);
            return Ok(());
        }
        let owner = Some(open.stage.config.user.clone()).filter(|u| !u.is_empty());
        let created_by = format!("WORKDIR {path}");
        self.spend(created_by.len() + path.len() + owner.as_ref().map_or(0, String::len))?;
        self.step(instruction, created_by, StepAction::Folder { path, owner })
    }

    /// Returns the environment variables of a `RUN` step, sorted. The second list has the variables for proxies, which
    /// the cache key ignores.
    pub(crate) fn environment(&self) -> (Vec<String>, Vec<String>) {
        let vars = self.stages.last().map(|s| &s.vars);
        let vars: Vec<String> = vars
            .into_iter()
            .flatten()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        let known = |name: &str| self.stages.last().is_some_and(|s| s.vars.contains_key(name));
        let given = self.options.build_args.iter();
        let proxies =
            given.filter(|(name, _)| PROXY_ARGS.contains(&name.to_uppercase().as_str()) && !known(name));
        (vars, proxies.map(|(k, v)| format!("{k}={v}")).collect())
    }

    fn finish(mut self, mut mistakes: Vec<Mistake>) -> Result<PlanResult, Vec<Mistake>> {
        let start = TextPosition { line: 1, column: 1 };
        let wanted = self.options.target.as_str();
        let target = if wanted.is_empty() {
            self.stages.len().checked_sub(1)
        } else {
            self.stage_number(wanted, true)
        };
        let Some(target) = target else {
            let problem = if self.stages.is_empty() {
                "there is no FROM: a Dockerfile begins with FROM IMAGE".to_owned()
            } else {
                format!("there is no stage \"{wanted}\" to build: name one with FROM IMAGE AS {wanted}")
            };
            mistakes.push(Mistake {
                position: start,
                problem,
            });
            return Err(mistakes);
        };
        let mut needed = BTreeSet::from([target]);
        for number in (0..=target).rev() {
            if needed.contains(&number) {
                needed.extend(self.stages[number].needs_stages.iter().copied());
            }
        }
        let mut images = BTreeSet::new();
        let mut certain = !mistakes.is_empty();
        for (number, open) in self.stages.iter_mut().enumerate() {
            let counts = needed.contains(&number);
            if counts {
                images.append(&mut open.needs_images);
            }
            for (mistake, depends) in open.mistakes.drain(..) {
                // In a stage that is not built, only those mistakes count that no value can avoid.
                if counts || !depends {
                    certain |= !depends;
                    mistakes.push(mistake);
                }
            }
        }
        mistakes.sort();
        mistakes.dedup();
        if !images.is_empty() && !certain {
            return Ok(PlanResult::Needs(images));
        }
        if !mistakes.is_empty() {
            return Err(mistakes);
        }
        let stages = self.stages.into_iter().enumerate();
        let stages = stages
            .filter(|(n, _)| needed.contains(n))
            .map(|(n, open)| (n, open.stage));
        Ok(PlanResult::Ready(BuildPlan {
            stages: stages.collect(),
            target,
        }))
    }
}

/// Joins a folder and a path to an absolute path. The result has no `.` and `..`.
pub fn join(folder: &str, path: &str) -> String {
    let whole = if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("{folder}/{path}")
    };
    let mut parts: Vec<&str> = Vec::new();
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

impl PlannedStage {
    /// Returns the numbers of the stages whose files this stage needs.
    pub fn needs(&self) -> BTreeSet<usize> {
        let mut needs = BTreeSet::new();
        if let StageOrigin::Stage(number) = self.origin {
            needs.insert(number);
        }
        for step in &self.steps {
            match &step.action {
                StepAction::Copy(spec) => needs.extend(spec.from.stage()),
                StepAction::Run(spec) => needs.extend(spec.mounts.iter().filter_map(RunMount::stage)),
                StepAction::Folder { .. } => {}
            }
        }
        needs
    }
}

impl RunMount {
    fn stage(&self) -> Option<usize> {
        match &self.kind {
            RunMountKind::Bind { from, .. } => from.stage(),
            RunMountKind::Cache { from, .. } => from.as_ref().and_then(|(files, _)| files.stage()),
            RunMountKind::Tmpfs { .. } | RunMountKind::Secret { .. } | RunMountKind::SshAgent { .. } => None,
        }
    }
}

impl FileOrigin {
    fn stage(&self) -> Option<usize> {
        match self {
            Self::Stage(number) => Some(*number),
            Self::Context | Self::Image(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
