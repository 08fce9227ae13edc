//! Loads the compose files of a project into one tree, and converts it to a stack.

mod extends;
mod fill;
mod from_traefik;
mod include;
mod manifests;
mod profiles;
mod sidecars;

pub use manifests::load_manifests;
pub use profiles::ChosenProfiles;

use std::collections::{BTreeMap, BTreeSet};

use model::spec::Reading;

use crate::compose::{ComposeFile, DataSource};
use crate::config::{ConfigOptions, ProjectConfig};
use crate::convert::{
    Converted, OtherWriters, ServiceImage, ServiceOutline, StackEnvironment, builds, convert, validate,
};
use crate::env_file::read_env_source;
use crate::files::{Files, ReadError, Source, read_source};
use crate::interpolate::{Vars, interpolate};
use crate::kubernetes::ManifestFile;
use crate::merge::{clear, merge};
use crate::node::{Position, YamlNode, YamlValue};
use crate::normalise::normalise;
use crate::paths::{absolute, change_in_file, project_name};
use crate::problem::{Problem, Report};
use crate::schema::{DATA, FILE, NETWORK};
use crate::yaml::{NODES_MAX, TEXT_MAX, YamlDocument, parse};
pub use from_traefik::TraefikInputs;

/// Most files that the caller gives for one stack.
pub const FILES_MAX: usize = 64;
/// Most files that `extends` and `include` read. Files that include each other twice would double the work at each level.
const READS_MAX: usize = 1_000;
/// Most values of all files, with the copies that `extends` makes.
const PROJECT_NODES_MAX: usize = 2 * NODES_MAX;
/// Most text of all files, with these copies and the values of variables, in bytes.
const PROJECT_TEXT_MAX: usize = 2 * TEXT_MAX;

/// The variable with the name of the project.
const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// The files of a stack, and everything that their meaning depends on.
#[derive(Clone, Copy)]
pub struct Project<'a> {
    /// The rules by which the files are read.
    pub reading: Reading,
    /// The compose files; later ones win.
    pub sources: &'a [Source],
    /// Absolute folder in which the relative paths of the sources begin.
    pub folder: &'a str,
    /// Home folder of the user, for `~`.
    pub home: &'a str,
    /// Variables of the environment and of `.env`.
    pub vars: Vars<'a>,
    /// Whether variables are filled in.
    pub interpolate: bool,
    /// The profiles whose services are loaded.
    pub profiles: &'a ChosenProfiles,
    /// Reads the files of `extends` and `include`.
    pub files: &'a dyn Files,
}

/// The merged files in long form.
#[derive(Debug)]
pub struct Compose {
    tree: YamlNode,
    /// The tree with the services of all profiles; absent: all are active.
    whole: Option<YamlNode>,
    keeps_copies: bool,
    /// See [`Compose::spare_env_files`].
    spared: Vec<String>,
    /// See [`Compose::spared_files`].
    spared_files: Vec<String>,
    name: Option<String>,
    reading: Reading,
    files: Vec<String>,
    filled: bool,
    /// See [`ProjectLoader::data_variables`].
    data_variables: BTreeMap<String, String>,
    /// Keys of the secrets that [`Compose::replace_traefik`] has added. Their files do not exist yet.
    new_secrets: Vec<String>,
    /// The secrets of the files, also those that no active service uses.
    declared_secrets: Vec<YamlNode>,
    manifest_files: Vec<ManifestFile>,
    manifest_gaps: crate::kubernetes::ManifestGaps,
    manifest_hooks: crate::kubernetes::ManifestHooks,
    has_inline_secrets: bool,
    profiles: profiles::ServiceProfiles,
    warnings: Vec<Problem>,
    unset_variables: BTreeSet<String>,
}

/// The state of one load.
struct ProjectLoader<'a> {
    project: &'a Project<'a>,
    report: Report,
    reads: usize,
    nodes: usize,
    text: usize,
    /// Paths of the files that are being included, from the outermost.
    including: Vec<String>,
    /// Names of the services that others extend.
    bases: BTreeSet<String>,
    /// See [`Compose::has_inline_secrets`].
    has_inline_secrets: bool,
    /// Variables from the env files of included projects that are the content of their secrets and configs.
    data_variables: BTreeMap<String, String>,
}

/// The folder and the variables of the project, or of an included one.
#[derive(Clone, Copy)]
struct ProjectScope<'a> {
    folder: &'a str,
    vars: Vars<'a>,
}

