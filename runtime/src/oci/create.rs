//! Creates containers: checks the bundle, writes the record, creates control groups and the first process.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use super::cgroups;
use super::check::check;
use super::console;
use super::control;
use super::error::OciError;
use super::init::Launch;
use super::launch::launch;
use super::program::Program;
use super::rfc3339;
use super::spec::{self, CONFIG, Config};
use super::store::{Container, ProcessId, Record, Store, absolute, at_start_socket};
use crate::filesystem::rootfs::c_string;
use crate::state::state_dir;
use crate::sys;

/// Maximum number of file descriptors that a program inherits.
const PRESERVED_MAX: u32 = 65_536;

/// Options for the creation of a container.
#[derive(Debug, Clone, Default)]
pub struct CreateOptions {
    /// Folder with `config.json`.
    pub bundle: PathBuf,
    /// File that receives the PID of the first process.
    pub pid_file: Option<PathBuf>,
    /// Socket that receives the terminal of the container.
    pub console_socket: Option<PathBuf>,
    /// Whether to change the root with chroot(2), because the host runs from memory.
    pub no_pivot: bool,
    /// Whether the process keeps the session keyring of the caller.
    pub no_new_keyring: bool,
    /// Number of file descriptors above 2 that the program inherits.
    pub preserve_fds: u32,
}

/// A container that was just created.
pub(super) struct Created {
    pub(super) container: Container,
    /// Sentences about settings without effect.
    pub(super) warnings: Vec<String>,
}

/// Creates a container, which then waits for [`Store::start`]. Returns sentences about settings without effect.
///
/// # Errors
/// [`OciError`]. Nothing of the container is left then.
pub fn create(store: &Store, id: &str, options: &CreateOptions) -> Result<Vec<String>, OciError> {
    let (config, text) = read(&options.bundle)?;
    let has_terminal = config.process.as_ref().is_some_and(|process| process.terminal);
    let console = match (&options.console_socket, has_terminal) {
        (Some(path), true) => Some(console::connect(path)?),
        (None, false) => None,
        (Some(_), false) => {
            return Err(
                "--console-socket was given, but process.terminal is false: remove one of them".into(),
            );
        }
        (None, true) => {
            return Err("process.terminal is true: cannot allocate a terminal for a container that runs in the background without --console-socket".into());
        }
    };
    create_with(store, id, options, (config, &text), console).map(|created| created.warnings)
}

/// Reads and checks the configuration of a bundle.
pub(super) fn read(bundle: &Path) -> Result<(Config, Vec<u8>), OciError> {
    let (config, text) = spec::read(bundle)?;
    check(&config).map_err(|problem| format!("cannot use {}: {problem}", bundle.join(CONFIG).display()))?;
    Ok((config, text))
}

/// Creates a container whose terminal goes through `console`.
pub(super) fn create_with(
    store: &Store,
    id: &str,
    options: &CreateOptions,
    (config, text): (Config, &[u8]),
    console: Option<OwnedFd>,
) -> Result<Created, OciError> {
    let process = config
        .process
        .as_ref()
        .ok_or_else(|| "process is missing in config.json".to_owned())?;
    let mut program = Program::new(process, config.linux.seccomp.as_ref())?;
    if !options.no_new_keyring {
        program.keyring = Some(c_string(&format!("_ses.{id}"))?);
    }
    program.preserve(options.preserve_fds.min(PRESERVED_MAX));
    let mut warnings = program.warnings();
    if config.linux.resources.memory.kernel.is_some() {
        warnings.push(
            "linux.resources.memory.kernel has no effect: the kernel has no such limit any more".into(),
        );
    }
    let bundle = absolute(&options.bundle, "the bundle")?;
    let root = config
        .root
        .as_ref()
        .map(|root| bundle.join(&root.path))
        .unwrap_or_default();
    let rootfs = absolute(&root, "the root file system")?;
    let cgroups = cgroups::plan(&config.linux, id)?;
    warnings.extend(cgroups::inspect(&cgroups)?);
    let mut container = Container {
        folder: store.add(id)?,
        record: Record {
            id: id.to_owned(),
            oci_version: config.oci_version.clone(),
            bundle,
            rootfs,
            created: rfc3339::now(),
            annotations: config.annotations.clone(),
            owner: rustix::process::geteuid().as_raw(),
            cgroups,
            boot: state_dir::boot_id(),
            creator: ProcessId::of(std::process::id()),
            init: None,
        },
    };
    let made = make(&mut container, &config, text, program, options, console);
    if let Err(problem) = made {
        let _ = control::destroy(&container, &config);
        return Err(problem);
    }
    Ok(Created { container, warnings })
}

fn make(
    container: &mut Container,
    config: &Config,
    text: &[u8],
    program: Program,
    options: &CreateOptions,
    console: Option<OwnedFd>,
) -> Result<(), OciError> {
    let copy = container.folder.join(CONFIG);
    fs::write(&copy, text).map_err(|e| format!("cannot write {}: {e}", copy.display()))?;
    container.save()?;
    let mut cgroups = container.record.cgroups.clone();
    cgroups::make(&mut cgroups, &config.linux)?;
    let start = at_start_socket(&container.folder, UnixListener::bind)
        .map_err(|e| format!("cannot create the socket for the start: {e}"))?;
    let pid = launch(Launch {
        config,
        container,
        program,
        start: start.into(),
        console,
        no_pivot: options.no_pivot,
    })?;
    let finished = (|| {
        container.record.init = Some(ProcessId::of(pid));
        container.save()?;
        write_pid(options.pid_file.as_deref(), pid)
    })();
    finished.inspect_err(|_| super::launch::end(i32::try_from(pid).unwrap_or(0)))
}

/// Writes a PID to a file that other programs wait for, so they never see half of it.
pub(super) fn write_pid(file: Option<&Path>, pid: u32) -> Result<(), OciError> {
    let Some(file) = file else { return Ok(()) };
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let aside = file.with_file_name(format!(".{name}.new"));
    let (text, kept) = (pid.to_string(), files::AfterPowerCut::Anything);
    let written = files::replace(file, aside, files::ORDINARY, text.as_bytes(), kept);
    written.map_err(|e| format!("cannot write the PID to {}: {e}", file.display()).into())
}

/// Protects the program file of this process from containers, which could reach it through /proc. The process starts again
/// from a read-only view of the file, with the same arguments.
///
/// # Errors
/// [`OciError`] if the program cannot be started again.
pub fn protect_program() -> Result<(), OciError> {
    sys::hide();
    let own =
        rustix::fs::statvfs("/proc/self/exe").map_err(|e| format!("cannot inspect /proc/self/exe: {e}"))?;
    if own.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        return Ok(());
    }
    let Ok(view) = crate::filesystem::mounts::read_only_view(Path::new("/proc/self/exe")) else {
        // Users other than root cannot mount. Their containers cannot write to the file either, unless they own it.
        return Ok(());
    };
    use std::os::unix::ffi::OsStringExt;
    let words = |list: Vec<std::ffi::OsString>| -> Vec<_> {
        list.into_iter()
            .filter_map(|word| std::ffi::CString::new(word.into_vec()).ok())
            .collect()
    };
    let arguments = words(std::env::args_os().collect());
    let environment = std::env::vars_os().map(|(mut name, value)| {
        name.push("=");
        name.push(value);
        name
    });
    let path = c_string(&format!("/proc/self/fd/{}", view.as_raw_fd()))?;
    let problem = sys::exec(&path, &arguments, &words(environment.collect()));
    Err(format!("cannot start this program again from a read-only view: {problem}").into())
}
