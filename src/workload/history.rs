//! Histories: the calls and replies of every client, with their times. The format is Jepsen's, as JSON Lines.
//! `docs/internals/histories.md` has its rules, which the reader enforces.
//!
//! A line is an [`Event`]; an invocation and its completion are an [`Operation`]. The end of an operation that was done
//! also has its [`Place`] in the order of the store, if the store reports one. Transactions, prefix deletes, reads of several
//! keys and watches have no `key`; `forms` has the form of their values.
//!
//! Not here: what operations mean, and whether a history is linearizable ([`super::check`]).

mod error;
pub(crate) mod forms;

pub use error::{LineError, Malformed, ReadError};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use synod_command::text::escape;
use synod_proto::kv::Query;
use synod_proto::kv::TIMELINE_VERSION;
use synod_proto::versions::Capability;

/// The function of an operation (`f`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Function {
    /// Argument: the new value.
    Put,
    /// Result: the value found, null if the key was absent.
    Get,
    /// Result: whether the key was present.
    Delete,
    /// Argument: the pair of the expected value (null: absent) and the new one. Result: true, or on a mismatch false or
    /// `{"actual": v}`.
    Cas,
    /// Argument: conditions and actions. Result: the answers.
    Txn,
    /// Argument: a prefix. Result: the number of keys that had it.
    DeletePrefix,
    /// Argument: a list or a range of keys. Result: a page of entries.
    Range,
    /// Argument: a range of keys and a revision. Result: all changes after that revision, up to another.
    Watch,
}

/// Where an operation is in the order of the store. The store reports it with each answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The slot that ran the write, or the last one that the answering node had applied before a read.
    pub slot: u64,
    /// The revision of the store afterwards.
    pub revision: u64,
    /// The version of the value that the answer shows, if it shows one.
    pub version: Option<u64>,
}

/// The type of an event (`type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The operation begins.
    Invoke,
    /// The operation was done; `value` is its result.
    Ok,
    /// The operation had no effect and never will.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Event {
    /// The logical client, which has at most one open operation.
    pub process: u64,
    pub kind: EventKind,
    pub function: Function,
    /// Any JSON value.
    pub key: Value,
    /// Argument or result: any JSON value.
    pub value: Value,
    /// Nanoseconds of one clock.
    pub time: u64,
    /// Only of [`EventKind::Ok`].
    pub place: Option<Place>,
    /// The version of the protocol in force, on the first line after the recorder has learned it.
    pub protocol: Option<u64>,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum End {
    /// The operation was done, with `value` as its result.
    Ok { value: Value, time: u64, place: Option<Place> },
    /// The operation had no effect and never will.
    Fail,
    /// The operation may take effect at any time after its invocation, or never.
    Unknown,
}

/// An operation, from its invocation to its completion.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Operation {
    pub process: u64,
    pub function: Function,
    pub key: Value,
    pub argument: Value,
    /// Time of the invocation.
    pub invoked: u64,
    pub end: End,
}

/// The operations of a run, in the order of their invocations in the file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Includes failed operations.
    pub operations: Vec<Operation>,
    /// From this time on the cluster promises that no key expires early; `None`: the history does not say so.
    pub exact_ttls_from: Option<u64>,
    /// From this time on a failed write rolls its transaction back; `None`: the history does not say so.
    pub whole_txns_from: Option<u64>,
    /// The same for a failed `get` or action on a lease.
    pub strict_txns_from: Option<u64>,
}

impl History {
    /// Whether a TTL that is requested at `time` may not end early.
    pub(crate) fn has_exact_ttls_at(&self, time: u64) -> bool {
        self.exact_ttls_from.is_some_and(|from| from <= time)
    }

    /// Whether a transaction that is called at `time` changes nothing if one of its writes fails.
    pub(crate) fn has_whole_txns_at(&self, time: u64) -> bool {
        self.whole_txns_from.is_some_and(|from| from <= time)
    }

    /// Whether it also changes nothing if another action fails.
    pub(crate) fn has_strict_txns_at(&self, time: u64) -> bool {
        self.strict_txns_from.is_some_and(|from| from <= time)
    }
}

impl Function {
    const ALL: [Function; 8] = [
        Function::Put,
        Function::Get,
        Function::Delete,
        Function::Cas,
        Function::Txn,
        Function::DeletePrefix,
        Function::Range,
        Function::Watch,
    ];

    /// Whether operations of this kind are on one key, which stands in `key`.
    pub(crate) fn has_key(self) -> bool {
        !matches!(self, Function::Txn | Function::DeletePrefix | Function::Range | Function::Watch)
    }

