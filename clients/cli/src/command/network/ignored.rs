//! Options of `docker network create` that have no effect, or that the cluster cannot follow.

use crate::client::Fail;

// Options of `docker network create` that have no effect here. They are accepted for scripts written for Docker.
#[derive(clap::Args, Default)]
pub(crate) struct IgnoredDockerFlags {
    /// Has no effect: the cluster assigns addresses itself
    #[arg(long, hide = true)]
    ipam_driver: Option<String>,
    /// Has no effect (repeatable): the cluster assigns addresses itself
    #[arg(long, hide = true)]
    ipam_opt: Vec<String>,
    /// Scope of the network; swarm is the only one
    #[arg(long, hide = true)]
    scope: Option<String>,
    /// Assign IPv4 addresses, which every network has
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    ipv4: Option<bool>,
    /// Refused: the cluster creates its ingress network itself
    #[arg(long, hide = true)]
    ingress: bool,
}

impl IgnoredDockerFlags {
    /// Returns a warning for each ignored option, with the same reason as for stack files.
    ///
    /// # Errors
    /// [`Fail`] if an option asks for a network that the cluster cannot provide.
    pub(super) fn warnings(&self) -> Result<Vec<String>, Fail> {
        if self.ingress {
            return Err(Fail::new(
                "--ingress: the cluster makes its ingress network itself, and has one: leave it out, and publish ports with `service create --publish`",
            ));
        }
        if let Some(scope) = self.scope.as_deref().filter(|s| *s != "swarm") {
            return Err(Fail::new(format!(
                "--scope {scope}: a network is on every node that has a task in it: leave it out"
            )));
        }
        if self.ipv4 == Some(false) {
            return Err(Fail::new(
                "--ipv4=false: every network has IPv4; --ipv6 gives it IPv6 beside",
            ));
        }
        let other_driver = self.ipam_driver.as_deref().is_some_and(|d| d != "default");
        let given = [
            ("ipam-driver", other_driver, deploy::OWN_ADDRESSES),
            ("ipam-opt", !self.ipam_opt.is_empty(), deploy::OWN_ADDRESSES),
        ];
        let given = given.into_iter().filter(|(_, given, _)| *given);
        Ok(given.map(|(flag, _, why)| format!("--{flag}: {why}")).collect())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        ignored_flags: IgnoredDockerFlags,
    }

    #[test]
    fn other_options_of_docker_are_ignored_or_refused_with_a_reason() {
        for (flags, wanted) in [
            ("--scope swarm --ipam-driver default --ipv4", Ok("")),
            (
                "--ipam-driver dhcp",
                Ok("--ipam-driver: ignored: the cluster hands out addresses"),
            ),
            ("--ingress", Err("the cluster makes its ingress network itself")),
            ("--scope local", Err("--scope local: a network is on every node")),
            ("--ipv4=false", Err("every network has IPv4")),
        ] {
            let words = format!("create {flags}");
            let line = Line::try_parse_from(words.split(' ')).expect("a line");
            match (line.ignored_flags.warnings(), wanted) {
                (Ok(warnings), Ok(wanted)) => assert_eq!(warnings.join("\n"), wanted),
                (Err(e), Err(part)) => assert!(e.message.contains(part), "{}", e.message),
                (result, _) => panic!("{flags}: {:?}", result.map_err(|e| e.message)),
            }
        }
    }
}
