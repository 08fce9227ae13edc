//! Reads the attributes `#[spec(…)]`.

use std::collections::BTreeSet;

use syn::{Attribute, Ident, LitStr};

/// The keys of one type, field or variant. [`crate::Spec`] explains them.
#[derive(Default)]
pub(crate) struct SpecKeys {
    pub(crate) visible: bool,
    pub(crate) hide: Option<Ident>,
    pub(crate) own_conversion: bool,
    pub(crate) wire: Option<Ident>,
    pub(crate) name: Option<String>,
    pub(crate) diff: Option<Ident>,
    pub(crate) last: bool,
    pub(crate) merge: Option<Ident>,
}

impl SpecKeys {
    /// Refuses each key that is not `allowed`, because an ignored `hide` would show a secret.
    pub(crate) fn read(attributes: &[Attribute], allowed: &[&str]) -> syn::Result<Self> {
        let (mut keys, mut seen) = (Self::default(), BTreeSet::new());
        for attribute in attributes.iter().filter(|one| one.path().is_ident("spec")) {
            attribute.parse_nested_meta(|meta| {
                let key = meta.path.require_ident()?.to_string();
                match allowed.iter().copied().find(|one| *one == key) {
                    Some(key) if !seen.insert(key) => {
                        return Err(meta.error(format!("`{key}` is given twice")));
                    }
                    Some("visible") => keys.visible = true,
                    Some("hide") => keys.hide = Some(meta.value()?.parse()?),
                    Some("own_conversion") => keys.own_conversion = true,
                    Some("wire") => keys.wire = Some(meta.value()?.parse()?),
                    Some("name") => keys.name = Some(meta.value()?.parse::<LitStr>()?.value()),
                    Some("diff") => keys.diff = Some(meta.value()?.parse()?),
                    Some("last") => keys.last = true,
                    Some("merge") => keys.merge = Some(meta.value()?.parse()?),
                    _ => {
                        return Err(
                            meta.error(format!("`{key}` has no effect here; the keys are {allowed:?}"))
                        );
                    }
                }
                Ok(())
            })?;
        }
        Ok(keys)
    }
}
