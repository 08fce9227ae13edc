//! Renews the copies of the files that Compose would mount, when their service starts or restarts. It also records the paths that a node may read itself.
//!
//! As with a mount, only the folder from which the stack was deployed counts, and only the paths that the service has.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::access::Rights;
use model::ids::IdSource;
use model::object::{CopiedPath, CopyOrigin, Key, NamedCopies, Object, ObjectKind, RevisionKind, Service};
use model::spec::{
    ConfigSpec, ContainerSpec, FileTarget, Labels, PROJECT_FILE_LABEL, SecretSpec, ServiceSpec, StackOrigin,
    StackSource, StackSpec, UNLOADED_LABEL, is_copied_file,
};
use model::{ConfigId, NodeId, SecretId, Timestamp};

use super::renewed_copies::{add_version, followed_paths};
use crate::admit::service::switch::{Switch, SwitchedServices, decide};
use crate::admit::{owner, service, validate};
use crate::decision::{Admitted, Refusal};
use crate::network::routes::service_named;
use crate::orchestrate::copied_mounts::{
    change_files, content_at, copy_renewal, differ_only_in_copies, files_in, is_mounted, is_replaced,
    mount_of, named_revisions, replacement, set_files, source_in, used_files, withdrawn_contents,
};
use crate::orchestrate::{first_start, only_restarts, revision};
use crate::state::{
    Kind, Scratch, State, deploy_records, migrations, references, returning_files, stack_of_service,
};
use crate::txn::Action;

/// Clients give this label to the job of `up --exit-code-from`.
const STAND_IN_LABEL: &str = "compose.stand-in";

/// The secret or config with the content of a file.
#[derive(Clone, Copy)]
enum CopyContent<'a> {
    Secret(&'a SecretSpec),
    Config(&'a ConfigSpec),
}

impl<'a> CopyContent<'a> {
    fn stored(state: &'a State, version: Key) -> Option<Self> {
        if let Key::Secret(id) = version {
            Some(Self::Secret(&state.secret(id)?.spec))
        } else if let Key::Config(id) = version {
            Some(Self::Config(&state.config(id)?.spec))
        } else {
            None
        }
    }

    /// The file of a project with this name, and with the kind of `like`.
    fn sent(project: &'a StackSpec, like: Key, name: &str) -> Option<Self> {
        if matches!(like, Key::Secret(_)) {
            project
                .secrets
                .iter()
                .find(|own| own.name == name)
                .map(Self::Secret)
        } else {
            project
                .configs
                .iter()
                .find(|own| own.name == name)
                .map(Self::Config)
        }
    }

    fn parts(self) -> (Kind, &'a str, &'a Labels, &'a [u8]) {
        match self {
            Self::Secret(file) => (Kind::Secret, &file.name, &file.labels, &file.data),
            Self::Config(file) => (Kind::Config, &file.name, &file.labels, &file.data),
        }
    }

    /// Its path in the project; absent: it is no copy.
    fn path(self) -> Option<&'a str> {
        source_in(self.parts().2)
    }
}

/// Secrets and configs of a container, by their paths in it.
type CopiedFiles<'a> = BTreeMap<PathBuf, (&'a FileTarget, CopyContent<'a>)>;

/// A mounted file or folder of a deployed container.
#[derive(Default)]
struct CopiedMount<'a> {
    deployed: CopiedFiles<'a>,
    /// Empty: the caller has not read it.
    on_disk: CopiedFiles<'a>,
    /// The versions from `secret replace` and `config replace`.
    replaced: CopiedFiles<'a>,
}

