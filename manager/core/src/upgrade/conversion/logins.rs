//! Names the registry in each stored login whose name has only a hash of it. Another host can have the same hash.
//!
//! `proto/src/stored_login.rs` has the format of a login: a protobuf message of strings, whose field 1000 is the registry.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Object, ObjectKind, Secret, Service};
use model::spec::{ImageRef, LOGIN_PREFIX};

use crate::state::{Scratch, State};

/// The protobuf key of the registry: its field number, and the wire type of strings.
const REGISTRY_KEY: usize = 1000 << 3 | 2;
/// No image has this registry, because it has neither a dot nor a port.
const NO_REGISTRY: &str = "unknown";
/// Number of hexadecimal digits of the hash.
const HASH_DIGITS: usize = 8;

/// Binds each such login to the one registry of its stack's images that has its hash. With none or several, the login serves no registry.
pub(super) fn bind_to_registries(scratch: &mut Scratch) {
    for secret in Vec::from_iter(scratch.secrets().filter_map(|secret| bound(scratch, secret))) {
        scratch.put(Object::Secret(Arc::new(secret)));
    }
}

fn bound(state: &State, secret: &Secret) -> Option<Secret> {
    let name = &secret.spec.name;
    let (stack, hash) = name.rsplit_once(&format!("_{LOGIN_PREFIX}"))?;
    let is_hash = hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_hash || keys(&secret.spec.data)?.contains(&REGISTRY_KEY) {
        return None;
    }
    let images = images_of(state, stack);
    let fitting =
        (images.iter().map(|image| ImageRef::parse(image))).filter(|own| own.login_secret_of(stack) == *name);
    let mut registries = BTreeSet::from_iter(fitting.map(|image| image.registry().to_ascii_lowercase()));
    let registry = registries.pop_first().filter(|_| registries.is_empty());
    let registry = registry.as_deref().unwrap_or(NO_REGISTRY);
    let mut secret = secret.clone();
    let data = &mut Arc::make_mut(&mut secret.spec).data;
    push_varint(data, REGISTRY_KEY);
    push_varint(data, registry.len());
    data.extend(registry.bytes());
    Some(secret)
}

/// The images that the services of a stack have or had.
fn images_of(state: &State, stack: &str) -> BTreeSet<String> {
    let revisions = state.stack(stack).into_iter().flat_map(|own| &own.history);
    let earlier = revisions.flat_map(|revision| revision.before.iter().cloned());
    let mut images = BTreeSet::new();
    for service in state.stack_objects(stack).chain(earlier).filter_map(Service::of) {
        let history = service.history.iter().map(|revision| &revision.spec);
        let specs = history.chain(&service.previous_spec).chain([&service.spec]);
        images.extend(specs.flat_map(|spec| spec.task.images()).map(str::to_owned));
    }
    images
}

/// The keys of the fields in a message of strings; `None` if the bytes are no such message.
fn keys(mut message: &[u8]) -> Option<Vec<usize>> {
    let mut keys = Vec::new();
    while !message.is_empty() {
        keys.push(take_varint(&mut message).filter(|key| key & 7 == 2)?);
        let length = take_varint(&mut message)?;
        message = message.get(length..)?;
    }
    Some(keys)
}

/// Reads a number of at most 28 bits, which is more than the size of a secret.
fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let last = bytes.iter().take(4).position(|byte| *byte < 0x80)?;
    let (digits, rest) = bytes.split_at(last + 1);
    *bytes = rest;
    Some((digits.iter().rev()).fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)))
}

fn push_varint(bytes: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}
