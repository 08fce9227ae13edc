//! Creates and changes secrets and configs.

use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Key, Meta, ObjectKind, StoredFile};
use model::spec::{CONFIG_MAX, FileSpec, SECRET_MAX, check_name};
use model::{Level, Timestamp, template};

use super::{Admitted, Refusal, StackVerdict, check_version, level, owner, validate};
use crate::state::{Kind, Scratch, State};

/// Creates a secret or a config.
///
/// # Errors
/// [`Refusal`] if its name is in use or its size is out of bounds.
pub fn create_file<Id: Copy, const IS_SECRET: bool>(
    state: &State,
    spec: FileSpec<IS_SECRET>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal>
where
    StoredFile<Id, IS_SECRET>: ObjectKind<Id = Id>,
{
    let mut scratch = Scratch::new(state);
    let key = add::<Id, IS_SECRET>(&mut scratch, spec, now, ids)?;
    Ok(Admitted::new(scratch, vec![key]))
}

fn add<Id: Copy, const IS_SECRET: bool>(
    scratch: &mut Scratch,
    spec: FileSpec<IS_SECRET>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Key, Refusal>
where
    StoredFile<Id, IS_SECRET>: ObjectKind<Id = Id>,
{
    let kind = StoredFile::<Id, IS_SECRET>::KIND;
    check_name(kind.as_str(), &spec.name)?;
    validate::labels(kind.as_str(), &spec.name, &spec.labels)?;
    let (what, size) = (format!("{} {}", kind.as_str(), spec.name), spec.data.len());
    let (least, most) = if IS_SECRET {
        ("at least 1 and ", SECRET_MAX)
    } else {
        ("", CONFIG_MAX)
    };
    if (IS_SECRET && size == 0) || size > most {
        let problem = format!("{what} has {size} bytes: it must have {least}at most {most}");
        return Err(Refusal::invalid(problem));
    }
    if spec.is_template {
        template::check_file(&spec.data).map_err(|why| Refusal::invalid(format!("{what}: {why}")))?;
        let (what, they_would) = (
            format!("{what}: its template"),
            "give tasks the text of the template",
        );
        level::require(scratch, Level::TEMPLATES, &what, they_would)?;
    }
    if scratch.named(kind, &spec.name).is_some() {
        return Err(Refusal::taken(kind, &spec.name));
    }
    let id = ids.next_id();
    let file = StoredFile::<Id, IS_SECRET> {
        id: StoredFile::<Id, IS_SECRET>::id_of(id),
        meta: Meta {
            version: 0,
            created_at: now,
            updated_at: now,
        },
        owner: owner::of_new(scratch, &spec.labels),
        spec: Arc::new(spec),
    };
    scratch.put(file.into_object());
    Ok(kind.key(id))
}

/// Creates a secret or a config of a stack, or changes its labels.
pub(super) fn deploy<Id: Copy, const IS_SECRET: bool>(
    scratch: &mut Scratch,
    spec: FileSpec<IS_SECRET>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<(Key, StackVerdict), Refusal>
where
    StoredFile<Id, IS_SECRET>: ObjectKind<Id = Id>,
{
    let kind = StoredFile::<Id, IS_SECRET>::KIND;
    let stored = |key| Some((key, StoredFile::<Id, IS_SECRET>::of(scratch.object(key)?)?));
    let Some((key, old)) = scratch.named(kind, &spec.name).and_then(stored) else {
        return Ok((
            add::<Id, IS_SECRET>(scratch, spec, now, ids)?,
            StackVerdict::Created,
        ));
    };
    if (&old.spec.data, old.spec.is_template) != (&spec.data, spec.is_template) {
        return Err(labels_only(kind, &spec.name));
    }
    let verdict = StackVerdict::of_existing(old.spec.labels == spec.labels);
    let mut new = Arc::unwrap_or_clone(old);
    new.spec = Arc::new(spec);
    scratch.put(new.into_object());
    Ok((key, verdict))
}

/// Changes the labels of a secret or a config.
///
/// # Errors
/// [`Refusal`] if the object is missing or changed meanwhile, or if anything except its labels would change.
pub fn relabel_file<Id: Copy, const IS_SECRET: bool>(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    spec: &FileSpec<IS_SECRET>,
) -> Result<Admitted, Refusal>
where
    StoredFile<Id, IS_SECRET>: ObjectKind<Id = Id>,
{
    let kind = StoredFile::<Id, IS_SECRET>::KIND;
    let key = state.find(kind, reference)?;
    let old = state.object(key).and_then(StoredFile::<Id, IS_SECRET>::of);
    let mut file = Arc::unwrap_or_clone(old.ok_or_else(|| Refusal::gone(kind, reference))?);
    check_version(kind, &file.spec.name, expected, file.meta.version)?;
    // Clients cannot read the data of a secret, so they send none.
    let keeps_data = (IS_SECRET && spec.data.is_empty()) || spec.data == file.spec.data;
    if spec.name != file.spec.name || !keeps_data {
        return Err(labels_only(kind, &file.spec.name));
    }
    let (mut labels, mut warnings) = (spec.labels.clone(), Vec::new());
    owner::keep(state, key, (kind, &spec.name), &mut labels, &mut warnings)?;
    Arc::make_mut(&mut file.spec).labels = labels;
    let mut scratch = Scratch::new(state);
    scratch.put(file.into_object());
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![key])
    })
}

fn labels_only(kind: Kind, name: &str) -> Refusal {
    let kind = kind.as_str();
    Refusal::invalid(format!(
        "only the labels of {kind} {name} can change: create a new {kind} with another name and update the services to use it"
    ))
}
