//! The source of a stack: the files and variables from which it was made, and where they were.

use std::collections::BTreeMap;

use crate::NodeId;

/// Maximum size of a source, in bytes. The history of a stack has room for 16 of this size.
pub const STACK_SOURCE_BYTES: usize = 512 << 10;
/// The beginning of a value in a file of SOPS. A source keeps such a file, and only the deploy of a commit decrypts it.
pub const SOPS_MARK: &str = "ENC[AES256_GCM,";

/// The place from which a stack was deployed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StackOrigin {
    /// A node of the cluster.
    Node {
        /// Id of the node.
        id: NodeId,
        /// Its host name at that time.
        host: String,
    },
    /// A machine that is no node.
    Outside {
        /// Its host name.
        host: String,
    },
    /// The editor of the console.
    #[default]
    Console,
    /// A commit of a git repository.
    Commit {
        /// Address of the repository, without a login.
        repository: String,
        /// The branch or tag.
        reference: String,
        /// Path of the project in the repository.
        path: String,
        /// Id of the commit.
        commit: String,
    },
}

/// The place from which a stack got its volumes. The fields are those of [`StackSource`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataOrigin {
    /// The place of the files.
    pub origin: StackOrigin,
    /// Their folder.
    pub folder: String,
    /// The mark of that folder.
    pub folder_id: String,
}

/// What a deploy has read. Paths inside `folder` are relative to it, others are absolute, and `-` is standard input. Files and variables
/// are as secret as the variables of a spec.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StackSource {
    /// The place of the files.
    pub origin: StackOrigin,
    /// The absolute folder of the first compose file.
    pub folder: String,
    /// A mark that the folder keeps when it is moved or renamed, and that no copy has; empty: unknown.
    pub folder_id: String,
    /// The home folder of the user, for `~`.
    pub home: String,
    /// Paths of the compose files; later ones win.
    pub compose_files: Vec<String>,
    /// Paths of the files with the project's variables, also of `.env`; later ones win.
    pub env_files: Vec<String>,
    /// The profiles that the command named.
    pub profiles: Vec<String>,
    /// The texts of the compose, included, env and label files, by their paths. The content of configs and secrets is not here.
    pub files: BTreeMap<String, String>,
    /// The variables that were looked up, apart from those that `env_files` give. They win over these files.
    pub variables: BTreeMap<String, String>,
    /// The files and variables that are left out, because they have the content of a secret or were missing.
    pub omitted: Vec<String>,
    /// Whether all files and variables are left out, because they are too large.
    pub is_too_large: bool,
    /// Whether the console has changed the texts. The project still belongs to its origin and its folder.
    pub is_edited: bool,
    /// The user ID of the folder's owner, if an administrator has deployed it on a node. Only then may a start that is typed
    /// elsewhere read the folder, because other users can name any folder.
    pub trusted_owner: Option<u32>,
    /// Whether the policy of the stack held for a deploy of these files. Only the managers set it.
    pub is_confined: bool,
    /// The place that may delete the stack's volumes; absent: that of this source. Only the managers set it.
    pub data_origin: Option<DataOrigin>,
    /// The volumes of Docker that `--start-empty` has passed over, as `HOST/NAME`, each with the mark that its files had.
    /// The managers add those of earlier deploys.
    pub declined_data: BTreeMap<String, String>,
}

impl StackSource {
    /// An upper bound of the stored size, in bytes.
    pub fn bytes(&self) -> usize {
        let origin = match &self.origin {
            StackOrigin::Node { host, .. } | StackOrigin::Outside { host } => vec![host],
            StackOrigin::Console => Vec::new(),
            StackOrigin::Commit {
                repository,
                reference,
                path,
                commit,
            } => vec![repository, reference, path, commit],
        };
        let lists = [
            &self.compose_files,
            &self.env_files,
            &self.profiles,
            &self.omitted,
        ];
        let pairs = self
            .files
            .iter()
            .chain(&self.variables)
            .chain(&self.declined_data);
        let texts = (origin
            .into_iter()
            .chain([&self.folder, &self.folder_id, &self.home]))
        .chain(lists.into_iter().flatten())
        .chain(pairs.flat_map(|(name, text)| [name, text]));
        let of_data = self
            .data_origin
            .as_ref()
            .map_or(0, |_| self.place_of_data().bytes());
        64 + of_data + texts.map(|text| text.len() + 8).sum::<usize>()
    }

    /// The place that may delete the stack's volumes, as a source without texts.
    #[must_use]
    pub fn place_of_data(&self) -> Self {
        let (origin, folder, folder_id) = match &self.data_origin {
            Some(first) => (&first.origin, &first.folder, &first.folder_id),
            None => (&self.origin, &self.folder, &self.folder_id),
        };
        Self {
            origin: origin.clone(),
            folder: folder.clone(),
            folder_id: folder_id.clone(),
            ..Self::default()
        }
    }

    /// What is kept of a source that is too large or contains a secret: its origin and its folder.
    #[must_use]
    pub fn without_texts(&self) -> Self {
        Self {
            origin: self.origin.clone(),
            folder: self.folder.clone(),
            folder_id: self.folder_id.clone(),
            is_too_large: true,
            is_edited: self.is_edited,
            trusted_owner: self.trusted_owner,
            declined_data: self.declined_data.clone(),
            ..Self::default()
        }
    }

    /// Whether two sources have the same files and variables, wherever they were.
    pub fn has_texts_of(&self, other: &Self) -> bool {
        (&self.files, &self.variables, &self.profiles) == (&other.files, &other.variables, &other.profiles)
            && (&self.compose_files, &self.env_files) == (&other.compose_files, &other.env_files)
    }

    /// Whether two sources come from the same folder, which may have been moved, or from the same path of a repository.
    pub fn has_place_of(&self, other: &Self) -> bool {
        use StackOrigin::{Commit, Console, Node, Outside};
        let is_same_folder =
            self.folder == other.folder || (!self.folder_id.is_empty() && self.folder_id == other.folder_id);
        match (&self.origin, &other.origin) {
            (Node { id: a, .. }, Node { id: b, .. }) => a == b && is_same_folder,
            (Node { host: a, .. } | Outside { host: a }, Node { host: b, .. } | Outside { host: b }) => {
                a == b && is_same_folder
            }
            (Console, Console) => true,
            (
                Commit {
                    repository: a,
                    path: in_a,
                    ..
                },
                Commit {
                    repository: b,
                    path: in_b,
                    ..
                },
            ) => (a, in_a) == (b, in_b),
            _ => false,
        }
    }

    /// The origin with its folder, for tables and messages.
    pub fn place(&self) -> String {
        let place = match &self.origin {
            StackOrigin::Node { host, .. } | StackOrigin::Outside { host } => {
                format!("{host}:{}", self.folder)
            }
            StackOrigin::Console => "the console".into(),
            StackOrigin::Commit {
                repository,
                reference,
                path,
                ..
            } => format!("{repository}#{reference}:{path}")
                .trim_end_matches([':', '#'])
                .to_owned(),
        };
        let is_marked = self.is_edited && self.origin != StackOrigin::Console;
        let edited = if is_marked { ", edited in the console" } else { "" };
        format!("{place:.500}{edited}").replace(char::is_control, "?")
    }

    /// The id of the commit; absent for other origins, and after an edit.
    pub fn commit(&self) -> Option<&str> {
        match &self.origin {
            StackOrigin::Commit { commit, .. } => (!self.is_edited).then_some(commit.as_str()),
            StackOrigin::Node { .. } | StackOrigin::Outside { .. } | StackOrigin::Console => None,
        }
    }
}
