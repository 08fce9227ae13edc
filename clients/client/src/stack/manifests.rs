//! Gathers the Kubernetes manifests of a project from files, folders, charts and kustomizations.

use std::collections::BTreeMap;
use std::path::Path;

use deploy::kubernetes::{ManifestOptions, is_manifests};
use deploy::{Compose, EntryKind, FolderEntry, Problem, ReadError, Source};
use model::spec::{RUNS_LABEL, RUNS_ON_CHANGE, SOPS_MARK, ServiceSpec, StackSpec};

use super::frontend::StackError;
use super::generated;
use super::machine::Machine;
use super::render::RenderCall;

/// The files that make a folder a chart or a kustomization, each with its program.
const MARKERS: [(&str, &str); 4] = [
    ("kustomization.yaml", "kubectl"),
    ("kustomization.yml", "kubectl"),
    ("Kustomization", "kubectl"),
    ("Chart.yaml", "helm"),
];
/// Helm writes this, and the name of the template, before each document.
const HELM_HEADING: &str = "\n---\n# Source: ";
/// Most bytes of all manifests. The reader takes no more.
const MANIFEST_BYTES: usize = 8 * deploy::FILE_MAX;

/// What the user said about manifests, charts and generated secrets.
#[derive(Debug, Clone, Default)]
pub struct ManifestChoices {
    /// Files with values of the chart; later ones win.
    pub values: Vec<String>,
    /// Values as Helm's `--set` takes them.
    pub set: Vec<String>,
    /// The objects to leave out, each as `KIND` or `KIND/NAME`.
    pub skip: Vec<String>,
    /// The stacks whose Services the workloads reach.
    pub reach: Vec<String>,
    /// The host of routes that have none; may be empty.
    pub host: String,
    /// Whether all Secrets from Helm keep the values that the stack has.
    pub keeps_secrets: bool,
    /// The generated secrets that get new values; `*` stands for all.
    pub new_secrets: Vec<String>,
}

/// A problem of a whole file, folder or option.
pub(super) fn problem_of(file: String, message: String) -> Problem {
    Problem {
        file,
        line: 0,
        column: 0,
        path: String::new(),
        message,
    }
}

/// Whether a name means a folder. The console has none.
pub(super) fn is_folder(machine: &Machine, name: &str) -> bool {
    // A link to a folder counts, and a named pipe is not opened.
    let inside = format!("{}/.", machine.path(name));
    machine.renderer.is_some()
        && machine
            .files
            .entry(&inside)
            .is_ok_and(|entry| entry.kind == EntryKind::Folder)
}

fn joined(folder: &str, name: &str) -> String {
    Path::new(folder).join(name).display().to_string()
}

/// The program that renders what a name means, and the absolute path for it.
fn program_for(machine: &Machine, name: &str) -> Option<(&'static str, String)> {
    let path = machine.path(name);
    if is_folder(machine, name) {
        let (_, program) = MARKERS
            .into_iter()
            .find(|(file, _)| machine.has_file(&joined(name, file)))?;
        return Some((program, path));
    }
    if name.ends_with(".tgz") {
        return Some(("helm", path));
    }
    let (_, program) = MARKERS
        .into_iter()
        .find(|(file, _)| Path::new(name).ends_with(file))?;
    Some((program, Path::new(&path).parent()?.display().to_string()))
}

/// Whether `kubectl apply -f FOLDER` reads this entry. Hidden files are settings of other programs.
fn is_read(entry: &FolderEntry) -> bool {
    let has_ending = [".yaml", ".yml", ".json"]
        .into_iter()
        .any(|end| entry.name.ends_with(end));
    has_ending && entry.kind != EntryKind::Folder && !entry.name.starts_with('.')
}

fn text_of(machine: &Machine, name: &str) -> Result<String, ReadError> {
    Ok(deploy::text::decode(
        machine.files.read(&machine.path(name), deploy::FILE_MAX)?,
    )?)
}

/// Whether a folder is a chart or a kustomization, or has manifests.
pub(super) fn is_project(machine: &Machine, folder: &str) -> bool {
    let counts = |entry: &FolderEntry| {
        is_read(entry) && text_of(machine, &joined(folder, &entry.name)).is_ok_and(|text| is_manifests(&text))
    };
    program_for(machine, folder).is_some()
        || machine
            .files
            .list(&machine.path(folder))
            .is_ok_and(|entries| entries.iter().any(counts))
}

/// Divides the output of a program, so that problems name the template, and the document in which their lines count.
fn rendered_sources(name: &str, output: &str) -> Vec<Source> {
    let output = format!("\n{}", output.strip_suffix('\n').unwrap_or(output));
    let documents = output
        .split(HELM_HEADING)
        .filter_map(|part| part.split_once('\n'));
    let mut counts = BTreeMap::<&str, usize>::new();
    let sources = documents.map(|(template, text)| {
        let number = counts.entry(template).or_default();
        *number += 1;
        Source {
            name: if template.is_empty() {
                format!("{name} (rendered)")
            } else {
                format!("{template} (rendered document {number})")
            },
            text: format!("{text}\n"),
        }
    });
    sources.collect()
}