/// Parses the files, fills in variables, resolves `include` and `extends`, merges the files, and leaves out the services of
/// other profiles. Relative paths of all files begin in the project's folder afterwards.
///
/// # Errors
/// All problems.
pub fn load(project: &Project<'_>) -> Result<Compose, Vec<Problem>> {
    load_with(project, false)
}

/// As [`load()`], but only for [`Compose::config`]. The result keeps what a deploy ignores and Compose prints.
///
/// # Errors
/// All problems.
pub fn load_as_written(project: &Project<'_>) -> Result<Compose, Vec<Problem>> {
    load_with(project, true)
}

fn load_with(project: &Project<'_>, keeps_notation: bool) -> Result<Compose, Vec<Problem>> {
    let mut loader = ProjectLoader::new(project, Vec::new());
    loader.report.keeps_notation = keeps_notation;
    loader.report.keeps_variables = !project.interpolate && project.reading == Reading::Compose;
    let mut documents = Vec::new();
    for source in project.sources.iter().take(FILES_MAX) {
        documents.extend(loader.documents(source));
    }
    if !(1..=FILES_MAX).contains(&project.sources.len()) {
        let message = format!("a stack needs 1 to {FILES_MAX} files");
        loader.report.problem(Position::default(), "", message);
    }
    let name = written_name(&documents, project);
    let default = || name.clone().unwrap_or_else(|| project_name(project.folder));
    let has_name = |variable: &str| variable == NAME_VARIABLE && project.reading == Reading::Compose;
    let vars = |variable: &str| (project.vars)(variable).or_else(|| has_name(variable).then(default));
    let scope = ProjectScope {
        folder: project.folder,
        vars: &vars,
    };
    let mut tree = loader.merged(documents, scope, project.reading);
    let declared_secrets = Vec::from_iter(
        tree.entries_of(FILE.secrets)
            .iter()
            .map(|secret| secret.node.clone()),
    );
    let profiles = profiles::ServiceProfiles::of(&tree);
    let inactive = profiles.inactive(project.profiles);
    let whole = (!inactive.is_empty()).then(|| tree.clone());
    profiles::select(&mut tree, &inactive, &loader.bases, &mut loader.report);
    without_effect(&tree, &mut loader.report);
    Ok(Compose {
        tree,
        whole,
        keeps_copies: false,
        spared: Vec::new(),
        spared_files: Vec::new(),
        name,
        reading: project.reading,
        files: loader.report.files.clone(),
        filled: project.interpolate,
        data_variables: loader.data_variables,
        new_secrets: Vec::new(),
        declared_secrets,
        manifest_files: Vec::new(),
        manifest_gaps: crate::kubernetes::ManifestGaps::default(),
        manifest_hooks: crate::kubernetes::ManifestHooks::default(),
        has_inline_secrets: loader.has_inline_secrets,
        profiles,
        unset_variables: loader.report.unset_variables(),
        warnings: loader.report.finish()?,
    })
}

/// The last `name` of the files. It is needed before all other variables are filled in, which reports its problems.
fn written_name(documents: &[YamlDocument], project: &Project<'_>) -> Option<String> {
    let filled = |document: &YamlDocument| {
        interpolate(
            document.tree.text_of(FILE.name)?,
            project.vars,
            project.reading,
            &mut |_| {},
        )
        .ok()
    };
    documents
        .iter()
        .rev()
        .filter_map(filled)
        .find(|name| !name.is_empty())
}

impl<'a> ProjectLoader<'a> {
    /// `files` has the names of the files to which positions refer already.
    fn new(project: &'a Project<'a>, files: Vec<String>) -> Self {
        Self {
            project,
            report: Report::new(files, project.reading),
            reads: 0,
            nodes: 0,
            text: 0,
            including: Vec::new(),
            bases: BTreeSet::new(),
            has_inline_secrets: false,
            data_variables: BTreeMap::new(),
        }
    }

    /// Reads a file that another one names.
    fn read(&mut self, path: &str) -> Result<Source, ReadError> {
        self.count_reads(1)?;
        read_source(self.project.files, path)
    }

    /// Reads an env file of another project. An included `.env` has been counted with its compose file.
    fn read_env(&mut self, path: &str, is_default: bool) -> Result<Source, ReadError> {
        self.count_reads(usize::from(!is_default))?;
        read_env_source(self.project.files, path, false)
    }

    fn count_reads(&mut self, files: usize) -> Result<(), ReadError> {
        self.reads += files;
        if self.reads > READS_MAX {
            return Err(ReadError::Other(format!(
                "extends and include read more than {READS_MAX} files, which is the maximum"
            )));
        }
        Ok(())
    }