impl CopiedMount<'_> {
    /// Lets the stored version stand for each file on disk that was replaced, or that has `withdrawn` content. A folder with other files
    /// stays unread if it is.
    fn keep_replaced(&mut self, withdrawn: &[Vec<u8>]) {
        let mut kept = self.deployed.clone();
        kept.retain(|at, _| self.on_disk.contains_key(at));
        (self.on_disk)
            .retain(|_, (_, content)| withdrawn.iter().all(|old| old.as_slice() != content.parts().3));
        kept.retain(|at, _| !self.on_disk.contains_key(at));
        self.on_disk.extend(kept);
        if !self.on_disk.is_empty() || self.replaced.len() == self.deployed.len() {
            self.on_disk.extend(self.replaced.clone());
        }
    }

    /// Whether a deploy would replace its files.
    fn needs_version(&self) -> bool {
        let mut labels = self.deployed.values().map(|(_, content)| content.parts().2);
        self.is_outdated() || (!self.on_disk.is_empty() && labels.any(|own| own.contains_key(UNLOADED_LABEL)))
    }

    fn is_outdated(&self) -> bool {
        let [was, is] = [&self.deployed, &self.on_disk].map(|files| {
            files.iter().map(|(path, (target, content))| {
                (path, target.uid, target.gid, target.mode, content.parts().3)
            })
        });
        !self.on_disk.is_empty() && !was.eq(is)
    }
}

/// Mounts by the place of their container in the task, their source and their target.
type CopiedMounts<'a> = BTreeMap<(usize, PathBuf, PathBuf), CopiedMount<'a>>;

fn source_of<'a>(state: &'a State, service: &Service) -> Option<&'a StackSource> {
    state
        .stack(stack_of_service(service)?)?
        .source()
        .map(|source| &**source)
}

/// Puts the copies of a service beside the files of the caller's project.
fn compare<'a>(state: &'a State, service: &'a Service, project: &'a StackSpec) -> CopiedMounts<'a> {
    let is_own = |key| owner::belongs(state, key, &project.namespace);
    let wanted = project
        .services
        .iter()
        .find(|spec| spec.name == service.spec.name && is_own(Key::Service(service.id)));
    let sources = source_of(state, service).zip(project.source.as_deref());
    let has_same_texts =
        sources.is_some_and(|(was, is)| (&was.files, &was.variables) == (&is.files, &is.variables));
    let mut mounts = CopiedMounts::new();
    for (place, (name, old, _)) in service.spec.task.named_containers().enumerate() {
        let new = wanted.and_then(|spec| spec.task.named_containers().find(|(own, ..)| *own == name));
        let sent = new.into_iter().flat_map(|(_, new, _)| files_in(new));
        let on_disk = CopiedFiles::from_iter(sent.filter_map(|(at, key, name, target)| {
            Some((at, (target, CopyContent::sent(project, key, name)?)))
        }));
        for (at, key, _, access) in files_in(old) {
            let Some(content) = CopyContent::stored(state, key) else {
                continue;
            };
            // A stored file may lack the path of `file:`. Only unchanged compose files prove it.
            let unrecorded = on_disk.get(&at).and_then(|(_, content)| content.path());
            let unrecorded = unrecorded.map(|path| if has_same_texts { path } else { content.parts().1 });
            if let Some(path) = content.path().or(unrecorded) {
                let (source, target) = mount_of(old, path, &at);
                let mount = mounts.entry((place, source, target)).or_default();
                let replaced = replacement(state, key).and_then(|own| CopyContent::stored(state, own));
                mount
                    .replaced
                    .extend(replaced.map(|own| (at.clone(), (access, own))));
                mount.deployed.insert(at, (access, content));
            }
        }
        for (at, file) in on_disk {
            let (kind, name, ..) = file.1.parts();
            if let Some((path, (_, new, _))) = file.1.path().zip(new)
                && state.named(kind, name).is_none_or(is_own)
                && let (source, target) = mount_of(new, path, &at)
                && let Some(mount) = mounts.get_mut(&(place, source, target))
            {
                mount.on_disk.insert(at, file);
            }
        }
    }
    for ((_, source, _), mount) in &mut mounts {
        mount.keep_replaced(&withdrawn_contents(state, service, source));
    }
    mounts
}

/// The sources of some mounts, for a message; absent: there are none.
fn listed(mounts: &CopiedMounts<'_>, is_chosen: impl Fn(&CopiedMount<'_>) -> bool) -> Option<String> {
    let chosen = mounts.iter().filter(|(_, mount)| is_chosen(mount));
    let paths = BTreeSet::from_iter(
        chosen.map(|((_, source, _), _)| Path::new(".").join(source).display().to_string()),
    );
    (!paths.is_empty()).then(|| format!("{:.500}", Vec::from_iter(paths).join(", ")))
}

