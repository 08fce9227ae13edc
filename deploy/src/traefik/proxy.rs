//! Judges Traefik's static settings. Each one is harmless, has an effect on the routes, or is refused.

use std::collections::BTreeMap;

use super::configuration::TraefikConfiguration;
use super::provider::LabelProviders;
use super::rule::RuleSyntax;
use super::setting::{Remark, TraefikSetting, is_among};
use crate::node::{YamlEntry, YamlNode};
use crate::problem::Report;

/// Sections that keep no client from a service, with all their settings. The second line is that of Traefik 1.
const HARMLESS_SECTIONS: &str =
    "accesslog api certificatesresolvers configfile global log metrics ocsp pilot ping tracing
    acme c checknewversion debug loglevel retry sendanonymoususage traefiklog web";
/// The same for the second word of a key. A plugin acts only through a middleware or a provider.
const HARMLESS_PARTS: &str = "experimental.fastproxy experimental.http3 experimental.localplugins
    experimental.otlplogs experimental.plugins providers.providersthrottleduration serverstransport.forwardingtimeouts
    serverstransport.maxidleconnsperhost";
/// The same for the options of the providers that read labels. A router without a rule gets no route.
const HARMLESS_OF_PROVIDER: &str =
    "allowemptyservices defaultrule domain endpoint httpclienttimeout network refreshseconds
    swarmmode swarmmoderefreshseconds tls usebindportip watch";
/// The same for the options of an entry point.
const HARMLESS_OF_ENTRY_POINT: &str =
    "allowacmebypass forwardedheaders http2 http3 observability proxyprotocol reuseport transport udp";

const UNKNOWN: &str = "routes do not have this setting of Traefik, and it may protect services: give their labels that protection, and then remove it";

/// How clients reach an entry point, from the best case to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum EntryReach {
    /// At port 443 of all addresses.
    Https,
    /// At port 80 of all addresses.
    Http,
    /// At an unknown port, or at another one, which a firewall may close.
    #[default]
    Doubtful,
    /// At one address, or only from containers.
    Private,
}

/// An entry point, with the settings that apply to all its routers.
#[derive(Debug, Clone, Default)]
pub(super) struct TraefikEntryPoint<'a> {
    /// The name as it is written beside the address.
    name: Option<&'a str>,
    pub reach: EntryReach,
    pub is_default: bool,
    pub has_tls: bool,
    pub redirects: bool,
    pub keeps_path: bool,
    pub middlewares: Vec<&'a TraefikSetting>,
    pub tls_options: Option<&'a TraefikSetting>,
}

/// The static settings that decide what labels mean. Without any, Traefik's defaults hold.
#[derive(Default)]
pub(super) struct TraefikProxy<'a> {
    /// The settings by which services need `traefik.enable`.
    pub needs_enable: Vec<&'a TraefikSetting>,
    /// Whether Traefik accepts any certificate of a task.
    pub skips_verification: bool,
    pub constraints: Vec<&'a TraefikSetting>,
    /// Reasons to keep all routes closed.
    pub doubts: Vec<Remark>,
    /// Empty: they are unknown.
    entry_points: BTreeMap<String, TraefikEntryPoint<'a>>,
    /// The syntax of the routers that name none, if it is known.
    pub syntax: Option<RuleSyntax>,
    pub providers: LabelProviders,
    /// The first words of the labels that only other versions of Traefik read.
    pub unread_sections: &'static str,
}

impl<'a> TraefikProxy<'a> {
    pub(super) fn judge(
        configuration: &'a TraefikConfiguration<'a>,
        services: &[&YamlEntry],
        report: &mut Report,
    ) -> Self {
        let configured = LabelProviders::configured(&configuration.statics);
        let (providers, doubt) = match configured {
            Some(providers) => (providers, None),
            None => LabelProviders::guessed(services, &configuration.dynamics),
        };
        let has = |section: &str| configuration.statics.iter().any(|one| one.section() == section);
        let mut proxy = Self {
            providers,
            unread_sections: match (has("providers"), has("docker")) {
                (true, false) => "frontend",
                (false, true) => "http tcp udp",
                _ => "",
            },
            doubts: configuration.unseen.iter().cloned().chain(doubt).collect(),
            ..Self::default()
        };
        let node = configuration.service.map(|service| &service.node);
        let image = node.and_then(|node| node.text_of("image")?.split_once("traefik:"));
        proxy.syntax = image.and_then(|(_, tag)| RuleSyntax::of_version(tag));
        for setting in &configuration.statics {
            if let Err(remark) = proxy.add(setting, node) {
                remark.refuse(report);
            }
        }
        if configured.is_some() && proxy.entry_points.is_empty() {
            proxy.entry("http").reach = reach(":80", node);
        }
        if let Some(service) = configuration
            .service
            .filter(|_| configured.is_none() && proxy.doubts.is_empty())
        {
            proxy.doubts.push(Remark {
                at: service.at,
                path: format!("services.{}", service.key),
                text: "no known setting lets Traefik read labels: name its static configuration with --traefik-config".into(),
            });
        }
        proxy
    }

