//! Writes the code for a struct.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{DataStruct, DeriveInput, Error, Field, Ident};

use crate::attributes::SpecKeys;

const MODEL_KEYS: &[&str] = &["name", "diff", "last", "merge"];
const MESSAGE_KEYS: &[&str] = &["visible", "hide", "own_conversion", "wire"];

type SpecField<'a> = (&'a Ident, SpecKeys);

pub(crate) fn expand(input: &DeriveInput, data: &DataStruct) -> syn::Result<TokenStream> {
    let kind = &input.ident;
    let has_row = !SpecKeys::read(&input.attrs, &["own_conversion"])?.own_conversion;
    let fields = data.fields.iter().map(|field| read(field, has_row));
    let mut fields = fields.collect::<syn::Result<Vec<_>>>()?;
    fields.sort_by_key(|(_, keys)| keys.last);
    let mut code =
        TokenStream::from_iter([flatten(kind, &fields), size(kind, &fields), merge(kind, &fields)]);
    code.extend(has_row.then(|| row(kind, &fields)));
    Ok(code)
}

fn read(field: &Field, has_row: bool) -> syn::Result<SpecField<'_>> {
    let Some(name) = &field.ident else {
        return Err(Error::new_spanned(field, "a field of a spec needs a name"));
    };
    if !has_row {
        return Ok((name, SpecKeys::read(&field.attrs, MODEL_KEYS)?));
    }
    let keys = SpecKeys::read(&field.attrs, &[MESSAGE_KEYS, MODEL_KEYS].concat())?;
    let decisions = [keys.visible, keys.hide.is_some(), keys.own_conversion];
    if decisions.into_iter().filter(|is_given| *is_given).count() != 1 {
        let text = "say whether the role `read` may see this field, with exactly one of `#[spec(visible)]`, \
            `#[spec(hide = function)]` and `#[spec(own_conversion)]`";
        return Err(Error::new_spanned(name, text));
    }
    if keys.own_conversion && keys.wire.is_some() {
        return Err(Error::new_spanned(
            name,
            "`wire` has no effect beside `own_conversion`",
        ));
    }
    Ok((name, keys))
}

fn flatten(kind: &Ident, fields: &[SpecField]) -> TokenStream {
    let (mut of_one, mut of_both) = (TokenStream::new(), TokenStream::new());
    for (field, keys) in fields {
        let name = keys.name.clone().unwrap_or_else(|| field.to_string());
        let path = quote!(crate::fields::below(path, #name));
        let (one, both) = match &keys.diff {
            Some(function) => (
                quote!(crate::fields::names::#function(&self.#field, &#path, into);),
                quote! {
                    crate::fields::names::#function(&self.#field, &path, old);
                    crate::fields::names::#function(&after.#field, &path, new);
                },
            ),
            None => (
                quote!(self.#field.flatten(&#path, into);),
                quote!(self.#field.flatten_both(&after.#field, &path, old, new);),
            ),
        };
        of_one.extend(one);
        of_both.extend(quote! {
            if self.#field != after.#field {
                let path = #path;
                #both
            }
        });
    }
    let list = quote!(&mut crate::fields::Fields);
    quote! {
        impl crate::fields::Flatten for #kind {
            fn flatten(&self, path: &str, into: #list) { #of_one }
            fn flatten_both(&self, after: &Self, path: &str, old: #list, new: #list) { #of_both }
        }
    }
}

fn size(kind: &Ident, fields: &[SpecField]) -> TokenStream {
    let fields = fields.iter().map(|(field, _)| field);
    quote! {
        impl crate::fields::EncodedSize for #kind {
            fn encoded_size(&self) -> usize {
                crate::fields::with_length(#(self.#fields.encoded_size())+*)
            }
        }
    }
}

fn merge(kind: &Ident, fields: &[SpecField]) -> TokenStream {
    let fields = fields.iter().map(|(field, keys)| {
        let rule = keys.merge.as_ref().map_or(quote!(whole), |rule| quote!(#rule));
        quote!(#field: crate::fields::merge::#rule(&opened.#field, &edited.#field, &live.#field))
    });
    quote! {
        impl crate::fields::merge::MergeFields for #kind {
            // Only a crate that merges this type compiles the function.
            #[inline]
            fn merge_fields(opened: &Self, edited: &Self, live: &Self) -> Self {
                Self { #(#fields),* }
            }
        }
    }
}

/// The model does not know the messages, so it exports a macro. `Kind!(then; rest)` becomes
/// `then!({ field: field_of_message => hide, … } rest)`.
fn row(kind: &Ident, fields: &[SpecField]) -> TokenStream {
    let converted = fields.iter().filter(|(_, keys)| !keys.own_conversion);
    let fields = converted.map(|(field, keys)| {
        let (wire, hide) = (keys.wire.as_ref().unwrap_or(field), keys.hide.iter());
        quote!(#field: #wire #(=> #hide)*)
    });
    quote! {
        #[doc(hidden)]
        #[macro_export]
        macro_rules! #kind {
            ($then:ident; $($rest:tt)*) => { $then! { { #(#fields),* } $($rest)* } };
        }
    }
}