/// Whether the caller has read the folder from which the service was deployed. Hosts may share that folder.
fn is_at_origin(state: &State, service: &Service, project: &StackSpec) -> bool {
    source_of(state, service)
        .zip(project.source.as_deref())
        .is_some_and(|(known, here)| {
            known.has_place_of(here) || (!known.folder_id.is_empty() && known.folder_id == here.folder_id)
        })
}

/// Whether a deploy from `here` leaves the copies of a stack to the folder of its source: a `kept` service has one, and none is new.
pub(crate) fn stay_with_source(
    before: &State,
    after: &State,
    stack: &str,
    kept: &[String],
    here: &StackSource,
) -> bool {
    let copies = |state: &State, service: &Service| {
        let files = references(&service.spec.task).filter_map(|key| state.object(key));
        let copied = files.filter(|file| file.heading().is_some_and(|own| is_copied_file(own.labels)));
        Vec::from_iter(copied.map(|file| file.key()))
    };
    let services = |state: &State| Vec::from_iter(state.stack_objects(stack).filter_map(Service::of));
    let all = |state: &State| BTreeSet::from_iter(services(state).iter().flat_map(|own| copies(state, own)));
    let known = before.stack(stack).and_then(|stack| stack.source());
    known.is_some_and(|known| has_folder(known) && has_folder(here) && !known.has_place_of(here))
        && services(before)
            .iter()
            .any(|own| kept.contains(&own.spec.name) && !copies(before, own).is_empty())
        && all(after).is_subset(&all(before))
}

/// Nobody edits the files of a commit or of the console in a folder.
fn has_folder(source: &StackSource) -> bool {
    matches!(
        source.origin,
        StackOrigin::Node { .. } | StackOrigin::Outside { .. }
    )
}

/// What the copies of a service mean for a command that starts, enters or signals its containers.
#[derive(Default)]
pub struct CopyVerdict {
    /// Names the copies that differ from their files or were not compared, and the way out.
    pub warning: Option<String>,
    /// Whether a copy is known to be outdated. The files of a clone prove nothing, and a rollback keeps earlier files on purpose.
    pub is_outdated: bool,
    /// Whether the node of all tasks reads the files itself before the command, unless a link leads to them.
    pub is_renewed_by_node: bool,
}

/// Compares the copies of a service with the files in `project`.
pub fn judge_copies(state: &State, service: &Service, project: &StackSpec) -> CopyVerdict {
    let (mut mounts, source) = (compare(state, service, project), source_of(state, service));
    // A deploy would mount a folder that has outgrown its copy. The node that follows it knows whether containers lack a file.
    if project.services.iter().any(|own| own.name == service.spec.name) {
        let mut paths = followed_paths(state, service);
        paths.retain(|path| {
            path.is_folder
                && service
                    .named_copies
                    .iter()
                    .all(|own| !own.incomplete.contains(path))
        });
        mounts.retain(|key, mount| !mount.on_disk.is_empty() || !is_among(&paths, &key.2));
    }
    let is_unread = |mount: &CopiedMount<'_>| source.is_some() && mount.on_disk.is_empty();
    let paths = listed(&mounts, |mount| mount.is_outdated() || is_unread(mount));
    let Some(paths) = paths.filter(|_| source.is_none_or(has_folder)) else {
        return CopyVerdict::default();
    };
    let (is_home, has_unread) = (
        is_at_origin(state, service, project),
        mounts.values().any(is_unread),
    );
    let way = if !is_home {
        let origin = source.map_or_else(|| "an unknown folder".to_owned(), StackSource::place);
        format!(
            "this command has not read the project in {origin}. After an edit, run `rswarm compose restart` there with the role deploy and valid files. `rswarm up` in another folder installs the files of that folder, even older ones"
        )
    } else if has_unread {
        "run `rswarm up`, because a path is now unreadable, too large for a copy or mounted in another way, or has a link or an empty folder".into()
    } else {
        "run `rswarm up`".into()
    };
    let is_read_by_node = copy_renewal(state, service).is_some_and(|own| {
        let mut live = state.tasks_of_service(service.id).filter(|task| task.is_live());
        own.stored_first.is_empty()
            && own.taken_back.is_empty()
            && has_edits_in(&mounts, &own.origin.paths)
            && live
                .all(|task| task.node.is_none_or(|node| node == own.origin.node) && service.is_current(task))
    });
    let differs = !is_read_by_node && mounts.values().any(CopiedMount::is_outdated);
    let (name, has) = (&service.spec.name, if differs { "has" } else { "may have" });
    CopyVerdict {
        warning: Some(format!("service {name} {has} an earlier copy of {paths}: {way}")),
        is_outdated: is_home
            && !is_rolled_back(state, service)
            && mounts.values().any(CopiedMount::is_outdated),
        is_renewed_by_node: is_home && is_read_by_node && !has_unread,
    }
}

