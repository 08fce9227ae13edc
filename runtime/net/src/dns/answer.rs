//! Answers DNS queries of containers for names of the cluster. Pure functions.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use crate::wanted::Zone;

/// How long containers may cache an answer with one address, in seconds.
const TTL: u32 = 5;
/// How long containers may cache an answer with several addresses, in seconds.
const TTL_LIST: u32 = 1;
/// If a network of a container has this name, no upstream server is asked for names below it.
const CLUSTER_DOMAIN: &str = "cluster.local";

/// What the name server does with a DNS query.
pub(crate) enum Verdict {
    /// Send this answer.
    Answer(Message),
    /// Ask an upstream server.
    Forward,
}

/// Creates the answer to a query, still without questions and records.
pub(super) fn empty_reply(query: &Message) -> Message {
    let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
    reply.metadata.recursion_desired = query.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    reply
}

/// Answers a DNS query of a container, or decides to forward the query to an upstream server. `turn` is a counter that
/// chooses the first address of a list, so that clients are distributed over all addresses.
pub(crate) fn decide(query: &Message, container: &str, zone: &Zone, turn: usize) -> Verdict {
    let mut reply = empty_reply(query);
    let [question] = query.queries.as_slice() else {
        reply.metadata.response_code = ResponseCode::FormErr;
        return Verdict::Answer(reply);
    };
    reply.add_query(question.clone());
    if question.query_class() != DNSClass::IN {
        // The cluster has only the class IN. In the class CHAOS name servers describe themselves, which is not for containers.
        reply.metadata.response_code = ResponseCode::Refused;
        return Verdict::Answer(reply);
    }
    let Some((networks, internal)) = zone.containers.get(container) else {
        reply.metadata.response_code = ResponseCode::ServFail;
        return Verdict::Answer(reply);
    };
    let text = question.name().to_string().to_ascii_lowercase();
    let text = text.trim_end_matches('.');
    if question.query_type() == RecordType::PTR
        && let Some((network, name)) = reverse(text).and_then(|ip| zone.reverse.get(&ip))
    {
        if !networks.contains(network) {
            // Other name servers do not know this address either, and need not learn about the question.
            reply.metadata.response_code = ResponseCode::NXDomain;
        } else if let Ok(name) = Name::from_ascii(format!("{name}.")) {
            reply.add_answer(Record::from_rdata(
                question.name().clone(),
                TTL,
                RData::PTR(PTR(name)),
            ));
        }
        return Verdict::Answer(reply);
    }
    let srv = (networks.iter()).find_map(|network| zone.srv.get(&(*network, text.to_owned())));
    if let Some(targets) = srv.filter(|_| question.query_type() == RecordType::SRV) {
        add_srv(&mut reply, question.name(), targets.iter());
        return Verdict::Answer(reply);
    }
    if let Some(addresses) = lookup(zone, (container, networks), text, question.query_type()) {
        // If a known name has no record of the type, the answer is empty. Other name servers are not asked.
        let mut found: Vec<RData> = addresses.into_iter().map(data).collect();
        if !found.is_empty() {
            let at = turn % found.len();
            found.rotate_left(at);
            let ttl = if found.len() > 1 { TTL_LIST } else { TTL };
            for data in found {
                reply.add_answer(Record::from_rdata(question.name().clone(), ttl, data));
            }
        }
        return Verdict::Answer(reply);
    }
    if srv.is_some() {
        return Verdict::Answer(reply);
    }
    let is_ours = text
        .strip_suffix(CLUSTER_DOMAIN)
        .is_some_and(|rest| rest.ends_with('.'))
        && networks
            .iter()
            .any(|n| zone.names.contains_key(&(*n, CLUSTER_DOMAIN.to_owned())));
    if *internal || is_ours {
        reply.metadata.response_code = ResponseCode::NXDomain;
        return Verdict::Answer(reply);
    }
    Verdict::Forward
}

