//! What serde needs to know about the JSON of reports and traces.
//!
//! A report may come from another build or from a file, so three rules apply to every field:
//!
//! * `null` counts as missing, and a missing field has its default. Unknown fields are ignored.
//! * A field whose name ends in `_us` is read by [`time`], so arithmetic on times cannot overflow.
//! * A value of the wrong type is an error that names the field and does not quote the value.
//!
//! Not here: the fields themselves (`event`, `report`, `joined`).

use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_path_to_error::Segment;
use std::borrow::Cow;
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
    pub(super) fn new(field: &str, expected: &str) -> ReportError {
        ReportError { field: field.into(), expected: expected.into() }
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

/// Reads the object `value` by the rules above. `name` stands for it in an error.
pub(super) fn read<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, ReportError> {
    if !value.is_object() {
        return Err(ReportError::new(name, "an object"));
    }

    // This build writes `null` only for an `Option`, so its reports need no copy.
    let result = serde_path_to_error::deserialize(value);
    result.or_else(|_| serde_path_to_error::deserialize(&without_nulls(value))).map_err(|error| {
        // serde's message begins with the value, which may be of any size.
        let message = error.inner().to_string();
        let field = error.path().iter().rev().find(|segment| matches!(segment, Segment::Map { .. }));
        ReportError::new(
            &field.map_or(name.into(), Segment::to_string),
            message.rsplit(", expected ").next().unwrap_or_default(),
        )
    })
}

/// A copy without the fields that are `null`. The status is free-form JSON, and stays as it is.
fn without_nulls(value: &Value) -> Value {
    let copy = |(name, value): (&String, &Value)| {
        (name.clone(), if name == "status" { value.clone() } else { without_nulls(value) })
    };
    match value {
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        Value::Object(fields) => fields.iter().filter(|(_, value)| !value.is_null()).map(copy).collect(),
        _ => value.clone(),
    }
}

/// Reads a `u64` or an `Option<u64>` that is at most [`TIME_MAX_US`].
pub(super) fn time<'de, D: Deserializer<'de>, T: From<u64> + Default>(from: D) -> Result<T, D::Error> {
    match Option::<u64>::deserialize(from) {
        Ok(None) => Ok(T::default()),
        Ok(Some(time @ ..=TIME_MAX_US)) => Ok(time.into()),
        _ => Err(de::Error::custom("a time in microseconds")),
    }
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
        let round = Ballot::below_config(config).round.checked_add(round.parse().ok()?)?;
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
        let vote = |vote: &Value| Some((node(vote.get(0)?)?, time(vote.get(1).filter(|at_us| at_us.is_u64())?).ok()?));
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
        if value.is_null() { Some(None) } else { T::parse(value).map(Some) }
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
