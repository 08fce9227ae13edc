//! The keys at the top level of a file, and those of networks, volumes, secrets and configs.

use model::spec::STANDBY_COPIES_MAX;

use super::service::SERVICE;
use super::{
    NO_GATEWAY, NO_MODELS, OWN_ADDRESSES, Shape, SwarmRule, WHOLE_SUBNET, ignored, keys, refused, unneeded,
    used,
};

// The whole file.
keys!(
    FILE = FileKeys {
        // All versions of the format are read alike.
        _version: used(Shape::Text),
        name: used(Shape::Text).in_swarm(SwarmRule::Dropped(
            "ignored: the command sets the name of the stack; `rswarm up` takes it from the file",
        )),
        rules: used(Shape::Word(&["kubernetes"])),
        include: used(Shape::List(&Shape::Short(INCLUDE.path, &INCLUDE.shape))),
        services: used(Shape::Named(&SERVICE.shape)),
        networks: used(Shape::Named(&NETWORK.shape)),
        volumes: used(Shape::Named(&VOLUME.shape)),
        secrets: used(Shape::Named(&DATA.shape)),
        configs: used(Shape::Named(&CONFIG)),
        _models: refused(NO_MODELS),
    }
);

keys!(
    INCLUDE = IncludeKeys {
        path: used(Shape::TextOrTexts),
        project_directory: used(Shape::Text),
        env_file: used(Shape::TextOrTexts),
    }
);

keys!(
    NETWORK = NetworkKeys {
        name: used(Shape::Text),
        external: used(Shape::External),
        driver: used(Shape::Text),
        driver_opts: used(Shape::Pairs(false)),
        internal: used(Shape::Bool),
        attachable: used(Shape::Bool),
        labels: used(Shape::Pairs(false)),
        ipam: used(IPAM.shape),
        enable_ipv6: used(Shape::Bool),
        _enable_ipv4: unneeded(
            Shape::Only(&["true"], "every network has IPv4 addresses: remove the key"),
            "every network has IPv4 addresses",
        ),
    }
);

keys!(
    IPAM = IpamKeys {
        _driver: unneeded(
            Shape::Only(&["default"], "the cluster hands out addresses: remove the key"),
            "the cluster hands out addresses",
        )
        .in_swarm(SwarmRule::Dropped(OWN_ADDRESSES)),
        _options: ignored(Shape::Pairs(false), OWN_ADDRESSES),
        config: used(Shape::List(&POOL.shape)),
    }
);

keys!(
    POOL = PoolKeys {
        subnet: used(Shape::Text),
        _gateway: ignored(Shape::Text, NO_GATEWAY),
        ip_range: used(Shape::Text).in_swarm(SwarmRule::Dropped(WHOLE_SUBNET)),
        _aux_addresses: ignored(Shape::Pairs(false), WHOLE_SUBNET),
    }
);

keys!(
    VOLUME = VolumeKeys {
        name: used(Shape::Text),
        external: used(Shape::External),
        scope: used(Shape::Text),
        size: used(Shape::Size),
        max_pause: used(Shape::Duration),
        standby: used(STANDBY.shape),
        backup: used(BACKUP.shape),
        _backing: refused(
            "is not supported, because a volume is always a folder: remove the key, and raise max_pause if snapshots need more time",
        ),
        driver: used(Shape::Text),
        driver_opts: used(Shape::Pairs(false)),
        labels: used(Shape::Pairs(false)),
    }
);

// The model gets the keys below `standby` and `backup` as they are, and refuses unknown ones.
keys!(
    STANDBY = StandbyKeys {
        _copies: used(Shape::Int(0, STANDBY_COPIES_MAX as i64)),
        _interval: used(Shape::Duration),
        _failover: used(Shape::Word(&["manual", "auto"])),
        _max_loss: used(Shape::Duration),
        _verify: used(Shape::Duration),
    }
);

const KEPT: Shape = Shape::Int(0, u16::MAX as i64);

keys!(
    BACKUP = BackupKeys {
        _to: used(Shape::Text),
        secret: used(Shape::Text),
        _schedule: used(Shape::Text),
        _verify: used(Shape::Text),
        _timezone: used(Shape::Text),
        _keep: used(KEEP.shape),
    }
);

keys!(
    KEEP = KeepKeys {
        _last: used(KEPT),
        _hourly: used(KEPT),
        _daily: used(KEPT),
        _weekly: used(KEPT),
        _monthly: used(KEPT),
        _yearly: used(KEPT),
    }
);

// A secret or a config.
keys!(
    DATA = DataKeys {
        name: used(Shape::Text),
        external: used(Shape::External),
        file: used(Shape::Text),
        environment: used(Shape::Text),
        content: used(Shape::Text),
        content_base64: used(Shape::Text),
        generated: used(Shape::Bool),
        labels: used(Shape::Pairs(false)),
        driver: used(Shape::Text),
        driver_opts: used(Shape::Pairs(false)),
        template_driver: used(Shape::Word(&["golang"])),
    }
);

/// Unlike a secret, a config has no driver and is never generated.
const CONFIG: Shape = Shape::Object(&[
    DATA.name,
    DATA.external,
    DATA.file,
    DATA.environment,
    DATA.content,
    DATA.content_base64,
    DATA.labels,
    DATA.template_driver,
]);

keys!(
    EXTERNAL = ExternalKeys {
        name: used(Shape::Text),
    }
);