    /// Counts values and bytes against the limits of the project. False: a limit is exceeded, and the work must end.
    fn count(&mut self, (nodes, text): (usize, usize)) -> bool {
        self.nodes += nodes;
        self.text += text;
        let fits = self.nodes <= PROJECT_NODES_MAX && self.text <= PROJECT_TEXT_MAX;
        if !fits {
            let message = format!(
                "with extends, include and variables, the files have more than {PROJECT_NODES_MAX} values or {PROJECT_TEXT_MAX} bytes, which is the maximum: split the stack"
            );
            self.report.problem(Position::default(), "", message);
        }
        fits
    }

    /// The documents of a file that have content.
    fn documents(&mut self, source: &Source) -> Vec<YamlDocument> {
        let file = self.report.file(&source.name);
        let parsed = self
            .count((0, 0))
            .then(|| parse(file, &source.text, &mut self.report));
        let Some(mut documents) = parsed.flatten() else {
            return Vec::new();
        };
        documents.retain(|document| document.tree.value != YamlValue::Null);
        if documents.is_empty() {
            self.report.problem(
                Position {
                    file,
                    line: 1,
                    column: 1,
                },
                "",
                "the file is empty",
            );
        }
        if let Some(version) = documents
            .iter()
            .find_map(|document| document.tree.get("apiVersion"))
        {
            let message =
                "Kubernetes manifests cannot be read as a stack file: deploy them alone, with `rswarm up -f`";
            self.report.problem(version.at, "", message);
            return Vec::new();
        }
        documents.retain(|document| self.count(document.tree.size()));
        let mut secrets = documents
            .iter()
            .flat_map(|document| document.tree.entries_of(FILE.secrets));
        self.has_inline_secrets |= secrets.any(|secret| {
            secret
                .node
                .get(DATA.content)
                .or(secret.node.get(DATA.content_base64))
                .is_some()
        });
        documents
    }

    /// Fills in the variables of a document, and brings it into its long form.
    fn long_form(&mut self, mut tree: YamlNode, vars: Vars<'_>) -> Option<YamlNode> {
        if !self.report.keeps_notation {
            tree.take_all(&|key| key.starts_with("x-"));
        }
        if self.project.interpolate {
            self.fill(&mut tree, vars, None);
        }
        normalise(&tree, &FILE.shape, "", &mut self.report)
    }

    /// The documents as one tree, merged by the rules of a reading.
    fn merged(&mut self, documents: Vec<YamlDocument>, scope: ProjectScope<'_>, rules: Reading) -> YamlNode {
        let mut all = YamlNode::new(Position::default(), YamlValue::Map(Vec::new()));
        for mut document in documents {
            if rules == Reading::Compose {
                clear_empty_commands(&mut document);
            }
            let cleared = || document.cleared.iter().map(Vec::as_slice);
            let Some(mut tree) = self.long_form(document.tree, scope.vars) else {
                continue;
            };
            if let Some(entries) = tree.take(FILE.include) {
                let mut included = self.included(&entries, scope);
                clear(&mut included, cleared());
                merge(&mut included, tree, &[], Reading::Compose);
                tree = included;
            }
            self.extend(&mut tree, &document.cleared, scope);
            clear(&mut all, cleared());
            merge(&mut all, tree, &[], rules);
        }
        all
    }
}

/// The value of a variable after the load: that in `vars`, else that of an `included` project, else the name of the project.
fn late_variable(
    name: &str,
    vars: Vars<'_>,
    included: &BTreeMap<String, String>,
    (reading, project): (Reading, &str),
) -> Option<String> {
    let is_name = name == NAME_VARIABLE && reading == Reading::Compose;
    let value = vars(name).or_else(|| included.get(name).cloned());
    value.or_else(|| is_name.then(|| project.to_owned()))
}

/// For Compose, `command: null` brings the command of the image back.
fn clear_empty_commands(document: &mut YamlDocument) {
    for service in document.tree.entries_of(FILE.services) {
        for key in ["command", "entrypoint"] {
            if service
                .node
                .get(key)
                .is_some_and(|node| node.value == YamlValue::Null)
            {
                document
                    .cleared
                    .push(["services", &service.key, key].map(str::to_owned).into());
            }
        }
    }
}

