//! Prepares a program as the content of an image or guest without other files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{HostsError, step};

/// Type of the program header with the path of the dynamic loader (elf(5): `PT_INTERP`).
const LOADER: usize = 3;
/// The cache with which glibc's loader finds libraries outside of its default folders.
const KNOWN_LIBRARIES: &str = "/etc/ld.so.cache";

/// A program (64-bit ELF) and the files that it requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The file without the parts that only debuggers and linkers read. In a debug build, these are two thirds of
    /// the file.
    pub content: Vec<u8>,
    /// The dynamic loader and the libraries, which must have the same paths in the image. Empty for a static
    /// program.
    pub needs: Vec<PathBuf>,
}

impl Program {
    /// Reads a program that runs on this machine.
    ///
    /// # Errors
    /// [`HostsError`] if the file cannot be read, or its loader does not list the libraries.
    pub fn read(path: &Path) -> Result<Self, HostsError> {
        let whole = step(format!("read {}", path.display()), fs::read(path))?;
        let needs = match loader(&whole) {
            Some(loader) => step(
                format!("list the libraries of {}", path.display()),
                needs(loader, path),
            )?,
            None => Vec::new(),
        };
        Ok(Self {
            content: without_unloaded_parts(whole),
            needs,
        })
    }
}

/// Returns the files that a loader loads for a program, including the loader itself.
fn needs(loader: PathBuf, program: &Path) -> io::Result<Vec<PathBuf>> {
    let out = Command::new(&loader).arg("--list").arg(program).output()?;
    if !out.status.success() {
        return Err(io::Error::other(
            String::from_utf8_lossy(&out.stderr).into_owned(),
        ));
    }
    // Lines are `libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x…)` or only a path; the vDSO of the kernel has no path.
    let text = String::from_utf8_lossy(&out.stdout);
    let paths = (text.lines().flat_map(str::split_whitespace)).filter(|word| word.starts_with('/'));
    let mut all: Vec<PathBuf> = paths.map(PathBuf::from).chain([loader]).collect();
    all.extend(Some(PathBuf::from(KNOWN_LIBRARIES)).filter(|p| p.exists()));
    all.sort();
    all.dedup();
    Ok(all)
}

/// Reads a little-endian number.
fn number(program: &[u8], at: usize, bytes: usize) -> Option<usize> {
    let field = program.get(at..at.checked_add(bytes)?)?;
    (field.iter().rev()).try_fold(0usize, |n, byte| {
        n.checked_mul(256)?.checked_add(usize::from(*byte))
    })
}

/// Returns type, offset and size from each program header; absent if the file is not a program.
fn parts(program: &[u8]) -> Option<Vec<(usize, usize, usize)>> {
    if !program.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    // Fields e_phoff, e_phentsize and e_phnum; then p_type, p_offset and p_filesz of each header.
    let number = |at, bytes| number(program, at, bytes);
    let (first, size, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let part = |n: usize| {
        let at = first.checked_add(n * size)?;
        Some((number(at, 4)?, number(at + 8, 8)?, number(at + 32, 8)?))
    };
    (0..count).map(part).collect()
}

/// Returns the dynamic loader of a program; absent for a static program.
fn loader(program: &[u8]) -> Option<PathBuf> {
    let (_, at, size) = parts(program)?.into_iter().find(|(kind, ..)| *kind == LOADER)?;
    let name = program.get(at..at.checked_add(size)?)?;
    let name = std::str::from_utf8(name).ok()?;
    Some(PathBuf::from(name.trim_end_matches('\0')))
}

/// Cuts a program after the last part that the kernel loads. Any other file stays unchanged.
fn without_unloaded_parts(mut program: Vec<u8>) -> Vec<u8> {
    let ends =
        parts(&program).map(|parts| parts.into_iter().filter_map(|(_, at, size)| at.checked_add(size)));
    if let Some(end) = ends.and_then(Iterator::max).filter(|end| *end >= 64) {
        program.truncate(end);
        // Clear the fields about the removed sections: e_shoff, e_shnum and e_shstrndx.
        program[40..48].fill(0);
        program[60..64].fill(0);
    }
    program
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::process::Output;

    use super::*;

    /// Runs a program in a root folder that contains only its required files; returns its output.
    fn run_with_required_files(program: &Path, argument: &str) -> String {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let root = std::env::temp_dir().join(format!("rswarm-program-{}", std::process::id()));
        let Program { content, needs } = Program::read(program).unwrap();
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("program"), content).unwrap();
        fs::set_permissions(root.join("program"), fs::Permissions::from_mode(0o755)).unwrap();
        for file in &needs {
            let to = root.join(file.strip_prefix("/").unwrap());
            fs::create_dir_all(to.parent().unwrap()).unwrap();
            fs::copy(file, to).unwrap();
        }
        let run = || {
            let mut chroot = Command::new("chroot");
            chroot.arg(&root).args(["/program", argument]).output()
        };
        // A process that another test has just started holds the written file open until it runs its own program.
        let is_busy = |output: &Output| String::from_utf8_lossy(&output.stderr).contains("Text file busy");
        let mut chroot = run();
        for _ in 0..100 {
            if !chroot.as_ref().is_ok_and(is_busy) {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
            chroot = run();
        }
        fs::remove_dir_all(&root).unwrap();
        let output = chroot.unwrap();
        assert!(
            output.status.success(),
            "{} needs {needs:?}: {output:?}",
            program.display()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[test]
    fn a_program_runs_with_only_its_required_files() {
        let own = std::env::current_exe().unwrap();
        let whole = fs::metadata(&own).unwrap().len();
        assert!(u64::try_from(Program::read(&own).unwrap().content.len()).unwrap() < whole);
        let output = run_with_required_files(&own, "--list");
        assert!(
            output.contains("a_program_runs_with_only_its_required_files"),
            "{output}"
        );
        // An installed program, which has a dynamic loader on most machines.
        let output = run_with_required_files(Path::new("/usr/bin/env"), "--version");
        assert!(output.contains("env"), "{output}");
    }

    #[test]
    fn other_files_stay_unchanged() {
        for other in [&b"#!/bin/sh"[..], b"", b"\x7fELF\x02\x01"] {
            assert_eq!(without_unloaded_parts(other.to_vec()), other);
            assert_eq!(loader(other), None);
        }
    }
}
