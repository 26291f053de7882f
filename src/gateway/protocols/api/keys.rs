//! GET, PUT and DELETE of one key. A key's `ETag` is its version.

use super::arguments::{Arguments, decimal};
use super::at::At;
use super::call::{Call, CallStep, Facts, Freshness, action_of, page_of};
use super::json::Object;
use super::lean;
use super::response::{ApiError, Response};
use super::txn::Expiry;
use bytes::Bytes;
use synod_client::lock;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    Action, ActionAnswer, Answer, Condition, Details, Done, Op, Query, Range, RangeContent, Test, Ttl, Txn, TypedValue,
};
use synod_proto::wire::{Code, RequestOp};

/// A key as responses show it.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) entry: Entry,
    details: Details,
    /// The Redis type of a collection, which has no value. `None`: it is a string.
    collection: Option<&'static str>,
}

impl Item {
    /// The value of `entry` must begin with its type tag, which this removes.
    pub(super) fn new(details: Details, mut entry: Entry) -> Item {
        let mut collection = None;
        match entry.typed_value() {
            TypedValue::String(value) => entry.value.value = value,
            TypedValue::Collection(name) => collection = Some(name),
        }
        Item { entry, details, collection }
    }

    /// An entry of a range with details.
    pub(super) fn of(entry: &Entry) -> Result<Item, ApiError> {
        entry.split_details().map(|(details, entry)| Item::new(details, entry)).ok_or_else(ApiError::unexpected)
    }

    pub(super) fn write(&self, object: &mut Object<'_>, has_value: bool) {
        let Entry { key, value, ttl_ms } = &self.entry;
        object.bytes("key", key);
        object.plain("type", self.collection.unwrap_or("string").as_bytes());
        if has_value && self.collection.is_none() {
            object.bytes("value", &value.value);
        }
        object.value("version", &value.version);
        object.value("created", &value.created);
        object.optional("ttl_ms", *ttl_ms);
        if let Some(lease) = self.details.lease() {
            object.bytes("lease", lease);
        }
        write_provenance(object, &self.details);
    }
}

/// Writes `time` and `user`, as far as they are known.
pub(super) fn write_provenance(object: &mut Object<'_>, details: &Details) {
    let Some(provenance) = &details.provenance else { return };
    object.plain("time", provenance.time().as_bytes());
    if let Some(user) = &provenance.user {
        object.value("user", user);
    }
}

/// A version that no key reaches.
const NO_VERSION: u64 = u64::MAX;

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug)]
enum Tags {
    Any,
    Versions(Vec<u64>),
}

impl Tags {
    /// Quotes are optional, because shells remove them. A proxy that compresses a response makes its tag weak, or
    /// changes it. A weak tag still names exactly one version, so it matches, although RFC 9110 compares `If-Match`
    /// strongly. A tag that is no version matches nothing.
    fn parse(name: &str, header: Option<&str>) -> Result<Option<Tags>, ApiError> {
        let Some(header) = header else { return Ok(None) };
        if header == "*" {
            return Ok(Some(Tags::Any));
        }

        let wrong = || ApiError::bad_request(format!("{name} must be * or an ETag of the key, such as \"17\""));
        let versions = Tags::parse_list(header).ok_or_else(wrong)?;
        Ok(Some(Tags::Versions(versions)))
    }

    /// The versions in a list of tags. `None`: the list is empty or malformed.
    fn parse_list(list: &str) -> Option<Vec<u64>> {
        const SEPARATORS: [char; 3] = [',', ' ', '\t'];

        let mut versions = Vec::new();
        let mut rest = list.trim_start_matches(SEPARATORS);
        while !rest.is_empty() {
            let next = rest.strip_prefix("W/").unwrap_or(rest);
            let (tag, after) = match next.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => next.split_once(',').unwrap_or((next, "")),
            };

            match decimal(tag.trim_end().as_bytes()) {
                Some(version) if version <= 1 << 62 => versions.push(version),
                // Any quoted tag is valid, but one that is no version matches nothing.
                _ if next.starts_with('"') => versions.push(NO_VERSION),
                _ => return None,
            }
            rest = after.trim_start_matches(SEPARATORS);
        }

        if versions.is_empty() { None } else { Some(versions) }
    }

    fn of(arguments: &Arguments<'_>) -> Result<[Option<Tags>; 2], ApiError> {
        Ok([
            Tags::parse("If-Match", arguments.headers.if_match.as_deref())?,
            Tags::parse("If-None-Match", arguments.headers.if_none_match.as_deref())?,
        ])
    }

    fn contain(&self, version: u64) -> bool {
        match self {
            Tags::Any => true,
            Tags::Versions(versions) => versions.contains(&version),
        }
    }
}

