//! Settings for name resolution of the host and of containers, in the format of resolv.conf(5).

use std::net::{SocketAddr, SocketAddrV6};
use std::os::unix::net::UnixDatagram;

use model::spec::{DnsConfig, NAME_SERVER};

/// The file with the settings for name resolution of the host.
pub(super) const HOST: &str = "/etc/resolv.conf";
/// Maximum number of name servers. The C library has the same limit.
const SERVERS_MAX: usize = 3;
/// Maximum number of options; resolv.conf(5) lists about 15.
const OPTIONS_MAX: usize = 32;
/// Maximum number of search domains that every resolver supports (resolv.conf(5)).
const SEARCH_MAX: usize = 6;
/// Maximum total length of the search domains, including spaces, that every resolver supports (resolv.conf(5)).
const SEARCH_LEN_MAX: usize = 256;

/// Name servers, search domains and options for name resolution.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resolvers {
    /// Name servers. Some of them may have an address on the loopback interface of the host, which the daemon can
    /// reach.
    pub(crate) servers: Vec<SocketAddr>,
    /// Domains that a resolver adds to short names.
    pub(crate) search: Vec<String>,
    /// Options such as `timeout:1` or `use-vc`. The option `ndots` is left out, because names of services have no dots.
    pub(crate) options: Vec<String>,
}

impl Resolvers {
    /// Reads the present settings of the host. The result is empty if `/etc/resolv.conf` does not exist.
    pub(crate) fn of_host() -> Self {
        Self::parse(&std::fs::read_to_string(HOST).unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => found.servers.extend(words.next().and_then(server)),
                // The last of these lines counts, as in the C library.
                Some("search" | "domain") => found.search = words.map(str::to_owned).collect(),
                Some("options") => {
                    let kept = words.filter(|option| !option.starts_with("ndots:"));
                    found.options.extend(kept.map(str::to_owned));
                }
                _ => {}
            }
        }
        found.options.truncate(OPTIONS_MAX);
        // Any router can announce a link-local server, so it displaces no other.
        (found.servers).sort_by_key(|server| matches!(server, SocketAddr::V6(v6) if v6.scope_id() != 0));
        found.servers.truncate(SERVERS_MAX);
        found.search.truncate(SEARCH_MAX);
        while found.search.join(" ").len() > SEARCH_LEN_MAX {
            found.search.pop();
        }
        found
    }
}

/// Reads an address such as `10.0.0.1` or `fe80::53%eth0`. A server whose link is missing is left out until a later reading.
fn server(text: &str) -> Option<SocketAddr> {
    let Some((address, link)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, 53));
    };
    let named = rustix::net::netdevice::name_to_index(UnixDatagram::unbound().ok()?, link);
    let index = named.ok().or_else(|| link.parse().ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, 53, 0, index).into())
}

/// Creates the file `/etc/resolv.conf` of a container. The container sends its queries to the DNS server of rswarm,
/// which knows the names in the cluster and forwards other queries. Search domains and options come from the service
/// or, if it has none, from the host. The search domain `.` means that there is none.
pub(crate) fn file(dns: &DnsConfig, host: &Resolvers) -> String {
    let mut text = format!("nameserver {NAME_SERVER}\n");
    let search = if dns.search.is_empty() {
        &host.search
    } else {
        &dns.search
    };
    let search: Vec<_> = search.iter().map(String::as_str).filter(|d| *d != ".").collect();
    if !search.is_empty() {
        text.push_str(&format!("search {}\n", search.join(" ")));
    }
    let own = if dns.options.is_empty() {
        &host.options
    } else {
        &dns.options
    };
    let mut options = own.clone();
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        // Names of services have no dots. They must be tried as they are before a search domain is added.
        options.push("ndots:0".to_owned());
    }
    text.push_str(&format!("options {}\n", options.join(" ")));
    text
}