    /// The name in the field `f`.
    pub fn name(self) -> &'static str {
        match self {
            Function::Put => "put",
            Function::Get => "get",
            Function::Delete => "delete",
            Function::Cas => "cas",
            Function::Txn => "txn",
            Function::DeletePrefix => "delete_prefix",
            Function::Range => "range",
            Function::Watch => "watch",
        }
    }

    /// The function with the given name.
    pub fn named(name: &str) -> Option<Function> {
        Function::ALL.into_iter().find(|function| function.name() == name)
    }
}

impl EventKind {
    /// The name in the field `type`.
    pub fn name(self) -> &'static str {
        match self {
            EventKind::Invoke => "invoke",
            EventKind::Ok => "ok",
            EventKind::Fail => "fail",
            EventKind::Info => "info",
        }
    }

    /// The kind with the given name.
    pub fn named(name: &str) -> Option<EventKind> {
        [EventKind::Invoke, EventKind::Ok, EventKind::Fail, EventKind::Info]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

impl Event {
    /// Writes the event as one line.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(escape::json_line(self.to_json(Some(self.time))).as_bytes())
    }

    /// The event as a JSON object, without `time` if it is `None`.
    pub(super) fn to_json(&self, time: Option<u64>) -> Value {
        let mut object = json!({
            "process": self.process,
            "type": self.kind.name(),
            "f": self.function.name(),
        });

        if self.function.has_key() {
            object["key"] = self.key.clone();
        }
        object["value"] = self.value.clone();
        if let Some(time) = time {
            object["time"] = Value::from(time);
        }
        if let Some(place) = self.place {
            object.as_object_mut().expect("it is an object").extend(place.fields());
        }
        if let Some(protocol) = self.protocol {
            object["protocol"] = protocol.into();
        }
        object
    }
}

impl Place {
    /// The fields of an event, with their names.
    pub(super) fn fields(self) -> impl Iterator<Item = (String, Value)> {
        let Place { slot, revision, version } = self;
        let fields = [("slot", Some(slot)), ("revision", Some(revision)), ("version", version)];
        let given = fields.into_iter().filter_map(|(name, value)| Some((name, value?)));
        given.map(|(name, value)| (name.to_owned(), Value::from(value)))
    }
}

/// A stored value as a history shows it: text as a string, other bytes as `{"base64": ..}`.
pub fn value_of(bytes: &[u8]) -> Value {
    use base64::Engine;
    match std::str::from_utf8(bytes) {
        Ok(text) => Value::from(text),
        Err(_) => json!({ "base64": base64::engine::general_purpose::STANDARD.encode(bytes) }),
    }
}

/// Pairs invocations with their completions.
#[derive(Debug, Default)]
pub(crate) struct HistoryBuilder {
    operations: Vec<Operation>,
    processes: BTreeMap<u64, Process>,
    /// Whether lines have a time. The first line decides.
    has_times: Option<bool>,
    /// Number of events so far, which serves as the clock if lines have no time. Line numbers would not do, because
    /// several events may share a line.
    events: u64,
    exact_ttls_from: Option<u64>,
    whole_txns_from: Option<u64>,
    strict_txns_from: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Process {
    Idle,
    Open { operation: usize, line: u64 },
    Retired { line: u64 },
}

impl HistoryBuilder {
    /// Adds the event of a line. `time` is `None` if the line has none.
    ///
    /// # Errors
    /// Why the event does not fit. It is then ignored.
    pub(crate) fn add(&mut self, line: u64, mut event: Event, time: Option<u64>) -> Result<(), LineError> {
        if *self.has_times.get_or_insert(time.is_some()) != time.is_some() {
            return Err(LineError::TimeOnSomeLines);
        }

        self.events += 1;
        event.time = time.unwrap_or(self.events);
        if event.protocol >= Some(TIMELINE_VERSION.into()) {
            self.exact_ttls_from.get_or_insert(event.time);
        }
        if event.protocol >= Some(Capability::WholeTransactions.version().into()) {
            self.whole_txns_from.get_or_insert(event.time);
        }
        if event.protocol >= Some(Capability::StrictTransactions.version().into()) {
            self.strict_txns_from.get_or_insert(event.time);
        }

        let process = self.processes.entry(event.process).or_insert(Process::Idle);
        match (event.kind, *process) {
            (_, Process::Retired { line }) => Err(LineError::UsedAfterInfo { since: line }),
            (EventKind::Invoke, Process::Open { line, .. }) => Err(LineError::StillOpen { since: line }),
            (EventKind::Invoke, Process::Idle) => {
                check_argument(event.function, &event.value)?;
                *process = Process::Open { operation: self.operations.len(), line };
                self.operations.push(Operation {
                    process: event.process,
                    function: event.function,
                    key: event.key,
                    argument: match event.function {
                        Function::Delete => Value::Null, // a delete has no argument
                        _ => event.value,
                    },
                    invoked: event.time,
                    end: End::Unknown,
                });
                Ok(())
            }
            (_, Process::Idle) => Err(LineError::NotOpen),
            (kind, Process::Open { operation, line: began }) => {
                let operation = &mut self.operations[operation];
                if operation.function != event.function || operation.key != event.key {
                    return Err(LineError::OtherOperation { invoked: began });
                }
                if event.time < operation.invoked {
                    return Err(LineError::EndsBeforeItBegins { invoked: began });
                }

                *process = if kind == EventKind::Info { Process::Retired { line } } else { Process::Idle };
                operation.end = match kind {
                    EventKind::Ok => End::Ok { value: event.value, time: event.time, place: event.place },
                    EventKind::Fail => End::Fail,
                    EventKind::Info | EventKind::Invoke => End::Unknown,
                };
                Ok(())
            }
        }
    }

