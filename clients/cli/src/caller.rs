//! The environment variables, files and working folder of the user, to which flags refer.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;

use deploy::grammar;

use crate::client::Fail;

/// Maximum size of a file with variables, labels or a seccomp profile, in bytes.
const FILE_MAX: u64 = 4 << 20;

/// The variables and files of the user. Tests replace them.
pub(crate) struct Caller<'a> {
    /// Returns the value of an environment variable.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a text file.
    pub(crate) file: &'a dyn Fn(&str) -> Result<String, Fail>,
    /// The working folder, to which relative paths refer.
    pub(crate) folder: PathBuf,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn file(path: &str) -> Result<String, Fail> {
    let to_error = |e: String| Fail::new(format!("read {path}: {e}"));
    let opened = std::fs::File::open(path).map_err(|e| to_error(e.to_string()))?;
    let mut bytes = Vec::new();
    let read = opened.take(FILE_MAX + 1).read_to_end(&mut bytes);
    if read.map_err(|e| to_error(e.to_string()))? > usize::try_from(FILE_MAX).unwrap_or(usize::MAX) {
        return Err(to_error(format!("it has more than {FILE_MAX} bytes")));
    }
    model::bom::decode(&bytes).map_err(|e| to_error(e.to_string()))
}

impl Caller<'static> {
    /// The user that runs this command.
    pub(crate) fn this() -> Self {
        Self {
            variable: &variable,
            file: &file,
            // Without a working folder, relative paths stay as they are, and the daemon refuses them.
            folder: std::env::current_dir().unwrap_or_default(),
        }
    }
}

impl Caller<'_> {
    /// Returns `NAME=VALUE` entries from files and flags. The flags come last, so that they win.
    pub(crate) fn env(&self, files: &[String], entries: &[String]) -> Result<Vec<String>, Fail> {
        let mut all = Vec::new();
        for path in files {
            let read = grammar::parse_env_file(&(self.file)(path)?, self.variable);
            all.extend(read.map_err(|e| Fail::new(format!("{path}: {e}")))?);
        }
        // As in Docker, a name that is not set in the environment stays alone, which removes the variable of the image.
        all.extend(entries.iter().map(|entry| match (self.variable)(entry) {
            Some(value) if !entry.contains('=') => format!("{entry}={value}"),
            _ => entry.clone(),
        }));
        Ok(all)
    }

    /// Returns labels from files with one `KEY=VALUE` on each line, and from flags.
    pub(crate) fn labels(
        &self,
        files: &[String],
        entries: &[String],
    ) -> Result<BTreeMap<String, String>, Fail> {
        let mut all = BTreeMap::new();
        let pair = |entry: &str| {
            let (key, value) = entry.split_once('=').unwrap_or((entry, ""));
            (key.to_owned(), value.to_owned())
        };
        for path in files {
            // A label without a value is empty.
            let read = grammar::parse_env_file(&(self.file)(path)?, &|_| Some(String::new()));
            let read = read.map_err(|e| Fail::new(format!("{path}: {e}")))?;
            all.extend(read.iter().map(|entry| pair(entry)));
        }
        all.extend(entries.iter().map(|entry| pair(entry)));
        Ok(all)
    }

    /// Returns a path of the user as an absolute path.
    pub(crate) fn absolute(&self, path: &str) -> String {
        let path = self.folder.join(path);
        std::path::absolute(&path).unwrap_or(path).display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_labels_come_from_files_and_flags() {
        let caller = Caller {
            variable: &|name| (name == "HOME").then(|| "/root".to_owned()),
            file: &|path| match path {
                "a" => Ok("# note\nA=1\nHOME\nNOSUCH\n".into()),
                "bad" => Ok("A B=1".into()),
                other => Err(Fail::new(format!("read {other}"))),
            },
            folder: "/work".into(),
        };
        let texts = |list: &[&str]| list.iter().map(|t| (*t).to_owned()).collect::<Vec<_>>();
        let env = |files: &[&str], entries: &[&str]| {
            caller.env(&texts(files), &texts(entries)).map_err(|e| e.message)
        };
        assert_eq!(
            env(&["a"], &["A=2", "HOME", "NOSUCH", "B="]),
            Ok(texts(&["A=1", "HOME=/root", "A=2", "HOME=/root", "NOSUCH", "B="]))
        );
        assert!(env(&["bad"], &[]).is_err_and(|e| e.contains("bad: line 1")));
        assert!(env(&["missing"], &[]).is_err());
        let labels = caller
            .labels(&texts(&["a"]), &texts(&["A=3", "b"]))
            .expect("labels");
        let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(labels, ["A=3", "HOME=", "NOSUCH=", "b="]);
        assert_eq!(caller.absolute("./data"), "/work/data");
        assert_eq!(caller.absolute("/srv"), "/srv");
    }
}