fn key_of(arguments: &Arguments<'_>) -> Result<Bytes, ApiError> {
    if arguments.subject.is_empty() {
        Err(ApiError::bad_request("the path names no key; GET /v1/keys lists keys"))
    } else {
        Ok(arguments.subject.clone())
    }
}

#[derive(Debug)]
struct Get {
    key: Bytes,
    is_raw: bool,
    is_on_channel: bool,
    freshness: Freshness,
    at: At,
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

pub(super) fn get(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let [if_match, if_none_match] = Tags::of(arguments)?;
    Ok(Box::new(Get {
        key: key_of(arguments)?,
        is_raw: arguments.flag("raw")? && !arguments.is_on_channel,
        is_on_channel: arguments.is_on_channel,
        freshness: Freshness::of(arguments.flag("stale")?),
        at: At::of(arguments, "at")?,
        if_match,
        if_none_match,
    }))
}

impl Get {
    /// Only the details of a past value have its TTL.
    fn needs_details(&self) -> bool {
        if self.is_on_channel { self.at.is_given() } else { !self.is_raw }
    }

    /// The answer on a channel.
    fn lean_item(&self, mut entry: Entry, revision: u64) -> Result<CallStep, ApiError> {
        if self.needs_details() {
            let item = Item::of(&entry)?;
            if let Some(type_name) = item.collection {
                return Err(ApiError::of_code(
                    Code::WrongType,
                    format!("the key holds a Redis {type_name}, and not a string"),
                ));
            }
            entry = item.entry;
        }
        let numbers = [revision, entry.value.version, entry.value.created, lean::ttl_field(&entry)];
        Ok(CallStep::Item(numbers, entry.value.value))
    }

    fn read(&self) -> CallStep {
        let query = if !self.needs_details() {
            Query::Keys(vec![self.key.clone()])
        } else {
            Query::Range(Range::of_key(self.key.clone()).with_details())
        };
        CallStep::read(query.at(self.at.revision()), self.freshness)
    }
}

impl Call for Get {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        Ok(self.at.lookup(self.freshness).unwrap_or_else(|| self.read()))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        // If the client has asked for the value at a time, the first read only finds the revision of that time.
        if self.at.receive(&done) {
            return Ok(self.read());
        }

        let entry = page_of(done.answer)?.entries.pop().ok_or_else(|| ApiError::not_found().at(done.revision))?;
        if self.is_on_channel {
            return self.lean_item(entry, done.revision);
        }

        let version = entry.value.version;
        if self.if_match.as_ref().is_some_and(|tags| !tags.contain(version)) {
            return Err(ApiError::precondition_failed().at(done.revision));
        }

        let response = if self.if_none_match.as_ref().is_some_and(|tags| tags.contain(version)) {
            Response::not_modified()
        } else if self.is_raw {
            Response::raw(entry.value.value)
        } else {
            let item = Item::of(&entry)?;
            Response::json(|object| {
                item.write(object, true);
                object.value("revision", &done.revision);
            })
        };
        Ok(CallStep::Respond(response.with_version(version)))
    }
}

/// A PUT or a DELETE.
#[derive(Debug)]
struct Write {
    key: Bytes,
    conditions: Vec<Condition>,
    /// The expiry that a PUT sets. It is `None` for a DELETE.
    expiry: Option<Expiry>,
    /// The versions of an `If-Match` that lists several. A condition can name only one, so a read first finds out which
    /// of them is current.
    choices: Option<Vec<u64>>,
    value: Bytes,
    is_on_channel: bool,
}

pub(super) fn put(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let ttl_ms = arguments.number("ttl_ms")?;
    let keeps_ttl = arguments.flag("keep_ttl")?;
    let expiry = Expiry::new(ttl_ms, keeps_ttl, arguments.bytes("lease")).map_err(ApiError::bad_request)?;
    write(arguments, Some(expiry))
}

pub(super) fn delete(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    write(arguments, None)
}

