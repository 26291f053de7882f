//! Writes the JSON of reports and traces, and reads that of reports, which may come from another build or from a file.
//!
//! When a report is read, a name that is missing or `null` has its default, so that a report of an older build can be read. A value of another
//! type is an error that names its place.
//!
//! Not here: the names of the fields (`event`, `report`, `joined`).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::error::Error;
use std::fmt::{self, Write};
use synod_paxos::{Ballot, NodeId, Slot};

/// Above any time of a real node: 9,000 years.
const TIME_MAX_US: u64 = 1 << 58;

/// A name from a fixed set, such as `ACCEPT`. One that was read from JSON is a copy.
pub type Name = Cow<'static, str>;

/// Why a text is no report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportError {
    /// Name of the field, or of the whole.
    pub field: String,
    /// What it should be.
    pub expected: &'static str,
}

impl fmt::Display for ReportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not a report of a node: {} is not {}", self.field, self.expected)
    }
}

impl Error for ReportError {}

/// The fields of a JSON object.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(&'a Map<String, Value>);

impl<'a> Fields<'a> {
    /// `name`: what the value is, for the error.
    pub(super) fn of(value: &'a Value, name: &str) -> Result<Fields<'a>, ReportError> {
        value.as_object().map(Fields).ok_or_else(|| wrong(name, "an object"))
    }

    /// A value that is present and not null.
    pub(super) fn value(self, name: &str) -> Option<&'a Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    fn read<T>(
        self,
        name: &str,
        expected: &'static str,
        read: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, ReportError> {
        let Some(value) = self.value(name) else { return Ok(None) };
        read(value).map(Some).ok_or_else(|| wrong(name, expected))
    }

    pub(super) fn number(self, name: &str) -> Result<Option<u64>, ReportError> {
        match name.ends_with("_us") {
            true => self.read(name, "a time in microseconds", time),
            false => self.read(name, "a whole number", Value::as_u64),
        }
    }

    /// Zero if it is missing.
    pub(super) fn count(self, name: &str) -> Result<u64, ReportError> {
        Ok(self.number(name)?.unwrap_or_default())
    }

    /// False if it is missing.
    pub(super) fn flag(self, name: &str) -> Result<bool, ReportError> {
        Ok(self.read(name, "true or false", Value::as_bool)?.unwrap_or_default())
    }

    pub(super) fn text(self, name: &str) -> Result<Option<&'a str>, ReportError> {
        self.read(name, "text", Value::as_str)
    }

    /// Empty if it is missing.
    pub(super) fn name(self, name: &str) -> Result<Name, ReportError> {
        Ok(Cow::Owned(self.text(name)?.unwrap_or_default().to_string()))
    }

    pub(super) fn node(self, name: &str) -> Result<Option<NodeId>, ReportError> {
        self.read(name, "the id of a node", node)
    }

    pub(super) fn slot(self, name: &str) -> Result<Option<Slot>, ReportError> {
        Ok(self.number(name)?.map(Slot))
    }

    pub(super) fn ballot(self, name: &str) -> Result<Option<Ballot>, ReportError> {
        self.read(name, "a ballot", |value| {
            let (round, node) = value.as_str()?.split_once('.')?;
            let (round, node) = (round.parse().ok()?, NodeId(node.parse().ok()?));
            Some(Ballot { round, node })
        })
    }

    /// Bytes as [`Object::put_key`] writes them.
    pub(super) fn bytes(self, name: &str) -> Result<Option<Vec<u8>>, ReportError> {
        if let Some(text) = self.text(name)? {
            return Ok(Some(text.into()));
        }
        let encoded = format!("{name}_base64");
        self.read(&encoded, "base64", |value| STANDARD.decode(value.as_str()?).ok())
    }

    /// Empty if it is missing.
    pub(super) fn list(self, name: &str) -> Result<&'a [Value], ReportError> {
        let list = self.read(name, "a list", Value::as_array)?;
        Ok(list.map_or(&[], Vec::as_slice))
    }

    /// Reads each element of a list.
    pub(super) fn each<T>(
        self,
        name: &str,
        read: impl Fn(&'a Value) -> Result<T, ReportError>,
    ) -> Result<Vec<T>, ReportError> {
        self.list(name)?.iter().map(read).collect()
    }
}

