//! `stack passwords`: lists the generated secrets of a stack, and prints the value of one.

use std::io::{IsTerminal, Write};

use proto::control::GetReleaseRequest;

use crate::client::{Client, Fail};
use crate::render;

#[derive(clap::Args)]
#[command(after_help = "The command needs the role deploy in the stack, and the audit log records it.")]
pub(crate) struct PasswordsArgs {
    /// Take the values that the passwords had earlier: print the last ten, one in a line, the latest first
    #[arg(long)]
    earlier: bool,
    /// Stack whose passwords are listed
    stack: String,
    /// Print the value of this password: its name in the list, SECRET.KEY, or a KEY that only one Secret has
    name: Option<String>,
}

pub(super) async fn run(client: &Client, args: &PasswordsArgs) -> Result<(), Fail> {
    let stack = &args.stack;
    let request = GetReleaseRequest {
        namespace: stack.clone(),
        wants_earlier: args.earlier,
        ..GetReleaseRequest::default()
    };
    let reply = client.control().get_release(request).await;
    let reply = client.reply(reply).await?;
    let mut names = Vec::from_iter(reply.passwords.iter().map(|spec| spec.name.as_str()));
    names.sort_unstable();
    names.dedup();
    if names.is_empty() && args.earlier {
        return Err(Fail::new(format!(
            "no generated password of stack {stack} has had another value"
        )));
    }
    if names.is_empty() {
        return Err(Fail::new(format!(
            "stack {stack} has no generated password. Other passwords are in your values, and `rswarm stack ls` shows the stacks"
        )));
    }
    let Some(wanted) = &args.name else {
        names.iter().for_each(render::line);
        return Ok(());
    };
    let name = chosen(&names, stack, wanted).ok_or_else(|| {
        Fail::new(format!(
            "{wanted} does not name one generated password of stack {stack}: choose one of {}",
            names.join(", ")
        ))
    })?;
    let mut out = std::io::stdout().lock();
    for spec in reply.passwords.iter().filter(|spec| spec.name == name) {
        out.write_all(&spec.data)?;
        // A pipe gets the exact bytes of the present value.
        if args.earlier || out.is_terminal() {
            writeln!(out)?;
        }
    }
    Ok(out.flush()?)
}

fn chosen<'a>(names: &[&'a str], stack: &str, wanted: &str) -> Option<&'a str> {
    let exact = names
        .iter()
        .find(|name| **name == wanted || **name == format!("{stack}_{wanted}"));
    let mut keys = names.iter().filter(|name| name.ends_with(&format!(".{wanted}")));
    exact.or(keys.next().filter(|_| keys.next().is_none())).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_alone_must_be_unique() {
        let names = ["shop_db.password", "shop_db.root", "shop_mail.password"];
        for (wanted, found) in [
            ("shop_db.password", Some(names[0])),
            ("mail.password", Some(names[2])),
            ("root", Some(names[1])),
            ("password", None),
            ("oot", None),
        ] {
            assert_eq!(chosen(&names, "shop", wanted), found, "{wanted}");
        }
    }
}
