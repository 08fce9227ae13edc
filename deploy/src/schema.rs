//! The schema of compose files: all known keys, the type of their values, and whether they are used, ignored or
//! refused.
//!
//! The tables have every key of the Compose specification, and rswarm's own. A rule describes Compose's reading. Swarm's
//! reading is the same, but for the keys that `docker stack deploy` drops.

mod build;
mod companion;
mod deploy;
mod entries;
mod objects;
mod route_rules;
mod service;

pub(crate) use build::{BUILD, BUILD_SECRET};
#[cfg(test)]
pub(crate) use companion::CONTAINER_KEYS;
pub(crate) use companion::{COMPANION, is_task_key};
pub(crate) use deploy::{
    AMOUNT, AUTOSCALE, DEPLOY, DEVICE_REQUEST, GENERIC_RESOURCE, LIMITS, ON_DISCONNECT, PLACEMENT,
    PREFERENCE, RESERVATIONS, RESOURCES, RESTART, SCHEDULE, UPDATE,
};
pub(crate) use entries::{
    ATTACHMENT, AUTH, BIND, CONFIG_REF, DEPENDENCY, DEVICE, FILE_REF, LOGIN, MOUNT, NAME, NAME_PORT, PORT,
    PROPAGATION, ROUTE, ROUTE_TLS, SCRATCH, TMPFS, ULIMIT, VOLUME_OPTIONS,
};
pub(crate) use objects::{BACKUP, DATA, EXTERNAL, FILE, INCLUDE, IPAM, NETWORK, POOL, VOLUME};
pub(crate) use route_rules::{CORS, ERROR_PAGE, HEADERS, HSTS, MAINTENANCE, RATE_LIMIT, TASK_TLS};
pub(crate) use service::{
    CHECK, DISK_BYTES, DISK_OPERATIONS, DISK_WEIGHT, DISKS, ENV_FILE, EXTENDS, GRPC, HOOK, HTTP, HTTP_HEADER,
    LOGGING, SERVICE, STORAGE,
};

/// Declares a mapping as a constant with one field for each key. Its field `shape` describes the whole mapping.
///
/// `keys!(PORT = PortKeys { target: used(Shape::Text) })` declares the struct `PortKeys` and its only value, `PORT`. Code looks the key
/// up as `PORT.target`. So a misspelt key does not compile, and the compiler warns of a key that is never read.
///
/// A field that no code names begins with `_`, which silences that warning. Neither this `_` nor the `r#` of `r#type` is a part of the key.
macro_rules! keys {
    ($mapping:ident = $type:ident { $($key:ident: $rule:expr),* $(,)? }) => {
        pub(crate) struct $type {
            pub shape: Shape,
            $(pub $key: $crate::schema::KeyRef,)*
        }

        pub(crate) const $mapping: $type = $type {
            shape: Shape::Object(&[$(&$rule.named(stringify!($key))),*]),
            $($key: &$rule.named(stringify!($key)),)*
        };
    };
}
use keys;

/// Among the words of [`Shape::Only`], this one stands for every text that begins with `service:`.
pub(crate) const ANY_SERVICE: &str = "service:NAME";

