//! Tables that give both directions of a conversion.
//!
//! The row of a message names each field once, and the two types of a field select its conversion (see [`Field`]):
//!
//! ~~~text
//! s: m::Security, w::Security { epoch, tokens; certificate_expiry: certificate_expiry_ns }
//!     write { autolock: !s.unlock_key.is_empty() }
//!     read { next: next_authority(&s) };
//! ~~~
//!
//! The fields before `;` have one name on both sides. The fields after it are `name in the model: name in the message`.
//! `write` computes the other fields of the message, and `read` those of the model; in both, `s` is the source. A row
//! becomes two complete struct expressions, so a new field on either side does not compile until the row names it.
//!
//! A spec declares its fields in `model` (see `model_derive::Spec`), so its row in `specs!` has no list. `classify` names the
//! fields of `write` as `classify!` does:
//!
//! ~~~text
//! p: m::PortSpec, w::PortSpec write { published_end: 0 } classify { published_end };
//! ~~~

use std::convert::Infallible;
use std::sync::Arc;

/// A type of the model that a message stores as `W`.
pub(super) trait Field<W>: Sized {
    /// `Infallible` if every `W` is valid, and otherwise `WireError`.
    type Error;
    fn to_wire(&self) -> W;
    /// An error calls the field `name`.
    fn from_wire(wire: W, name: &'static str) -> Result<Self, Self::Error>;
}

/// Reads a field for which every value is valid.
pub(super) fn read<W, M: Field<W, Error = Infallible>>(wire: W) -> M {
    let Ok(value) = M::from_wire(wire, "");
    value
}

impl<W, M: Field<W>> Field<Vec<W>> for Vec<M> {
    type Error = M::Error;
    fn to_wire(&self) -> Vec<W> {
        self.iter().map(M::to_wire).collect()
    }
    fn from_wire(wire: Vec<W>, name: &'static str) -> Result<Self, M::Error> {
        wire.into_iter().map(|item| M::from_wire(item, name)).collect()
    }
}

impl<W, M: Field<W>> Field<Option<W>> for Option<M> {
    type Error = M::Error;
    fn to_wire(&self) -> Option<W> {
        self.as_ref().map(M::to_wire)
    }
    fn from_wire(wire: Option<W>, name: &'static str) -> Result<Self, M::Error> {
        wire.map(|value| M::from_wire(value, name)).transpose()
    }
}

/// An empty text stands for `None`.
impl<M: Field<String>> Field<String> for Option<M> {
    type Error = M::Error;
    fn to_wire(&self) -> String {
        self.as_ref().map(M::to_wire).unwrap_or_default()
    }
    fn from_wire(text: String, name: &'static str) -> Result<Self, M::Error> {
        (!text.is_empty()).then(|| M::from_wire(text, name)).transpose()
    }
}

impl<W, M: Field<W>> Field<W> for Arc<M> {
    type Error = M::Error;
    fn to_wire(&self) -> W {
        M::to_wire(self)
    }
    fn from_wire(wire: W, name: &'static str) -> Result<Self, M::Error> {
        M::from_wire(wire, name).map(Arc::new)
    }
}

/// Implements [`Field`] with two functions. A row is `model, wire: write, read;`, and `read` cannot fail.
macro_rules! values {
    ($($model:ty, $wire:ty: $write:expr, $read:expr;)*) => {$(
        impl $crate::convert::table::Field<$wire> for $model {
            type Error = std::convert::Infallible;
            fn to_wire(&self) -> $wire {
                let write: fn(&Self) -> $wire = $write;
                write(self)
            }
            fn from_wire(wire: $wire, _: &'static str) -> Result<Self, Self::Error> {
                let read: fn($wire) -> Self = $read;
                Ok(read(wire))
            }
        }
    )*};
}

/// As `values`, but `read` also gets the name of the field, and can fail.
macro_rules! checked_values {
    ($($model:ty, $wire:ty: $write:expr, $read:expr;)*) => {$(
        impl $crate::convert::table::Field<$wire> for $model {
            type Error = $crate::convert::WireError;
            fn to_wire(&self) -> $wire {
                let write: fn(&Self) -> $wire = $write;
                write(self)
            }
            fn from_wire(wire: $wire, name: &'static str) -> Result<Self, Self::Error> {
                let read: fn($wire, &'static str) -> Result<Self, Self::Error> = $read;
                read(wire, name)
            }
        }
    )*};
}

/// Converts enums. A pair is `variant in the model: variant in the message`. An unknown number is read as the number 0.
macro_rules! enums {
    ($($model:ty, $wire:ty { $($m:ident: $w:ident),* })*) => {$(
        impl From<$model> for $wire {
            fn from(value: $model) -> Self {
                match value { $(<$model>::$m => Self::$w),* }
            }
        }
        impl From<$wire> for $model {
            fn from(value: $wire) -> Self {
                match value { $(<$wire>::$w => Self::$m),* }
            }
        }
        values! {
            $model, i32: |value| <$wire>::from(*value).into(), |n| <$wire>::try_from(n).unwrap_or_default().into();
        }
    )*};
}

/// Converts enums with two variants, which a message stores as a `bool`.
macro_rules! flags {
    ($($model:ty { false: $no:ident, true: $yes:ident })*) => {
        values! {$(
            $model, bool:
                |value| match value { Self::$no => false, Self::$yes => true },
                |is_set| if is_set { Self::$yes } else { Self::$no };
        )*}
    };
}

/// Converts messages whose every value is valid, with `From` in both directions. An absent message is read as an empty one.
macro_rules! messages {
    ($(
        $source:ident: $model:ty, $wire:ty { $($same:ident),* $(; $($m:ident: $w:ident),*)? }
        $(write { $($written:ident: $write:expr),* })?
        $(read { $($computed:ident: $read:expr),* })?;
    )*) => {$(
        impl From<&$model> for $wire {
            fn from($source: &$model) -> Self {
                use $crate::convert::table;
                Self {
                    $($($written: $write,)*)?
                    $($same: table::Field::to_wire(&$source.$same),)*
                    $($($w: table::Field::to_wire(&$source.$m),)*)?
                }
            }
        }
        impl From<$wire> for $model {
            fn from($source: $wire) -> Self {
                use $crate::convert::table;
                Self {
                    $($($computed: $read,)*)?
                    $($same: table::read($source.$same),)*
                    $($($m: table::read($source.$w),)*)?
                }
            }
        }
        values! {
            $model, $wire: |value| value.into(), Self::from;
            $model, Option<$wire>: |value| Some(value.into()), |wire| wire.unwrap_or_default().into();
        }
    )*};
}

/// Converts messages that can be invalid, with `From` and `TryFrom`. An absent message is an error. Errors put the text
/// after `in` before the name of a field.
macro_rules! checked_messages {
    ($(
        $source:ident: $model:ty, $wire:ty $(, in $path:literal)? { $($same:ident),* $(; $($m:ident: $w:ident),*)? }
        $(write { $($written:ident: $write:expr),* })?
        $(read { $($computed:ident: $read:expr),* })?;
    )*) => {$(
        checked_messages! {
            @one $source, $model, $wire, concat!($($path, ".")?),
            { $($same: $same,)* $($($m: $w,)*)? } { $($($written: $write,)*)? } { $($($computed: $read,)*)? }
        }
    )*};
    (
        @one $source:ident, $model:ty, $wire:ty, $path:expr,
        { $($m:ident: $w:ident,)* } { $($written:tt)* } { $($computed:tt)* }
    ) => {
        impl From<&$model> for $wire {
            fn from($source: &$model) -> Self {
                use $crate::convert::table;
                Self { $($written)* $($w: table::Field::to_wire(&$source.$m),)* }
            }
        }
        impl TryFrom<$wire> for $model {
            type Error = $crate::convert::WireError;
            fn try_from($source: $wire) -> Result<Self, Self::Error> {
                use $crate::convert::table;
                Ok(Self { $($computed)* $($m: table::Field::from_wire($source.$w, concat!($path, stringify!($w)))?,)* })
            }
        }
        checked_values! {
            $model, $wire: |value| value.into(), |wire, _| wire.try_into();
            $model, Option<$wire>: |value| Some(value.into()), |wire, name| $crate::convert::need(wire, name)?.try_into();
        }
    };
}

/// As `messages`, for structs that derive `Spec`. It also classifies their messages.
macro_rules! specs {
    ($($rows:tt)*) => { spec_rows! { messages; $($rows)* } };
}

/// As `checked_messages`, for structs that derive `Spec`. It also classifies their messages.
macro_rules! checked_specs {
    ($($rows:tt)*) => { spec_rows! { checked_messages; $($rows)* } };
}

/// Calls the macro that has the name of each spec. That macro puts the fields before the row, and calls `spec_row`.
macro_rules! spec_rows {
    ($table:ident; $(
        $source:ident: m::$model:ident, w::$wire:ident $(, in $path:literal)?
        $(write $write:tt)? $(read $read:tt)? $(classify { $($written:tt)* })?;
    )*) => {$(
        model::$model! {
            spec_row;
            $table { $source: m::$model, w::$wire $(, in $path)? } { $(write $write)? $(read $read)? }
            $wire { $(, $($written)*)? }
        }
    )*};
}

/// Writes the complete rows of one spec, for its conversion and for `classify`.
macro_rules! spec_row {
    (
        { $($m:ident: $w:ident $(=> $hide:ident)?),* }
        $table:ident { $($types:tt)* } { $($computed:tt)* }
        $wire:ident { $($written:tt)* }
    ) => {
        $table! { $($types)* { ; $($m: $w),* } $($computed)*; }
        $crate::secrets::classify! { w::$wire { $($w $(: $crate::secrets::$hide)?),* $($written)* } }
    };
}
