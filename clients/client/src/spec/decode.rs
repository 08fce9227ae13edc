//! Decodes JSON with the rules of Go's `encoding/json`, because clients of Docker depend on them.
//!
//! Field names match in any case, unknown fields are ignored, and null means the zero value. Keys of maps, such as
//! labels, belong to the user and stay as they are. Types for this decoder have the name of Docker's type with `Json`
//! at the end; error messages contain the name without it.

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};
use serde_json::{Map, Value};

use super::SpecError;

/// Decodes the body of a request.
pub fn decode<T: DeserializeOwned>(json: &Value) -> Result<T, SpecError> {
    let path = String::new();
    T::deserialize(Decoder { json, path })
}

/// A field whose content does not matter. Replies have an empty object there.
#[derive(Default, PartialEq, Serialize)]
pub(super) struct Anything {}

impl<'de> Deserialize<'de> for Anything {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        <()>::deserialize(from).map(|()| Self {})
    }
}

/// A field that a request may leave out, or set to null. Then the value stays: the stored one, or a default that is not zero.
#[derive(Default, Deserialize, Serialize)]
#[serde(transparent)]
pub(super) struct Kept<T>(pub(super) Option<T>);

impl<T: Default + PartialEq> Kept<T> {
    pub(super) fn is_zero(&self) -> bool {
        self.0.as_ref().is_none_or(|value| *value == T::default())
    }
}

/// A field that only rswarm has, and that may have no value. Docker's clients leave it out, and then the stored value stays.
#[derive(Debug, Default, Serialize)]
#[serde(untagged)]
pub(super) enum Extension<T> {
    /// The request does not mention the field.
    #[default]
    Absent,
    /// The request removes the value.
    Null,
    /// The request sets the value.
    Given(T),
}

impl<T> Extension<T> {
    pub(super) fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }

    pub(super) fn has_no_value(&self) -> bool {
        !matches!(self, Self::Given(_))
    }

    /// The converted value of the request, or the stored value if the request does not mention the field.
    pub(super) fn or<U>(
        self,
        stored: Option<U>,
        convert: impl FnOnce(T) -> Result<U, SpecError>,
    ) -> Result<Option<U>, SpecError> {
        match self {
            Self::Absent => Ok(stored),
            Self::Null => Ok(None),
            Self::Given(value) => convert(value).map(Some),
        }
    }
}

impl<T> From<Option<T>> for Extension<T> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Self::Given)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Extension<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Option::<T>::deserialize(from).map(Self::from)
    }
}

/// A list of texts. As in Docker, one text stands for a list of one item.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Words(pub(super) Vec<String>);

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Texts;
        impl<'de> Visitor<'de> for Texts {
            type Value = Words;

            fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.write_str("a text or a list of texts")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Words, E> {
                Ok(Words(vec![text.to_owned()]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Words, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(items)).map(Words)
            }
        }
        from.deserialize_tuple_struct("Words", 1, Texts)
    }
}

/// The value of a field; null if the object does not have it.
pub fn field<'a>(json: &'a Value, name: &str) -> &'a Value {
    let found = json.as_object().and_then(|members| member(members, name));
    found.map_or(&Value::Null, |(_, value)| value)
}

impl serde::de::Error for SpecError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Invalid(format!("json: {message}"))
    }
}

/// A JSON value with its place in the request, such as `ServiceSpec.TaskTemplate`; empty for the whole request.
struct Decoder<'de> {
    json: &'de Value,
    path: String,
}

impl<'de> Decoder<'de> {
    /// The error for a value of another type, with the text of Go.
    fn mismatch(&self, wanted: &str) -> SpecError {
        let found = match self.json {
            Value::Null => "null".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            Value::Number(number) if wanted != "string" => format!("number {number}"),
            Value::Number(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
        };
        let place = if self.path.is_empty() {
            "Go value".to_owned()
        } else {
            format!("Go struct field {}", self.path)
        };
        SpecError::Invalid(format!(
            "json: cannot unmarshal {found} into {place} of type {wanted}"
        ))
    }

    /// The members of an object; `None` for null.
    fn members(&self, wanted: &str) -> Result<Option<&'de Map<String, Value>>, SpecError> {
        match self.json {
            Value::Null => Ok(None),
            Value::Object(members) => Ok(Some(members)),
            _ => Err(self.mismatch(wanted)),
        }
    }

