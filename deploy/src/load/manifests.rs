//! Loads Kubernetes manifests as a stack file.

use std::collections::BTreeMap;

use model::spec::Reading;

use super::Compose;
use super::profiles::ServiceProfiles;
use crate::files::Source;
use crate::kubernetes::{ManifestFile, ManifestOptions, rewrite};
use crate::node::{Position, YamlNode};
use crate::normalise::normalise;
use crate::problem::{Problem, Report};
use crate::schema::FILE;

/// Rewrites manifests into a stack file of Compose's reading. It reads no other file and no variable, and
/// [`Compose::to_yaml`] shows no value of a Secret.
///
/// # Errors
/// All problems.
pub fn load_manifests(sources: &[Source], options: &ManifestOptions<'_>) -> Result<Compose, Vec<Problem>> {
    let mut report = Report::new(Vec::new(), Reading::Compose);
    let rewritten = rewrite(sources, options, &mut report);
    let tree = normalise(&rewritten.tree, &FILE, "", &mut report).unwrap_or(rewritten.tree);
    Ok(Compose {
        files: report.files.clone(),
        manifest_files: rewritten.files,
        warnings: report.finish()?,
        ..Compose::of_manifests(tree)
    })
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
            name: None,
            reading: Reading::Compose,
            files: Vec::new(),
            filled: true,
            data_variables: BTreeMap::new(),
            new_secrets: Vec::new(),
            declared_secrets: Vec::new(),
            has_inline_secrets: false,
            manifest_files: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// The values of manifests that the stack file names as files. [`Compose::convert`] takes them from here.
    pub fn manifest_files(&self) -> &[ManifestFile] {
        &self.manifest_files
    }
}
