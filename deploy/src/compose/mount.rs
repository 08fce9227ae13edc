//! The mounts of a service: its key `volumes`.

use model::Bytes;
use model::spec::Labels;

use super::lookup::{flag, octal, pairs, parsed, text};
use crate::node::{Position, YamlNode, YamlValue};

/// An entry of `volumes`.
#[derive(Debug)]
pub(crate) struct ComposeMount {
    pub at: Position,
    /// Key of a volume or path on the node; empty: an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub kind: ComposeMountKind,
}

/// The `type` of a mount, with the options of this type.
#[derive(Debug)]
pub(crate) enum ComposeMountKind {
    Volume(ComposeVolumeOptions),
    Bind {
        /// One of the words of the schema; empty: the default.
        propagation: String,
        create_host_path: Option<bool>,
        /// Whether the container does not see other mounts below the source.
        non_recursive: bool,
    },
    Tmpfs {
        size: Option<Bytes>,
        /// Permission bits.
        mode: Option<u32>,
    },
    Scratch {
        memory: bool,
        size: Bytes,
        subpath: String,
    },
}

/// The key `volume` of a mount.
#[derive(Debug)]
pub(crate) struct ComposeVolumeOptions {
    pub nocopy: bool,
    pub subpath: String,
    pub labels: Labels,
}

impl ComposeMount {
    pub(super) fn read(node: &YamlNode) -> Self {
        Self {
            at: node.at,
            source: text(node, "source"),
            target: text(node, "target"),
            read_only: flag(node, "read_only"),
            kind: ComposeMountKind::read(node),
        }
    }
}

impl ComposeMountKind {
    fn read(node: &YamlNode) -> Self {
        let kind = text(node, "type");
        let none = YamlNode::new(node.at, YamlValue::Null);
        // The options of each type have the name of the type as key.
        let options = node.get(&kind).unwrap_or(&none);
        match kind.as_str() {
            "bind" => Self::Bind {
                propagation: text(options, "propagation"),
                create_host_path: parsed(options, "create_host_path"),
                non_recursive: text(options, "recursive") == "disabled",
            },
            "tmpfs" => Self::Tmpfs {
                size: parsed(options, "size"),
                mode: octal(options, "mode"),
            },
            "scratch" => Self::Scratch {
                memory: flag(options, "memory"),
                size: parsed(options, "size").unwrap_or_default(),
                subpath: text(options, "subpath"),
            },
            _ => Self::Volume(ComposeVolumeOptions {
                nocopy: flag(options, "nocopy"),
                subpath: text(options, "subpath"),
                labels: pairs(options, "labels"),
            }),
        }
    }
}