    /// The items of an array. An iterator that is made in a generic method would have its own type and code for each visitor.
    fn items(self) -> Result<impl Iterator<Item = Self>, SpecError> {
        let items = match self.json {
            Value::Null => &[][..],
            Value::Array(items) => items,
            _ => return Err(self.mismatch("array")),
        };
        Ok(items.iter().map(move |item| self.within(item)))
    }

    /// All members of an object, with their keys.
    fn entries(self, wanted: &'static str) -> Result<impl Iterator<Item = (&'de str, Self)>, SpecError> {
        let members = self.members(wanted)?.into_iter().flatten();
        Ok(members.map(move |(key, value)| (key.as_str(), self.within(value))))
    }

    /// The members of an object that are `fields` of the struct `name`.
    fn fields(self, name: &str, fields: &[&'static str]) -> Result<Vec<(&'static str, Self)>, SpecError> {
        let name = name.trim_end_matches("Json");
        let members = self.members(name)?;
        let parent = if self.path.is_empty() { name } else { &self.path };
        let known = fields.iter().filter_map(|field| {
            let (key, json) = member(members?, field)?;
            let path = format!("{parent}.{key}");
            Some((*field, Decoder { json, path }))
        });
        Ok(known.collect())
    }

    fn within(&self, json: &'de Value) -> Self {
        let path = self.path.clone();
        Self { json, path }
    }
}

/// The member with this name. In Go the last of several spellings wins, but their order is lost here. So another spelling comes
/// first: a client has added it to an object that it has read.
fn member<'a>(members: &'a Map<String, Value>, name: &str) -> Option<(&'a String, &'a Value)> {
    let other = members
        .iter()
        .find(|(key, _)| key.eq_ignore_ascii_case(name) && *key != name);
    other.or_else(|| members.get_key_value(name))
}

impl<'de> IntoDeserializer<'de, SpecError> for Decoder<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $read:ident $name:literal),* $(,)?) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
            let Value::Number(number) = self.json else {
                return if self.json.is_null() { visitor.$visit(0) } else { Err(self.mismatch($name)) };
            };
            match number.$read().and_then(|n| n.try_into().ok()) {
                Some(n) => visitor.$visit(n),
                // Durations and sizes are signed in Docker, so the type alone would not explain this.
                None if $name.starts_with('u') && number.as_i64().is_some_and(i64::is_negative) => {
                    Err(SpecError::Invalid(format!("{} is {number}, and it cannot be negative", self.path)))
                }
                None => Err(self.mismatch($name)),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Decoder<'de> {
    type Error = SpecError;

    /// For fields that stay JSON.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        (self.json.deserialize_any(visitor)).map_err(serde::de::Error::custom)
    }

    /// For fields whose content does not matter.
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        visitor.visit_unit()
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        match self.json {
            Value::Null => visitor.visit_bool(false),
            Value::Bool(value) => visitor.visit_bool(*value),
            _ => Err(self.mismatch("bool")),
        }
    }

    numbers! {
        deserialize_i64 visit_i64 as_i64 "int64",
        deserialize_i32 visit_i32 as_i64 "int32",
        deserialize_u64 visit_u64 as_u64 "uint64",
        deserialize_u32 visit_u32 as_u64 "uint32",
        deserialize_u16 visit_u16 as_u64 "uint16",
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        match (self.json, self.json.as_f64()) {
            (Value::Null, _) => visitor.visit_f64(0.0),
            (_, Some(number)) => visitor.visit_f64(number),
            (_, None) => Err(self.mismatch("float64")),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        match self.json {
            Value::Null => visitor.visit_borrowed_str(""),
            Value::String(text) => visitor.visit_borrowed_str(text),
            _ => Err(self.mismatch("string")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        if self.json.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        visitor.visit_seq(SeqDeserializer::new(self.items()?))
    }

    /// For [`Words`]: a list, or one text.
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, SpecError> {
        match self.json {
            Value::String(text) => visitor.visit_borrowed_str(text),
            _ => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, SpecError> {
        visitor.visit_map(MapDeserializer::new(self.entries("map")?))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, SpecError> {
        visitor.visit_map(MapDeserializer::new(self.fields(name, fields)?.into_iter()))
    }

    /// A word, or an object whose only member is named after the variant.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, SpecError> {
        if let Value::String(word) = self.json {
            return visitor.visit_enum(word.as_str().into_deserializer());
        }
        let members = self.entries(name.trim_end_matches("Json"))?;
        visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(members)))
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u8 u128 f32 char bytes byte_buf unit_struct newtype_struct tuple identifier
    }
}