/// Whether Helm has taken a text from the folder `crds` of a chart or subchart.
fn is_from_crds(source: &Source) -> bool {
    !source.name.contains("/templates/") && source.name.split('/').any(|part| part == "crds")
}

/// The texts of a project.
#[derive(Default)]
pub(super) struct ProjectTexts {
    pub(super) sources: Vec<Source>,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
    pub(super) are_manifests: bool,
    /// The sources, with a second rendering of each chart.
    again: Vec<Source>,
    pub(super) has_chart: bool,
    /// The digest of the inputs of each chart.
    inputs: Vec<Option<String>>,
    /// Whether a file is the output of `helm template`.
    has_helm_output: bool,
}

impl ProjectTexts {
    pub(super) fn add_file(&mut self, source: Source) {
        self.are_manifests = self.are_manifests || is_manifests(&source.text);
        self.has_helm_output |= source
            .text
            .lines()
            .any(|line| line.starts_with("# Source: ") && line.contains("/templates/"));
        self.again.push(source.clone());
        self.sources.push(source);
    }

    /// Adds a folder, chart or kustomization. Returns false if the name means a plain file.
    pub(super) fn add_other(
        &mut self,
        machine: &Machine,
        name: &str,
        stack: &str,
        choices: &ManifestChoices,
    ) -> bool {
        let shown = machine.shown(name);
        let (verb, added) = match program_for(machine, name) {
            Some((program, path)) => (
                "render",
                self.add_rendered(machine, &shown, &choices.call(machine, program, path, stack)),
            ),
            None if is_folder(machine, name) => ("read", self.add_folder(machine, name)),
            None => return false,
        };
        self.are_manifests = true;
        self.problems
            .extend(added.err().map(|why| problem_of(format!("{verb} {shown}"), why)));
        true
    }

    fn check_size(&self) -> Result<(), String> {
        if self
            .sources
            .iter()
            .map(|source| source.text.len() + 1024)
            .sum::<usize>()
            > MANIFEST_BYTES
        {
            return Err(format!(
                "the manifests have more than {} MiB: split the stack",
                MANIFEST_BYTES >> 20
            ));
        }
        Ok(())
    }

    fn add_folder(&mut self, machine: &Machine, folder: &str) -> Result<(), String> {
        let list = |name: &str| machine.files.list(&machine.path(name));
        for entry in list(folder).map_err(|why| why.to_string())? {
            self.check_size()?;
            let name = joined(folder, &entry.name);
            if is_read(&entry) {
                match text_of(machine, &name) {
                    Ok(text) => self.add_file(Source { name, text }),
                    Err(why) => self
                        .problems
                        .push(problem_of(format!("read {name}"), why.to_string())),
                }
            } else if entry.kind == EntryKind::Folder
                && !entry.name.starts_with('.')
                && is_project(machine, &name)
            {
                self.warnings.push(problem_of(
                    name,
                    "a folder in a folder is read only if the command names it too".into(),
                ));
            }
        }
        if self.are_manifests {
            return Ok(());
        }
        Err("it is a folder without Chart.yaml, kustomization.yaml or Kubernetes manifests: name a file in it".into())
    }

    fn add_rendered(&mut self, machine: &Machine, name: &str, call: &RenderCall) -> Result<(), String> {
        let is_chart = call.program == "helm";
        self.has_chart |= is_chart;
        self.check_size()?;
        let renderer = machine
            .renderer
            .as_ref()
            .ok_or("the console runs no programs: use `rswarm up`")?;
        let render = || -> Result<Vec<Source>, String> {
            let output = renderer.render(call).map_err(|why| why.to_string())?;
            Ok(rendered_sources(
                name,
                &deploy::text::decode(output).map_err(|why| why.to_string())?,
            ))
        };
        for path in &call.values {
            // A pipe would be empty at the second rendering, and its passwords would count as generated.
            if !machine.is_commit() && std::fs::metadata(path).is_ok_and(|found| !found.is_file()) {
                return Err(format!(
                    "--values {path} is no regular file, and the chart is rendered twice: write the values to a file"
                ));
            }
        }
        let mut first = render()?;
        let mut second = if is_chart { render()? } else { first.clone() };
        if is_chart && first.iter().any(is_from_crds) {
            let why = "its folders crds/ are left out, because there is no Kubernetes API: a program that needs custom resources will not work";
            self.warnings
                .push(problem_of(format!("chart {name}"), why.into()));
            first.retain(|source| !is_from_crds(source));
            second.retain(|source| !is_from_crds(source));
        }
        if is_chart {
            self.inputs.push(super::chart_inputs::digest(machine, call));
        }
        self.again.extend(second);
        self.sources.extend(first);
        Ok(())
    }

