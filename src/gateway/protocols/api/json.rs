//! JSON without a tree of values in between: responses are written field by field, and bodies are read into structs.
//!
//! As in the CLI's JSON, bytes that are UTF-8 are a string under their name. Others are base64 under `NAME_base64`.

use super::response::ApiError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, SeqAccess, Visitor};
use serde::ser::Serialize;
use std::fmt;
use std::marker::PhantomData;
use synod_proto::kv::txn::ACTIONS_MAX;

/// Maximum characters of a parser's message, which may quote the body.
const MESSAGE_CHARS_MAX: usize = 400;

/// An object that is being written.
pub(super) struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl Object<'_> {
    /// Appends an object with the fields that `fill` writes.
    pub(super) fn write(out: &mut Vec<u8>, fill: impl FnOnce(&mut Object<'_>)) {
        out.push(b'{');
        fill(&mut Object { out, is_empty: true });
        out.push(b'}');
    }

    #[inline(always)]
    pub(super) fn value(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) {
        self.name(name);
        serde_json::to_writer(&mut *self.out, value).expect("memory takes all bytes, and keys are strings");
    }

    pub(super) fn optional(&mut self, name: &'static str, value: Option<u64>) {
        if let Some(value) = value {
            self.value(name, &value);
        }
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self, name: &'static str, bytes: &[u8]) {
        if is_plain(bytes) {
            self.plain(name, bytes);
        } else {
            self.encoded(name, bytes);
        }
    }

    /// A string that the caller knows to be ASCII that needs no escaping.
    #[inline(always)]
    pub(super) fn plain(&mut self, name: &'static str, text: &[u8]) {
        debug_assert!(is_plain(text));
        self.name(name);
        self.quoted(text);
    }

    fn encoded(&mut self, name: &'static str, bytes: &[u8]) {
        if let Ok(text) = std::str::from_utf8(bytes) {
            self.value(name, text);
        } else {
            self.name(&[name, "_base64"].concat());
            self.quoted(STANDARD.encode(bytes).as_bytes());
        }
    }

    /// An array with one object for each item.
    pub(super) fn array<T>(
        &mut self,
        name: &'static str,
        items: impl IntoIterator<Item = T>,
        mut fill: impl FnMut(&mut Object<'_>, T),
    ) {
        self.name(name);
        self.out.push(b'[');
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            Object::write(self.out, |object| fill(object, item));
        }
        self.out.push(b']');
    }

    pub(super) fn object(&mut self, name: &'static str, fill: impl FnOnce(&mut Object<'_>)) {
        self.name(name);
        Object::write(self.out, fill);
    }

    /// Inlining turns the copy of a constant name into a few stores.
    #[inline(always)]
    fn name(&mut self, name: &str) {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        self.quoted(name.as_bytes());
        self.out.push(b':');
    }

    #[inline]
    fn quoted(&mut self, plain: &[u8]) {
        self.out.push(b'"');
        self.out.extend_from_slice(plain);
        self.out.push(b'"');
    }
}

/// Whether `bytes` are ASCII that needs no escaping. The loop has no early exit, so that the compiler vectorizes it.
fn is_plain(bytes: &[u8]) -> bool {
    bytes
        .iter()
        .fold(true, |is_plain, byte| is_plain & (b' '..0x80).contains(byte) & (*byte != b'"') & (*byte != b'\\'))
}

/// Reads the body of a request.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    // Editors on Windows begin a file with a byte order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    // serde would also take an array for a struct.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(ApiError::bad_request("the body must be a JSON object, in UTF-8"));
    }
    serde_json::from_slice(body).map_err(|error| {
        let message: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        ApiError::bad_request(format!("invalid body: {message}"))
    })
}

/// The bytes of the fields `name` and `name_base64`, of which a request may have one.
pub(super) fn bytes_field(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("give {name} or {name}_base64, not both")),
        (None, Some(encoded)) => match STANDARD.decode(encoded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("{name}_base64 is not base64: {error}")),
        },
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

/// An array of at most [`ACTIONS_MAX`] items. The bound applies while it is read: short items take far more memory than text.
#[derive(Debug)]
pub(super) struct Bounded<T>(pub(super) Vec<T>);

impl<T> Default for Bounded<T> {
    fn default() -> Bounded<T> {
        Bounded(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Bounded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bounded<T>, D::Error> {
        deserializer.deserialize_seq(BoundedVisitor(PhantomData))
    }
}

struct BoundedVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedVisitor<T> {
    type Value = Bounded<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Bounded<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element()? {
            if items.len() == ACTIONS_MAX {
                return Err(de::Error::custom(format!("an array has more than {ACTIONS_MAX} items")));
            }
            items.push(item);
        }
        Ok(Bounded(items))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_escaped_or_encoded() {
        for byte in 0..=u8::MAX {
            let mut out = Vec::new();
            Object::write(&mut out, |object| object.bytes("key", &[b'a', byte]));
            let expected = if byte.is_ascii() {
                serde_json::json!({ "key": format!("a{}", char::from(byte)) })
            } else {
                serde_json::json!({ "key_base64": STANDARD.encode([b'a', byte]) })
            };
            assert_eq!(out, expected.to_string().as_bytes());
        }
    }
}