    /// Returns the history. Operations that are still open are unknown.
    pub(crate) fn finish(self) -> History {
        History {
            operations: self.operations,
            exact_ttls_from: self.exact_ttls_from,
            whole_txns_from: self.whole_txns_from,
            strict_txns_from: self.strict_txns_from,
        }
    }
}

/// An event, and its time if the line has one.
pub(super) type Timed = (Event, Option<u64>);

/// Reads a history of JSON lines.
///
/// # Errors
/// [`ReadError::Malformed`] with the numbers of the bad lines, or the I/O error.
pub fn read(input: impl BufRead) -> Result<History, ReadError> {
    build(json_lines(input))
}

/// Pairs the events of numbered lines to a history. Lines that belong to no client (`None`) are skipped.
pub(super) fn build(
    lines: impl Iterator<Item = io::Result<(u64, Result<Option<Timed>, LineError>)>>,
) -> Result<History, ReadError> {
    let mut builder = HistoryBuilder::default();
    for_each(lines, |line, (event, time)| builder.add(line, event, time))?;
    Ok(builder.finish())
}

/// Passes every client event to `take`, and collects the errors.
pub(super) fn for_each(
    lines: impl Iterator<Item = io::Result<(u64, Result<Option<Timed>, LineError>)>>,
    mut take: impl FnMut(u64, Timed) -> Result<(), LineError>,
) -> Result<(), ReadError> {
    let mut bad = Malformed { lines: Vec::new(), count: 0 };
    for line in lines {
        let (number, event) = line.map_err(ReadError::Io)?;
        let outcome = event.and_then(|event| event.map_or(Ok(()), |timed| take(number, timed)));
        if let Err(error) = outcome {
            bad.add(number, error);
        }
    }

    if bad.count > 0 {
        return Err(ReadError::Malformed(bad));
    }
    Ok(())
}

/// The lines of a file with their numbers from 1. Empty lines are skipped.
pub(super) fn json_lines(
    input: impl BufRead,
) -> impl Iterator<Item = io::Result<(u64, Result<Option<Timed>, LineError>)>> {
    let numbered = (1..).zip(input.split(b'\n'));
    let filled = numbered.filter(|(_, line)| !line.as_ref().is_ok_and(|line| line.trim_ascii().is_empty()));
    filled.map(|(number, line)| Ok((number, parse_line(&line?))))
}

fn parse_line(line: &[u8]) -> Result<Option<Timed>, LineError> {
    // Text from editors may have blanks that JSON does not allow, such as no-break spaces.
    let line = std::str::from_utf8(line).map_or(line, |text| text.trim().as_bytes());
    // The parser sees a single line, so its line number is always 1.
    let not_json = |error: serde_json::Error| error.to_string().replace(" at line 1 column ", " at column ");
    let parsed = serde_json::from_slice(line).map_err(|error| LineError::NotAnObject(not_json(error)))?;
    parse(parsed)
}

/// Parses an event from a JSON object. `None`: an event of Jepsen's nemesis, which is not a client.
pub(super) fn parse(value: Value) -> Result<Option<Timed>, LineError> {
    let Value::Object(mut object) = value else {
        return Err(LineError::NotAnObject("it is another kind of value".to_owned()));
    };
    let mut take = |name| object.remove(name);

    let process = take("process").ok_or(LineError::Missing("process"))?;
    if process == "nemesis" {
        return Ok(None);
    }
    let process = whole(&process).ok_or_else(|| field("process", "a non-negative integer", &process))?;

    let kind = take("type").ok_or(LineError::Missing("type"))?;
    let kind =
        kind.as_str().and_then(EventKind::named).ok_or_else(|| field("type", "invoke, ok, fail or info", &kind))?;
    let function = take("f").ok_or(LineError::Missing("f"))?;
    let function = function
        .as_str()
        .and_then(Function::named)
        .ok_or_else(|| field("f", "put, get, delete, cas, txn, range or watch", &function))?;

    let key = if function.has_key() {
        take("key").ok_or(LineError::Missing("key"))?
    } else {
        Value::Null
    };
    let value = take("value").unwrap_or(Value::Null);

    let nanoseconds =
        |time: Value| whole(&time).ok_or_else(|| field("time", "a non-negative whole number of nanoseconds", &time));
    let time = take("time").map(nanoseconds).transpose()?;

    // Histories of other programs may use these names for something else, so anything but numbers is ignored.
    let mut number = |name| take(name).as_ref().and_then(whole);
    let place = match (number("slot"), number("revision"), number("version")) {
        (Some(slot), Some(revision), version) if kind == EventKind::Ok => Some(Place { slot, revision, version }),
        _ => None,
    };

    let event =
        Event { process, kind, function, key, value, time: time.unwrap_or(0), place, protocol: number("protocol") };
    Ok(Some((event, time)))
}

/// A whole number from 0. Tools that store numbers as floats write 7 as 7.0.
fn whole(value: &Value) -> Option<u64> {
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0; // 2^53
    let float = value.as_f64().filter(|float| float.fract() == 0.0 && (0.0..EXACT_MAX).contains(float));
    value.as_u64().or(float.map(|float| float as u64))
}

fn check_argument(function: Function, value: &Value) -> Result<(), LineError> {
    let (is_right, expected) = match function {
        Function::Put | Function::Get | Function::Delete => return Ok(()),
        Function::Cas => (value.as_array().is_some_and(|pair| pair.len() == 2), "for a cas the pair [expected, new]"),
        Function::Txn => (
            forms::txn(value).is_some(),
            "for a txn an object with if, then and else, whose actions have an f, and a key or a lease",
        ),
        Function::DeletePrefix => (forms::bytes_of(value).is_some(), "for a delete_prefix the prefix"),
        Function::Range => (forms::query(value).is_some(), "for a range an object with keys, or with start and end"),
        Function::Watch => (
            matches!(forms::query(value), Some(Query::Changes { .. })),
            "for a watch an object with start, end and after",
        ),
    };

    if !is_right {
        return Err(field("value", expected, value));
    }
    Ok(())
}

fn field(name: &'static str, expected: &'static str, found: &Value) -> LineError {
    LineError::Field { name, expected, found: found.to_string() }
}

#[cfg(test)]
mod tests {
    use super::error::BAD_LINES_NAMED_MAX;
    use super::*;

