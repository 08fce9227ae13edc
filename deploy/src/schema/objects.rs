//! The keys at the top level of a file, and those of networks, volumes, secrets and configs.

use model::spec::STANDBY_COPIES_MAX;

use super::service::SERVICE;
use super::{
    NO_GATEWAY, NO_MODELS, OWN_ADDRESSES, Shape, SwarmRule, WHOLE_SUBNET, ignored, refused, unneeded, used,
};

/// The whole file.
pub(crate) const FILE: Shape = Shape::Object(&[
    used("version", Shape::Text),
    used("name", Shape::Text).in_swarm(SwarmRule::Dropped(
        "ignored: the command sets the name of the stack; `rswarm up` takes it from the file",
    )),
    used("rules", Shape::Word(&["kubernetes"])),
    used("include", Shape::List(&Shape::Short("path", &INCLUDE))),
    used("services", Shape::Named(&SERVICE)),
    used("networks", Shape::Named(&NETWORK)),
    used("volumes", Shape::Named(&VOLUME)),
    used("secrets", Shape::Named(&SECRET)),
    used("configs", Shape::Named(&CONFIG)),
    refused("models", NO_MODELS),
]);

const INCLUDE: Shape = Shape::Object(&[
    used("path", Shape::TextOrTexts),
    used("project_directory", Shape::Text),
    used("env_file", Shape::TextOrTexts),
]);

const NETWORK: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("driver", Shape::Text),
    used("driver_opts", Shape::Pairs(false)),
    used("internal", Shape::Bool),
    used("attachable", Shape::Bool),
    used("labels", Shape::Pairs(false)),
    used(
        "ipam",
        Shape::Object(&[
            unneeded(
                "driver",
                Shape::Only(&["default"], "the cluster hands out addresses: remove the key"),
                "the cluster hands out addresses",
            )
            .in_swarm(SwarmRule::Dropped(OWN_ADDRESSES)),
            ignored("options", Shape::Pairs(false), OWN_ADDRESSES),
            used(
                "config",
                Shape::List(&Shape::Object(&[
                    used("subnet", Shape::Text),
                    ignored("gateway", Shape::Text, NO_GATEWAY),
                    ignored("ip_range", Shape::Text, WHOLE_SUBNET),
                    ignored("aux_addresses", Shape::Pairs(false), WHOLE_SUBNET),
                ])),
            ),
        ]),
    ),
    used("enable_ipv6", Shape::Bool),
    unneeded(
        "enable_ipv4",
        Shape::Only(&["true"], "every network has IPv4 addresses: remove the key"),
        "every network has IPv4 addresses",
    ),
]);

const VOLUME: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("scope", Shape::Text),
    used("size", Shape::Size),
    used("max_pause", Shape::Duration),
    used("standby", STANDBY),
    used("backup", BACKUP),
    refused(
        "backing",
        "is not supported, because a volume is always a folder: remove the key, and raise max_pause if snapshots need more time",
    ),
    used("driver", Shape::Text),
    used("driver_opts", Shape::Pairs(false)),
    used("labels", Shape::Pairs(false)),
]);

const STANDBY: Shape = Shape::Object(&[
    used("copies", Shape::Int(0, STANDBY_COPIES_MAX as i64)),
    used("interval", Shape::Duration),
    used("failover", Shape::Word(&["manual", "auto"])),
    used("max_loss", Shape::Duration),
    used("verify", Shape::Duration),
]);

const KEPT: Shape = Shape::Int(0, u16::MAX as i64);

const BACKUP: Shape = Shape::Object(&[
    used("to", Shape::Text),
    used("secret", Shape::Text),
    used("schedule", Shape::Text),
    used("verify", Shape::Text),
    used("timezone", Shape::Text),
    used(
        "keep",
        Shape::Object(&[
            used("last", KEPT),
            used("hourly", KEPT),
            used("daily", KEPT),
            used("weekly", KEPT),
            used("monthly", KEPT),
            used("yearly", KEPT),
        ]),
    ),
]);

const SECRET: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("file", Shape::Text),
    used("environment", Shape::Text),
    used("content", Shape::Text),
    used("content_base64", Shape::Text),
    used("generated", Shape::Bool),
    used("labels", Shape::Pairs(false)),
    used("driver", Shape::Text),
    used("driver_opts", Shape::Pairs(false)),
    used("template_driver", Shape::Word(&["golang"])),
]);

const CONFIG: Shape = Shape::Object(&[
    used("name", Shape::Text),
    used("external", Shape::External),
    used("file", Shape::Text),
    used("environment", Shape::Text),
    used("content", Shape::Text),
    used("content_base64", Shape::Text),
    used("labels", Shape::Pairs(false)),
    used("template_driver", Shape::Word(&["golang"])),
]);

pub(crate) const EXTERNAL: Shape = Shape::Object(&[used("name", Shape::Text)]);