/// The call for a PUT, or for a DELETE if `expiry` is `None`. `If-Match`, `If-None-Match` and a fence become its conditions.
fn write(arguments: &Arguments<'_>, expiry: Option<Expiry>) -> Result<Box<dyn Call>, ApiError> {
    let key = key_of(arguments)?;
    let [if_match, if_none_match] = Tags::of(arguments)?;
    // `raw` changes nothing here. It is accepted for programs that read and write at a single URL, as Terraform does.
    arguments.flag("raw")?;

    let mut choices = None;
    let matches = match if_match {
        None => None,
        Some(Tags::Any) => Some(Test::Exists),
        Some(Tags::Versions(versions)) if versions.len() == 1 => Some(Test::of_version(versions[0])),
        // The conditions of a transaction must all hold, so they cannot say "one of these versions". The call reads the
        // key's version first, and makes its condition from that.
        Some(Tags::Versions(versions)) => {
            choices = Some(versions);
            None
        }
    };
    let is_absent = match if_none_match {
        None => None,
        Some(Tags::Any) => Some(Test::Absent),
        Some(Tags::Versions(_)) => return Err(ApiError::bad_request("a write takes only * in If-None-Match")),
    };

    let has_version = match arguments.number("if_version")? {
        Some(version) if version > 1 << 62 => return Err(ApiError::bad_request("if_version is too high")),
        version => version.map(Test::of_version),
    };

    let condition = |test| Condition { key: key.clone(), test };
    let conditions = matches.into_iter().chain(is_absent).chain(has_version).map(condition);
    let conditions = conditions.chain(fence_of(arguments)?).collect();
    Ok(Box::new(Write {
        key,
        conditions,
        expiry,
        choices,
        value: Bytes::new(),
        is_on_channel: arguments.is_on_channel,
    }))
}

/// The condition that the lock in `lock` still has the fencing token in `token`. A GET ignores both parameters, so that a program
/// can read and write at a single URL.
fn fence_of(arguments: &Arguments<'_>) -> Result<Option<Condition>, ApiError> {
    match (arguments.bytes("lock"), arguments.number("token")?) {
        (None, None) => Ok(None),
        // A seat keeps its token when the whole lock is broken.
        (Some(name), _) if lock::is_seat(&name) => {
            Err(ApiError::bad_request("to fence a write by a seat, use a transaction with the condition hold"))
        }
        (Some(name), Some(token)) if !name.is_empty() && (1..=1 << 62).contains(&token) => {
            Ok(Some(Condition { key: lock::key_of(name), test: Test::Version(token) }))
        }
        _ => Err(ApiError::bad_request("a fenced write needs a lock's name in lock, and its fencing token in token")),
    }
}

impl Write {
    /// Sends the write: as a plain put or delete where that is enough, and otherwise as a transaction. A write without
    /// an `expiry` is a DELETE.
    fn send(&mut self) -> CallStep {
        let key = std::mem::take(&mut self.key);
        let conditions = std::mem::take(&mut self.conditions);
        let value = std::mem::take(&mut self.value);
        let want_previous = false;

        let op = match self.expiry.clone() {
            None if conditions.is_empty() => Op::Del { key, want_previous },
            Some(Expiry::Ttl(Ttl::Never)) if conditions.is_empty() => {
                Op::Put { key, value, if_absent: false, want_previous }
            }
            expiry => {
                let action = match expiry {
                    Some(expiry) => expiry.put(key, value),
                    None => Action::Del { key },
                };
                return CallStep::txn(Txn { conditions, ..Txn::of(action) });
            }
        };
        CallStep::Ask(RequestOp::Write(op))
    }
}

impl Call for Write {
    fn begin(&mut self, value: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        self.value = value;
        if self.choices.is_none() {
            return Ok(self.send());
        }
        let range = Range { content: RangeContent::Keys, ..Range::of_key(self.key.clone()) };
        Ok(CallStep::read(Query::Range(range), Freshness::Linearizable))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        // With several versions in `If-Match`, this is the answer to the read of the current version, and the write
        // follows.
        if let Some(choices) = self.choices.take() {
            let current = page_of(done.answer)?.entries.pop().map_or(0, |entry| entry.value.version);
            // Even without a match, the write is sent: a repeat under an idempotency key must get the first answer.
            let version = if choices.contains(&current) { current } else { NO_VERSION };
            self.conditions.push(Condition { key: self.key.clone(), test: Test::of_version(version) });
            return Ok(self.send());
        }

        let revision = done.revision;
        let is_absent = match done.answer {
            Answer::Written { .. } => false,
            Answer::NotFound => true,
            _ => action_of(done)? == ActionAnswer::Absent,
        };
        if is_absent {
            return Err(ApiError::not_found().at(revision));
        }

        if self.is_on_channel {
            return Ok(CallStep::Revision(revision));
        }

        // Only a PUT has an `expiry`. The key's new version is the revision of the write; after a DELETE it has none.
        let version = self.expiry.is_some().then_some(revision);
        let response = Response::json(|object| {
            object.optional("version", version);
            object.value("revision", &revision);
        });
        Ok(CallStep::Respond(match version {
            Some(version) => response.with_version(version),
            None => response,
        }))
    }
}
