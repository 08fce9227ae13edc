//! Loads a written stack file as a deploy does, and compares the result with the specs that it was made of.

use std::collections::BTreeMap;

use client::stack::diff::{self, FieldChange, Spec};
use deploy::export::{comparable, secret_path};
use deploy::{Files, FolderEntry, Problem, Project, ProjectNode, ReadError, Source, StackEnvironment};
use model::spec::{FileSpec, NetworkSpec, Reading, STACK_LABEL, StackSpec};

/// Stands for the value of each secret, which the user has yet to get.
const SECRET_VALUE: &[u8] = b"?";

/// The folder of the migration, as the root folder.
struct WrittenFiles<'a> {
    stack: &'a StackSpec,
    files: &'a BTreeMap<String, Vec<u8>>,
}

impl Files for WrittenFiles<'_> {
    fn read(&self, path: &str, _max: usize) -> Result<Vec<u8>, ReadError> {
        let path = path.trim_start_matches('/');
        if self
            .stack
            .secrets
            .iter()
            .any(|secret| secret_path(&secret.name) == path)
        {
            return Ok(SECRET_VALUE.into());
        }
        self.files.get(path).cloned().ok_or(ReadError::Missing)
    }

    fn list(&self, _path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _path: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

/// A sentence for each problem and warning of the file, and for each field in which its deploy differs from `wanted`.
pub(super) fn differences(
    wanted: &StackSpec,
    name: &str,
    text: &str,
    files: &BTreeMap<String, Vec<u8>>,
) -> Vec<String> {
    let source = Source {
        name: name.into(),
        text: text.into(),
    };
    let (loaded, warnings) = match load(source, &WrittenFiles { stack: wanted, files }) {
        Ok(result) => result,
        Err(problems) => {
            let summary = format!(
                "{name} does not deploy until these problems are fixed, and its other settings are not compared"
            );
            return [summary]
                .into_iter()
                .chain(problems.iter().map(Problem::to_string))
                .collect();
        }
    };
    let mut all: Vec<String> = warnings.iter().map(Problem::to_string).collect();
    let pair = [wanted, &loaded];
    all.extend(compare("service", pair.map(|s| &s.services), |s| {
        (s.name.clone(), comparable(s))
    }));
    all.extend(compare("network", pair.map(|s| &s.networks), |network| {
        let mut network: NetworkSpec = network.clone();
        network.labels.remove(STACK_LABEL);
        (network.name.clone(), network)
    }));
    all.extend(compare("config", pair.map(|s| &s.configs), file));
    all.extend(compare("secret", pair.map(|s| &s.secrets), file));
    all
}

fn load(source: Source, files: &WrittenFiles<'_>) -> Result<(StackSpec, Vec<Problem>), Vec<Problem>> {
    let (folder, home, vars) = ("/", "/", &|_: &str| None);
    let mut compose = deploy::load(&Project {
        reading: Reading::Swarm,
        sources: &[source],
        folder,
        home,
        vars,
        interpolate: true,
        profiles: &deploy::ChosenProfiles::default(),
        files,
    })?;
    let environment = StackEnvironment {
        folder,
        home,
        vars,
        files,
        stored: &[],
        node: ProjectNode::Unknown,
    };
    let converted = compose.convert(&files.stack.namespace, &environment)?;
    Ok((converted.stack, compose.warnings().to_vec()))
}

fn file<const IS_SECRET: bool>(spec: &FileSpec<IS_SECRET>) -> (String, FileSpec<IS_SECRET>) {
    let mut spec = spec.clone();
    if IS_SECRET {
        spec.data.clear();
    }
    (spec.name.clone(), spec)
}

/// Compares the wanted objects with the loaded ones. `form` gives the name of an object, and the form in which it is compared.
fn compare<S: Spec>(
    kind: &str,
    [wanted, loaded]: [&Vec<S>; 2],
    form: impl Fn(&S) -> (String, S),
) -> Vec<String> {
    let loaded: BTreeMap<String, S> = loaded.iter().map(&form).collect();
    let mut all = Vec::new();
    for (name, spec) in wanted.iter().map(&form) {
        let Some(loaded) = loaded.get(&name) else {
            all.push(format!("{kind} {name}: the file does not create it"));
            continue;
        };
        all.extend(
            diff::fields(&spec, loaded)
                .into_iter()
                .map(|FieldChange { path, old, new, .. }| {
                    let [old, new] =
                        [old, new].map(|value| value.map_or("not set".into(), |value| format!("`{value}`")));
                    format!("{kind} {name}: {path} is {old} in Swarm, and {new} in the file")
                }),
        );
    }
    all
}
