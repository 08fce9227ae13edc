//! Records the files and variables that a project reads, and makes its source of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use deploy::{Files, FolderEntry, ReadError};
use model::spec::{STACK_SOURCE_BYTES, StackOrigin, StackSource};

use super::machine::Machine;

/// The files of a machine, with a record of their use.
pub(crate) struct SourceRecorder<'a> {
    machine: &'a Machine,
    /// The texts by their absolute paths.
    texts: Mutex<BTreeMap<String, String>>,
    variables: Mutex<BTreeMap<String, String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Files for SourceRecorder<'_> {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        self.machine.files.read(path, max)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        self.machine.files.list(path)
    }

    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        self.machine.files.entry(path)
    }

    fn encrypted(&self, path: &str) -> Option<Vec<u8>> {
        self.machine.files.encrypted(path)
    }

    fn note_source(&self, path: &str, text: &str) {
        lock(&self.texts).insert(path.to_owned(), text.to_owned());
    }
}

impl<'a> SourceRecorder<'a> {
    pub(crate) fn new(machine: &'a Machine) -> Self {
        Self {
            machine,
            texts: Mutex::default(),
            variables: Mutex::default(),
        }
    }

    pub(crate) fn note_variable(&self, name: &str, value: &str) {
        lock(&self.variables).insert(name.to_owned(), value.to_owned());
    }

    /// Those of the `paths` whose texts were not read, as seen from `folder`.
    pub(crate) fn unread(&self, folder: &str, paths: &[String]) -> BTreeSet<String> {
        let texts = lock(&self.texts);
        let unread = paths.iter().filter(|path| !texts.contains_key(*path));
        let folder = without_parents(folder).display().to_string();
        unread.map(|path| inside(&folder, path)).collect()
    }

    /// These variables, and those from which a file makes their values, as in `KEY=${MASTER_KEY}`.
    fn with_inputs(&self, names: &BTreeSet<String>) -> BTreeSet<String> {
        let texts = lock(&self.texts);
        let mut inputs: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for line in texts.values().flat_map(|text| text.lines()) {
            let Some(name) = assigned(line) else { continue };
            for rest in line.split('$').skip(1) {
                let mut words = rest
                    .trim_start_matches('{')
                    .split(|c: char| c != '_' && !c.is_alphanumeric());
                inputs.entry(name).or_default().extend(words.next());
            }
        }
        let (mut all, mut open) = (BTreeSet::new(), Vec::from_iter(names.iter().map(String::as_str)));
        while let Some(name) = open.pop() {
            all.insert(name.to_owned());
            open.extend(inputs.remove(name).unwrap_or_default());
        }
        all
    }

    /// Adds the record to a source that has its folder and the absolute paths of its options. It leaves out the variables and files that
    /// secrets are made of, and the env files that set such a variable. Of a decrypted file it keeps only the encrypted text.
    pub(crate) fn complete(
        &self,
        mut source: StackSource,
        (secret_variables, secret_files): &(BTreeSet<String>, BTreeSet<String>),
    ) -> StackSource {
        let folder = without_parents(&source.folder).display().to_string();
        source.folder.clone_from(&folder);
        let short = |path: &str| inside(&folder, path);
        for path in source.compose_files.iter_mut().chain(&mut source.env_files) {
            *path = short(path);
        }
        let secret_variables = self.with_inputs(secret_variables);
        let secret_files = BTreeSet::from_iter(secret_files.iter().map(|path| short(path)));
        let mut has_decrypted = false;
        for (path, text) in lock(&self.texts).iter() {
            if let Some(bytes) = self.encrypted(path) {
                // An encrypted file is always a text, but it may be in UTF-16.
                let encrypted = model::bom::decode(&bytes).unwrap_or_default();
                source.files.insert(short(path), encrypted);
                has_decrypted = true;
                continue;
            }
            let path = short(path);
            let is_yaml =
                source.compose_files.contains(&path) || path.ends_with(".yml") || path.ends_with(".yaml");
            let sets_secret = || {
                text.lines()
                    .filter_map(assigned)
                    .any(|name| secret_variables.contains(name))
            };
            if secret_files.contains(&path) || (!is_yaml && sets_secret()) {
                source.omitted.push(path);
            } else {
                source.files.insert(path, text.clone());
            }
        }
        let lacks_env_file = source.env_files.iter().any(|path| source.omitted.contains(path));
        source.env_files.retain(|path| source.files.contains_key(path));
        for (name, value) in lock(&self.variables).iter() {
            if secret_variables.contains(name) {
                source.omitted.push(name.clone());
            } else if (lacks_env_file && !has_decrypted) || self.machine.vars.contains_key(name) {
                source.variables.insert(name.clone(), value.clone());
            }
        }
        source.origin = self.machine.origin.clone();
        source.home = self.machine.home.clone();
        if matches!(source.origin, StackOrigin::Outside { .. }) {
            source.folder_id = files::folder_id(&folder).unwrap_or_default();
        }
        if source.bytes() > STACK_SOURCE_BYTES {
            source.without_texts()
        } else {
            source
        }
    }
}

/// A path as seen from `folder`, if it is inside it.
fn inside(folder: &str, path: &str) -> String {
    let path = without_parents(path);
    path.strip_prefix(folder).unwrap_or(&path).display().to_string()
}

/// A path without `..`, as the paths of mounts are.
fn without_parents(path: &str) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir => _ = plain.pop(),
            _ => plain.push(part),
        }
    }
    plain
}

/// The variable that a line of an env file sets.
fn assigned(line: &str) -> Option<&str> {
    line.split_once(['=', ':'])?.0.split_whitespace().next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct EncryptedFiles;

    impl Files for EncryptedFiles {
        fn read(&self, _: &str, _: usize) -> Result<Vec<u8>, ReadError> {
            Err(ReadError::Missing)
        }

        fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
            Err(ReadError::Missing)
        }

        fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
            Err(ReadError::Missing)
        }

        fn encrypted(&self, path: &str) -> Option<Vec<u8>> {
            (path == "/shop/.env").then(|| b"A=ENC".to_vec())
        }
    }

    #[test]
    fn a_source_has_no_decrypted_text_or_variable() {
        let mut machine = Machine::of_process().unwrap();
        machine.files = Box::new(EncryptedFiles);
        machine.vars.clear();
        let recorder = SourceRecorder::new(&machine);
        recorder.note_source("/shop/.env", "A=private");
        recorder.note_source("/shop/omitted.env", "B=secret");
        recorder.note_variable("A", "private");
        let source = StackSource {
            folder: "/shop".into(),
            env_files: vec!["/shop/.env".into(), "/shop/omitted.env".into()],
            ..StackSource::default()
        };
        let source = recorder.complete(source, &(["B".to_owned()].into(), BTreeSet::new()));
        assert_eq!(source.files[".env"], "A=ENC");
        assert!(source.variables.is_empty());
    }
}
