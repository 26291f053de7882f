//! A collection as JSON Lines, which `export` and `get --elements` write, and `import` reads.
//!
//! A line has the key, the type and some elements. All lines of a collection but the last have `"more":true`, and all
//! but the first have `"continued":true`. So a missing beginning or end is noticed.
//! `docs/reference/cli-formats.md` has the format.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use synod_command::render::put_bytes;
use synod_command::text::escape;
use synod_proto::kv::Ttl;
use synod_redis::dump::{Builder, Element, visible_kind};
use synod_redis::layout::Kind;
use synod_redis::layout::stream::{Activity, Counters, Group, Id, Pending};
use synod_redis::number;

/// A line ends when its elements reach this size.
const LINE_BYTES: usize = 64 << 10;
/// The name of a key's date of expiry.
pub(super) const EXPIRES: &str = "expires_unix_ms";

/// Turns the stored elements of one collection into lines.
pub(super) struct Lines {
    tag: u8,
    /// What the next line has beside its elements.
    head: Map<String, Value>,
    elements: Vec<Value>,
    bytes: usize,
    /// The date from which the TTLs of the next elements count. `None`: it is unknown.
    unix_ms: Option<u64>,
}

impl Lines {
    /// The TTLs count from `unix_ms`. The error is a message for the user.
    pub(super) fn new(key: &[u8], tag: u8, ttl_ms: Option<u64>, unix_ms: Option<u64>) -> Result<Lines, String> {
        let unknown = || format!("the key \"{}\" has a type that needs a newer synod", key.escape_ascii());
        let kind = visible_kind(tag).ok_or_else(unknown)?;
        let mut head = Map::new();
        put_bytes(&mut head, "key", key);
        head.insert("type".into(), kind.name().into());
        put_ttl(&mut head, ttl_ms, unix_ms);
        Ok(Lines { tag, head, elements: Vec::new(), bytes: 0, unix_ms })
    }

    /// The TTLs of the following elements count from this date.
    pub(super) fn begin_page(&mut self, unix_ms: Option<u64>) {
        self.unix_ms = unix_ms;
    }

    /// Adds an element of a page, and appends a line to `out` if one is full.
    pub(super) fn push(&mut self, subkey: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let Some(element) = Element::of_page(self.tag, subkey, value) else {
            return;
        };
        if self.bytes >= LINE_BYTES {
            self.write(true, out);
        }
        self.bytes += 8 + subkey.len() + value.len();
        self.elements.push(to_json(&element, self.unix_ms));
    }

    /// Appends the last line to `out`. Returns `false` if there is none, because all fields of the hash have expired.
    pub(super) fn finish(mut self, out: &mut Vec<u8>) -> bool {
        let has_elements = !self.elements.is_empty();
        if has_elements {
            self.write(false, out);
        }
        has_elements
    }

    fn write(&mut self, has_more: bool, out: &mut Vec<u8>) {
        let mut line = self.head.clone();
        line.extend(has_more.then(|| ("more".into(), true.into())));
        line.insert("elements".into(), std::mem::take(&mut self.elements).into());
        out.extend(escape::json_line(Value::Object(line)).bytes());
        self.head.shift_remove("ttl_ms");
        self.head.shift_remove(EXPIRES);
        self.head.insert("continued".into(), true.into());
        self.bytes = 0;
    }
}

/// Adds the TTL of a key to its line, with the date of expiry if the TTL counts from a known date.
pub(super) fn put_ttl(line: &mut Map<String, Value>, ttl_ms: Option<u64>, unix_ms: Option<u64>) {
    let Some(ttl_ms) = ttl_ms else { return };
    // A key whose time is over may still be there for a moment.
    line.insert("ttl_ms".into(), ttl_ms.max(1).into());
    if let Some(unix_ms) = unix_ms {
        line.insert(EXPIRES.into(), unix_ms.saturating_add(ttl_ms).into());
    }
}

/// A positive whole number. Some programs write 5 as 5.0.
pub(super) fn milliseconds(value: &Value) -> Option<u64> {
    let whole = value.as_f64().filter(|ms| ms.fract() == 0.0).map(|ms| ms as u64);
    value.as_u64().or(whole).filter(|ms| *ms > 0)
}

