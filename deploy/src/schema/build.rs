//! The keys of `build`.

use super::{Shape, ignored, keys, used};

const CACHE: &str = "ignored: a build uses the build cache of its node";
const ATTESTATION: &str = "ignored: an image has no attestations";
const OF_MOUNT: &str = "ignored: set it in the Dockerfile, at `RUN --mount=type=secret`";

keys!(
    BUILD_SECRET = BuildSecretKeys {
        source: used(Shape::Text),
        target: used(Shape::Text),
        _uid: ignored(Shape::Id, OF_MOUNT),
        _gid: ignored(Shape::Id, OF_MOUNT),
        _mode: ignored(Shape::Mode, OF_MOUNT),
    }
);

// How the image of a service is built.
keys!(
    BUILD = BuildKeys {
        context: used(Shape::Text),
        dockerfile: used(Shape::Text),
        dockerfile_inline: used(Shape::Text),
        args: used(Shape::Pairs(true)),
        target: used(Shape::Text),
        secrets: used(Shape::List(&Shape::Short(
            BUILD_SECRET.source,
            &BUILD_SECRET.shape
        ))),
        ssh: used(Shape::Pairs(true)),
        additional_contexts: used(Shape::Pairs(false)),
        labels: used(Shape::Pairs(false)),
        tags: used(Shape::Texts),
        network: used(Shape::Text),
        extra_hosts: used(Shape::Hosts),
        platforms: used(Shape::Texts),
        no_cache: used(Shape::Bool),
        pull: used(Shape::Bool),
        _cache_from: ignored(Shape::Texts, CACHE),
        _cache_to: ignored(Shape::Texts, CACHE),
        _provenance: ignored(Shape::Or(&["true", "false"], &Shape::Text), ATTESTATION),
        _sbom: ignored(Shape::Or(&["true", "false"], &Shape::Text), ATTESTATION),
        _isolation: ignored(Shape::Text, "ignored: it is an option of Windows"),
        // The conversion refuses these keys, but only for an image that the deploy builds.
        privileged: used(Shape::Bool),
        entitlements: used(Shape::Texts),
        no_cache_filter: used(Shape::TextOrTexts),
        shm_size: used(Shape::Size),
        ulimits: used(Shape::Ulimits),
    }
);
