//! What serde needs to know about the JSON of reports and traces.
//!
//! A report may come from another build or from a file, so [`read`] applies three rules to every field:
//!
//! * `null` counts as missing, and a missing field has its default. Unknown fields are ignored.
//! * A field whose name ends in `_us` is at most [`TIME_MAX_US`], so arithmetic on times cannot overflow.
//! * A value of the wrong type is an error that names the field and does not quote the value.
//!
//! Not here: the fields themselves (`event`, `report`, `joined`).

use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::borrow::Cow;
use std::fmt;
use synod_paxos::ballot::CONFIG_MAX;
use synod_paxos::{Ballot, NodeId, Slot};

/// Above any time of a real node: 9,000 years.
const TIME_MAX_US: u64 = 1 << 58;

/// A name from a fixed set, such as `ACCEPT`. One that was read from JSON is a copy.
pub type Name = Cow<'static, str>;

/// Why a JSON value is not a report.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a node report: {field} is not {expected}")]
pub struct ReportError {
    /// Name of the field, or of the whole.
    pub field: String,
    /// What it should be.
    pub expected: String,
}

impl ReportError {
    pub(super) fn new(field: &str, expected: impl fmt::Display) -> ReportError {
        ReportError { field: field.into(), expected: expected.to_string() }
    }

    /// Names the field, unless an inner one is named already.
    fn at(mut self, field: &str) -> ReportError {
        if self.field.is_empty() {
            self.field = field.into();
        }
        self
    }
}

impl de::Error for ReportError {
    fn custom<T: fmt::Display>(expected: T) -> ReportError {
        ReportError::new("", expected)
    }
}

/// Appends `value` as JSON text. A node serves nobody meanwhile, and a [`Value`] would take ten times as long.
pub(super) fn write(value: &impl Serialize, out: &mut String) {
    out.push_str(&serde_json::to_string(value).expect("all keys of maps are text or numbers"));
}

/// The text that `write` appends, as a value. `serde_json::to_value` would compile every writer a second time.
pub(super) fn to_value(write: impl FnOnce(&mut String)) -> Value {
    let mut text = String::new();
    write(&mut text);
    serde_json::from_str(&text).expect("serde_json reads what it writes")
}

/// Reads `value` by the rules above. `name` stands for it in an error.
pub(super) fn read<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, ReportError> {
    T::deserialize(Field { name, value }).map_err(|error| error.at(name))
}

/// A value with the name of its field.
#[derive(Clone, Copy)]
struct Field<'a> {
    name: &'a str,
    value: &'a Value,
}

fn require<T>(value: Option<T>, expected: &str) -> Result<T, ReportError> {
    value.ok_or_else(|| ReportError::new("", expected))
}

impl<'de> Deserializer<'de> for Field<'de> {
    type Error = ReportError;

    /// A field of type [`Value`] is copied as it is.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        self.value.deserialize_any(visitor).map_err(de::Error::custom)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        visitor.visit_some(self)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        visitor.visit_bool(require(self.value.as_bool(), "true or false")?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        visitor.visit_u64(match self.name.ends_with("_us") {
            true => require(time(self.value), "a time in microseconds")?,
            false => require(self.value.as_u64(), "a whole number")?,
        })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        visitor.visit_str(require(self.value.as_str(), "text")?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        let items = require(self.value.as_array(), "a list")?.iter();
        let list = visitor.visit_seq(SeqDeserializer::new(items.map(|value| Field { value, ..self })));
        list.map_err(|error| error.at(&format!("an element of {}", self.name)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        let rest = require(self.value.as_object(), "an object")?.iter();
        visitor.visit_map(Fields { rest, current: self })
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, ReportError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReportError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 f32 f64 char str bytes byte_buf
        unit unit_struct newtype_struct tuple tuple_struct enum identifier
    }
}

impl<'de> IntoDeserializer<'de, ReportError> for Field<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The fields of an object that are not `null`.
struct Fields<'a> {
    rest: serde_json::map::Iter<'a>,
    current: Field<'a>,
}