fn is_rolled_back(state: &State, service: &Service) -> bool {
    let stack = stack_of_service(service).and_then(|name| state.stack(name));
    let last = stack.and_then(|own| own.results.iter().rfind(|own| own.kind != RevisionKind::Other));
    deploy_records::goes_back(service) || last.is_some_and(|own| own.kind != RevisionKind::Deploy)
}

/// Whether each edited mount is one of `paths`.
fn has_edits_in(mounts: &CopiedMounts<'_>, paths: &[CopiedPath]) -> bool {
    let mut edited = mounts.iter().filter(|(_, mount)| mount.is_outdated());
    edited.all(|((.., target), _)| is_among(paths, target))
}

fn is_among(paths: &[CopiedPath], target: &Path) -> bool {
    paths.iter().any(|own| Path::new(&own.target) == target)
}

/// Whether the edits in `project` reach a service without a deploy.
fn gets_edits(state: &State, service: &Service, project: &StackSpec) -> bool {
    let paths = is_at_origin(state, service, project).then(|| followed_paths(state, service));
    has_edits_in(&compare(state, service, project), &paths.unwrap_or_default())
}

/// `compose run` is no `up`, so it undoes no replacement. Returns whether the deploy is that of a run.
pub(crate) fn keep_for_run(state: &State, stack: &mut StackSpec) -> bool {
    let is_run =
        |spec: &ServiceSpec| spec.one_off_of().is_some() && !spec.labels.contains_key(STAND_IN_LABEL);
    if stack.starts.is_none() || !stack.services.iter().any(is_run) {
        return false;
    }
    let withdrawn = returning_files::replaced_secrets(state, &stack.namespace);
    for file in &mut stack.secrets {
        let returns = (withdrawn.iter()).any(|old| old.spec.name == file.name && old.spec.data == file.data);
        let current = state.named(Kind::Secret, &file.name);
        let kept = current.filter(|key| returns || is_replaced(state, *key));
        if let Some(Object::Secret(own)) = kept.and_then(|key| state.object(key)) {
            file.clone_from(&own.spec);
        }
    }
    for file in &mut stack.configs {
        let kept = (state.named(Kind::Config, &file.name)).filter(|key| is_replaced(state, *key));
        if let Some(Object::Config(own)) = kept.and_then(|key| state.object(key)) {
            file.clone_from(&own.spec);
        }
    }
    true
}

/// Leaves a running service its copies until its next start, if nothing else of its containers changes.
pub(crate) fn keep_in_running(state: &State, spec: &mut ServiceSpec, now: Timestamp) {
    let Some(old) = service_named(state, &spec.name).filter(|old| runs(state, old)) else {
        return;
    };
    let mut trial = Scratch::new(state);
    if service::change(&mut trial, old.id, spec.clone(), now, &mut Vec::new()).is_ok()
        && trial
            .service(old.id)
            .is_some_and(|new| differ_only_in_copies(state, old, &old.spec.task, &new.spec.task))
    {
        for (new, kept) in spec.task.containers_mut().zip(old.spec.task.containers()) {
            new.secrets.clone_from(&kept.secrets);
            new.configs.clone_from(&kept.configs);
        }
    }
}

fn runs(state: &State, service: &Service) -> bool {
    state.tasks_of_service(service.id).any(|task| task.is_live())
}

/// The parts of a deploy that [`record_paths`] needs; absent: the dialect has no such paths.
pub(crate) fn sent_files(stack: &StackSpec) -> Option<StackSpec> {
    (stack.reading == model::spec::Reading::Compose).then(|| StackSpec {
        namespace: stack.namespace.clone(),
        source: stack.source.clone(),
        changes_origin: stack.changes_origin,
        services: stack.services.clone(),
        secrets: stack.secrets.clone(),
        configs: stack.configs.clone(),
        ..StackSpec::default()
    })
}

