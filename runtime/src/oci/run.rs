//! Creates and starts a container in one step, and stays with it in the foreground.

use super::console;
use super::create::{CreateOptions, create_with, read};
use super::error::OciError;
use super::relay;
use super::store::Store;

/// What a command reports about a program that it has run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Exit code of the program, or 128 plus the signal that ended it; 0 if it continues in the background.
    pub code: i32,
    /// Sentences about settings without effect, and about hooks that failed at the end.
    pub warnings: Vec<String>,
}

/// Creates and starts a container. Without `detach`, waits for its end and deletes it, unless `keep` is set.
///
/// # Errors
/// [`OciError`] if the container cannot be created or started. Nothing of it is left then.
pub fn run(
    store: &Store,
    id: &str,
    options: &CreateOptions,
    detach: bool,
    keep: bool,
) -> Result<Outcome, OciError> {
    if detach {
        let warnings = super::create::create(store, id, options)?;
        start(store, id)?;
        return Ok(Outcome { code: 0, warnings });
    }
    if options.console_socket.is_some() {
        return Err(
            "--console-socket is only for containers in the background: add --detach or remove it".into(),
        );
    }
    let (config, text) = read(&options.bundle)?;
    let has_terminal = config.process.as_ref().is_some_and(|process| process.terminal);
    let (ours, theirs) = console::pair()?;
    let created = create_with(
        store,
        id,
        options,
        (config, &text),
        has_terminal.then_some(theirs),
    )?;
    let terminal = if has_terminal {
        Some(console::receive(&ours)?)
    } else {
        None
    };
    let init = created.container.record.init.map_or(0, |init| init.pid);
    start(store, id)?;
    let code = relay::accompany(init, terminal)?;
    let mut warnings = created.warnings;
    if !keep {
        warnings.extend(store.delete(id, true)?);
    }
    Ok(Outcome { code, warnings })
}

/// Starts a container, and deletes it if this fails.
fn start(store: &Store, id: &str) -> Result<(), OciError> {
    store.start(id).inspect_err(|_| drop(store.delete(id, true)))
}
