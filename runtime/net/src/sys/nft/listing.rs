//! Prints the tables of a batch as `nft list ruleset` would show them, so that people can review the rules as text.

mod rule;

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{
    Batch, HEADER, NFTA_CHAIN_HOOK, NFTA_CHAIN_NAME, NFTA_CHAIN_POLICY, NFTA_CHAIN_TYPE, NFTA_HOOK_HOOKNUM,
    NFTA_HOOK_PRIORITY, NFTA_RULE_CHAIN, NFTA_RULE_USERDATA, NFTA_SET_DATA_LEN, NFTA_SET_FLAGS,
    NFTA_SET_KEY_LEN, NFTA_SET_NAME, text_of,
};
use crate::overlay_path::OverlayPath;
use crate::sys::netlink::{APPEND, MESSAGE_HEADER, find};
use rule::Rule;

/// The type of a value. It decides how constants are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Type {
    Address,
    Protocol,
    Port,
    Mark,
    InterfaceName,
    InterfaceIndex,
    ConnectionState,
    Direction,
    AddressClass,
    Number,
    Bytes,
}

/// A set or a map.
struct Set {
    name: String,
    has_ranges: bool,
    key_bytes: u32,
    value_bytes: Option<u32>,
    /// The types of the parts of a key and of a value. The kernel is not told them, so they come from the rules that use the set.
    key: Vec<Type>,
    value: Vec<Type>,
}

/// A chain with the text of its rules.
struct Chain {
    name: String,
    /// Its place on the path of packets, if it is a base chain of this batch.
    hook: Option<String>,
    rules: Vec<String>,
}

impl Batch {
    /// The table with its sets, its chains and their rules.
    pub(crate) fn listing(&self) -> String {
        let family = match i32::from(self.family) {
            libc::NFPROTO_INET => "inet",
            libc::NFPROTO_IPV4 => "ip",
            libc::NFPROTO_IPV6 => "ip6",
            other => panic!("the listing has no name for the family {other}"),
        };
        let (mut sets, mut chains) = (Vec::new(), Vec::<Chain>::new());
        let mut rules = self.rules.iter();
        for message in &self.messages {
            let number = |at: usize| u16::from_ne_bytes([message.bytes[at], message.bytes[at + 1]]);
            let (kind, flags) = (number(4), number(6));
            let all = &message.bytes[MESSAGE_HEADER + HEADER..];
            match i32::from(kind & 0xff) {
                libc::NFT_MSG_NEWTABLE => {}
                libc::NFT_MSG_NEWSET => sets.push(Set::read(all)),
                libc::NFT_MSG_NEWCHAIN => chains.push(Chain {
                    name: text(all, NFTA_CHAIN_NAME),
                    hook: find(all, NFTA_CHAIN_HOOK).map(|hook| hook_line(all, &hook)),
                    rules: Vec::new(),
                }),
                libc::NFT_MSG_NEWRULE => {
                    let expressions = rules.next().expect("each rule has its expressions");
                    let mut rule = Rule::new(family, &mut sets).print(expressions);
                    if let Some(data) =
                        find(all, NFTA_RULE_USERDATA).filter(|data| *data != super::ORIGINAL_MARK)
                    {
                        // The text stands between its type, its length and a NUL.
                        let comment = String::from_utf8_lossy(text_of(&data[2..])).into_owned();
                        rule = format!("{rule} comment \"{comment}\"");
                    }
                    let name = text(all, NFTA_RULE_CHAIN);
                    let known = chains.iter().position(|chain| chain.name == name);
                    let chain = known.unwrap_or_else(|| {
                        chains.push(Chain {
                            name,
                            hook: None,
                            rules: Vec::new(),
                        });
                        chains.len() - 1
                    });
                    let rules = &mut chains[chain].rules;
                    let at = if flags & APPEND == 0 { 0 } else { rules.len() };
                    rules.insert(at, rule);
                }
                other => panic!("the listing does not know messages of type {other}"),
            }
        }
        let sets = sets.iter().map(|set| set.print(family));
        let blocks: Vec<String> = sets.chain(chains.iter().map(Chain::print)).collect();
        format!("table {family} {} {{\n{}}}\n", self.table, blocks.join("\n"))
    }
}

fn text(all: &[u8], attribute: u16) -> String {
    let value = find(all, attribute).expect("the message has this text");
    String::from_utf8_lossy(text_of(&value)).into_owned()
}

fn number(all: &[u8], attribute: u16) -> Option<u32> {
    Some(u32::from_be_bytes(find(all, attribute)?.try_into().ok()?))
}