/// Records in the services of a deploy which paths an administrator has named on a node. No other command may do so, not even a
/// rollback: a token can write any path into a label. Returns a warning for each service that lacks an edit, and will not get it.
pub(crate) fn record_paths(before: &State, scratch: &mut Scratch, sent: &StackSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for spec in &sent.services {
        let Some(service) = service_named(scratch, &spec.name).cloned() else {
            continue;
        };
        let named = named_origin(before, scratch, &service, sent).map(|origin| {
            Arc::new(NamedCopies {
                origin,
                task: service.spec.task.clone(),
                earlier: before
                    .service(service.id)
                    .map_or_else(Vec::new, |old| named_revisions(before, old, service.spec_version)),
                unloaded: service.unloaded_copies().cloned(),
                oversized: Vec::new(),
                incomplete: Vec::new(),
            })
        });
        // A deploy from a clone that changes no container leaves the files to their folder.
        let is_same = before
            .service(service.id)
            .is_some_and(|old| old.spec.task == service.spec.task);
        let sources = source_of(before, &service).zip(sent.source.as_deref());
        let is_at_home = named.is_some() && sources.is_none_or(|(known, here)| known.has_place_of(here));
        // A service that has kept its copies also keeps the hold of a rollback.
        let has_kept = is_same
            && runs(scratch, &service)
            && compare(scratch, &service, sent)
                .values()
                .any(CopiedMount::is_outdated);
        if has_kept && !gets_edits(scratch, &service, sent) {
            warnings.extend(judge_copies(scratch, &service, sent).warning);
        }
        if named != service.named_copies && (!is_same || (is_at_home && !has_kept) || sent.changes_origin) {
            scratch.edit_service(service.id, |s| s.named_copies = named);
        }
    }
    warnings
}

/// A notice about the copies of a deploy that no node renews, if they are new, edited, or were renewed so far. The deploy must say it,
/// because the answer to `docker restart` has no place for a warning.
pub(crate) fn unrenewed_paths(before: &State, after: &State, sent: &StackSpec) -> Option<String> {
    let source = sent.source.as_deref()?;
    if !has_folder(source) || source.is_edited || source.trusted_owner.is_some() {
        return None;
    }
    let mut told = CopiedMounts::new();
    for spec in sent.services.iter().filter(|spec| spec.one_off_of().is_none()) {
        if let Some(service) = service_named(after, &spec.name).filter(|own| own.named_copies.is_none()) {
            let old = before
                .service(service.id)
                .filter(|old| old.named_copies.is_none());
            let known = old.map_or_else(CopiedMounts::new, |old| compare(before, old, sent));
            let mounts = compare(after, service, sent).into_iter();
            told.extend(mounts.filter(|(key, _)| known.get(key).is_none_or(CopiedMount::is_outdated)));
        }
    }
    let paths = listed(&told, |mount| !mount.on_disk.is_empty() && !mount.is_outdated())?;
    Some(format!(
        "containers get a copy of {paths}, which `docker restart`, `exec` and signals do not renew. After an edit, run `rswarm up` in this folder, or mount an absolute path of the node instead"
    ))
}

/// Lets the node go on renewing the copies of the services that an administrator has updated. It adds no path, and revives no renewal
/// that another user has ended.
#[must_use]
pub fn keep_named_copies(state: &State, rights: &Rights, mut admitted: Admitted) -> Admitted {
    for action in &mut admitted.txn.actions {
        if rights.is_admin()
            && let Action::Put(Object::Service(new)) = action
            && let Some(old) = state.service(new.id)
            && let Some(named) = named_after_update(state, old, new)
        {
            Arc::make_mut(new).named_copies = Some(Arc::new(named));
        }
    }
    admitted
}

