//! Keys in JSON: a field has text, or else its name ends in `_base64`. Each module is for `#[serde(flatten, with = …)]`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use synod_command::render::put_bytes;

/// A required or an optional key.
pub(super) trait Field: Sized {
    fn bytes(&self) -> Option<&[u8]>;
    /// `None`: a required key is missing.
    fn of(bytes: Option<Vec<u8>>) -> Option<Self>;
}

impl Field for Vec<u8> {
    fn bytes(&self) -> Option<&[u8]> {
        Some(self)
    }

    fn of(bytes: Option<Vec<u8>>) -> Option<Self> {
        bytes
    }
}

impl Field for Option<Vec<u8>> {
    fn bytes(&self) -> Option<&[u8]> {
        self.as_deref()
    }

    fn of(bytes: Option<Vec<u8>>) -> Option<Self> {
        Some(bytes)
    }
}

fn write<S: Serializer>(name: &str, field: &impl Field, to: S) -> Result<S::Ok, S::Error> {
    let mut object = Map::new();
    if let Some(bytes) = field.bytes() {
        put_bytes(&mut object, name, bytes);
    }
    object.serialize(to)
}

fn read<'de, D: Deserializer<'de>, F: Field>(name: &'static str, from: D) -> Result<F, D::Error> {
    let object = Value::Object(Map::deserialize(from)?);
    let bytes = match object[format!("{name}_base64")].as_str() {
        Some(encoded) => Some(STANDARD.decode(encoded).map_err(D::Error::custom)?),
        None => object[name].as_str().map(Vec::from),
    };
    F::of(bytes).ok_or_else(|| D::Error::missing_field(name))
}

macro_rules! fields {
    ($($name:ident),*) => {$(
        pub(super) mod $name {
            use super::{Deserializer, Field, Serializer};

            pub(in crate::views) fn serialize<S: Serializer>(field: &impl Field, to: S) -> Result<S::Ok, S::Error> {
                super::write(stringify!($name), field, to)
            }

            pub(in crate::views) fn deserialize<'de, D: Deserializer<'de>, F: Field>(from: D) -> Result<F, D::Error> {
                super::read(stringify!($name), from)
            }
        }
    )*};
}

fields!(example, key, last_key, next, prefix);