    /// Refuses unreadable files, and options that would have no effect or a harmful one.
    pub(super) fn check(
        &self,
        machine: &Machine,
        stack: &str,
        choices: &ManifestChoices,
    ) -> Result<(), StackError> {
        if !self.problems.is_empty() {
            let mut problems = self.problems.clone();
            if self.sources.iter().any(|source| is_manifests(&source.text)) {
                problems = self.load_manifests(stack, choices, &[]).err().unwrap_or(problems);
            }
            return Err(StackError::Problems(problems));
        }
        let has_values = !choices.values.is_empty() || !choices.set.is_empty();
        let why = if has_values && !self.has_chart {
            "--values and --set are for a Helm chart, and the files are none: name the folder with Chart.yaml"
        } else if !self.are_manifests
            && (!choices.skip.is_empty() || !choices.host.is_empty() || choices.keeps_secrets)
        {
            "--skip, --host and --keep-secrets are for Kubernetes manifests, and the files are none: remove the option. -H chooses the daemon"
        } else if !self.are_manifests && !choices.reach.is_empty() {
            "--reach is for Kubernetes manifests, and the files are none: write `reach: [STACK]` in a service, or join an external network"
        } else if self.has_chart && machine.is_commit() && choices.new_secrets.iter().any(|name| name == "*")
        {
            "with --new-secrets, each commit would replace the passwords of the chart: write --new-secrets=NAME, or set them in a file of values"
        } else {
            return Ok(());
        };
        Err(StackError::Refused(why.into()))
    }

    pub(super) fn load_manifests(
        &self,
        stack: &str,
        choices: &ManifestChoices,
        certificates: &[String],
    ) -> Result<Compose, Vec<Problem>> {
        let encrypted = |name: &String| {
            let why = "it has text that SOPS has encrypted: decrypt it first. `rswarm stack follow` decrypts the files of --values and those below the folder, if they are encrypted for the stack";
            [self.problems.clone(), vec![problem_of(name.clone(), why.into())]].concat()
        };
        if let Some(source) = self.sources.iter().find(|source| source.text.contains(SOPS_MARK)) {
            return Err(encrypted(&source.name));
        }
        let options = ManifestOptions {
            stack,
            skip: &choices.skip,
            reach: &choices.reach,
            host: Some(choices.host.as_str()).filter(|host| !host.is_empty()),
            second_rendering: self.has_chart.then_some(self.again.as_slice()),
            keeps_secrets: choices.keeps_secrets,
            certificates,
            unread: &self.problems,
        };
        let compose = deploy::load_manifests(&self.sources, &options)?;
        if let Some(file) = compose
            .manifest_files()
            .iter()
            .find(|file| String::from_utf8_lossy(&file.data).contains(SOPS_MARK))
        {
            return Err(encrypted(&file.name));
        }
        Ok(compose)
    }

    /// Tells the managers what to do with secrets that Helm may have made up, and with completed jobs.
    pub(super) fn mark(
        &self,
        stack: &mut StackSpec,
        compose: &Compose,
        choices: &ManifestChoices,
        is_commit: bool,
    ) -> Result<(), Vec<Problem>> {
        let rendering = generated::Rendering {
            has_chart: self.has_chart,
            has_helm_output: self.has_helm_output,
            is_commit,
            keeps_secrets: choices.keeps_secrets,
            new_secrets: &choices.new_secrets,
            inputs: self.inputs.iter().cloned().collect(),
        };
        generated::mark(stack, compose.manifest_files(), &rendering)
            .map_err(|(option, why)| vec![problem_of(option, why.into())])?;
        // Kubernetes repeats no completed Job. Helm repeats the hooks for which workloads wait.
        let workloads = stack.services.iter().filter(|spec| !spec.mode.is_job());
        let hooks = Vec::from_iter(
            workloads
                .flat_map(|spec| &spec.task.depends_on)
                .map(|on| on.service.clone()),
        );
        let rests =
            |spec: &ServiceSpec| self.are_manifests && spec.mode.is_job() && !hooks.contains(&spec.name);
        for spec in stack.services.iter_mut().filter(|spec| rests(spec)) {
            spec.labels
                .entry(RUNS_LABEL.into())
                .or_insert_with(|| RUNS_ON_CHANGE.into());
        }
        Ok(())
    }
}

impl ManifestChoices {
    /// No text of a user can become an option or a URL: each is an absolute path, or follows `=` or `--`.
    fn call(&self, machine: &Machine, program: &'static str, path: String, stack: &str) -> RenderCall {
        let (mut arguments, mut values) = (vec!["kustomize".to_owned()], Vec::new());
        if program == "helm" {
            let release = deploy::kubernetes::default_namespace(stack);
            values.extend(self.values.iter().map(|name| machine.path(name)));
            arguments = vec![
                "template".into(),
                "--skip-tests".into(),
                "--include-crds".into(),
                format!("--namespace={release}"),
            ];
            // Helm reads this option as a line of CSV.
            arguments.extend(
                values
                    .iter()
                    .map(|path| format!("--values=\"{}\"", path.replace('"', "\"\""))),
            );
            arguments.extend(self.set.iter().map(|pair| format!("--set={pair}")));
            arguments.extend(["--".into(), release]);
        }
        arguments.push(path.clone());
        RenderCall {
            program,
            path,
            values,
            arguments,
        }
    }
}