pub(super) fn wrong(field: &str, expected: &'static str) -> ReportError {
    ReportError {
        field: field.to_string(),
        expected,
    }
}

/// A time, which is small enough to calculate with, wherever it comes from.
pub(super) fn time(value: &Value) -> Option<u64> {
    value.as_u64().filter(|time| *time <= TIME_MAX_US)
}

pub(super) fn node(value: &Value) -> Option<NodeId> {
    let id = u16::try_from(value.as_u64()?).ok()?;
    (id > 0).then_some(NodeId(id))
}

/// A value that can be written as JSON.
pub(super) trait Json {
    fn write(&self, out: &mut String);
}

/// Writes a JSON object to a text. This takes a tenth of the time of a [`Value`], and a node serves nobody meanwhile.
pub(super) struct Object<'a>(&'a mut String);

impl Object<'_> {
    /// Writes an object with the fields that `fill` puts into it.
    pub(super) fn write(out: &mut String, fill: impl FnOnce(&mut Object<'_>)) {
        out.push('{');
        fill(&mut Object(out));
        out.push('}');
    }

    /// Names may come from the report of another node, so they are escaped.
    fn begin(&mut self, name: &str) {
        // Only an object that has just begun ends so: texts end with a quote.
        if !self.0.ends_with('{') {
            self.0.push(',');
        }
        name.write(self.0);
        self.0.push(':');
    }

    pub(super) fn put(&mut self, name: &str, value: impl Json) {
        self.begin(name);
        value.write(self.0);
    }

    /// Leaves out what has no value.
    pub(super) fn put_some(&mut self, name: &str, value: Option<impl Json>) {
        if let Some(value) = value {
            self.put(name, value);
        }
    }

    pub(super) fn put_list<T>(
        &mut self,
        name: &str,
        items: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut String),
    ) {
        self.begin(name);
        self.0.push('[');
        for (place, item) in items.into_iter().enumerate() {
            if place > 0 {
                self.0.push(',');
            }
            write(item, self.0);
        }
        self.0.push(']');
    }

    pub(super) fn put_object(&mut self, name: &str, fill: impl FnOnce(&mut Object<'_>)) {
        self.begin(name);
        Object::write(self.0, fill);
    }

    /// The key as text, or in base64 if it is none.
    pub(super) fn put_key(&mut self, key: Option<&[u8]>) {
        match key.map(|key| (std::str::from_utf8(key), key)) {
            Some((Ok(text), _)) => self.put("key", text),
            Some((Err(_), key)) => self.put("key_base64", &*STANDARD.encode(key)),
            None => {}
        }
    }
}

/// The text that `write` writes, as a value.
pub(super) fn to_value(write: impl FnOnce(&mut String)) -> Value {
    let mut text = String::new();
    write(&mut text);
    serde_json::from_str(&text).expect("an object is written as JSON")
}

impl Json for str {
    fn write(&self, out: &mut String) {
        let is_plain = |byte: u8| byte >= b' ' && byte != b'"' && byte != b'\\';
        if self.bytes().all(is_plain) {
            out.push('"');
            out.push_str(self);
            out.push('"');
        } else {
            out.push_str(&Value::from(self).to_string());
        }
    }
}

impl Json for Ballot {
    fn write(&self, out: &mut String) {
        push(out, format_args!("\"{self}\""));
    }
}

impl Json for NodeId {
    fn write(&self, out: &mut String) {
        self.0.write(out);
    }
}

impl Json for Slot {
    fn write(&self, out: &mut String) {
        self.0.write(out);
    }
}

impl Json for Value {
    fn write(&self, out: &mut String) {
        push(out, format_args!("{self}"));
    }
}

impl<T: Json + ?Sized> Json for &T {
    fn write(&self, out: &mut String) {
        (**self).write(out);
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, out: &mut String) {
        match self {
            Some(value) => value.write(out),
            None => out.push_str("null"),
        }
    }
}

macro_rules! write_as_displayed {
    ($($kind:ty)*) => {$(
        impl Json for $kind {
            fn write(&self, out: &mut String) {
                push(out, format_args!("{self}"));
            }
        }
    )*};
}

write_as_displayed!(u16 u64 i64 bool);

fn push(out: &mut String, text: fmt::Arguments<'_>) {
    out.write_fmt(text).expect("a string takes any text");
}