/// Returns the addresses of a name for a record type, or `None` if the networks of the container do not know the name.
///
/// The addresses come from one network: with those of all networks, a client that lists the tasks of a service would find each task
/// several times.
fn lookup(
    zone: &Zone,
    (container, networks): (&str, &[u32]),
    name: &str,
    kind: RecordType,
) -> Option<Vec<IpAddr>> {
    let of_kind = |mut addresses: Vec<IpAddr>| {
        addresses.retain(|address| data(*address).record_type() == kind);
        addresses
    };
    let own = |name: &str| zone.overrides.get(&(container.to_owned(), name.to_owned()));
    if let Some(addresses) = own(name) {
        return Some(of_kind(addresses.clone()));
    }
    let known = networks
        .iter()
        .filter_map(|network| lookup_in(zone, *network, name));
    let known: Vec<Vec<IpAddr>> = known.map(of_kind).collect();
    if !known.is_empty() {
        let first = known.into_iter().find(|addresses| !addresses.is_empty());
        return Some(first.unwrap_or_default());
    }
    // As in Docker, the name of a network may follow the name.
    networks.iter().find_map(|network| {
        let name = name.strip_suffix(zone.network_names.get(network)?)?;
        let name = name.strip_suffix('.')?;
        let mut addresses = lookup_in(zone, *network, name)?;
        if let Some(own) = own(name).filter(|own| addresses.iter().any(|a| own.contains(a))) {
            addresses.retain(|address| own.contains(address));
        }
        Some(of_kind(addresses))
    })
}

/// Returns the addresses of a name in one network: the name of a service, a task or a container.
fn lookup_in(zone: &Zone, network: u32, name: &str) -> Option<Vec<IpAddr>> {
    if let Some(addresses) = zone.names.get(&(network, name.to_owned())) {
        return Some(addresses.clone());
    }
    if let Some(addresses) = by_default_hostname(zone, network, name) {
        return Some(addresses);
    }
    // The container of the task `web.1` has a name such as `web.1.ID`, which reverse lookups return.
    let (task, _) = name.rsplit_once('.')?;
    let mut addresses = zone.names.get(&(network, task.to_owned()))?.clone();
    addresses.retain(|address| {
        let container = zone.reverse.get(address);
        container.is_some_and(|(_, container)| container.eq_ignore_ascii_case(name))
    });
    Some(addresses).filter(|addresses| !addresses.is_empty())
}

/// Returns the addresses of the task whose container has this default host name: the first 12 hexadecimal digits of the task's ID. An
/// index of these names would cost more, because each change of a task would renew it, and clients seldom ask for them.
fn by_default_hostname(zone: &Zone, network: u32, name: &str) -> Option<Vec<IpAddr>> {
    let digits = Some(name).filter(|name| name.len() == 12)?;
    let wanted = u128::from_str_radix(digits, 16).ok()?;
    let is_wanted = |container: &str| {
        let id = container
            .rsplit('.')
            .next()
            .and_then(|id| u128::from_str_radix(id, 36).ok());
        id.is_some_and(|id| id >> 80 == wanted)
    };
    let all = zone
        .reverse
        .iter()
        .filter(|(_, (n, container))| *n == network && is_wanted(container));
    let addresses: Vec<IpAddr> = all.map(|(address, _)| *address).collect();
    Some(addresses).filter(|addresses| !addresses.is_empty())
}

/// Adds SRV records with equal priority and weight.
fn add_srv<'a>(reply: &mut Message, asked: &Name, targets: impl Iterator<Item = &'a (String, u16)>) {
    let targets: Vec<_> = targets.collect();
    let ttl = if targets.len() > 1 { TTL_LIST } else { TTL };
    for (target, port) in targets {
        if let Ok(target) = Name::from_ascii(format!("{target}.")) {
            let data = RData::SRV(SRV::new(0, 0, *port, target));
            reply.add_answer(Record::from_rdata(asked.clone(), ttl, data));
        }
    }
}

/// The data of an address record.
fn data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

