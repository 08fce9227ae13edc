//! Writes the code for an enum. A diff shows the name of its variant, and then the fields.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{DataEnum, DeriveInput, Error, Field};

use crate::attributes::SpecKeys;

pub(crate) fn expand(input: &DeriveInput, data: &DataEnum) -> syn::Result<TokenStream> {
    SpecKeys::read(&input.attrs, &[])?;
    let (mut flatten, mut size) = (TokenStream::new(), TokenStream::new());
    for variant in &data.variants {
        let ident = &variant.ident;
        let word = SpecKeys::read(&variant.attrs, &["name"])?.name;
        let word = word.unwrap_or_else(|| with_hyphens(&ident.to_string()));
        let names = variant.fields.iter().map(name).collect::<syn::Result<Vec<_>>>()?;
        let members = variant.fields.members();
        let values = Vec::from_iter((0..names.len()).map(|at| format_ident!("value{at}")));
        let pattern = quote!(Self::#ident { #(#members: #values),* });
        flatten.extend(quote! {
            #pattern => {
                into.set(path, #word);
                #(#values.flatten(&crate::fields::below(path, #names), into);)*
            }
        });
        size.extend(quote!(#pattern => #word.len() #(+ #values.encoded_size())*,));
    }
    let kind = &input.ident;
    Ok(quote! {
        impl crate::fields::Flatten for #kind {
            fn flatten(&self, path: &str, into: &mut crate::fields::Fields) {
                match self { #flatten }
            }
        }

        impl crate::fields::EncodedSize for #kind {
            fn encoded_size(&self) -> usize {
                crate::fields::with_length(match self { #size })
            }
        }
    })
}

fn name(field: &Field) -> syn::Result<String> {
    let given = SpecKeys::read(&field.attrs, &["name"])?.name;
    let name = given.or_else(|| field.ident.as_ref().map(ToString::to_string));
    name.ok_or_else(|| {
        Error::new_spanned(
            field,
            "this field needs a name for diffs: add `#[spec(name = \"…\")]`",
        )
    })
}

/// Turns `OnFailure` into `on-failure`.
fn with_hyphens(name: &str) -> String {
    let mut word = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !word.is_empty() {
            word.push('-');
        }
        word.push(letter.to_ascii_lowercase());
    }
    word
}
