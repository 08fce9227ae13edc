//! Resolves `extends`: a service begins with the keys of another one, of the same file or of another file.

use std::collections::BTreeMap;
use std::rc::Rc;

use model::spec::Reading;

use super::{ProjectLoader, ProjectScope, clear_empty_commands};
use crate::merge::{clear, merge};
use crate::node::{YamlEntry, YamlNode, YamlValue};
use crate::paths::{absolute, change_in_service, parent, rebased};
use crate::schema::{EXTENDS, FILE, SERVICE};
use crate::yaml::{KeyPath, YamlDocument};

/// Most services that one service extends, directly and through others.
const CHAIN_MAX: usize = 32;

/// A service: the path of its file, or `None` for the document that is being loaded, and its name.
type ServiceKey = (Option<String>, String);

/// A service in long form, without the keys of the service that it extends.
struct OwnKeys {
    node: YamlNode,
    /// Keys with `!reset` or `!override`, from the service on.
    cleared: Vec<KeyPath>,
}

/// The services and files that were looked at so far.
struct KnownServices<'a> {
    scope: ProjectScope<'a>,
    document: BTreeMap<&'a str, &'a YamlNode>,
    cleared: &'a [KeyPath],
    files: BTreeMap<String, Vec<YamlDocument>>,
    services: BTreeMap<ServiceKey, Rc<OwnKeys>>,
}

fn cleared_in(service: &str, all: &[KeyPath]) -> Vec<KeyPath> {
    let inside = |path: &KeyPath| match path.as_slice() {
        [top, name, rest @ ..] if top == "services" && name == service => Some(rest.to_vec()),
        _ => None,
    };
    all.iter().filter_map(inside).collect()
}

fn shown((file, name): &ServiceKey) -> String {
    file.as_ref()
        .map_or_else(|| name.clone(), |file| format!("{name} in {file}"))
}