/// The address in a name for reverse lookups: `9.0.0.10.in-addr.arpa` (RFC 1035), or 32 digits under `ip6.arpa` (RFC 3596).
fn reverse(text: &str) -> Option<IpAddr> {
    if let Some(digits) = text.strip_suffix(".ip6.arpa") {
        let mut number = 0;
        let mut count = 0;
        for digit in digits.rsplit('.') {
            count += 1;
            if digit.len() != 1 || count > 32 {
                return None;
            }
            number = number << 4 | u128::from(u8::from_str_radix(digit, 16).ok()?);
        }
        return (count == 32).then(|| Ipv6Addr::from(number).into());
    }
    let mut parts: Vec<&str> = text.strip_suffix(".in-addr.arpa")?.split('.').collect();
    parts.reverse();
    parts.join(".").parse::<Ipv4Addr>().ok().map(IpAddr::V4)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hickory_proto::op::{MessageType, OpCode, Query};

    use super::*;

    fn ask(
        zone: &Zone,
        container: &str,
        name: &str,
        kind: RecordType,
    ) -> Option<(ResponseCode, Vec<String>)> {
        let mut query = Message::new(7, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        match decide(&query, container, zone, 0) {
            Verdict::Forward => None,
            Verdict::Answer(reply) => Some((
                reply.metadata.response_code,
                reply.answers.iter().map(|r| r.data.to_string()).collect(),
            )),
        }
    }

    #[test]
    fn containers_resolve_the_names_of_their_networks() {
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let six = |last: u16| IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0xab, last]);
        let one = |name: &str, port: u16| (name.to_owned(), port);
        let zone = Zone {
            containers: BTreeMap::from([("a".into(), (vec![1, 2], false)), ("b".into(), (vec![3], true))]),
            names: BTreeMap::from([
                ((1, "web".into()), vec![ip(9)]),
                ((1, "tasks.web".into()), vec![ip(2), ip(3)]),
                ((3, "db".into()), vec![]),
                ((2, "dual".into()), vec![ip(4), six(4)]),
                ((2, "tasks.dual".into()), vec![ip(5), six(5), ip(6), six(6)]),
                ((3, "new".into()), vec![six(7)]),
                ((2, "app".into()), vec![ip(21), ip(22)]),
                ((3, "app".into()), vec![ip(22)]),
                ((1, "both".into()), vec![ip(31)]),
                ((2, "both".into()), vec![ip(32)]),
                ((1, "joins".into()), vec![]),
                ((2, "cluster.local".into()), vec![]),
                ((1, "later".into()), vec![ip(34)]),
                ((2, "later".into()), vec![ip(35), six(0x34)]),
                ((2, "joins".into()), vec![ip(33)]),
                ((1, "web.1".into()), vec![ip(2)]),
            ]),
            network_names: BTreeMap::from([(1, "front".into()), (2, "back".into()), (3, "far".into())]),
            overrides: BTreeMap::from([(("a".into(), "app".into()), vec![ip(21)])]),
            reverse: BTreeMap::from([
                (ip(9), (1, "web".into())),
                (six(0x4c), (2, "dual".into())),
                (ip(8), (3, "db.1".into())),
                (ip(2), (1, "web.1.ID1".into())),
                // The ID is 0x4f1e_0000_0001 << 80.
                (ip(3), (1, "web.2.4omde25qfptotfu3aquf3whkw".into())),
            ]),
            srv: BTreeMap::from([
                ((1, "web".into()), vec![one("web.1", 80)]),
                ((1, "_http._tcp.web".into()), vec![one("web", 8080)]),
                (
                    (1, "_http._tcp.tasks.web".into()),
                    vec![one("web.1", 8080), one("web.2", 8080)],
                ),
            ]),
        };
        use RecordType::{A, AAAA, PTR, SRV};
        use ResponseCode::{NXDomain, NoError, Refused, ServFail};
        type Want<'a> = Option<(ResponseCode, &'a [&'a str])>;
        let nibbles = format!("c.4.0.0.b.a.0.0.{}0.0.d.f.ip6.arpa.", "0.".repeat(20));
        let all: &[(&str, &str, RecordType, Want<'_>)] = &[
            ("a", "web.", A, Some((NoError, &["10.0.0.9"]))),
            ("a", "web.", SRV, Some((NoError, &["0 0 80 web.1."]))),
            ("a", "WEB.", A, Some((NoError, &["10.0.0.9"]))),
            ("a", "tasks.web.", A, Some((NoError, &["10.0.0.2", "10.0.0.3"]))),
            ("a", "web.", AAAA, Some((NoError, &[]))),
            ("a", "app.", A, Some((NoError, &["10.0.0.21"]))),
            // The first network with an address answers, unless the name has that of another network.
            ("a", "both.", A, Some((NoError, &["10.0.0.31"]))),
            ("a", "both.back.", A, Some((NoError, &["10.0.0.32"]))),
            (
                "a",
                "tasks.web.FRONT.",
                A,
                Some((NoError, &["10.0.0.2", "10.0.0.3"])),
            ),
            ("a", "both.far.", A, None),
            ("a", "app.back.", A, Some((NoError, &["10.0.0.21"]))),
            ("a", "later.", A, Some((NoError, &["10.0.0.34"]))),
            ("a", "later.", AAAA, Some((NoError, &["fd00::ab:34"]))),
            ("a", "joins.", A, Some((NoError, &["10.0.0.33"]))),
            ("a", "web.1.id1.", A, Some((NoError, &["10.0.0.2"]))),
            ("a", "web.1.id2.", A, None),
            ("a", "4f1e00000001.", A, Some((NoError, &["10.0.0.3"]))),
            ("a", "4f1e00000002.", A, None),
            ("b", "app.", A, Some((NoError, &["10.0.0.22"]))),
            ("a", "9.0.0.10.in-addr.arpa.", PTR, Some((NoError, &["web."]))),
            // An address in another network, and one in no network.
            ("a", "8.0.0.10.in-addr.arpa.", PTR, Some((NXDomain, &[]))),
            ("b", "8.0.0.10.in-addr.arpa.", PTR, Some((NoError, &["db.1."]))),
            ("b", "9.0.0.10.in-addr.arpa.", PTR, Some((NXDomain, &[]))),
            ("b", &nibbles, PTR, Some((NXDomain, &[]))),
            ("a", "7.0.0.10.in-addr.arpa.", PTR, None),
            ("a", "_http._tcp.web.", SRV, Some((NoError, &["0 0 8080 web."]))),
            (
                "a",
                "_http._tcp.tasks.web.",
                SRV,
                Some((NoError, &["0 0 8080 web.1.", "0 0 8080 web.2."])),
            ),
            ("a", "_http._tcp.web.", A, Some((NoError, &[]))),
            ("a", "db.", A, None),
            ("a", "db.svc.cluster.local.", A, Some((NXDomain, &[]))),
            ("a", "mycluster.local.", A, None),
            ("b", "db.", A, Some((NoError, &[]))),
            ("b", "_http._tcp.web.", SRV, Some((NXDomain, &[]))),
            ("nobody", "web.", A, Some((ServFail, &[]))),
            ("a", "dual.", A, Some((NoError, &["10.0.0.4"]))),
            ("a", "dual.", AAAA, Some((NoError, &["fd00::ab:4"]))),
            ("a", "dual.", PTR, Some((NoError, &[]))),
            ("a", "tasks.dual.", A, Some((NoError, &["10.0.0.5", "10.0.0.6"]))),
            (
                "a",
                "tasks.dual.",
                AAAA,
                Some((NoError, &["fd00::ab:5", "fd00::ab:6"])),
            ),
            ("b", "new.", A, Some((NoError, &[]))),
            ("b", "new.", AAAA, Some((NoError, &["fd00::ab:7"]))),
            ("b", "dual.", AAAA, Some((NXDomain, &[]))),
            ("a", &nibbles, PTR, Some((NoError, &["dual."]))),
            ("a", &nibbles.to_uppercase(), PTR, Some((NoError, &["dual."]))),
            // One digit too few, one too many, and a wrong character.
            ("a", &nibbles[2..], PTR, None),
            ("a", &format!("0.{nibbles}"), PTR, None),
            ("a", &nibbles.replace("c.4", "g.4"), PTR, None),
        ];
        for &(container, name, kind, want) in all {
            let got = ask(&zone, container, name, kind);
            let want = want.map(|(code, answers)| (code, answers.iter().map(|a| (*a).to_owned()).collect()));
            assert_eq!(got, want, "{container} asks {kind} {name}");
        }
        // Questions of other classes are refused, and not forwarded.
        for class in [DNSClass::CH, DNSClass::HS, DNSClass::ANY, DNSClass::Unknown(7)] {
            for name in ["web.", "version.bind."] {
                let mut query = Message::new(7, MessageType::Query, OpCode::Query);
                let name = Name::from_ascii(name).unwrap();
                query.add_query(Query::query(name, A).set_query_class(class).clone());
                let Verdict::Answer(reply) = decide(&query, "a", &zone, 0) else {
                    panic!("{class} is not forwarded");
                };
                assert_eq!((reply.metadata.response_code, reply.answers.len()), (Refused, 0));
            }
        }
        // Each answer begins with the next address of the family.
        for (turn, first) in [(0, "fd00::ab:5"), (1, "fd00::ab:6"), (2, "fd00::ab:5")] {
            let mut query = Message::new(7, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii("tasks.dual.").unwrap(), AAAA));
            let Verdict::Answer(reply) = decide(&query, "a", &zone, turn) else {
                panic!("a known name is answered");
            };
            assert_eq!(reply.answers[0].data.to_string(), first, "turn {turn}");
        }
    }
}
