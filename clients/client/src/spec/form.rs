//! Structs that read and write Docker's JSON, and the ties between their fields and those of rswarm.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Bytes, NanoCpus, SecretId};
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::decode::{Anything, Kept, Words};

/// Declares structs with the field names of Docker: `read_only` is `ReadOnly`, and `tty as "TTY"` names an exception.
///
/// In `struct HookJson for Hook`, a field that ends with `=> dir` is tied to `Hook::dir`: [`Form`] copies it in both directions. The
/// functions beside the struct convert the other fields.
macro_rules! forms {
    ($($(#[$outer:meta])* struct $name:ident $(for $ours:ty)? {
        $($(#[$inner:meta])* $vis:vis $field:ident $(as $key:literal)?: $kind:ty $(=> $($path:ident).+)?,)*
    })*) => {$(
        #[derive(Default, serde::Deserialize, serde::Serialize)]
        #[serde(default, rename_all = "PascalCase")]
        $(#[$outer])*
        pub(crate) struct $name {
            $($(#[$inner])* $(#[serde(rename = $key)])? $vis $field: $kind,)*
        }
        forms!(@tie $name $($ours)?; $($($field => $($path).+,)?)*);
    )*};
    (@tie $name:ident;) => {};
    (@tie $name:ident $ours:ty; $($field:ident => $($path:ident).+,)*) => {
        impl $crate::spec::form::Form<$ours> for $name {
            fn of(ours: &$ours) -> Self {
                let mut json = Self::default();
                $(json.$field = $crate::spec::form::Form::of(&ours.$($path).+);)*
                json
            }

            fn store(&self, ours: &mut $ours) {
                $($crate::spec::form::Form::store(&self.$field, &mut ours.$($path).+);)*
            }
        }
    };
}
pub(super) use forms;

/// Docker's form of a value of rswarm.
pub(super) trait Form<T> {
    /// Makes the form. Fields without a tie are empty.
    fn of(ours: &T) -> Self;

    /// Copies the tied fields to a value. Its other fields stay as they are.
    fn store(&self, ours: &mut T);

    /// Returns `base` with the tied fields of this form.
    fn onto(&self, mut base: T) -> T {
        self.store(&mut base);
        base
    }
}

/// Writes a form as JSON.
pub(crate) fn to_json(form: &impl Serialize) -> Value {
    serde_json::to_value(form).expect("the keys of all maps in a form are texts")
}

/// Writes a form as the text of JSON, without a tree of values between.
pub fn to_text(form: &impl Serialize) -> String {
    serde_json::to_string(form).expect("the keys of all maps in a form are texts")
}

/// A duration in Docker's unit.
pub(crate) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// For fields that Docker leaves out if they have no value.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For lists and maps that Docker shows as null if they are empty.
pub(super) fn null_if_empty<T: Default + PartialEq + Serialize, S: Serializer>(
    value: &T,
    out: S,
) -> Result<S::Ok, S::Error> {
    (!is_default(value)).then_some(value).serialize(out)
}

/// Ties plain types: the type in JSON, that of rswarm, and the conversions to JSON and back.
macro_rules! plain {
    ($($json:ty, $ours:ty: $of:expr, $back:expr;)*) => {$(
        impl Form<$ours> for $json {
            fn of(ours: &$ours) -> Self {
                ($of)(ours)
            }

            fn store(&self, ours: &mut $ours) {
                *ours = ($back)(self);
            }
        }
    )*};
    ($($same:ty),*) => {
        plain! { $($same, $same: Clone::clone, Clone::clone;)* }
    };
}

plain!(bool, u16, u32, u64, i32, i64, f64, String, BTreeMap<String, String>);
plain! {
    u64, Duration: |d: &Duration| nanoseconds(*d), |n: &u64| Duration::from_nanos(*n);
    u64, Bytes: |b: &Bytes| b.0, |n: &u64| Bytes(*n);
    u64, NanoCpus: |c: &NanoCpus| c.0, |n: &u64| NanoCpus(*n);
    // Docker takes every limit below 1 for no limit.
    i64, u64: |n: &u64| i64::try_from(*n).unwrap_or(i64::MAX), |n: &i64| u64::try_from(*n).unwrap_or(0);
    // The name beside an id of another cluster still means the present version.
    String, Option<SecretId>: |id: &Option<SecretId>| id.map(|id| id.to_string()).unwrap_or_default(), |id: &String| id.parse().ok();
    Words, Vec<String>: |all: &Vec<String>| Words(all.clone()), |all: &Words| all.0.clone();
    // Go writes a set as a map with empty values.
    BTreeMap<String, Anything>, Vec<String>:
        |all: &Vec<String>| all.iter().map(|key| (key.clone(), Anything {})).collect(),
        |all: &BTreeMap<String, Anything>| all.keys().cloned().collect();
}

impl<T: Default, J: Form<T>> Form<Vec<T>> for Vec<J> {
    fn of(ours: &Vec<T>) -> Self {
        ours.iter().map(J::of).collect()
    }

    fn store(&self, ours: &mut Vec<T>) {
        *ours = self.iter().map(|json| json.onto(T::default())).collect();
    }
}

impl<T: Default, J: Form<T>> Form<Option<T>> for Option<J> {
    fn of(ours: &Option<T>) -> Self {
        ours.as_ref().map(J::of)
    }

    fn store(&self, ours: &mut Option<T>) {
        *ours = self.as_ref().map(|json| json.onto(T::default()));
    }
}

impl<T, J: Form<T>> Form<T> for Kept<J> {
    fn of(ours: &T) -> Self {
        Self(Some(J::of(ours)))
    }

    fn store(&self, ours: &mut T) {
        if let Some(json) = &self.0 {
            json.store(ours);
        }
    }
}