/// Warns about options of Docker's network driver. Files with such options work, but the options have no effect.
fn without_effect(tree: &YamlNode, report: &mut Report) {
    for network in tree.entries_of(FILE.networks) {
        for option in network.node.entries_of(NETWORK.driver_opts) {
            if let Some(why) = model::spec::without_effect(&option.key) {
                let path = format!("networks.{}.driver_opts.{}", network.key, option.key);
                report.warn(option.at, &path, format!("has no effect: {why}"));
            }
        }
    }
}

impl Compose {
    /// The top-level `name`, if a file has one.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The keys of the services that a load with these profiles leaves out.
    pub fn inactive_services(&self, profiles: &ChosenProfiles) -> BTreeSet<String> {
        self.profiles.inactive(profiles)
    }

    /// The services of all profiles, of which these `profiles` are active.
    pub fn outline(&self, namespace: &str, profiles: &ChosenProfiles) -> Vec<ServiceOutline> {
        let tree = self.whole.as_ref().unwrap_or(&self.tree);
        let (file, inactive) = (ComposeFile::read(tree), self.inactive_services(profiles));
        let services = file.services.iter().zip(tree.entries_of(FILE.services));
        let outlines = services.map(|(service, entry)| ServiceOutline {
            host: sidecars::joined(&entry.node, "network_mode").map(str::to_owned),
            is_active: !inactive.contains(&service.key),
            ..ServiceOutline::of(&file, service, namespace)
        });
        outlines.collect()
    }

    /// The name and the source of each image that a service of an inactive profile builds. Each build has its own problems.
    pub fn inactive_builds(
        &self,
        namespace: &str,
        from: &StackEnvironment<'_>,
    ) -> Vec<(String, ServiceImage)> {
        let Some(whole) = &self.whole else {
            return Vec::new();
        };
        let vars =
            |name: &str| late_variable(name, from.vars, &self.data_variables, (self.reading, namespace));
        let from = StackEnvironment { vars: &vars, ..*from };
        let active = self.tree.entries_of(FILE.services);
        let is_inactive = |key: &str| active.iter().all(|own| own.key != key);
        let mut report = Report::new(self.files.clone(), self.reading);
        builds(
            &ComposeFile::read(whole),
            namespace,
            &from,
            is_inactive,
            &mut report,
        )
    }

    /// Lets a conversion keep the deployed copies of paths to which only inactive services write, so that it replaces no task.
    pub fn keep_copies(&mut self) {
        self.keeps_copies = true;
    }

    /// Lets only the services with these keys lack their env files. The caller must not deploy their specs.
    pub fn spare_env_files(&mut self, keys: Vec<String>) {
        self.spared = keys;
    }

    /// The absolute paths of the required env files that the last conversion could do without.
    pub fn spared_files(&self) -> &[String] {
        &self.spared_files
    }

    /// Whether a file has the value of a secret in its text. Neither the files nor their variables may be stored then.
    pub fn has_inline_secrets(&self) -> bool {
        self.has_inline_secrets
    }

    /// The keys of the services of the active profiles, without those that become sidecars.
    pub fn service_names(&self) -> Vec<String> {
        self.tree
            .entries_of(FILE.services)
            .iter()
            .filter(|service| sidecars::joined(&service.node, "network_mode").is_none())
            .map(|service| service.key.clone())
            .collect()
    }

    /// The keys of the services whose number of replicas is written in the files.
    pub fn services_with_replicas(&self) -> Vec<String> {
        let services = ComposeFile::read(&self.tree).services;
        let counted = services.iter().filter(|own| own.deploy.replicas.is_some());
        counted.map(|own| own.key.clone()).collect()
    }

    /// The names that the external volumes have in the cluster.
    pub fn external_volumes(&self) -> Vec<String> {
        let volumes = ComposeFile::read(&self.tree).volumes;
        let external = volumes
            .iter()
            .map(|volume| &volume.object)
            .filter(|object| object.external);
        external
            .map(|object| object.name.as_ref().unwrap_or(&object.key).clone())
            .collect()
    }