    fn errors(text: &str) -> Vec<(u64, LineError)> {
        match read(text.as_bytes()) {
            Err(ReadError::Malformed(bad)) => bad.lines,
            other => panic!("{other:?} of {text}"),
        }
    }

    #[test]
    fn a_line_is_written_as_the_format_shows_it() {
        let event = Event {
            process: 3,
            kind: EventKind::Invoke,
            function: Function::Cas,
            key: json!("k"),
            value: json!(["a", "b"]),
            time: 123_456,
            place: None,
            protocol: None,
        };
        let mut out = Vec::new();
        event.write(&mut out).unwrap();
        let line = r#"{"process":3,"type":"invoke","f":"cas","key":"k","value":["a","b"],"time":123456}"#;
        assert_eq!(String::from_utf8(out).unwrap(), format!("{line}\n"));
    }

    #[test]
    fn lines_are_put_together_into_operations() {
        let text = r#"
{"process":0,"type":"invoke","f":"put","key":"k","value":1,"time":10}
{"process":1,"type":"invoke","f":"get","key":"k","value":null,"time":11}
{"process":0,"type":"ok","f":"put","key":"k","value":1,"time":20}
{"process":"nemesis","type":"info","f":"kill","value":2,"time":21}
{"process":0,"type":"invoke","f":"delete","key":"k","time":22}
{"process":1.0,"type":"ok","f":"get","key":"k","value":1,"time":30.0}
{"process":0,"type":"info","f":"delete","key":"k","time":31}
{"process":1,"type":"invoke","f":"cas","key":"k","value":[null,2],"time":32}
{"process":1,"type":"fail","f":"cas","key":"k","value":[null,2],"time":33}
{"process":1,"type":"invoke","f":"put","key":"k","value":3,"time":34}
"#;
        let history = read(text.as_bytes()).unwrap();
        let ok = |value, time| End::Ok { value, time, place: None };
        let seen: Vec<_> =
            history.operations.into_iter().map(|op| (op.process, op.function, op.invoked, op.end)).collect();
        let expected = [
            (0, Function::Put, 10, ok(json!(1), 20)),
            (1, Function::Get, 11, ok(json!(1), 30)),
            (0, Function::Delete, 22, End::Unknown),
            (1, Function::Cas, 32, End::Fail),
            (1, Function::Put, 34, End::Unknown),
        ];
        assert_eq!(seen, expected);
    }

