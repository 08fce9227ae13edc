//! Turns claims and their PersistentVolumes into volumes of the stack.

use model::spec::PROTECTION_LABEL_PREFIX;

use super::field::Field;
use super::variables::quoted;
use super::{KubeObject, StackDraft, placement, resources, selector};
use crate::convert::derived_name;
use crate::node::YamlNode;

/// The end of the name of a volume that each member of a StatefulSet has for itself.
const BY_SLOT: &str = "-{{.Task.Slot}}";

pub(super) fn templates(object: KubeObject<'_>) -> Vec<Field<'_>> {
    if object.kind == "StatefulSet" {
        object.spec().get("volumeClaimTemplates").items()
    } else {
        Vec::new()
    }
}

pub(super) fn name(claim: Field<'_>) -> &str {
    claim.get("metadata").get("name").or_empty()
}

/// Declares a volume for each claim, and checks that no two claims share a PersistentVolume.
pub(super) fn add(draft: &mut StackDraft<'_>) {
    let mut claims = Vec::from_iter(draft.objects.iter().flat_map(|object| templates(*object)));
    for claim in draft.all("PersistentVolumeClaim") {
        declare(claim.root, claim.name, "", draft);
        claims.push(claim.root);
    }
    let mut bound = Vec::new();
    for claim in claims {
        match candidates(claim, draft)[..] {
            [] => {}
            [volume] if !bound.contains(&volume.name) => bound.push(volume.name),
            _ => claim.problem("it is not clear which PersistentVolume belongs to this claim: give each claim a volumeName of its own"),
        }
    }
    for volume in draft
        .all("PersistentVolume")
        .filter(|volume| !bound.contains(&volume.name))
    {
        volume.root.accept();
        volume
            .root
            .warn("left out: no claim has its name as volumeName, or its storageClassName");
    }
}

/// The PersistentVolumes that a claim may get.
pub(super) fn candidates<'a>(claim: Field<'a>, draft: &StackDraft<'a>) -> Vec<KubeObject<'a>> {
    let spec = claim.get("spec");
    let (wanted, labels, class) = (
        spec.get("volumeName").text(),
        spec.get("selector"),
        spec.get("storageClassName"),
    );
    let owner = |volume: &KubeObject<'a>| volume.spec().get("claimRef").get("name").text();
    let is_meant = |volume: &KubeObject<'a>| {
        wanted.map_or(owner(volume) == Some(name(claim)), |wanted| wanted == volume.name)
    };
    let mut found = Vec::from_iter(draft.all("PersistentVolume").filter(is_meant));
    if found.is_empty() && wanted.is_none() {
        found.extend(draft.all("PersistentVolume").filter(|volume| {
            owner(volume).is_none()
                && volume.spec().get("storageClassName").text() == class.text()
                && (labels.is_empty()
                    || selector::matches(labels, &volume.root.get("metadata").get("labels").pairs()))
                && !draft
                    .all("PersistentVolumeClaim")
                    .any(|other| other.spec().get("volumeName").text() == Some(volume.name))
        }));
    }
    selector::matches(labels, &[]);
    if found.is_empty() && (wanted.is_some() || !labels.is_empty()) {
        let advice =
            draft.advice_for_missing("add it, or remove volumeName and selector to get an empty volume");
        spec.problem(&format!(
            "asks for a PersistentVolume that the manifests lack: {advice}"
        ));
    }
    found
}

/// The bytes that a claim asks for. Only a quota needs them, so a mistake here is no problem of the manifests.
fn size(claim: Field<'_>) -> Option<u64> {
    let requests = claim.node()?.get("spec")?.get("resources")?.get("requests")?;
    let bytes = resources::parse(requests.text_of("storage")?)?.div_ceil(1000);
    u64::try_from(bytes).ok().filter(|bytes| *bytes > 0)
}

pub(super) fn volume_name(stack: &str, key: &str) -> String {
    format!("{stack}_{key}")
}

