//! Loads the files that describe Traefik, and replaces Traefik in a project.

use std::collections::BTreeMap;

use model::spec::Reading;

use super::{Compose, Project, ProjectLoader, ProjectScope};
use crate::env_file::add_variables;
use crate::files::{Files, Source};
use crate::interpolate::Vars;
use crate::node::{Position, YamlNode};
use crate::paths::parent;
use crate::problem::{Problem, Report};
use crate::schema::FILE;
use crate::traefik::{StackTree, TraefikSources, configuration_files, rewrite};
use crate::yaml::parse;

/// The places at which [`Compose::replace_traefik`] finds Traefik's own configuration.
#[derive(Clone, Copy)]
pub struct TraefikInputs<'a> {
    /// Absolute paths of configuration files, of folders with such files, and of the compose files of other stacks.
    pub paths: &'a [String],
    /// Absolute folder of the project.
    pub folder: &'a str,
    /// Home folder of the user, for `~`.
    pub home: &'a str,
    /// Variables for the other stacks. They win over the `.env` beside such a stack.
    pub vars: Vars<'a>,
    /// Reads these files, and those that Traefik's service mounts.
    pub files: &'a dyn Files,
}

impl Compose {
    /// Turns the labels of Traefik into routes, and removes them and Traefik. The remaining steps are added to [`Compose::warnings`].
    ///
    /// # Errors
    /// All settings that a route cannot express. The files are unchanged then.
    pub fn replace_traefik(&mut self, inputs: &TraefikInputs<'_>) -> Result<(), Vec<Problem>> {
        let project = Project {
            // This reading drops no key, such as `network_mode`.
            reading: Reading::Compose,
            sources: &[],
            folder: inputs.folder,
            home: inputs.home,
            vars: inputs.vars,
            interpolate: self.filled,
            profiles: &crate::ChosenProfiles::default(),
            files: inputs.files,
        };
        let mut loader = ProjectLoader::new(&project, self.files.clone());
        let (mut stacks, mut named) = (Vec::new(), Vec::new());
        for path in inputs.paths {
            let sources = configuration_files(inputs.files, path).unwrap_or_else(|why| {
                let at = Position {
                    file: loader.report.file(path),
                    ..Position::default()
                };
                loader.report.problem(at, "", format!("cannot be read: {why}"));
                Vec::new()
            });
            for source in sources {
                if is_stack(&source) {
                    stacks.push(other_stack(&mut loader, &source));
                } else {
                    named.push(source);
                }
            }
        }
        // A loop over all stacks also names Traefik's stack for its own conversion.
        stacks.retain(|(tree, _)| !tree.means_the_same(&self.tree));
        let sources = TraefikSources {
            own: StackTree {
                tree: &self.tree,
                folder: inputs.folder,
            },
            others: stacks
                .iter()
                .map(|(tree, folder)| StackTree { tree, folder })
                .collect(),
            named: &named,
            files: inputs.files,
            is_filled: self.filled,
        };
        let mut report = loader.report;
        report.reading = self.reading;
        let (tree, new_secrets) = rewrite(&sources, &mut report);
        (report.problems).sort_by_key(|problem| (problem.file.clone(), problem.line));
        let files = report.files.clone();
        self.warnings.extend(report.finish()?);
        (self.tree, self.new_secrets, self.files) = (tree, new_secrets, files);
        Ok(())
    }

    /// Warnings about labels that name sites for a proxy which no service of the files runs.
    pub fn unread_proxy_labels(&self) -> Vec<String> {
        crate::traefik::unread_labels(&self.tree)
    }
}

fn is_stack(source: &Source) -> bool {
    let documents = parse(0, &source.text, &mut Report::default()).unwrap_or_default();
    documents.iter().any(|document| {
        document
            .tree
            .get(FILE.services)
            .or(document.tree.get(FILE.include))
            .is_some()
    })
}

/// The tree and the folder of another stack.
fn other_stack(loader: &mut ProjectLoader<'_>, source: &Source) -> (YamlNode, String) {
    let (folder, given) = (parent(&source.name), loader.project.vars);
    let mut beside = BTreeMap::new();
    if let Ok(file) = loader.read_env(&format!("{folder}/.env"), false) {
        add_variables(&file, given, &mut beside, &mut loader.report);
    }
    let vars = |name: &str| given(name).or_else(|| beside.get(name).cloned());
    let documents = loader.documents(source);
    let scope = ProjectScope {
        folder: &folder,
        vars: &vars,
    };
    let tree = loader.merged(documents, scope, Reading::Compose);
    (tree, folder)
}
