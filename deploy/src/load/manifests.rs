//! Loads Kubernetes manifests as a stack file.

use std::collections::{BTreeMap, BTreeSet};

use model::spec::Reading;

use super::Compose;
use super::profiles::ServiceProfiles;
use crate::convert::{ProjectNode, StackEnvironment};
use crate::files::{Files, FolderEntry, ReadError, Source};
use crate::kubernetes::{ManifestFile, ManifestGaps, ManifestHooks, ManifestOptions, StoredObject, rewrite};
use crate::node::{Position, YamlNode};
use crate::normalise::normalise;
use crate::problem::{PROBLEMS_MAX, Problem, Report};
use crate::schema::FILE;

/// Rewrites manifests into a stack file of Compose's reading. It reads no other file and no variable, and
/// [`Compose::to_yaml`] shows no value of a Secret.
///
/// # Errors
/// All problems.
pub fn load_manifests(sources: &[Source], options: &ManifestOptions<'_>) -> Result<Compose, Vec<Problem>> {
    let mut report = Report::new(Vec::new(), Reading::Compose);
    report.problems.extend_from_slice(options.unread);
    let rewritten = rewrite(sources, options, &mut report);
    let tree = normalise(&rewritten.tree, &FILE.shape, "", &mut report).unwrap_or(rewritten.tree);
    let mut compose = Compose {
        files: report.files.clone(),
        manifest_files: rewritten.files,
        manifest_gaps: rewritten.gaps,
        manifest_hooks: rewritten.hooks,
        ..Compose::of_manifests(tree)
    };
    compose.warnings = report
        .finish()
        .map_err(|known| with_later_problems(known, &mut compose, options.stack))?;
    let stored = BTreeSet::from_iter(options.stored[0].iter().map(StoredObject::place));
    compose.warnings.retain(|warning| !stored.contains(&warning.file));
    Ok(compose)
}

/// Adds the problems of the conversion. Those in a line that has a problem already mostly follow from it.
fn with_later_problems(mut known: Vec<Problem>, compose: &mut Compose, stack: &str) -> Vec<Problem> {
    let from = StackEnvironment {
        folder: "/",
        home: "/",
        vars: &|_| None,
        files: &WithoutFiles,
        stored: &[],
        node: ProjectNode::Unknown,
    };
    // The cluster may have these.
    compose.manifest_gaps.secrets.clear();
    if let Err(mut later) = compose.convert(stack, &from) {
        later.retain(|new| {
            new.line > 0
                && !known
                    .iter()
                    .any(|old| (&old.file, old.line) == (&new.file, new.line))
        });
        later.truncate(PROBLEMS_MAX.saturating_sub(known.len()));
        known.append(&mut later);
    }
    known
}

/// Manifests name no file of the user's machine.
struct WithoutFiles;

impl Files for WithoutFiles {
    fn read(&self, _: &str, _: usize) -> Result<Vec<u8>, ReadError> {
        Err(ReadError::Missing)
    }

    fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

impl Compose {
    /// A project without objects, in place of manifests that cannot be read.
    pub fn empty() -> Self {
        Self::of_manifests(YamlNode::mapping(Position::default()))
    }

    fn of_manifests(tree: YamlNode) -> Self {
        Self {
            profiles: ServiceProfiles::of(&tree),
            tree,
            whole: None,
            keeps_copies: false,
            spared: Vec::new(),
            spared_files: Vec::new(),
            name: None,
            reading: Reading::Compose,
            files: Vec::new(),
            filled: true,
            data_variables: BTreeMap::new(),
            new_secrets: Vec::new(),
            declared_secrets: Vec::new(),
            has_inline_secrets: false,
            manifest_files: Vec::new(),
            manifest_gaps: ManifestGaps::default(),
            manifest_hooks: ManifestHooks::default(),
            warnings: Vec::new(),
            unset_variables: BTreeSet::new(),
        }
    }

    /// What manifests lack or leave open.
    pub fn manifest_gaps(&self) -> &ManifestGaps {
        &self.manifest_gaps
    }

    /// The jobs of manifests that are hooks.
    pub fn manifest_hooks(&self) -> &ManifestHooks {
        &self.manifest_hooks
    }

    /// The keys of the services that come from these `stored` objects.
    pub fn services_of(&self, stored: &[StoredObject]) -> Vec<String> {
        let places = BTreeSet::from_iter(stored.iter().map(StoredObject::place));
        let is_stored = |file: usize| self.files.get(file).is_some_and(|name| places.contains(name));
        let services = self.tree.entries_of("services").iter();
        let own = services.filter(|service| is_stored(service.node.at.file));
        own.map(|service| service.key.clone()).collect()
    }

    /// The values of manifests that the stack file names as files. [`Compose::convert`] takes them from here.
    pub fn manifest_files(&self) -> &[ManifestFile] {
        &self.manifest_files
    }
}
