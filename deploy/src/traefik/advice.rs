//! Names the commands for those settings of Traefik that belong to the cluster, and the time limits that are left out.

use std::collections::{BTreeMap, BTreeSet};

use super::router::TIMEOUT;
use super::setting::TraefikSetting;
use crate::problem::Report;

pub(super) fn advise(settings: &[&TraefikSetting], report: &mut Report) {
    let value = |end: &str| {
        settings
            .iter()
            .find(|s| s.key.ends_with(end) && !s.value.is_empty())
            .map(|s| s.value.clone())
    };
    // The cluster has one list for all entry points.
    let subnets = |end: &str| {
        let all: BTreeSet<String> = settings
            .iter()
            .filter(|s| s.key.ends_with(end))
            .flat_map(|s| s.list())
            .collect();
        if all.is_empty() {
            "SUBNETS".to_owned()
        } else {
            Vec::from_iter(all).join(",")
        }
    };
    let directory = value("acme.caserver").unwrap_or_else(|| "letsencrypt".into());
    let email = value("acme.email")
        .map(|email| format!(" --acme-email {email}"))
        .unwrap_or_default();
    let acme = format!("--acme {directory}{email}");
    let trusted = format!(
        "--trusted-proxies {} --proxies-read-http",
        subnets("forwardedheaders.trustedips")
    );
    let senders = format!("--proxy-protocol {}", subnets("proxyprotocol.trustedips"));
    let mut all = BTreeMap::new();
    for setting in settings.iter().filter(|setting| setting.value != "false") {
        let words: Vec<&str> = setting.key.split('.').collect();
        let commands: Vec<(&str, &str)> = match words.as_slice() {
            ["certificatesresolvers", _, "acme", option, ..] | ["acme", option, ..] => {
                let more = match *option {
                    "dnschallenge" => {
                        Some(("--acme-dns-job SERVICE", ", if your names need the DNS challenge"))
                    }
                    "eab" => Some(("--acme-eab-kid ID --acme-eab-key -", "")),
                    _ => None,
                };
                more.into_iter().chain([(acme.as_str(), "")]).collect()
            }
            ["entrypoints", _, "forwardedheaders", "trustedips" | "insecure"] => vec![(
                trusted.as_str(),
                ", if these proxies write X-Forwarded-For themselves",
            )],
            ["entrypoints", _, "proxyprotocol", ..] => {
                vec![(
                    senders.as_str(),
                    ". These senders must then use the protocol, so name only your load balancers",
                )]
            }
            ["ping", ..] => vec![("--health-path /ping", ", if a load balancer checks the nodes")],
            [.., "defaultcertificate", "certfile"] => vec![(
                "--default-certificate SECRET",
                ", with the chain and the key in that secret",
            )],
            ["tls" | "entrypoints", .., "certfile"] => {
                let why =
                    "put this certificate and its key into a secret, and give its routes tls: {secret: NAME}";
                setting.remark(why).warn(report);
                continue;
            }
            [.., "forwardingtimeouts", "responseheadertimeout"]
            | [.., "respondingtimeouts", "writetimeout"] => {
                let why = format!(
                    "is left out: the routes get timeout: {TIMEOUT}, which limits each silence of a task, also in a stream"
                );
                setting.remark(why).warn(report);
                continue;
            }
            _ => continue,
        };
        for command in commands {
            all.entry(command).or_insert(*setting);
        }
    }
    for ((flags, hint), setting) in all {
        setting
            .remark(format!(
                "is a setting of the cluster: run `rswarm swarm update {flags}`{hint}"
            ))
            .warn(report);
    }
}