impl ProjectLoader<'_> {
    /// Replaces each service of a document that has `extends` by the whole service.
    pub(super) fn extend(&mut self, tree: &mut YamlNode, cleared: &[KeyPath], scope: ProjectScope<'_>) {
        let services = tree.entries_of(FILE.services);
        let mut known = KnownServices {
            scope,
            document: services
                .iter()
                .map(|entry| (entry.key.as_str(), &entry.node))
                .collect(),
            cleared,
            files: BTreeMap::new(),
            services: BTreeMap::new(),
        };
        let whole = |entry: &YamlEntry| {
            entry.node.get(SERVICE.extends)?;
            self.whole_service(&entry.key, &mut known)
        };
        let mut whole = services.iter().map(whole).collect::<Vec<_>>().into_iter();
        tree.edit(&["services", "*"], &mut |service| {
            if let Some(whole) = whole.next().flatten() {
                service.value = whole.value;
            }
            service.take(SERVICE.extends);
        });
    }

    fn whole_service(&mut self, name: &str, known: &mut KnownServices<'_>) -> Option<YamlNode> {
        let chain = self.chain(name, known)?;
        let mut whole = YamlNode::new(chain[0].node.at, YamlValue::Map(Vec::new()));
        for link in chain.iter().rev() {
            self.count(link.node.size()).then_some(())?;
            clear(&mut whole, link.cleared.iter().map(Vec::as_slice));
            merge(
                &mut whole,
                link.node.clone(),
                &["services", name],
                Reading::Compose,
            );
        }
        Some(whole)
    }

    /// A service, the one that it extends, and so on.
    fn chain(&mut self, name: &str, known: &mut KnownServices<'_>) -> Option<Vec<Rc<OwnKeys>>> {
        let mut keys: Vec<ServiceKey> = vec![(None, name.to_owned())];
        let mut chain = vec![self.own_keys(&keys[0], known).ok()?];
        loop {
            let (file, name) = &keys[keys.len() - 1];
            let Some(extends) = chain[chain.len() - 1].node.get(SERVICE.extends) else {
                return Some(chain);
            };
            let (at, path) = (extends.at, format!("services.{name}.extends"));
            let Some(service) = extends.text_of(EXTENDS.service) else {
                self.report
                    .problem(at, &path, "service is missing: name the service to extend");
                return None;
            };
            let folder = file
                .as_deref()
                .map_or_else(|| known.scope.folder.to_owned(), parent);
            let other = extends
                .text_of(EXTENDS.file)
                .map(|file| absolute(file, &folder, self.project.home));
            let key = (other.or_else(|| file.clone()), service.to_owned());
            self.bases.insert(service.to_owned());
            let base = if let Some(first) = keys.iter().position(|earlier| *earlier == key) {
                let circle: Vec<_> = keys[first..].iter().chain([&key]).map(shown).collect();
                Err(Some(format!(
                    "services extend each other in a circle: {}: remove one extends",
                    circle.join(" -> ")
                )))
            } else if keys.len() > CHAIN_MAX {
                Err(Some(format!(
                    "{} extends a chain of more than {CHAIN_MAX} services, which is the maximum",
                    keys[0].1
                )))
            } else {
                self.own_keys(&key, known)
            };
            match base {
                Ok(base) => chain.push(base),
                Err(message) => {
                    self.report.problem(at, &path, message?);
                    return None;
                }
            }
            keys.push(key);
        }
    }

    /// Finds a service. The error is a message, or `None` if the cause is reported already.
    fn own_keys(
        &mut self,
        key: &ServiceKey,
        known: &mut KnownServices<'_>,
    ) -> Result<Rc<OwnKeys>, Option<String>> {
        if let Some(found) = known.services.get(key) {
            return Ok(Rc::clone(found));
        }
        let (file, name) = key;
        let found = match file {
            Some(path) => self.service_of_file(path, name, known)?,
            None => known.document.get(name.as_str()).map(|node| OwnKeys {
                node: (*node).clone(),
                cleared: cleared_in(name, known.cleared),
            }),
        };
        let missing = || {
            format!(
                "there is no service {name} in {}",
                file.as_deref().unwrap_or("this file")
            )
        };
        let found = Rc::new(found.ok_or_else(missing)?);
        known.services.insert(key.clone(), Rc::clone(&found));
        Ok(found)
    }

    /// Reads one service of another file. Its other services may have keys that a stack cannot use.
    fn service_of_file(
        &mut self,
        path: &str,
        name: &str,
        known: &mut KnownServices<'_>,
    ) -> Result<Option<OwnKeys>, Option<String>> {
        if !known.files.contains_key(path) {
            let source = self.read(path).map_err(|e| format!("read {path}: {e}"))?;
            let mut documents = self.documents(&source);
            documents.iter_mut().for_each(clear_empty_commands);
            known.files.insert(path.to_owned(), documents);
        }
        let documents = known.files.get(path).filter(|all| !all.is_empty()).ok_or(None)?;
        let mut found: Option<OwnKeys> = None;
        for document in documents {
            let Some(entry) = document
                .tree
                .entries_of(FILE.services)
                .iter()
                .find(|entry| entry.key == name)
            else {
                continue;
            };
            let only = |entry: YamlEntry| YamlNode::new(entry.at, YamlValue::Map(vec![entry]));
            let mut services = entry.with(only(entry.clone()));
            "services".clone_into(&mut services.key);
            let tree = self.long_form(only(services), known.scope.vars);
            let mut node = tree
                .and_then(|mut tree| tree.take(FILE.services)?.take(name))
                .ok_or(None)?;
            change_in_service(&mut node, &|own| rebased(own, &parent(path), known.scope.folder));
            let cleared = cleared_in(name, &document.cleared);
            if let Some(earlier) = &mut found {
                clear(&mut earlier.node, cleared.iter().map(Vec::as_slice));
                merge(&mut earlier.node, node, &["services", name], Reading::Compose);
                earlier.cleared.extend(cleared);
            } else {
                found = Some(OwnKeys { node, cleared });
            }
        }
        Ok(found)
    }
}