    fn entry(&mut self, name: &str) -> &mut TraefikEntryPoint<'a> {
        self.entry_points.entry(name.to_ascii_lowercase()).or_default()
    }

    fn add(&mut self, setting: &'a TraefikSetting, service: Option<&YamlNode>) -> Result<(), Remark> {
        let words: Vec<&str> = setting.key.split('.').collect();
        match words.as_slice() {
            [section, ..] if is_among(section, HARMLESS_SECTIONS) => {}
            [section, part, ..] if is_among(&format!("{section}.{part}"), HARMLESS_PARTS) => {}
            ["providers", "file", "filename" | "directory" | "watch"] => {}
            ["providers", "docker" | "swarm"] | ["docker"] => {
                setting.is_on()?;
            }
            ["providers", "docker" | "swarm", option, ..] | ["docker", option, ..] => match *option {
                "exposedbydefault" if setting.is_true()? => {}
                "exposedbydefault" => self.needs_enable.push(setting),
                "constraints" if setting.value.is_empty() => {}
                "constraints" => self.constraints.push(setting),
                _ if is_among(option, HARMLESS_OF_PROVIDER) => {}
                _ => return setting.fail(UNKNOWN),
            },
            ["core", "defaultrulesyntax"] => self.syntax = RuleSyntax::of_version(&setting.value),
            ["constraints"] => self.constraints.push(setting),
            ["serverstransport", "insecureskipverify"] | ["insecureskipverify"] => {
                self.skips_verification = setting.is_true()?
            }
            ["defaultentrypoints"] => {
                for name in setting.list() {
                    self.entry(&name).is_default = true;
                }
            }
            ["entrypoints", name, option @ ..] => self.entry(name).add(option, setting, service)?,
            ["entrypoints" | "experimental" | "providers" | "serverstransport"]
                if setting.value.is_empty() => {}
            _ => return setting.fail(UNKNOWN),
        }
        Ok(())
    }

    /// The entry points of a router that lists these names. There is at least one.
    pub(super) fn entry_points(&self, names: &[String]) -> Vec<TraefikEntryPoint<'a>> {
        let known = &self.entry_points;
        let named = |name: &String| {
            let lower = name.to_ascii_lowercase();
            if known.is_empty() {
                guessed(&lower)
            } else {
                known
                    .get(&lower)
                    .filter(|entry| entry.name.is_none_or(|own| own == name.as_str()))
                    .cloned()
                    .unwrap_or_default()
            }
        };
        if !names.is_empty() {
            return names.iter().map(named).collect();
        }
        if known.is_empty() {
            return vec![guessed("http"), guessed("https")];
        }
        let has_default = known.values().any(|entry| entry.is_default);
        known
            .values()
            .filter(|entry| entry.is_default == has_default)
            .cloned()
            .collect()
    }
}

impl<'a> TraefikEntryPoint<'a> {
    /// Whether its settings were read, and not guessed from its name.
    pub(super) fn is_configured(&self) -> bool {
        self.name.is_some()
    }

    fn add(
        &mut self,
        option: &[&str],
        setting: &'a TraefikSetting,
        service: Option<&YamlNode>,
    ) -> Result<(), Remark> {
        match option {
            [word, ..] if is_among(word, HARMLESS_OF_ENTRY_POINT) => {}
            ["http"] if setting.value.is_empty() => {}
            ["http", "encodedcharacters", _] if setting.is_true()? => {}
            ["http", "sanitizepath"] => self.keeps_path = !setting.is_true()?,
            ["address"] => {
                self.name = Some(setting.name.as_str());
                self.reach = reach(&setting.value, service);
            }
            ["asdefault"] => self.is_default = setting.is_true()?,
            ["http", "middlewares"] => self.middlewares.push(setting),
            ["http", "redirections", "entrypoint", _] | ["redirect", "entrypoint" | "permanent"] => {
                self.redirects = true
            }
            ["http", "tls"] => self.has_tls |= setting.is_on()?,
            ["http", "tls", "options"] => (self.has_tls, self.tls_options) = (true, Some(setting)),
            ["http", "tls", "certresolver"] | ["tls"] => self.has_tls = true,
            ["http", "tls", word, ..] | ["tls", word, ..]
                if word.starts_with("domains") || word.starts_with("certificates") =>
            {
                self.has_tls = true
            }
            _ => return setting.fail(UNKNOWN),
        }
        Ok(())
    }
}

/// The entry point for which a name usually stands.
fn guessed<'a>(name: &str) -> TraefikEntryPoint<'a> {
    let reach = match name.replace(['-', '_'], "").as_str() {
        "web" | "http" => EntryReach::Http,
        "websecure" | "websecured" | "https" => EntryReach::Https,
        _ => EntryReach::Doubtful,
    };
    TraefikEntryPoint {
        reach,
        ..TraefikEntryPoint::default()
    }
}

/// Follows the address of an entry point through the published ports of Traefik's service.
fn reach(address: &str, service: Option<&YamlNode>) -> EntryReach {
    let at = |host: &str, port: &str| match (host, port) {
        _ if !matches!(host, "" | "0.0.0.0" | "::" | "[::]") => EntryReach::Private,
        (_, "443") => EntryReach::Https,
        (_, "80") => EntryReach::Http,
        _ => EntryReach::Doubtful,
    };
    let (host, port) = address
        .trim_end_matches("/tcp")
        .rsplit_once(':')
        .unwrap_or_default();
    let inside = at(host, port);
    let Some(service) = service else {
        return inside;
    };
    let is_on_host = service.text_of("network_mode") == Some("host")
        || service
            .entries_of("networks")
            .iter()
            .any(|network| network.key == "host");
    if is_on_host || inside == EntryReach::Private {
        return inside;
    }
    let published = (service.items_of("ports").iter())
        .filter(|one| {
            one.text_of("target") == Some(port) && one.text_of("protocol").unwrap_or("tcp") == "tcp"
        })
        .map(|one| {
            at(
                one.text_of("host_ip").unwrap_or_default(),
                one.text_of("published").unwrap_or_default(),
            )
        });
    published.min().unwrap_or(EntryReach::Private)
}