fn named_after_update(state: &State, old: &Service, new: &Service) -> Option<NamedCopies> {
    let (named, renewed) = (old.named_copies.as_ref()?, copy_renewal(state, old)?.origin.paths);
    let mut origin = named.origin.clone();
    // The node must not put a file back that the update has removed or changed.
    origin.paths.retain(|path| {
        renewed.contains(path)
            && content_at(state, &old.spec.task, path) == content_at(state, &new.spec.task, path)
    });
    // A rollback holds while the files differ from the named ones.
    let mut task = new.spec.task.clone();
    for path in origin.paths.iter().filter(|path| !is_mounted(&named.task, path)) {
        set_files(&mut task, path, &used_files(&named.task, path));
    }
    let earlier = named_revisions(state, old, new.spec_version);
    Some(NamedCopies {
        origin,
        task,
        earlier,
        unloaded: new.unloaded_copies().cloned(),
        oversized: named.oversized.clone(),
        incomplete: named.incomplete.clone(),
    })
}

/// The node that may read the folder of a deploy, and the owner of that folder.
pub(crate) fn watcher(source: &StackSource) -> Option<(NodeId, u32)> {
    let StackOrigin::Node { id, .. } = source.origin else {
        return None;
    };
    Some((id, source.trusted_owner.filter(|_| !source.is_edited)?))
}

fn named_origin(before: &State, state: &State, service: &Service, sent: &StackSpec) -> Option<CopyOrigin> {
    let source = sent.source.as_ref()?;
    let ((node, owner), mut paths) = (watcher(source)?, Vec::new());
    for ((place, from, target), mount) in compare(state, service, sent) {
        let (name, spec, _) = service.spec.task.named_containers().nth(place)?;
        let is_template = mount.deployed.values().any(|(_, content)| match content {
            CopyContent::Secret(file) => file.is_template,
            CopyContent::Config(file) => file.is_template,
        });
        if is_template || mount.on_disk.is_empty() {
            continue;
        }
        let whole = CopiedPath {
            companion: if place == 0 {
                String::new()
            } else {
                name.to_owned()
            },
            source: from.display().to_string(),
            target: target.display().to_string(),
            is_folder: true,
            keeps_access: false,
        };
        // A folder with another mount inside must not lose that mount point, so only its known files are renewed.
        let mounts = spec.mounts.iter().map(|own| PathBuf::from(&own.target));
        let mut all = files_in(spec).map(|file| file.0).chain(mounts);
        let has_others =
            all.any(|at| at != target && at.starts_with(&target) && !mount.deployed.contains_key(&at));
        if !has_others && !mount.deployed.contains_key(&target) {
            paths.push(whole);
            continue;
        }
        for (at, (_, content)) in mount
            .on_disk
            .iter()
            .filter(|(at, _)| mount.deployed.contains_key(*at))
        {
            paths.push(CopiedPath {
                companion: whole.companion.clone(),
                source: content.path()?.to_owned(),
                target: at.display().to_string(),
                is_folder: false,
                keeps_access: !content.parts().2.contains_key(PROJECT_FILE_LABEL),
            });
        }
    }
    // A folder that is mounted now stays named, so that its copy follows it again after a rollback.
    let known = before
        .service(service.id)
        .and_then(|old| old.named_copies.as_ref());
    let known = known.filter(|own| own.origin.node == node && own.origin.folder == source.folder);
    let mounted = known
        .into_iter()
        .flat_map(|own| &own.origin.paths)
        .filter(|path| {
            let mut mounts = service.spec.task.mounts().filter_map(|own| own.node_path());
            is_mounted(&service.spec.task, path)
                && mounts.any(|own| Path::new(&own) == Path::new(&source.folder).join(&path.source))
        });
    paths.extend(mounted.cloned());
    (!paths.is_empty()).then(|| CopyOrigin {
        node,
        folder: source.folder.clone(),
        owner,
        paths,
    })
}

