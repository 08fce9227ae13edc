//! The root file system of a guest: busybox, our binary, modules and a first process, as a cpio archive in memory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hosts::Program;
use libtest_mimic::Failed;

use crate::kernel::{Kernel, LATER, Module};

/// The first process of a guest.
const INIT: &str = include_str!("init.sh");

/// Runs the parser of AppArmor with the libraries beside it.
const PARSER: &str = "#!/bin/sh\ncd /apparmor && exec ./ld-linux-x86-64.so.2 --library-path . ./apparmor_parser --policy-features features \"$@\"\n";

/// Folders of a guest, each after those that it is in.
const FOLDERS: [&str; 14] = [
    "apparmor",
    "bin",
    "dev",
    "etc",
    "modules",
    "new",
    "proc",
    "run",
    "smb",
    "sys",
    "tmp",
    "var",
    "var/lib",
    "var/lib/rswarm",
];

/// A cpio archive in the "newc" form that kernels unpack.
struct Archive {
    bytes: Vec<u8>,
    inodes: u32,
}

impl Archive {
    fn new() -> Self {
        Self {
            bytes: Vec::new(),
            inodes: 0,
        }
    }

    fn entry(&mut self, path: &str, mode: u32, device: (u32, u32), content: &[u8]) -> Result<(), Failed> {
        self.inodes += 1;
        let (size, name) = (u32::try_from(content.len())?, u32::try_from(path.len() + 1)?);
        let fields = [
            self.inodes,
            mode,
            0, // user
            0, // group
            1, // links
            0, // time
            size,
            0,
            0,
            device.0,
            device.1,
            name,
            0, // no checksum in this form
        ];
        self.bytes.extend_from_slice(b"070701");
        for field in fields {
            self.bytes.extend_from_slice(format!("{field:08x}").as_bytes());
        }
        self.bytes.extend_from_slice(path.as_bytes());
        self.bytes.push(0);
        self.pad();
        self.bytes.extend_from_slice(content);
        self.pad();
        Ok(())
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    fn folder(&mut self, path: &str) -> Result<(), Failed> {
        self.entry(path, 0o040_755, (0, 0), &[])
    }

    fn file(&mut self, path: &str, mode: u32, content: &[u8]) -> Result<(), Failed> {
        self.entry(path, 0o100_000 | mode, (0, 0), content)
    }

    fn link(&mut self, path: &str, target: &str) -> Result<(), Failed> {
        self.entry(path, 0o120_777, (0, 0), target.as_bytes())
    }

    fn end(mut self) -> Result<Vec<u8>, Failed> {
        self.entry("TRAILER!!!", 0, (0, 0), &[])?;
        Ok(self.bytes)
    }
}

/// Makes the archive. `binary` is the rswarm to test, `tools` the folder that `.ci/guest` has filled.
pub(crate) fn make(kernel: &Kernel, binary: &Path, busybox: &Path, tools: &Path) -> Result<Vec<u8>, Failed> {
    let mut root = Archive::new();
    for folder in FOLDERS {
        root.folder(folder)?;
    }
    // Where the kernel's messages go before anything is mounted.
    root.entry("dev/console", 0o020_600, (5, 1), &[])?;
    let (applets, busybox) = (applets(busybox)?, fs::read(busybox)?);
    root.file("bin/busybox", 0o755, &busybox)?;
    for applet in &applets {
        root.link(&format!("bin/{applet}"), "busybox")?;
    }
    program(&mut root, binary)?;
    root.file("init", 0o755, INIT.as_bytes())?;
    // Without it busybox dies where it looks for a name of any kind.
    root.file("etc/nsswitch.conf", 0o644, b"hosts: files\nservices: files\n")?;
    root.file("etc/hosts", 0o644, b"127.0.0.1 localhost\n")?;
    root.file("image.tar", 0o644, &image(&busybox, &applets)?)?;
    for folder in ["smb", "apparmor"] {
        for file in fs::read_dir(tools.join(folder))?.flatten() {
            let name = format!("{folder}/{}", file.file_name().display());
            root.file(&name, 0o755, &fs::read(file.path())?)?;
        }
    }
    root.file("bin/apparmor_parser", 0o755, PARSER.as_bytes())?;
    let mut known = BTreeSet::new();
    modules(&mut root, "order", kernel.load_order()?, &mut known)?;
    for (name, wanted) in LATER {
        modules(&mut root, name, kernel.order_of(wanted)?, &mut known)?;
    }
    root.end()
}

/// An archive with further files. A kernel unpacks one archive after another.
pub(crate) fn of_files(files: &[(&str, &Path)]) -> Result<Vec<u8>, Failed> {
    let mut archive = Archive::new();
    for (name, source) in files {
        archive.file(name, 0o755, &fs::read(source)?)?;
    }
    archive.end()
}

/// Adds modules that are not there yet, and a file that names all of them in the order in which they load.
fn modules(
    root: &mut Archive,
    list: &str,
    order: Vec<Module>,
    known: &mut BTreeSet<String>,
) -> Result<(), Failed> {
    let mut names = String::new();
    for module in order {
        names.push_str(&format!("{}\n", module.name));
        let file = format!("modules/{}.ko", module.name);
        if known.insert(module.name) {
            root.file(&file, 0o644, &module.content)?;
        }
    }
    root.file(&format!("modules/{list}"), 0o644, names.as_bytes())
}

fn applets(busybox: &Path) -> Result<Vec<String>, Failed> {
    let out = Command::new(busybox).arg("--list").output()?;
    let text = String::from_utf8(out.stdout)?;
    Ok(text
        .lines()
        .filter(|a| *a != "busybox")
        .map(str::to_owned)
        .collect())
}

/// Puts a program where the guest finds it, with what it needs beside busybox: the guest holds all of it in memory.
fn program(root: &mut Archive, binary: &Path) -> Result<(), Failed> {
    let program = Program::read(binary)?;
    root.file("bin/rswarm", 0o755, &program.content)?;
    let mut made: BTreeSet<PathBuf> = FOLDERS.iter().map(PathBuf::from).collect();
    for file in &program.needs {
        let path = file.strip_prefix("/")?;
        let above: Vec<&Path> = path.ancestors().skip(1).filter(|p| *p != Path::new("")).collect();
        for folder in above.into_iter().rev() {
            if made.insert(folder.to_owned()) {
                root.folder(&folder.display().to_string())?;
            }
        }
        root.file(&path.display().to_string(), 0o755, &fs::read(file)?)?;
    }
    Ok(())
}

/// The tar of a root file system with busybox, for `image import`.
fn image(busybox: &[u8], applets: &[String]) -> Result<Vec<u8>, Failed> {
    let header = |mode, kind, size| {
        let mut header = tar::Header::new_gnu();
        header.set_mode(mode);
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header
    };
    let mut tar = tar::Builder::new(Vec::new());
    let mut program = header(0o755, tar::EntryType::Regular, u64::try_from(busybox.len())?);
    tar.append_data(&mut program, "bin/busybox", busybox)?;
    for applet in applets {
        let mut link = header(0o777, tar::EntryType::Symlink, 0);
        tar.append_link(&mut link, format!("bin/{applet}"), "busybox")?;
    }
    Ok(tar.into_inner()?)
}
