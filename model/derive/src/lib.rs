//! The derive [`Spec`], for the types of `model::spec`. Its code compiles only in the crate `model`.
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

mod attributes;
mod enums;
mod structs;

use proc_macro2::TokenStream;
use syn::{Data, DeriveInput};

/// Implements `Flatten` and `EncodedSize` of `model::fields`. A struct also gets `MergeFields`, and a macro of its own name that
/// passes its fields to the tables `specs!` and `checked_specs!` of `proto`.
///
/// Each field of a struct must have exactly one of these in `#[spec(…)]`:
///
/// | key | the role `read` |
/// |---|---|
/// | `visible` | sees the value, apart from the hidden fields inside it |
/// | `hide = function` | sees the result of this function of `proto/src/secrets.rs` |
/// | `own_conversion` | sees what the row in `proto/src/convert/` says, which also converts the field. On a struct, it applies to all fields |
///
/// The other keys are optional:
///
/// | key | meaning | default |
/// |---|---|---|
/// | `wire = field` | the name in the message | the name of the field |
/// | `name = "text"` | the name in a diff; `""` adds nothing to the path of the struct | the name of the field |
/// | `diff = function` | a function of `model/src/fields/names.rs` writes the value in a diff | `Flatten` of its type |
/// | `last` | the field comes last where a diff shows its struct in one line | the order of the fields |
/// | `merge = function` | a function of `model/src/fields/merge.rs` merges the value | an edit replaces the whole value |
///
/// In an enum, variants and their fields take only `name`. The default for the variant `OnFailure` is `on-failure`, and a field of a
/// tuple has no default. `proto` converts and classifies enums itself.
#[proc_macro_derive(Spec, attributes(spec))]
pub fn spec(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let code = syn::parse(input).and_then(|input| expand(&input));
    code.unwrap_or_else(syn::Error::into_compile_error).into()
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    match &input.data {
        Data::Struct(data) => structs::expand(input, data),
        Data::Enum(data) => enums::expand(input, data),
        Data::Union(_) => Err(syn::Error::new_spanned(
            &input.ident,
            "a spec is a struct or an enum",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_needs_one_decision_about_its_visibility_and_no_key_is_ignored() {
        #[rustfmt::skip]
        let rows = [
            ("struct A { #[spec(visible)] a: u8, #[spec(hide = f, wire = c)] b: u8 }", None),
            ("#[spec(own_conversion)] struct A { a: u8 }", None),
            ("struct A { #[spec(visible)] a: u8, b: u8 }", Some("the role `read`")),
            ("struct A { #[spec(name = \"b\")] a: u8 }", Some("the role `read`")),
            ("struct A { #[spec(visible, hide = f)] a: u8 }", Some("the role `read`")),
            ("struct A { #[spec(hide = f, own_conversion)] a: u8 }", Some("the role `read`")),
            ("struct A { #[spec(hide = f)] #[spec(hide = g)] a: u8 }", Some("twice")),
            ("struct A { #[spec(visible, hidden)] a: u8 }", Some("no effect here")),
            ("struct A { #[spec(own_conversion, wire = b)] a: u8 }", Some("no effect")),
            ("#[spec(visible)] struct A { a: u8 }", Some("no effect here")),
            ("#[spec(own_conversion)] struct A { #[spec(hide = f)] a: u8 }", Some("no effect here")),
            ("struct A(#[spec(visible)] u8);", Some("needs a name")),
            ("enum A { B { #[spec(hide = f)] a: u8 } }", Some("no effect here")),
            ("enum A { B(u8) }", Some("needs a name")),
        ];
        for (code, wanted) in rows {
            let error = expand(&syn::parse_str(code).unwrap())
                .err()
                .map(|e| e.to_string());
            match (&error, wanted) {
                (Some(error), Some(wanted)) => assert!(error.contains(wanted), "{code}: {error}"),
                _ => assert_eq!(error.as_deref(), wanted, "{code}"),
            }
        }
    }
}