/// As [`crate::admit::switch_services`]. The services that get new tasks also get new copies from `project`, or a warning. A caller that cannot
/// read the project gives an empty one. `timeout` replaces the grace periods of the tasks that end.
///
/// # Errors
/// Also a [`Refusal`] if a file is not valid, or a container would start with a copy that is known to be outdated. Then no service changes.
pub fn switch_with_copies(
    state: &State,
    references: &[String],
    switch: Switch,
    timeout: Option<std::time::Duration>,
    project: &StackSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let mut switched = decide(state, references, switch, now)?;
    let SwitchedServices {
        scratch,
        named,
        warnings,
    } = &mut switched;
    crate::orchestrate::stop_timeout::record(state, scratch, named, timeout);
    for old in state.services() {
        let Some(new) = scratch.service(old.id).filter(|new| !new.is_stopped) else {
            continue;
        };
        // A dependent in another stack has other files.
        let is_own = named.contains(&old.id)
            || (new != old && owner::belongs(state, Key::Service(old.id), &project.namespace));
        // A new revision would give the spec of a waiting rollout to all replicas.
        let waits = new.rollout_waits() && !only_restarts(new);
        if starts_all_tasks(state, old, new) {
            let warning = renew_for_start((state, scratch), old, project, waits, now, ids)?;
            warnings.extend(warning.filter(|_| is_own));
        } else if is_own && project.source.is_some() {
            let verdict = judge_copies(scratch, new, project);
            warnings.extend(
                verdict
                    .warning
                    .filter(|_| !verdict.is_outdated || !gets_edits(scratch, new, project)),
            );
        }
    }
    let mut admitted = switched.admitted();
    admitted
        .warnings
        .extend(returning_files::warnings(state, &admitted.txn));
    Ok(admitted)
}

/// Whether no task of a service goes on running after its change from `old` to `new`.
fn starts_all_tasks(state: &State, old: &Service, new: &Service) -> bool {
    new.spec_version != old.spec_version || (new != old && !runs(state, old))
}

