//! One entry of an export: a key with its value, as a JSON object.

use super::foreign::{self, Decoded, Foreign, base64};
use crate::collection_lines::{self, EXPIRES, milliseconds};
use crate::collection_writes::entry::{Entry, unix_ms};
use bytes::Bytes;
use serde_json::{Map, Value};
use synod_proto::kv::Ttl;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_redis::DATE_MS_MAX;
use synod_redis::dump::{Builder, Content};
use synod_redis::layout::Kind;

const EXAMPLE: &str = r#"{"key":"color","value":"blue"}"#;
/// Longest TTL in an export. It exceeds that of a write, because EXPIREAT takes any date.
const EXPORTED_TTL_MS_MAX: u64 = 1 << 53;
const NAME_TWICE: &str = "a name appears twice in the object";
/// Names that `list --output json` adds. A key gets new revisions.
const IGNORED: [&str; 2] = ["version", "created"];

/// A collection of which further lines must follow.
#[derive(Debug)]
pub(super) struct Unfinished {
    key: Bytes,
    builder: Builder,
    ttl: Ttl,
}

impl Entry {
    /// Reads a line. `None`: it is skipped, or is a part of a collection, which stays in `unfinished` until its last line.
    pub(super) fn parse_line(
        line: &str,
        foreign: &mut Foreign,
        unfinished: &mut Option<Unfinished>,
    ) -> Result<Option<Entry>, String> {
        let object = match serde_json::from_str(line) {
            Ok(Value::Object(object)) => object,
            Ok(_) => return Err(no_object(line)),
            Err(error) => return Err(explain(line, &error)),
        };

        let is_collection = object.contains_key("elements");
        let entry = if is_collection || unfinished.is_some() {
            Entry::of_part(object, line, unfinished)?
        } else {
            match foreign.decode(&object)? {
                Decoded::Other => Some(Entry::of_object(object, line)?),
                Decoded::Pair { key, value } => Some(Entry::without_ttl(key, value)),
                Decoded::Skipped => None,
            }
        };

        if let Some(entry) = &entry {
            entry.check()?;
        }
        Ok(entry)
    }

    /// Reads a line of a collection.
    fn of_part(
        mut object: Map<String, Value>,
        line: &str,
        unfinished: &mut Option<Unfinished>,
    ) -> Result<Option<Entry>, String> {
        if members(line) > object.len() {
            return Err(NAME_TWICE.into());
        }

        let key = take_bytes(&mut object, "key")?;
        let ttl = take_ttl(&mut object)?;
        let is_continued = take_flag(&mut object, "continued")?;
        let has_more = take_flag(&mut object, "more")?;
        let type_name = object.swap_remove("type").unwrap_or_default();
        let kind = Kind::ALL.into_iter().find(|kind| type_name == kind.name());

        let mut part = match unfinished.take() {
            Some(part) if is_continued && part.key == key && Some(part.builder.kind()) == kind => part,
            Some(_) => return Err("the previous line has `more`, and this one does not continue its key".into()),
            None if is_continued => return Err("this line continues a collection whose first line is missing".into()),
            None => {
                let builder = Builder::new(kind.ok_or("`type` must be one of hash, list, set, zset and stream")?);
                Unfinished { key, builder, ttl }
            }
        };

        let Some(Value::Array(elements)) = object.swap_remove("elements") else {
            return Err("`elements` is not an array".into());
        };
        if let Some(name) = object.keys().next() {
            return Err(format!(
                "the name `{name}` is unknown; a collection has key, type, elements, ttl_ms and {EXPIRES}"
            ));
        }
        collection_lines::add_all(&mut part.builder, &elements)?;

        if has_more {
            *unfinished = Some(part);
            return Ok(None);
        }
        let content = part.builder.into_content()?;
        Ok(Some(Entry { key: part.key, content, ttl: part.ttl }))
    }

    /// Reads an element of an array of etcd or Consul. `None`: it is skipped.
    pub(super) fn parse_element(text: &[u8], foreign: &mut Foreign) -> Result<Option<Entry>, String> {
        let object = serde_json::from_slice(text).map_err(|error| format!("not a JSON object: {}", cause(&error)))?;
        let entry = match foreign.decode(&object)? {
            Decoded::Pair { key, value } => Entry::without_ttl(key, value),
            Decoded::Skipped => return Ok(None),
            // Consul's values are base64 and Synod's are not, so without these names the meaning is unknown.
            Decoded::Other => {
                let why = "an array, but not as etcd or Consul export it; if its values are plain text, import the lines \
                           that `jq -c '.[]'` prints";
                return Err(why.into());
            }
        };

        entry.check()?;
        Ok(Some(entry))
    }