    #[test]
    fn bad_lines_are_named_by_number() {
        let invoke = r#"{"process":0,"type":"invoke","f":"put","key":"k","value":1,"time":10}"#;
        let table = [
            ("nonsense", LineError::NotAnObject("expected ident at column 2".into())),
            ("[]", LineError::NotAnObject("it is another kind of value".into())),
            (r#"{"type":"ok"}"#, LineError::Missing("process")),
            (r#"{"process":1,"type":"ok","f":"get","time":3}"#, LineError::Missing("key")),
            (
                r#"{"process":-1,"type":"ok","f":"get","key":"k","time":3}"#,
                field("process", "a non-negative integer", &json!(-1)),
            ),
            (
                r#"{"process":1,"type":"okay","f":"get","key":"k","time":3}"#,
                field("type", "invoke, ok, fail or info", &json!("okay")),
            ),
            (
                r#"{"process":1,"type":"ok","f":"read","key":"k","time":3}"#,
                field("f", "put, get, delete, cas, txn, range or watch", &json!("read")),
            ),
            (
                r#"{"process":1,"type":"invoke","f":"cas","key":"k","value":1,"time":3}"#,
                field("value", "for a cas the pair [expected, new]", &json!(1)),
            ),
            (
                r#"{"process":1,"type":"ok","f":"get","key":"k","time":1.5}"#,
                field("time", "a non-negative whole number of nanoseconds", &json!(1.5)),
            ),
            (r#"{"process":1,"type":"ok","f":"get","key":"k","time":3}"#, LineError::NotOpen),
            (invoke, LineError::StillOpen { since: 1 }),
            (r#"{"process":0,"type":"ok","f":"get","key":"k","time":30}"#, LineError::OtherOperation { invoked: 1 }),
            (r#"{"process":0,"type":"ok","f":"put","key":"j","time":30}"#, LineError::OtherOperation { invoked: 1 }),
            (r#"{"process":0,"type":"ok","f":"put","key":"k","time":9}"#, LineError::EndsBeforeItBegins { invoked: 1 }),
            (r#"{"process":0,"type":"ok","f":"put","key":"k"}"#, LineError::TimeOnSomeLines),
        ];
        for (line, error) in table {
            assert_eq!(errors(&format!("{invoke}\n{line}\n")), [(2, error)], "{line}");
        }
    }

    #[test]
    fn a_process_is_not_used_again_after_an_info() {
        let text = r#"{"process":0,"type":"invoke","f":"get","key":"k"}
{"process":0,"type":"info","f":"get","key":"k"}
{"process":0,"type":"invoke","f":"get","key":"k"}"#;
        assert_eq!(errors(text), [(3, LineError::UsedAfterInfo { since: 2 })]);
    }

    #[test]
    fn many_bad_lines_are_counted_and_some_are_shown() {
        let Err(ReadError::Malformed(bad)) = read("x\n".repeat(100).as_bytes()) else {
            panic!("it is no history");
        };
        assert_eq!((bad.count, bad.lines.len()), (100, BAD_LINES_NAMED_MAX));
        assert!(bad.to_string().ends_with("100 bad lines, 80 of them not shown"));
    }

    #[test]
    fn without_times_the_order_of_the_lines_counts() {
        let text = r#"{"process":0,"type":"invoke","f":"put","key":"k","value":1}
{"process":0,"type":"ok","f":"put","key":"k"}"#;
        let history = read(text.as_bytes()).unwrap();
        assert_eq!(history.operations[0].invoked, 1);
        assert!(matches!(history.operations[0].end, End::Ok { time: 2, .. }));
    }

    #[test]
    fn values_that_are_no_text_are_marked_as_base64() {
        assert_eq!(value_of(b"text"), json!("text"));
        assert_eq!(value_of(&[0xff, 0x00]), json!({"base64": "/wA="}));
    }
}