    /// The names of the variables, and the absolute paths of the files, that secrets are made of.
    pub fn secret_inputs(&self, folder: &str, home: &str) -> (BTreeSet<String>, BTreeSet<String>) {
        let texts = |key: &'static str| {
            self.declared_secrets
                .iter()
                .filter_map(move |secret| secret.text_of(key))
        };
        (
            texts("environment").map(str::to_owned).collect(),
            texts("file").map(|path| absolute(path, folder, home)).collect(),
        )
    }

    /// Warnings for the user, for example about ignored keys and unset variables.
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// The variables that became blanks, because they have no value. [`Compose::convert`] adds those of each `env_file`.
    pub fn unset_variables(&self) -> &BTreeSet<String> {
        &self.unset_variables
    }

    /// Makes paths absolute, so that the output of [`Compose::to_yaml`] is valid in any folder.
    pub fn absolute(&mut self, folder: &str, home: &str) {
        change_in_file(&mut self.tree, &|path| absolute(path, folder, home));
    }

    /// The merged file in long form. Loading it again gives the same result.
    pub fn to_yaml(&self) -> String {
        crate::print::tree_to_yaml(&self.tree, self.filled)
    }

    /// The project with this name as `compose config` prints it. Compose files must come from [`load_as_written`].
    ///
    /// # Errors
    /// The problems of the files of `env_file` and `label_file`.
    pub fn config(
        &self,
        namespace: &str,
        from: &StackEnvironment<'_>,
        options: &ConfigOptions,
    ) -> Result<ProjectConfig, Vec<Problem>> {
        let vars =
            |name: &str| late_variable(name, from.vars, &self.data_variables, (self.reading, namespace));
        let from = StackEnvironment { vars: &vars, ..*from };
        let report = Report::new(self.files.clone(), self.reading);
        ProjectConfig::new(self.tree.clone(), namespace, &from, options, self.filled, report)
    }

    /// The keys of the services that become sidecars, and whose files name no restart policy.
    pub fn sidecars_without_policy(&self) -> BTreeSet<String> {
        let services = self.tree.entries_of(FILE.services).iter();
        let sidecars = services.filter(|service| sidecars::lacks_policy(&service.node));
        sidecars.map(|service| service.key.clone()).collect()
    }

    /// The keys of the volumes, each with its name in the cluster.
    pub fn volume_names(&self, namespace: &str) -> Vec<(String, String)> {
        let volumes = ComposeFile::read(&self.tree).volumes;
        let names = volumes.iter().map(|volume| {
            (
                volume.object.key.clone(),
                crate::convert::object_name(namespace, &volume.object),
            )
        });
        names.collect()
    }

    /// Converts the files to a stack with this name. New warnings are added to [`Compose::warnings`].
    ///
    /// # Errors
    /// All problems.
    pub fn convert(
        &mut self,
        namespace: &str,
        from: &StackEnvironment<'_>,
    ) -> Result<Converted, Vec<Problem>> {
        let vars =
            |name: &str| late_variable(name, from.vars, &self.data_variables, (self.reading, namespace));
        let from = StackEnvironment { vars: &vars, ..*from };
        let mut report = Report::new(self.files.clone(), self.reading);
        let tree = sidecars::fold(&self.tree, &mut report);
        let mut file = ComposeFile::read(&tree);
        self.spared_files.clear();
        for key in &self.spared {
            if let Some(service) = file.services.by_key_mut(key) {
                let others = service
                    .companions
                    .iter_mut()
                    .flat_map(|other| &mut other.settings.env_file);
                for own in others.chain(&mut service.env_file).filter(|own| own.required) {
                    own.required = false;
                    self.spared_files
                        .push(absolute(&own.path, from.folder, from.home));
                }
            }
        }
        for secret in &self.new_secrets {
            if let Some(secret) = file.secrets.by_key_mut(secret) {
                secret.object.external = true;
            }
        }
        for value in &self.manifest_files {
            let section = if value.section == "secrets" {
                &mut file.secrets
            } else {
                &mut file.configs
            };
            if let Some(declared) = section.by_key_mut(&value.key) {
                declared.sources = vec![DataSource::Content(value.data.clone())];
            }
        }
        let all = self
            .whole
            .iter()
            .flat_map(|_| self.outline(namespace, &ChosenProfiles::default()));
        let others = OtherWriters {
            paths: all.flat_map(|service| service.written_paths).collect(),
            keeps_copies: self.keeps_copies,
        };
        let missing = self.manifest_gaps.secrets.iter();
        report
            .problems
            .extend(missing.map(|(_, problem)| problem.clone()));
        let mut stack = convert(&file, namespace, &from, &others, &mut report);
        stack
            .stack
            .claim_sizes
            .clone_from(&self.manifest_gaps.claim_sizes);
        validate(&tree, &stack.stack, &mut report);
        report.warnings.retain(|new| !self.warnings.contains(new));
        self.warnings.append(&mut report.warnings);
        self.unset_variables.extend(report.unset_variables());
        report.finish().map(|_| stack)
    }
}
