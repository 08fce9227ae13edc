//! The parts of a diff that no derive writes: the names of the entries of lists, and the functions for `#[spec(diff = …)]`.

use std::ops::RangeInclusive;

use crate::spec::{
    Companion, ConfigRef, Dependency, Device, DiscoveryName, DiscoveryPort, DiskLimits, ErrorPage, FileSpec,
    Hook, ImageMount, Mount, NetworkAttachment, PageSource, Platform, PortSpec, Protocol, Route, SecretRef,
    ServiceMode, Ulimit, format_statuses,
};
use crate::{ConfigId, NetworkId, SecretId};

use super::flatten::{Fields, Flatten, below, one_line};
use super::size::EncodedSize;

/// Each entry of these lists is one line, under the name that the closure returns.
macro_rules! lists {
    ($($kind:ty: $name:expr;)*) => {$(
        impl Flatten for Vec<$kind> {
            fn flatten(&self, path: &str, into: &mut Fields) {
                let name: fn(usize, &$kind) -> String = $name;
                let entry = |(at, entry)| (name(at + 1, entry), one_line(entry));
                into.entries(path, self.iter().enumerate().map(entry));
            }
        }
    )*};
}

/// This is no setting, so no list of changes names it.
impl Flatten for crate::spec::UnsentParts {
    fn flatten(&self, _: &str, _: &mut Fields) {}
}

impl EncodedSize for crate::spec::UnsentParts {
    fn encoded_size(&self) -> usize {
        self.0.encoded_size()
    }
}

lists! {
    ConfigRef: |_, config| config.name.clone();
    Dependency: |_, dependency| dependency.service.clone();
    Device: |_, device| device.container.clone();
    DiscoveryName: |_, one| one.name.clone();
    DiscoveryPort: |_, port| format!("{}/{}", port.port, Protocol::as_str(port.protocol));
    DiskLimits: |_, disk| disk.path.clone();
    ErrorPage: |number, _| number.to_string();
    Hook: |number, _| number.to_string();
    ImageMount: |_, mount| mount.target.clone();
    Mount: |_, mount| mount.target.clone();
    NetworkAttachment: |_, attachment| attachment.name.clone();
    Platform: |number, _| number.to_string();
    PortSpec: |_, port| format!("{}/{}", port.target, Protocol::as_str(port.protocol));
    Route: |_, route| route.name();
    SecretRef: |_, secret| secret.name.clone();
    Ulimit: |_, limit| limit.name.clone();
}

impl<const IS_SECRET: bool> Flatten for FileSpec<IS_SECRET> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        // The data may be secret, so the caller compares it.
        let Self {
            name,
            labels,
            data: _,
            is_template,
            driver,
            generated: _,
        } = self;
        name.flatten(&below(path, "name"), into);
        labels.flatten(&below(path, "labels"), into);
        is_template.flatten(&below(path, "template"), into);
        driver.flatten(&below(path, "driver"), into);
    }
}

/// The fields of a companion have the paths of the first container, below `companions.NAME`.
impl Flatten for Vec<Companion> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        for companion in self {
            companion.flatten(&below(path, &companion.name), into);
        }
        into.order(
            path,
            self.iter().map(|companion| companion.name.clone()).collect(),
        );
    }
}

impl Flatten for Vec<(String, String)> {
    fn flatten(&self, path: &str, into: &mut Fields) {
        into.entries(path, self.iter().cloned());
    }
}

impl Flatten for PageSource {
    fn flatten(&self, path: &str, into: &mut Fields) {
        match self {
            Self::Html(html) => page_summary(html, &below(path, "html"), into),
            Self::Url(url) => into.set(&below(path, "url"), url),
        }
    }
}

impl EncodedSize for PageSource {
    fn encoded_size(&self) -> usize {
        let (Self::Html(text) | Self::Url(text)) = self;
        text.encoded_size()
    }
}

macro_rules! ids {
    ($($kind:ty),*) => {$(
        impl Flatten for $kind {
            fn flatten(&self, path: &str, into: &mut Fields) {
                // An object that a plan would create has no id yet.
                into.set(path, if *self == Self::NIL { "new".into() } else { self.short() });
            }
        }
    )*};
}
ids!(ConfigId, NetworkId, SecretId);

/// For a field that names its entry in a list, so that the path contains it already.
pub(crate) fn in_path<T>(_: &T, _: &str, _: &mut Fields) {}

/// For a field that follows from another one. A preview does not know it yet.
pub(crate) fn derived<T>(_: &T, _: &str, _: &mut Fields) {}

pub(crate) fn replicas(mode: &ServiceMode, path: &str, into: &mut Fields) {
    into.set(path, mode.as_str());
    match mode {
        ServiceMode::Replicated { replicas } => replicas.flatten("replicas", into),
        ServiceMode::ReplicatedJob {
            completions,
            max_concurrent,
        } => {
            completions.flatten("replicas", into);
            max_concurrent.flatten("max_concurrent", into);
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
}

pub(crate) fn variables(entries: &[String], path: &str, into: &mut Fields) {
    let variable = |entry: &String| {
        let (name, value) = entry.split_once('=').unwrap_or((entry, "(unset)"));
        (name.to_owned(), value.to_owned())
    };
    into.entries(path, entries.iter().map(variable));
}

pub(crate) fn allowed(services: &Option<Vec<String>>, path: &str, into: &mut Fields) {
    if let Some(services) = services {
        into.set(path, format!("[{}]", services.join(", ")));
    }
}

pub(crate) fn status_list(statuses: &[RangeInclusive<u16>], path: &str, into: &mut Fields) {
    into.set(path, format_statuses(statuses));
}

/// A page is too long for a line, so its size and its hash (FNV-1a) stand for it.
pub(crate) fn page_summary(html: &str, path: &str, into: &mut Fields) {
    let hash = (html.bytes()).fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    let text = match html.len() {
        0 => "true".to_owned(),
        size => format!("{size}B#{hash:08x}"),
    };
    into.set(path, text);
}

pub(crate) fn octal(mode: &u32, path: &str, into: &mut Fields) {
    into.set(path, format!("{mode:04o}"));
}

pub(crate) fn optional_octal(mode: &Option<u32>, path: &str, into: &mut Fields) {
    mode.iter().for_each(|mode| octal(mode, path, into));
}