/// The line of a base chain that describes its hook.
fn hook_line(all: &[u8], hook: &[u8]) -> String {
    let signed = |attribute| number(hook, attribute).map(u32::cast_signed);
    let at = match signed(NFTA_HOOK_HOOKNUM) {
        Some(libc::NF_INET_PRE_ROUTING) => "prerouting",
        Some(libc::NF_INET_LOCAL_IN) => "input",
        Some(libc::NF_INET_FORWARD) => "forward",
        Some(libc::NF_INET_LOCAL_OUT) => "output",
        Some(libc::NF_INET_POST_ROUTING) => "postrouting",
        other => panic!("the listing has no name for the hook {other:?}"),
    };
    let priority = match (signed(NFTA_HOOK_PRIORITY).expect("a priority"), at) {
        (libc::NF_IP_PRI_RAW, _) => "raw".into(),
        (libc::NF_IP_PRI_MANGLE, _) => "mangle".into(),
        (libc::NF_IP_PRI_NAT_DST, "prerouting") => "dstnat".into(),
        (libc::NF_IP_PRI_FILTER, _) => "filter".into(),
        (libc::NF_IP_PRI_NAT_SRC, "postrouting") => "srcnat".into(),
        (other, _) => other.to_string(),
    };
    let policy = match number(all, NFTA_CHAIN_POLICY).map(u32::cast_signed) {
        Some(libc::NF_ACCEPT) => "accept",
        Some(libc::NF_DROP) => "drop",
        other => panic!("the listing has no name for the policy {other:?}"),
    };
    let kind = text(all, NFTA_CHAIN_TYPE);
    format!("type {kind} hook {at} priority {priority}; policy {policy};")
}

impl Chain {
    fn print(&self) -> String {
        let lines = self.hook.iter().chain(&self.rules);
        let lines: String = lines.map(|line| format!("\t\t{line}\n")).collect();
        format!("\tchain {} {{\n{lines}\t}}\n", self.name)
    }
}

impl Set {
    fn read(all: &[u8]) -> Self {
        let flags = number(all, NFTA_SET_FLAGS).map_or(0, u32::cast_signed);
        Self {
            name: text(all, NFTA_SET_NAME),
            has_ranges: flags & libc::NFT_SET_INTERVAL != 0,
            key_bytes: number(all, NFTA_SET_KEY_LEN).expect("the length of a key"),
            value_bytes: number(all, NFTA_SET_DATA_LEN),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    fn print(&self, family: &str) -> String {
        assert!(!self.key.is_empty(), "no rule uses the set {}", self.name);
        let names = |types: &[Type]| -> String {
            let names: Vec<&str> = types.iter().map(|of| of.name(family)).collect();
            names.join(" . ")
        };
        let (kind, value) = match self.value_bytes {
            None => ("set", String::new()),
            // Rules use such a value only as a part of another key.
            Some(_) if self.value.is_empty() => ("map", format!(" : {}", Type::Number.name(family))),
            Some(_) => ("map", format!(" : {}", names(&self.value))),
        };
        let flags = if self.has_ranges {
            "\t\tflags interval\n"
        } else {
            ""
        };
        let key = names(&self.key);
        format!("\t{kind} {} {{\n\t\ttype {key}{value}\n{flags}\t}}\n", self.name)
    }
}

impl Type {
    /// The name in the declaration of a set.
    fn name(self, family: &str) -> &'static str {
        match self {
            Self::Address if family == "ip" => "ipv4_addr",
            Self::Address => "ipv6_addr",
            Self::Protocol => "inet_proto",
            Self::Port => "inet_service",
            Self::Mark => "mark",
            Self::InterfaceName => "ifname",
            Self::InterfaceIndex => "iface_index",
            Self::ConnectionState => "ct_state",
            Self::Direction => "ct_dir",
            Self::AddressClass => "fib_addrtype",
            Self::Number | Self::Bytes => "integer",
        }
    }

    /// A constant of the type.
    fn show(self, bytes: &[u8]) -> String {
        let first = bytes.first().copied().unwrap_or_default();
        let word = || u32::from_ne_bytes(bytes.try_into().expect("4 bytes"));
        match self {
            Self::Address => match <[u8; 4]>::try_from(bytes) {
                Ok(address) => Ipv4Addr::from(address).to_string(),
                Err(_) => {
                    let mut address = bytes.to_vec();
                    // Another value may have replaced the end.
                    address.resize(16, 0);
                    Ipv6Addr::from(<[u8; 16]>::try_from(address).expect("16 bytes")).to_string()
                }
            },
            Self::Protocol => match i32::from(first) {
                libc::IPPROTO_ICMP => "icmp".into(),
                libc::IPPROTO_TCP => "tcp".into(),
                libc::IPPROTO_UDP => "udp".into(),
                other => other.to_string(),
            },
            Self::Port => u16::from_be_bytes([first, bytes[1]]).to_string(),
            Self::Mark => format!("{:#010x}", word()),
            Self::InterfaceName => {
                let name = String::from_utf8_lossy(bytes);
                match name.split_once('\0') {
                    Some((name, _)) => format!("\"{name}\""),
                    None => format!("\"{name}*\""),
                }
            }
            Self::InterfaceIndex => {
                let path = OverlayPath::ALL.into_iter().find(|path| path.index() == word());
                path.map_or_else(|| word().to_string(), |path| format!("\"{}\"", path.device()))
            }
            Self::Direction => ["original", "reply"][usize::from(first)].into(),
            Self::AddressClass if word() == u32::from(libc::RTN_LOCAL) => "local".into(),
            Self::AddressClass | Self::ConnectionState | Self::Number => word().to_string(),
            Self::Bytes => format!("0x{}", hex::encode(bytes)),
        }
    }
}
