//! The long forms of the entries in the lists of a service: ports, mounts, networks, dependencies and others.

use super::route_rules::{ERROR_PAGE, HEADERS, HSTS, MAINTENANCE, TASK_TLS};
use super::{NO_MAC, OTHER_SYSTEMS, Shape, U32, ignored, of_compose, refused, used};

pub(crate) const DEPENDENCY: Shape = Shape::Object(&[
    used(
        "condition",
        Shape::Word(&[
            "service_started",
            "service_healthy",
            "service_completed_successfully",
        ]),
    ),
    used("required", Shape::Bool),
    used("restart", Shape::Bool),
]);

pub(crate) const PORT: Shape = Shape::Object(&[
    used("target", Shape::Int(1, 65_535)),
    used("published", Shape::Int(0, 65_535)),
    used("protocol", Shape::Word(&["tcp", "udp", "sctp"])),
    used("mode", Shape::Word(&["ingress", "host"])),
    used("name", Shape::Text),
    used("host_ip", Shape::Text),
    used("proxy_protocol", Shape::Word(&["v2"])),
    ignored(
        "app_protocol",
        Shape::Text,
        "ignored: ports are balanced by connection",
    ),
]);

pub(crate) const MOUNT: Shape = Shape::Object(&[
    used(
        "type",
        Shape::Word(&["volume", "bind", "tmpfs", "scratch", "npipe", "cluster", "image"]),
    ),
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("read_only", Shape::Bool),
    ignored("consistency", Shape::Text, OTHER_SYSTEMS),
    used(
        "bind",
        Shape::Object(&[
            used("propagation", Shape::Word(PROPAGATION)),
            used("create_host_path", Shape::Bool),
            ignored(
                "selinux",
                Shape::Word(&["z", "Z"]),
                "ignored: containers have no labels of SELinux",
            ),
            of_compose(
                "recursive",
                Shape::Only(
                    &["enabled", "disabled", "readonly"],
                    "a read-only mount is read-only throughout: mount the writable part by itself",
                ),
            ),
        ]),
    ),
    used(
        "volume",
        Shape::Object(&[
            used("nocopy", Shape::Bool),
            used("subpath", Shape::Text),
            used("labels", Shape::Pairs(false)),
        ]),
    ),
    used(
        "tmpfs",
        Shape::Object(&[used("size", Shape::Size), used("mode", Shape::Mode)]),
    ),
    used(
        "scratch",
        Shape::Object(&[
            used("memory", Shape::Bool),
            used("size", Shape::Size),
            used("subpath", Shape::Text),
        ]),
    ),
    refused(
        "image",
        "is not supported: copy the files into the image of the service",
    ),
]);

pub(crate) const PROPAGATION: &[&str] = &["rprivate", "private", "rshared", "shared", "rslave", "slave"];

pub(crate) const FILE_REF: Shape = Shape::Object(&[
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("uid", Shape::Id),
    used("gid", Shape::Id),
    used("mode", Shape::Mode),
]);

pub(super) const SECRET_REF: Shape = Shape::Object(&[
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("uid", Shape::Id),
    used("gid", Shape::Id),
    used("mode", Shape::Mode),
    used("variable", Shape::Text),
]);

pub(crate) const ATTACHMENT: Shape = Shape::Object(&[
    used("aliases", Shape::Texts),
    used("ipv4_address", Shape::Text),
    used("ipv6_address", Shape::Text),
    of_compose("priority", RANK),
    of_compose("gw_priority", RANK),
    refused(
        "link_local_ips",
        "is not supported: give the service an ipv4_address instead",
    )
    .dropped_by_swarm(),
    refused("mac_address", NO_MAC).dropped_by_swarm(),
    refused(
        "driver_opts",
        "is not supported: remove it; kernel settings belong into sysctls",
    )
    .dropped_by_swarm(),
    refused(
        "interface_name",
        "is not supported: remove it, and order the networks with priority",
    )
    .dropped_by_swarm(),
]);

const RANK: Shape = Shape::Int(-U32, U32);

pub(crate) const DEVICE: Shape = Shape::Object(&[
    used("source", Shape::Text),
    used("target", Shape::Text),
    used("permissions", Shape::Text),
]);

pub(crate) const ULIMIT: Shape = Shape::Object(&[
    used("soft", Shape::Int(-1, i64::MAX)),
    used("hard", Shape::Int(-1, i64::MAX)),
]);

pub(crate) const ROUTE: Shape = Shape::Object(&[
    used("host", Shape::Text),
    used("path", Shape::Text),
    used("port", Shape::Int(1, 65_535)),
    used("protocol", Shape::Word(&["http1", "http2", "https", "tcp"])),
    used("strip_path", Shape::Bool),
    used("sticky", Shape::Bool),
    used("redirect_to", Shape::Text),
    used("timeout", Shape::Duration),
    used("allow", Shape::OneOrList(&Shape::Subnet)),
    used(
        "auth",
        Shape::Object(&[
            used("basic", Shape::Text),
            used("forward", Shape::Text),
            used("headers", Shape::Texts),
            used("use", Shape::Text),
        ]),
    ),
    used("tls", Shape::RouteTls),
    used("exact", Shape::Bool),
    used("task_tls", Shape::Switch(&TASK_TLS)),
    used("headers", HEADERS),
    used("hsts", Shape::Switch(&HSTS)),
    used("cors", Shape::Cors),
    used("compress", Shape::Bool),
    used("error_pages", Shape::List(&ERROR_PAGE)),
    used("maintenance", Shape::Switch(&MAINTENANCE)),
    used("rate_limit", Shape::RateLimit),
    used("max_body", Shape::Size),
    used("raw_path", Shape::Bool),
    used("add_prefix", Shape::Text),
]);

pub(crate) const LOGIN: Shape = Shape::Object(&[
    used("basic", Shape::Text),
    used("forward", Shape::Text),
    used("headers", Shape::Texts),
]);

pub(crate) const ROUTE_TLS: Shape = Shape::Object(&[used("secret", Shape::Text)]);

pub(super) const NAME: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("mode", Shape::Word(&["virtual", "ready", "all"])),
    used("task_names", Shape::Bool),
    used("slot", Shape::Int(1, U32)),
    used("own_address", Shape::Bool),
    used(
        "ports",
        Shape::List(&Shape::Object(&[
            used("name", Shape::Text),
            used("port", Shape::Int(1, 65_535)),
            used("target", Shape::Int(1, 65_535)),
            used("protocol", Shape::Word(&["tcp", "udp"])),
        ])),
    ),
]);