    fn without_ttl(key: Bytes, value: Bytes) -> Entry {
        let content = Content::String(value);
        let ttl = Ttl::Never;
        Entry { key, content, ttl }
    }

    /// Reads an object as `synod export` writes it. `line` is its text.
    fn of_object(mut object: Map<String, Value>, line: &str) -> Result<Entry, String> {
        let names = object.len();
        for name in &IGNORED {
            object.swap_remove(*name);
        }
        if let Some(other) = object.swap_remove("type").filter(|name| name != "string") {
            return Err(format!("`type` is {other}, but only a string has a `value`; a collection has `elements`"));
        }

        let entry = Entry {
            key: take_bytes(&mut object, "key")?,
            content: Content::String(take_bytes(&mut object, "value")?),
            ttl: take_ttl(&mut object)?,
        };

        if let Some(name) = object.keys().next() {
            return Err(format!(
                "the name `{name}` is unknown; expected key, value, key_base64, value_base64, ttl_ms and {EXPIRES}"
            ));
        }
        if members(line) > names {
            return Err(NAME_TWICE.into());
        }
        Ok(entry)
    }
}

fn no_object(line: &str) -> String {
    format!("not a JSON object such as {EXAMPLE}; {}", foreign::text_file(line.trim_start()))
}

/// Why a line is not JSON.
fn explain(line: &str, error: &serde_json::Error) -> String {
    if !line.trim_start().starts_with('{') {
        return no_object(line);
    }
    if error.is_eof() {
        return "the object does not end on its line; the file is cut off, or needs `jq -c .`".into();
    }
    format!("not JSON: {} at column {}", cause(error), error.column())
}

/// The error without its position, which counts from the beginning of the entry.
fn cause(error: &serde_json::Error) -> String {
    let words = error.to_string();
    words.split(" at line ").next().unwrap_or_default().to_owned()
}

/// The number of members of an object, without those of inner ones. A parsed object keeps only the last one of each name.
fn members(line: &str) -> usize {
    let mut members = 0;
    let mut depth = 0;
    let mut is_text = false;
    let mut is_escaped = false;
    for byte in line.bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_text = !is_text,
            b'{' if !is_text => depth += 1,
            b'}' if !is_text => depth -= 1,
            b':' if !is_text && depth == 1 => members += 1,
            _ => {}
        }
    }
    members
}

/// Removes the bytes that are a string under `name`, or in base64 under `name_base64`.
fn take_bytes(object: &mut Map<String, Value>, name: &str) -> Result<Bytes, String> {
    let encoded_name = format!("{name}_base64");
    match (object.swap_remove(name), object.swap_remove(&encoded_name)) {
        (Some(Value::String(text)), None) => Ok(text.into()),
        (None, Some(Value::String(text))) => base64(&encoded_name, &text),
        (Some(_), Some(_)) => Err(format!("both `{name}` and `{encoded_name}`")),
        (None, None) => Err(format!("neither `{name}` nor `{encoded_name}`; a line looks like {EXAMPLE}")),
        (Some(Value::Number(number)), None) => Err(format!("`{name}` is a number, not a string; write \"{number}\"")),
        (Some(_), None) => Err(format!("`{name}` is not a string")),
        (None, Some(_)) => Err(format!("`{encoded_name}` is not a string")),
    }
}

fn take_flag(object: &mut Map<String, Value>, name: &str) -> Result<bool, String> {
    let flag = object.swap_remove(name).map_or(Some(false), |flag| flag.as_bool());
    flag.ok_or_else(|| format!("`{name}` is neither true nor false"))
}

/// The date of expiry wins over the TTL, which was only true when the line was written.
fn take_ttl(object: &mut Map<String, Value>) -> Result<Ttl, String> {
    let ttl_ms = take_milliseconds(object, "ttl_ms")?;
    let date = take_milliseconds(object, EXPIRES)?;
    Ok(match (date, ttl_ms) {
        (Some(date), _) => Ttl::At(date.min(DATE_MS_MAX)),
        (None, Some(ms @ ..=TTL_MS_MAX)) => Ttl::After(ms),
        (None, Some(ms)) => Ttl::At(unix_ms() + ms),
        (None, None) => Ttl::Never,
    })
}