/// Gives a service that starts the files of `project`, unless it `keeps_spec`. Returns a warning about the copies that were not compared.
fn renew_for_start(
    (state, scratch): (&State, &mut Scratch),
    old: &Service,
    project: &StackSpec,
    keeps_spec: bool,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Option<String>, Refusal> {
    let (mut mounts, is_home) = (compare(state, old, project), is_at_origin(state, old, project));
    // Without the project's folder, only a replaced version is newer than a copy. Only a job still lacks it.
    let is_job = migrations::runs_once(state, old);
    for mount in mounts
        .values_mut()
        .filter(|own| own.on_disk.is_empty() || (!is_home && own.is_outdated()))
    {
        mount.on_disk = if is_job {
            mount.replaced.clone()
        } else {
            CopiedFiles::new()
        };
        mount.deployed.retain(|at, _| mount.on_disk.contains_key(at));
    }
    if !keeps_spec && mounts.values().any(CopiedMount::needs_version) {
        renew(scratch, old, &mounts, now, ids)?;
    }
    let Some(new) = scratch.service(old.id) else {
        return Ok(None);
    };
    let recorded = copy_renewal(scratch, new).and_then(|renewal| {
        let (name, incomplete) = (&old.spec.name, &new.named_copies.as_ref()?.incomplete);
        if let Some(path) = incomplete.iter().find(|own| renewal.origin.paths.contains(own)) {
            let path = Path::new(".").join(&path.source);
            return Some(format!(
                "service {name} lacks a link, an empty folder or an unreadable entry of {}: run `rswarm up` in the project's folder",
                path.display()
            ));
        }
        let last = state.tasks_of_service(old.id).filter(|task| old.is_current(task));
        let last = BTreeMap::from_iter(last.map(|task| (task.slot, task.node)));
        let is_away = last.values().flatten().any(|node| *node != renewal.origin.node);
        let mut large = renewal.outdated.iter().filter(|own| own.revision.is_none());
        Some(large.find(|own| is_away || !own.spares_origin)?.describe(name))
    });
    let verdict = judge_copies(scratch, new, project);
    let why = match recorded {
        Some(why) => why,
        None if project.source.is_none() && is_followed(scratch, new, project) => return Ok(None),
        None if !verdict.is_outdated => return Ok(verdict.warning),
        None if gets_edits(scratch, new, project) => return Ok(None),
        None => verdict.warning.unwrap_or_default(),
    };
    Err(Refusal::not_now(format!("nothing was started, because {why}")))
}

/// Whether a node keeps all copies of a service current, so that a start need not read the project.
fn is_followed(state: &State, service: &Service, project: &StackSpec) -> bool {
    let origin = (service.named_copies.as_ref()).and_then(|own| state.node(own.origin.node));
    let (paths, mounts) = (followed_paths(state, service), compare(state, service, project));
    origin.is_some_and(|node| !node.status.is_silent()) && mounts.keys().all(|key| is_among(&paths, &key.2))
}

/// The files of a deploy for the services that it only starts (`--no-recreate`); absent: there are none.
pub(crate) fn only_started(stack: &StackSpec) -> Option<StackSpec> {
    let starts = stack.starts.as_ref().filter(|own| !own.unsent.is_empty())?;
    let services = starts.unsent.clone();
    sent_files(stack).map(|files| StackSpec { services, ..files })
}

/// Renews the copies of the services from [`only_started`], as a switch does. Returns warnings.
pub(crate) fn renew_started(
    state: &State,
    scratch: &mut Scratch,
    project: &StackSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Vec<String>, Refusal> {
    let mut warnings = Vec::new();
    let is_started = |name: &str| project.services.iter().any(|spec| spec.name == name);
    for old in state.services().filter(|old| is_started(&old.spec.name)) {
        if let Some(new) = scratch.service(old.id).filter(|new| *new != old) {
            // The deploy resumes a failed update. A new revision would make its spec the target of a rollback.
            let keeps_spec =
                (old.is_between_specs() && !only_restarts(old)) || !starts_all_tasks(state, old, new);
            warnings.extend(renew_for_start(
                (state, scratch),
                old,
                project,
                keeps_spec,
                now,
                ids,
            )?);
        }
    }
    Ok(warnings)
}

/// Stores the changed files, and gives them to the next tasks of a service. `old` is the service before the switch.
fn renew(
    scratch: &mut Scratch,
    old: &Service,
    mounts: &CopiedMounts<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(), Refusal> {
    let Some(new) = scratch.service(old.id).cloned() else {
        return Ok(());
    };
    let mut spec = (*new.spec).clone();
    for (place, container) in spec.task.containers_mut().enumerate() {
        for (_, mount) in mounts
            .iter()
            .filter(|((own, ..), mount)| *own == place && mount.needs_version())
        {
            replace_files(scratch, container, mount, now, ids)?;
        }
    }
    validate::service(&spec)?;
    // These copies are no rollback, so they do not hold.
    if let Some(renewal) = copy_renewal(scratch, &new) {
        let earlier = named_revisions(scratch, old, old.spec_version + 1);
        scratch.edit_service(old.id, |s| {
            if let Some(named) = s.named_copies.as_mut().map(Arc::make_mut) {
                (named.origin, named.task, named.earlier) = (renewal.origin, spec.task.clone(), earlier);
                named.unloaded = new.unloaded_copies().cloned();
            }
        });
    }
    if new.spec_version != old.spec_version {
        // The restart has made a revision, which no task has yet.
        scratch.edit_service(old.id, |s| s.spec = Arc::new(spec));
    } else if spec.mode.is_job() {
        first_start::note_next(scratch, old.id, &spec.task);
        scratch.edit_service(old.id, |s| {
            (s.spec, s.spec_version) = (Arc::new(spec), s.spec_version + 1)
        });
    } else {
        let has_container =
            only_restarts(old) || scratch.tasks_of_service(old.id).any(|task| old.is_current(task));
        revision::replace(scratch, old.id, spec, now);
        scratch.edit_service(old.id, |s| {
            s.restart_version = has_container.then_some(s.spec_version)
        });
    }
    Ok(())
}

fn replace_files(
    scratch: &mut Scratch,
    container: &mut ContainerSpec,
    mount: &CopiedMount<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(), Refusal> {
    let used = files_in(container).filter(|file| mount.deployed.contains_key(&file.0));
    let was = Vec::from_iter(used.map(|(at, key, name, target)| (at, key, name.to_owned(), target.clone())));
    let mut is = Vec::new();
    for (at, &(target, content)) in &mount.on_disk {
        let key = match content {
            CopyContent::Secret(file) => {
                add_version::<SecretId, true>(scratch, file.clone(), true, now, ids)?
            }
            CopyContent::Config(file) => {
                add_version::<ConfigId, false>(scratch, file.clone(), true, now, ids)?
            }
        };
        is.push((at.clone(), key, content.parts().1.to_owned(), target.clone()));
    }
    change_files(Some(container), &was, &is);
    Ok(())
}
