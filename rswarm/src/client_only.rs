//! Replaces `node.rs` in the client for laptops: each command says that it needs the full program.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use cli::Fail;

pub(crate) use std::convert::identity as expand_link;

/// Use the full program for Linux for this command
#[derive(clap::Args)]
pub(crate) struct AnyArgs {
    /// Options of the full program
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _words: Vec<OsString>,
}

pub(crate) type DaemonArgs = AnyArgs;
pub(crate) type DemoArgs = AnyArgs;
pub(crate) type DoctorArgs = AnyArgs;
pub(crate) type OciArgs = AnyArgs;
pub(crate) type TestappArgs = AnyArgs;

/// Prints the error, and returns the exit code.
fn refuse(command: &str) -> u8 {
    cli::fail(&Fail::new(format!(
        "`rswarm {command}` needs the full program for Linux, and this rswarm is only a client: install the package on a Linux host, and run the command there"
    )));
    1
}

/// A client has no helper processes to prepare for.
pub(crate) fn prepare() {}

pub(crate) async fn run_daemon(_: AnyArgs, _: PathBuf) -> Result<u8, Fail> {
    Ok(refuse("daemon"))
}

pub(crate) async fn examine(_: AnyArgs, _: &Path) -> Result<u8, Fail> {
    Ok(refuse("doctor"))
}

pub(crate) async fn run_demo(_: AnyArgs) -> Result<u8, Fail> {
    Ok(refuse("demo"))
}

pub(crate) fn run_oci(_: AnyArgs) -> u8 {
    refuse("oci")
}

pub(crate) fn run_testapp(_: &AnyArgs) -> u8 {
    refuse("testapp")
}