/// The type of a value.
#[derive(Debug)]
pub(crate) enum Shape {
    /// A text. Numbers keep their written form.
    Text,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A boolean; `yes`, `no`, `on` and `off` are allowed as well.
    Bool,
    /// A whole number within these bounds.
    Int(i64, i64),
    /// The number of a user or group. Its long form is a text, as Docker wants it.
    Id,
    /// A number from 0 to 1.
    Share,
    /// A Go duration.
    Duration,
    /// Bytes, such as `64m`.
    Size,
    /// A number of CPUs.
    Cpus,
    /// Per cent, such as `60` or `60%`.
    Percent,
    /// Permission bits, octal.
    Mode,
    /// `no`, `always`, `unless-stopped`, `on-failure[:n]`.
    Restart,
    /// A mapping with known keys.
    Object(&'static [KeyRef]),
    /// A mapping from names to one shape.
    Named(&'static Shape),
    /// A list of one shape.
    List(&'static Shape),
    /// One value of a shape, or a list of them.
    OneOrList(&'static Shape),
    /// A mapping, or a text that stands for the mapping with only this key.
    Short(KeyRef, &'static Shape),
    /// One of these words, or a value of the shape.
    Or(&'static [&'static str], &'static Shape),
    /// A value of which only these words are supported, and the way out for all others. An empty text means no value.
    Only(&'static [&'static str], &'static str),
    /// Further containers of a task.
    Companions,
    /// Devices in short or long form.
    Devices,
    /// A list of texts.
    Texts,
    /// One text or a list of them.
    TextOrTexts,
    /// A list, or a text that is split like in a shell.
    Command,
    /// A list, or a text that a shell runs.
    Test,
    /// A mapping or a list of `KEY=VALUE`. With `true` a key may have no value.
    Pairs(bool),
    /// `host:address`, as a list or a mapping.
    Hosts,
    /// Ports in short or long form.
    Ports,
    /// Mounts in short or long form.
    Mounts,
    /// Configs of a service in short or long form.
    Configs,
    /// Networks of a service in short or long form.
    Networks,
    /// Process limits in short or long form.
    Ulimits,
    /// `true`, or a mapping with a name.
    External,
    /// `keep`, or a mapping with `stop_after`.
    OnDisconnect,
    /// `PORT[/PATH]`, or a mapping.
    Http,
    /// An HTTP status, or a range of them.
    Statuses,
    /// A text as in cron(8), or a mapping that contains it.
    Schedule,
    /// A list of service names, or a mapping from names to conditions.
    DependsOn,
    /// Routes as `HOST[/PATH]` or in long form.
    Routes,
    /// The definition of a login: basic or forward.
    Login,
    /// `auto`, `off`, `passthrough`, or a mapping with a secret.
    RouteTls,
    /// `true`, `false`, or a mapping of this shape, which also means `true`.
    Switch(&'static Shape),
    /// One origin, a list of them, or a mapping.
    Cors,
    /// A rate such as `100/s`, or a mapping.
    RateLimit,
    /// HTTP statuses and ranges, separated by commas.
    StatusList,
    /// An IP address or a subnet.
    Subnet,
}

impl Shape {
    /// The keys of a [`Shape::Object`]; empty for other shapes.
    pub(crate) fn keys(&self) -> &'static [KeyRef] {
        if let Self::Object(keys) = self { keys } else { &[] }
    }
}

/// A key as tables and readers refer to it, such as `SERVICE.image`.
pub(crate) type KeyRef = &'static SchemaKey;

/// One key of a mapping.
#[derive(Debug)]
pub(crate) struct SchemaKey {
    pub(crate) name: &'static str,
    pub(crate) rule: KeyRule,
    pub(crate) swarm: SwarmRule,
}

impl AsRef<str> for SchemaKey {
    fn as_ref(&self) -> &str {
        self.name
    }
}

/// The treatment of a key.
#[derive(Debug)]
pub(crate) enum KeyRule {
    Used(Shape),
    /// The value is checked, but a cluster has no use for it, for this reason. There is no warning.
    Unneeded(
        Shape,
        #[cfg_attr(not(test), expect(dead_code, reason = "the reference shows it"))] &'static str,
    ),
    /// The value is checked, and dropped with this warning. The application cannot tell the difference.
    Ignored(Shape, &'static str),
    Refused(&'static str),
}

/// How Swarm's reading differs from the rule of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SwarmRule {
    Same,
    /// The key is dropped with this warning.
    Dropped(&'static str),
    /// The key is dropped as in Docker, unless its mapping has this key, which Docker does not know.
    OnlyWith(&'static str),
    /// A value with problems is dropped with warnings, because `docker stack deploy` never reads it.
    Lenient,
}

/// A key before [`keys!`] has given it its name.
struct UnnamedKey {
    rule: KeyRule,
    swarm: SwarmRule,
}

const fn key(rule: KeyRule) -> UnnamedKey {
    UnnamedKey {
        rule,
        swarm: SwarmRule::Same,
    }
}

const fn used(shape: Shape) -> UnnamedKey {
    key(KeyRule::Used(shape))
}

const fn unneeded(shape: Shape, why: &'static str) -> UnnamedKey {
    key(KeyRule::Unneeded(shape, why))
}

const fn ignored(shape: Shape, why: &'static str) -> UnnamedKey {
    key(KeyRule::Ignored(shape, why)).in_swarm(SwarmRule::Dropped(why))
}

const fn refused(why: &'static str) -> UnnamedKey {
    key(KeyRule::Refused(why))
}

/// A key that has its effect only in Compose's reading.
const fn of_compose(shape: Shape) -> UnnamedKey {
    used(shape).in_swarm(SwarmRule::Dropped(NEEDS_UP))
}

impl UnnamedKey {
    /// Names the key after its field, without a leading `_` or `r#`.
    const fn named(self, field: &'static str) -> SchemaKey {
        let prefix = match field.as_bytes() {
            [b'_', ..] => 1,
            [b'r', b'#', ..] => 2,
            _ => 0,
        };
        SchemaKey {
            name: field.split_at(prefix).1,
            rule: self.rule,
            swarm: self.swarm,
        }
    }

    const fn in_swarm(self, swarm: SwarmRule) -> Self {
        Self { swarm, ..self }
    }

    /// Swarm's reading drops the key, and Compose's reading cannot give it its effect either.
    const fn dropped_by_swarm(self) -> Self {
        self.in_swarm(SwarmRule::Dropped(SWARM))
    }
}

/// The warning of Swarm's reading for a key that has its effect in Compose's reading.
pub(crate) const NEEDS_UP: &str = "ignored, as in Docker's stacks: `rswarm up` gives it its effect";
const SWARM: &str = "ignored: containers of services do not support it";
const OTHER_SYSTEMS: &str = "ignored: it has an effect only on other systems";
const NO_MAC: &str = "is not supported, because each task gets a MAC address of its own: remove it, or use `rswarm run --mac-address`";
const NO_MODELS: &str =
    "is not supported: run the model server as a service, and give its address in a variable";
/// Why the gateway of a network cannot be chosen.
pub const NO_GATEWAY: &str = "ignored: containers have a route of their own";
/// Why no part of a subnet can be reserved.
pub const WHOLE_SUBNET: &str = "ignored: the whole subnet is used";
/// Why address drivers are ignored.
pub const OWN_ADDRESSES: &str = "ignored: the cluster hands out addresses";
const U32: i64 = 0xffff_ffff;
