//! Removes objects of the cluster.

use proto::types::Kind;

use crate::client::{Client, Fail};
use crate::render;

/// Removes each object in a call of its own and prints its name, as Docker does. If some cannot be removed, the others are removed all the
/// same, and the error names every cause.
pub(super) async fn remove_each(
    client: &Client,
    kind: Kind,
    references: &[String],
    force: bool,
) -> Result<(), Fail> {
    let mut failures: Vec<Fail> = Vec::new();
    for reference in references {
        match remove_one(client, kind, reference, force).await {
            Ok(()) => render::line(reference),
            Err(failure) => failures.push(failure),
        }
    }
    as_one(failures)
}

/// Joins the failures of several removals, with the exit code of the first.
pub(super) fn as_one(failures: Vec<Fail>) -> Result<(), Fail> {
    let Some(code) = failures.first().map(|first| first.code) else {
        return Ok(());
    };
    let messages: Vec<String> = failures.into_iter().map(|failure| failure.message).collect();
    Err(Fail {
        message: messages.join("\n"),
        code,
    })
}

/// Removes an object.
pub(super) async fn remove_one(
    client: &Client,
    kind: Kind,
    reference: &str,
    force: bool,
) -> Result<(), Fail> {
    let request = client::calls::removal(kind, reference.to_owned(), force);
    let reply = client.control().remove(request).await?.into_inner();
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    Ok(())
}