fn take_milliseconds(object: &mut Map<String, Value>, name: &str) -> Result<Option<u64>, String> {
    let Some(value) = object.swap_remove(name).filter(|value| !value.is_null()) else { return Ok(None) };
    match milliseconds(&value) {
        Some(ms @ ..=EXPORTED_TTL_MS_MAX) => Ok(Some(ms)),
        _ => Err(format!("`{name}` is {value}, not a whole number of milliseconds from 1 to {EXPORTED_TTL_MS_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

    #[test]
    fn a_line_is_a_key_with_its_value_and_time() {
        for (line, key, value, ttl) in [
            (r#"{"key":"a","value":""}"#, &b"a"[..], &b""[..], Ttl::Never),
            (r#" { "value" : "\"b\":\u00fc\\", "key" : "k:" } "#, b"k:", "\"b\":ü\\".as_bytes(), Ttl::Never),
            (r#"{"key_base64":"/wA=","value_base64":"","ttl_ms":7}"#, b"\xff\0", b"", Ttl::After(7)),
            (r#"{"key":"a","type":"string","value":"1"}"#, b"a", b"1", Ttl::Never),
            (r#"{"key":"a","value":"1","ttl_ms":7,"expires_unix_ms":9}"#, b"a", b"1", Ttl::At(9)),
            (r#"{"key":"a","value":"1","ttl_ms":7,"expires_unix_ms":null}"#, b"a", b"1", Ttl::After(7)),
            (r#"{"key":"a","value":"1","ttl_ms":7.0}"#, b"a", b"1", Ttl::After(7)),
            (r#"{"key":"a","value":"1","version":4,"created":2,"ttl_ms":null}"#, b"a", b"1", Ttl::Never),
        ] {
            let expected = Entry {
                key: Bytes::copy_from_slice(key),
                content: Content::String(Bytes::copy_from_slice(value)),
                ttl,
            };
            assert_eq!(Entry::parse_line(line, &mut Foreign::default(), &mut None), Ok(Some(expected)), "{line}");
        }
    }

    #[test]
    fn a_bad_line_is_refused_with_its_cause() {
        let long_key = format!(r#"{{"key":"{}","value":""}}"#, "k".repeat(KEY_BYTES_MAX + 1));
        let long_value = format!(r#"{{"key":"k","value":"{}"}}"#, "v".repeat(VALUE_BYTES_MAX + 1));
        for (line, expected) in [
            (r#"{"key":"","value":"v"}"#, "the key is empty"),
            (&long_key, "the key has 1025 bytes"),
            (&long_value, "the value has 16777217 bytes"),
            (r#"{"key":"k"}"#, "neither `value` nor `value_base64`"),
            (r#"{"value":"k"}"#, "neither `key` nor `key_base64`"),
            (r#"{"key":"k","value":"v","value_base64":"dg=="}"#, "both `value` and `value_base64`"),
            (r#"{"key":"k","value_base64":"v w"}"#, "`value_base64` is not base64"),
            (r#"{"key":"k","value_base64":"dg"}"#, "`value_base64` is not base64"),
            (r#"{"key":"k","value":5}"#, r#"write "5""#),
            (r#"{"key":"k","type":"list","value":"v"}"#, "a collection has `elements`"),
            (r#"{"key":"k","value":null}"#, "`value` is not a string"),
            (r#"{"key":"k","value":"v","tll_ms":5}"#, "the name `tll_ms` is unknown"),
            (r#"{"key":"k","value":"v","ttl_ms":0}"#, "`ttl_ms` is 0, not"),
            (r#"{"key":"k","value":"v","ttl_ms":0.5}"#, "`ttl_ms` is 0.5, not"),
            (r#"{"key":"k","value":"v","ttl_ms":-1.0}"#, "`ttl_ms` is -1.0, not"),
            (r#"{"key":"k","value":"v","ttl_ms":"5s"}"#, "`ttl_ms` is \"5s\", not"),
            (r#"{"key":"k","value":"v","expires_unix_ms":"soon"}"#, "`expires_unix_ms` is \"soon\", not"),
            (r#"{"key":"k","type":"hash","elements":[["a","b",5,"soon"]]}"#, "not a Unix time"),
            (r#"{"key":"k","type":"hash","elements":[["a","b",5,9],["c","d",5]]}"#, "others have none"),
            (r#"{"key":"k","value":"a","value":"b"}"#, "appears twice"),
            (r#"{"key":"k","value":"v"},"#, "not JSON: trailing characters at column 24"),
            (r#"{"key":"k","val"#, "does not end on its line"),
            ("{", "does not end on its line"),
            ("color,blue", "not a JSON object such as"),
            ("17", "not a JSON object such as"),
            (r#"{"key":"\ud800","value":"v"}"#, "not JSON: "),
        ] {
            let said = Entry::parse_line(line, &mut Foreign::default(), &mut None).unwrap_err();
            assert!(said.contains(expected), "{line:.80}: {said}");
        }
    }
}
