//! Runs `helm` and `kubectl` on a checkout. They see no other file, program or variable of this host, and no network.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use client::stack::{RenderCall, Renderer, StackError};
use deploy::{FILE_MAX, Files, ReadError};
use image::IgnoreRules;
use parking_lot::Mutex;

use super::{Checkout, ROOT};
use crate::memory_files::MemoryFiles;

/// Longest rendering. Other stacks wait for it.
const RENDER_LIMIT: Duration = Duration::from_secs(30);
/// Most decrypted files of one rendering. Each takes memory and a descriptor.
const DECRYPTED_MAX: usize = 1_000;
/// One program runs at a time, so that its limit of memory holds for the whole host.
static TURN: Mutex<()> = Mutex::new(());

impl Checkout {
    /// Decrypts the values and the files that the program of a call may read. Returns the path in memory and that in the checkout, for each.
    fn decrypted(&self, call: &RenderCall, memory: &mut MemoryFiles) -> Result<Vec<String>, ReadError> {
        let (mut paths, mut pairs) = (call.values.clone(), Vec::new());
        // A kustomization has its bases anywhere, and a chart has all in its folder.
        let top = if call.program == "kubectl" {
            ROOT
        } else {
            &call.path
        };
        let folder = self.on_disk(&self.resolve(top)?);
        if folder.is_dir() {
            client::build_context::walk(&folder, &IgnoreRules::default(), |real, name| {
                // Many links to one large file would take hours to read.
                if !real.is_symlink() {
                    paths.push(Path::new(top).join(name).display().to_string());
                }
                Ok(())
            })
            .map_err(|e| self.read_error(e))?;
        }
        for path in paths.iter().filter(|path| self.encrypted(path).is_some()) {
            let plain = match self.read(path, FILE_MAX) {
                // It may be meant for another stack. If its text reaches the manifests, they are refused.
                Err(why) if !call.values.contains(path) => {
                    self.still_encrypted.lock().insert(format!("{path}: {why}"));
                    continue;
                }
                plain => plain?,
            };
            let target = Path::new(ROOT).join(self.resolve(path)?);
            let (Some(target), true) = (target.to_str(), pairs.len() < 2 * DECRYPTED_MAX) else {
                return Err(ReadError::Other(format!(
                    "at most {DECRYPTED_MAX} files may be encrypted, and their names must be UTF-8"
                )));
            };
            pairs.extend([
                memory.add_bytes(&plain).map_err(|e| self.read_error(e))?,
                target.to_owned(),
            ]);
        }
        Ok(pairs)
    }
}

impl Renderer for Checkout {
    fn render(&self, call: &RenderCall) -> Result<Vec<u8>, StackError> {
        let folders = std::env::var_os("PATH").unwrap_or_default();
        let mut paths = std::env::split_paths(&folders).map(|folder| folder.join(call.program));
        let program = paths.find(|path| path.is_absolute() && path.is_file()).ok_or_else(|| {
            StackError::Refused(format!(
                "{} is not in the PATH of the leading manager: install it on all managers, and run `rswarm follow poll STACK`",
                call.program
            ))
        })?;
        let _turn = TURN.lock();
        let mut memory = MemoryFiles::default();
        let covers = self
            .decrypted(call, &mut memory)
            .map_err(|why| StackError::Refused(why.to_string()))?;
        // See `runtime/src/operations/jail.rs`.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg("__jail")
            .arg(program)
            .arg(self.folder.path())
            .arg(ROOT)
            .args(covers)
            .arg("--");
        command
            .env_clear()
            .env("HOME", "/nonexistent")
            .env("GOMAXPROCS", "2");
        let output = net::isolated(|| call.run(command, RENDER_LIMIT));
        let output = output.map_err(|why| StackError::Refused(causes::chain(&why)))?;
        self.check_rendered(&call.path, output).map_err(|why| {
            StackError::Refused(format!(
                "{why}\nOn a manager, {} has only the files of the repository, and no network",
                call.program
            ))
        })
    }
}