/// `ending` follows the key in the name of the volume.
fn declare<'a, 'd>(
    claim: Field<'a>,
    key: &str,
    ending: &str,
    draft: &'d mut StackDraft<'a>,
) -> &'d mut YamlNode {
    let at = claim.at();
    let mut out = YamlNode::of(at, &[("scope", "cluster")]);
    if let Some(volume) = candidates(claim, draft).first() {
        let (spec, nfs) = (volume.spec(), volume.spec().get("nfs"));
        spec.get("claimRef").accept();
        placement::node_terms(
            spec.get("nodeAffinity").get("required"),
            &mut YamlNode::mapping(at),
        );
        if nfs.is_set() {
            out = on_server(nfs, &spec.get("mountOptions").texts());
        } else if let Some(host) = [spec.get("hostPath"), spec.get("local")]
            .into_iter()
            .find(|host| host.is_set())
        {
            if spec.get("nodeAffinity").is_empty() {
                host.warn("is another folder on each node: add nodeAffinity, or leave the PersistentVolume out to get a volume with a home");
            }
            out.take("scope");
            *out.child("driver_opts", at) = YamlNode::of(
                host.at(),
                &[("type", "none"), ("o", "bind"), ("device", &host_path(host))],
            );
        }
    }
    let annotations = claim.get("metadata").get("annotations");
    for (key, value) in annotations.entries() {
        match key.strip_prefix(PROTECTION_LABEL_PREFIX) {
            Some(setting @ "backup.secret") => {
                let own = value
                    .or_empty()
                    .split_once('.')
                    .and_then(|(name, key)| draft.data_source("Secret", name, key, annotations));
                let secret = own.unwrap_or_else(|| draft.external("secrets", value.or_empty(), value.at()));
                out.put(setting, value.at(), &secret);
            }
            Some(setting) if setting.split('.').count() <= 3 => value.copy_to(&mut out, setting),
            Some(_) => value.problem("is no setting of a volume"),
            None => {}
        }
    }
    if let Some(size) = size(claim) {
        let sizes = &mut draft.gaps.get_mut().claim_sizes;
        sizes.insert(volume_name(draft.options.stack, key) + ending, size);
    }
    let declared = draft.file.child("volumes", at).child(key, at);
    *declared = out;
    declared
}

/// The slot of the member of a StatefulSet for which a template makes the claim with this name.
fn slot_of(claim: &str, template: Field<'_>, set: KubeObject<'_>) -> Option<u32> {
    let ordinal = claim.strip_prefix(&format!("{}-{}-", name(template), set.name))?;
    ordinal.parse::<u32>().ok()?.checked_add(1)
}

/// The claim with this name, or the template that makes it, and the key of its volume.
pub(super) fn find<'a>(wanted: &str, draft: &StackDraft<'a>) -> Option<(Field<'a>, String)> {
    if let Some(claim) = draft.find("PersistentVolumeClaim", wanted) {
        return Some((claim.root, claim.name.to_owned()));
    }
    draft.all("StatefulSet").find_map(|set| {
        templates(set).into_iter().find_map(|template| {
            let slot = slot_of(wanted, template, set)?;
            Some((template, format!("{}_{}-{slot}", set.name, name(template))))
        })
    })
}

/// The key of the volume of a claim. If the manifests lack the claim, the volume is external.
pub(super) fn named(name: Field<'_>, draft: &mut StackDraft<'_>) -> String {
    let Some((claim, key)) = find(name.or_empty(), draft) else {
        return draft.external("volumes", name.or_empty(), name.at());
    };
    // `add` declares only the claims that are objects.
    if key != name.or_empty() {
        declare(claim, &key, "", draft);
    }
    key
}

/// The key of a volume that each member of a StatefulSet has for itself.
pub(super) fn of_template<'a>(claim: Field<'a>, set: KubeObject<'a>, draft: &mut StackDraft<'a>) -> String {
    if set.spec().get("replicas").number() > Some(1) && !candidates(claim, draft).is_empty() {
        claim.problem("several members cannot share a PersistentVolume: add --skip PersistentVolume to give each an empty volume");
    }
    for other in draft.all("PersistentVolumeClaim") {
        if slot_of(other.name, claim, set).is_some() {
            other.root.problem(&format!(
                "a member of StatefulSet/{} would get an empty volume instead of this claim: name it below volumes, and remove the claim template", set.name
            ));
        }
    }
    let key = format!("{}_{}", set.name, name(claim));
    let name = format!("{}_{key}{BY_SLOT}", draft.options.stack);
    declare(claim, &key, BY_SLOT, draft).put("name", claim.at(), &name);
    key
}

/// The key of the volume for `nfs` in a pod. Other options give another volume.
pub(super) fn of_server(nfs: Field<'_>, draft: &mut StackDraft<'_>) -> String {
    let key = derived_name(
        "nfs",
        &["server", "path", "readOnly"]
            .map(|key| nfs.get(key).or_empty())
            .join(":"),
    );
    *draft.file.child("volumes", nfs.at()).child(&key, nfs.at()) = on_server(nfs, &[]);
    key
}

fn on_server(nfs: Field<'_>, options: &[&str]) -> YamlNode {
    let mut all = format!("addr={}", nfs.get("server").required().or_empty());
    for option in options
        .iter()
        .copied()
        .chain(nfs.get("readOnly").is_true().then_some("ro"))
    {
        all.extend([",", option]);
    }
    YamlNode::of(
        nfs.at(),
        &[
            ("driver_opts.type", "nfs"),
            ("driver_opts.o", &all),
            ("driver_opts.device", &format!(":{}", host_path(nfs))),
        ],
    )
}

/// The `path` of a mapping. A relative one would mean the user's machine in a stack file.
pub(super) fn host_path(source: Field<'_>) -> String {
    let path = source.get("path");
    if !path.or_empty().starts_with('/') {
        path.problem("must be a path that begins with /");
    }
    quoted(path.or_empty())
}