impl<'de> MapAccess<'de> for Fields<'de> {
    type Error = ReportError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, ReportError> {
        let Some((name, value)) = self.rest.find(|(_, value)| !value.is_null()) else {
            return Ok(None);
        };
        self.current = Field { name, value };
        seed.deserialize(StrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, ReportError> {
        let field = self.current;
        seed.deserialize(field).map_err(|error| error.at(field.name))
    }
}

fn time(value: &Value) -> Option<u64> {
    value.as_u64().filter(|time| *time <= TIME_MAX_US)
}

pub(super) fn node(value: &Value) -> Option<NodeId> {
    let id = u16::try_from(value.as_u64()?).ok()?;
    (id > 0).then_some(NodeId(id))
}

/// The JSON form of a type from the Paxos package, which does not depend on serde. A field of such a type is marked
/// `#[serde(with = "Form")]`.
pub(super) trait Form: Sized {
    /// What the JSON must be, for an error.
    const EXPECTED: &'static str;

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    fn parse(value: &Value) -> Option<Self>;

    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&Value::deserialize(deserializer)?).ok_or_else(|| de::Error::custom(Self::EXPECTED))
    }
}

impl Form for NodeId {
    const EXPECTED: &'static str = "the id of a node";

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u16(self.0)
    }

    fn parse(value: &Value) -> Option<NodeId> {
        node(value)
    }
}

impl Form for Slot {
    const EXPECTED: &'static str = "a whole number";

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }

    fn parse(value: &Value) -> Option<Slot> {
        value.as_u64().map(Slot)
    }
}

impl Form for Ballot {
    const EXPECTED: &'static str = "a ballot";

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }

    fn parse(value: &Value) -> Option<Ballot> {
        let text = value.as_str()?;
        let (config, rest) = text.split_once(':').unwrap_or(("1", text));
        let config = config.parse().ok().filter(|config| (1..=CONFIG_MAX).contains(config))?;
        let (round, node) = rest.split_once('.')?;
        let round = Ballot::floor(config).round.checked_add(round.parse().ok()?)?;
        let node = NodeId(node.parse().ok()?);
        Some(Ballot { round, node })
    }
}

/// The votes for a slot.
impl Form for Vec<(NodeId, u64)> {
    const EXPECTED: &'static str = "a list of nodes and times";

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(|(node, at_us)| (node.0, at_us)))
    }

    fn parse(value: &Value) -> Option<Self> {
        let vote = |vote: &Value| Some((node(vote.get(0)?)?, time(vote.get(1)?)?));
        value.as_array()?.iter().map(vote).collect()
    }
}

impl<T: Form> Form for Option<T> {
    const EXPECTED: &'static str = T::EXPECTED;

    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Some(value) => value.serialize(serializer),
            None => serializer.serialize_none(),
        }
    }

    fn parse(value: &Value) -> Option<Self> {
        T::parse(value).map(Some)
    }
}

/// A key, flattened into its request: `key` if it is UTF-8, and `key_base64` if not.
pub(super) mod key {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    struct Key {
        key: Option<String>,
        key_base64: Option<String>,
    }

    pub(in crate::trace) fn serialize<S: Serializer>(key: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        match key.as_deref().map(|key| (str::from_utf8(key), key)) {
            Some((Ok(text), _)) => serializer.collect_map([("key", text)]),
            Some((Err(_), key)) => serializer.collect_map([("key_base64", STANDARD.encode(key))]),
            None => serializer.serialize_none(),
        }
    }

    pub(in crate::trace) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<u8>>, D::Error> {
        let wrong = || D::Error::custom("a request with a key in text or base64");
        let Key { key, key_base64 } = Key::deserialize(from).map_err(|_| wrong())?;
        let decoded = || key_base64.map(|text| STANDARD.decode(text).map_err(|_| wrong()));
        key.map(|text| Ok(text.into())).or_else(decoded).transpose()
    }
}