/// The settings of a task that reaches other stacks, without a raised `ndots`. With that option, a resolver would ask for
/// `example.com.svc.cluster.local` before `example.com`, and a reached stack can have that name.
pub(super) fn outside_first(dns: &DnsConfig) -> DnsConfig {
    let options = dns.options.iter().flat_map(|text| text.split_whitespace());
    let kept = options.filter(|option| option.strip_prefix("ndots:").is_none_or(|dots| dots == "1"));
    DnsConfig {
        options: kept.map(str::to_owned).collect(),
        ..dns.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn the_settings_of_the_host_are_read_within_limits() {
        let long = ["x".repeat(127), "y".repeat(127), "z".to_owned()];
        for (what, text, servers, search) in [
            ("nothing", "", &[][..], &[][..]),
            (
                "both",
                "# a comment\nnameserver 10.0.0.1\nsearch a.example b.example\nnameserver\tfd00::1 # too\noptions ndots:5\n",
                &["10.0.0.1:53", "[fd00::1]:53"],
                &["a.example", "b.example"],
            ),
            (
                "link-local servers come last",
                "nameserver fe80::53%lo\nnameserver fe80::54%7\nnameserver 10.0.0.1\n",
                &["10.0.0.1:53", "[fe80::53%1]:53", "[fe80::54%7]:53"],
                &[],
            ),
            ("no such link", "nameserver fe80::53%missing0\n", &[], &[]),
            ("the last", "search a b\ndomain c\n", &[], &["c"]),
            ("none after all", "domain c\nsearch\n", &[], &[]),
            ("no address", "nameserver here\n;nameserver 10.0.0.1\n", &[], &[]),
            (
                "too many",
                "nameserver 1.1.1.1\nnameserver 1.1.1.2\nnameserver 1.1.1.3\nnameserver 1.1.1.4\nsearch a b c d e f g\n",
                &["1.1.1.1:53", "1.1.1.2:53", "1.1.1.3:53"],
                &["a", "b", "c", "d", "e", "f"],
            ),
            (
                "too long",
                &format!("search {}\n", long.join(" ")),
                &[],
                &[&long[0], &long[1]],
            ),
        ] {
            let want = Resolvers {
                servers: servers.iter().map(|s: &&str| s.parse().unwrap()).collect(),
                search: texts(search),
                options: Vec::new(),
            };
            assert_eq!(Resolvers::parse(text), want, "{what}");
        }
        let asks = Resolvers::parse("options timeout:1 ndots:5\noptions use-vc\n").options;
        assert_eq!(asks, ["timeout:1", "use-vc"]);
    }

    #[test]
    fn a_task_that_reaches_other_stacks_has_no_raised_ndots() {
        for (given, wanted) in [
            ("ndots:5", "ndots:0"),
            ("edns0 ndots:2", "edns0 ndots:0"),
            ("ndots:1", "ndots:1"),
        ] {
            let dns = DnsConfig {
                options: texts(&[given]),
                ..DnsConfig::default()
            };
            let text = file(&outside_first(&dns), &Resolvers::parse(""));
            assert!(text.ends_with(&format!("options {wanted}\n")), "{text}");
        }
    }

    #[test]
    fn a_container_uses_the_settings_of_its_service_or_else_of_its_host() {
        for (what, servers, search, options, want) in [
            (
                "nothing",
                &[][..],
                &[][..],
                &[][..],
                "nameserver 127.0.0.11\nsearch host.example\noptions ndots:0\n",
            ),
            (
                "everything",
                &["10.0.0.1", "10.0.0.2"],
                &["a.example", "b.example"],
                &["timeout:1", "ndots:2"],
                "nameserver 127.0.0.11\nsearch a.example b.example\noptions timeout:1 ndots:2\n",
            ),
            (
                "no search, one option",
                &[],
                &["."],
                &["timeout:1"],
                "nameserver 127.0.0.11\noptions timeout:1 ndots:0\n",
            ),
        ] {
            let dns = DnsConfig {
                servers: texts(servers),
                search: texts(search),
                options: texts(options),
            };
            let host = Resolvers::parse("search host.example\n");
            assert_eq!(file(&dns, &host), want, "{what}");
        }
        // systemd-resolved writes this if the host has no search domain.
        let none = file(
            &DnsConfig::default(),
            &Resolvers::parse("search .\noptions edns0 trust-ad\n"),
        );
        assert_eq!(none, "nameserver 127.0.0.11\noptions edns0 trust-ad ndots:0\n");
    }
}