/// Base64 is also used for control characters, whose escapes could make a line too long for `import`.
fn text(bytes: &[u8]) -> Value {
    match str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(|byte| !byte.is_ascii_control() || b"\t\n\r".contains(byte)) => text.into(),
        _ => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// The shortest text that gives the same score again.
pub(super) fn score_text(score: f64) -> String {
    format!("{score:?}").trim_end_matches(".0").into()
}

fn to_json(element: &Element<'_>, unix_ms: Option<u64>) -> Value {
    match element {
        Element::ExpiringField(field, value, Ttl::After(ttl_ms)) => match unix_ms {
            Some(unix_ms) => json!([text(field), text(value), ttl_ms, unix_ms.saturating_add(*ttl_ms)]),
            None => json!([text(field), text(value), ttl_ms]),
        },
        Element::ExpiringField(..) => unreachable!("a page has remaining times"),
        Element::Field(field, value) => json!([text(field), text(value)]),
        Element::Item(item) => text(item),
        // JSON has no infinity, and not all its parsers keep every digit.
        Element::Scored(member, score) => json!([text(member), score_text(*score)]),
        Element::Counters(counters) => json!({
            "last_id": counters.last_id.to_string(),
            "max_deleted_id": counters.max_deleted_id.to_string(),
            "entries_added": counters.entries_added,
        }),
        Element::Entry(id, fields) => {
            json!({ "id": id.to_string(), "fields": fields.iter().map(|word| text(word)).collect::<Value>() })
        }
        Element::Group(name, group) => {
            json!({ "group": text(name), "last_id": group.last_id.to_string(), "entries_read": group.entries_read })
        }
        Element::Consumer(group, name, Activity { seen_ms, active_ms }) => {
            let mut consumer = json!({ "group": text(group), "consumer": text(name), "seen_ms": seen_ms });
            if *active_ms != Some(*seen_ms) {
                consumer["active_ms"] = json!(active_ms);
            }
            consumer
        }
        Element::Pending(group, id, pending) => json!({
            "group": text(group),
            "consumer": text(pending.owner),
            "pending": id.to_string(),
            "delivered_ms": pending.delivered_ms,
            "deliveries": pending.deliveries,
        }),
    }
}

/// Adds the elements of a line. The error says what is wrong.
pub(super) fn add_all(builder: &mut Builder, elements: &[Value]) -> Result<(), String> {
    let numbered = |(index, element)| add(builder, element).map_err(|why| format!("element {}: {why}", index + 1));
    elements.iter().enumerate().try_for_each(numbered)
}

fn add(builder: &mut Builder, element: &Value) -> Result<(), String> {
    match (builder.kind(), element.as_array().map(Vec::as_slice)) {
        (Kind::Set | Kind::List, _) => builder.add(&Element::Item(&bytes(element)?)),
        (Kind::Hash, Some([field, value])) => builder.add(&Element::Field(&bytes(field)?, &bytes(value)?)),
        (Kind::Hash, Some([field, value, ttl_ms])) => {
            let ttl_ms =
                milliseconds(ttl_ms).ok_or("the TTL after the value is not a positive whole number of milliseconds")?;
            builder.add(&Element::ExpiringField(&bytes(field)?, &bytes(value)?, Ttl::After(ttl_ms)))
        }
        (Kind::Hash, Some([field, value, _, date])) => {
            let date = milliseconds(date).ok_or("the date after the TTL is not a Unix time in whole milliseconds")?;
            builder.add(&Element::ExpiringField(&bytes(field)?, &bytes(value)?, Ttl::At(date)))
        }
        (Kind::Hash, _) => Err(r#"not a pair such as ["field","value"]"#.into()),
        (Kind::SortedSet, Some([member, score])) => {
            let parsed = score.as_f64().or_else(|| number::double(score.as_str()?.as_bytes()).ok());
            builder.add(&Element::Scored(&bytes(member)?, parsed.ok_or("the score is not a number")?))
        }
        (Kind::SortedSet, _) => Err(r#"not a pair such as ["member","1.5"]"#.into()),
        (Kind::Stream, _) => add_to_stream(builder, element),
    }
}

/// Adds one element of a stream. The fields that are present show what kind of element it is.
fn add_to_stream(builder: &mut Builder, element: &Value) -> Result<(), String> {
    let has = |name: &str| !element[name].is_null();
    let name = |name: &str| bytes(&element[name]).map_err(|why| format!("`{name}`: {why}"));
    let count = |name: &str| element[name].as_u64().ok_or_else(|| format!("`{name}` is not a whole number"));
    let id = |name: &str| {
        let parts = element[name].as_str().and_then(|text| text.split_once('-'));
        let id = parts.and_then(|(ms, sequence)| Some(Id::new(ms.parse().ok()?, sequence.parse().ok()?)));
        id.ok_or_else(|| format!("`{name}` is not an id such as \"1700000000000-0\""))
    };

    // The order matters: a pending entry also has `consumer`, a consumer has `group`, and a group has `last_id`.
    if has("pending") {
        let pending = Pending {
            delivered_ms: count("delivered_ms")?,
            deliveries: count("deliveries")?,
            owner: &name("consumer")?,
        };
        builder.add(&Element::Pending(&name("group")?, id("pending")?, pending))
    } else if has("consumer") {
        let mut activity = Activity::at(count("seen_ms")?);
        // A missing `active_ms` equals `seen_ms`, which is not the same as `null`.
        if element.get("active_ms").is_some() {
            activity.active_ms = has("active_ms").then(|| count("active_ms")).transpose()?;
        }
        builder.add(&Element::Consumer(&name("group")?, &name("consumer")?, activity))
    } else if has("group") {
        let entries_read = has("entries_read").then(|| count("entries_read")).transpose()?;
        builder.add(&Element::Group(&name("group")?, Group { last_id: id("last_id")?, entries_read }))
    } else if has("last_id") {
        let last_id = id("last_id")?;
        let max_deleted_id = id("max_deleted_id")?;
        builder.add(&Element::Counters(Counters { last_id, max_deleted_id, entries_added: count("entries_added")? }))
    } else {
        let fields = element["fields"].as_array().ok_or(r#"not an entry such as {"id":"1-0","fields":["a","b"]}"#)?;
        let fields = fields.iter().map(bytes).collect::<Result<Vec<_>, _>>()?;
        builder.add(&Element::Entry(id("id")?, fields.iter().map(|word| &**word).collect()))
    }
}

fn bytes(value: &Value) -> Result<Cow<'_, [u8]>, String> {
    match (value, value["base64"].as_str()) {
        (Value::String(text), _) => Ok(text.as_bytes().into()),
        (Value::Number(number), _) => Err(format!("a number, not a string; write \"{number}\"")),
        (_, Some(encoded)) => STANDARD.decode(encoded).map(Cow::from).map_err(|error| format!("not base64: {error}")),
        _ => Err(r#"neither a string nor {"base64":"…"}"#.into()),
    }
}
