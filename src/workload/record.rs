//! Records a run as a history: each operation as an invoke line, followed by an ok, fail or info line.
//!
//! Each worker is a *process* with its own number. After an unknown outcome it gets a new number, because the old
//! operation may still take effect and so stays open forever.

use super::history::{Event, EventKind, Function, History, HistoryBuilder, LineError, Place, forms, value_of};
use super::plan::Ended;
use bytes::Bytes;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Done, Expect, Op, Query, Test, Ttl, Txn, TxnAnswer};
use synod_proto::wire::{RequestOp, Served};

/// Writes a history to a file, keeps it in memory for the checker, or both.
#[derive(Debug)]
pub struct Recorder {
    file: Option<BufWriter<File>>,
    /// The first write error, after which the file is incomplete. The run continues, because its effect on the store
    /// matters more.
    file_error: Option<io::Error>,
    kept: Option<HistoryBuilder>,
    lines: u64,
    /// The process of each worker.
    processes: Vec<u64>,
    fresh: u64,
    /// The open operation of each worker.
    open: Vec<Option<Open>>,
    /// The version of the protocol in force, and whether a line has said so.
    protocol: (u16, bool),
}

#[derive(Clone, Debug)]
struct Open {
    function: Function,
    key: Value,
    argument: Value,
}

/// Why a history could not be recorded.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file could not be written.
    #[error("the history cannot be written: {0}")]
    Io(#[from] io::Error),
    /// The recorded lines do not form a valid history, which is a bug in this program.
    #[error("the history is not well-formed: {0}")]
    Line(LineError),
}

impl Recorder {
    /// `path`: the file to create. `is_checked`: keep the history in memory.
    pub fn new(path: Option<&Path>, is_checked: bool) -> io::Result<Recorder> {
        Ok(Recorder {
            file: path.map(File::create).transpose()?.map(BufWriter::new),
            file_error: None,
            kept: is_checked.then(HistoryBuilder::default),
            lines: 0,
            processes: Vec::new(),
            fresh: 0,
            open: Vec::new(),
            protocol: (1, true),
        })
    }

    /// A client has learned that this version of the protocol is in force.
    pub(crate) fn note_protocol(&mut self, version: u16) {
        if version > self.protocol.0 {
            self.protocol = (version, false);
        }
    }

    /// Records the start of an operation. `now` must be before its first byte is sent.
    ///
    /// # Errors
    /// The line contradicts earlier ones.
    pub fn invoke(&mut self, worker: usize, op: &RequestOp, now: Time) -> Result<(), RecordError> {
        while self.processes.len() <= worker {
            self.processes.push(self.fresh);
            self.fresh += 1;
            self.open.push(None);
        }
        let Some(open) = open_of(op) else {
            return Ok(()); // the script was checked with `check_for_history` before the run
        };
        let argument = open.argument.clone();
        self.open[worker] = Some(open.clone());
        self.write(worker, EventKind::Invoke, None, &open, argument, now)
    }

    /// Records the end of a worker's operation. `now` must be after its last byte was received.
    ///
    /// # Errors
    /// The line contradicts earlier ones.
    pub fn end(&mut self, worker: usize, ended: &Ended, now: Time) -> Result<(), RecordError> {
        let Some(open) = self.open.get_mut(worker).and_then(Option::take) else {
            return Ok(());
        };

        let (kind, value, place) = match ended {
            Ended::Done(served) => (EventKind::Ok, result(&open, served), place_of(served)),
            Ended::NotDone { .. } => (EventKind::Fail, open.argument.clone(), None),
            Ended::Unknown { .. } => (EventKind::Info, open.argument.clone(), None),
        };
        self.write(worker, kind, place, &open, value, now)?;

        // The operation may still take effect, so its process stays open and the worker continues as a new one.
        if kind == EventKind::Info {
            self.processes[worker] = self.fresh;
            self.fresh += 1;
        }
        Ok(())
    }

    /// Flushes and closes the file. Returns the error if the file is incomplete.
    pub(crate) fn close_file(&mut self) -> Option<io::Error> {
        let flushed = self.file.take().map_or(Ok(()), |mut file| file.flush());
        self.file_error.take().or(flushed.err())
    }

    /// Returns the history in memory. Operations that are still open are unknown.
    pub fn finish(mut self) -> Result<Option<History>, RecordError> {
        match self.close_file() {
            Some(error) => Err(RecordError::Io(error)),
            None => Ok(self.kept.map(HistoryBuilder::finish)),
        }
    }

    /// Adds one line to the history: to its file, and to the copy in memory for the check, where these exist.
    fn write(
        &mut self,
        worker: usize,
        kind: EventKind,
        place: Option<Place>,
        open: &Open,
        value: Value,
        now: Time,
    ) -> Result<(), RecordError> {
        // Only the first line after the protocol version was learned states it.
        let is_recorded = std::mem::replace(&mut self.protocol.1, true);
        let event = Event {
            process: self.processes[worker],
            kind,
            function: open.function,
            key: open.key.clone(),
            value,
            time: now.0,
            place,
            protocol: (!is_recorded).then_some(self.protocol.0.into()),
        };

        if let Some(file) = &mut self.file
            && self.file_error.is_none()
        {
            self.file_error = event.write(file).err();
        }

        self.lines += 1;
        match &mut self.kept {
            Some(kept) => kept.add(self.lines, event, Some(now.0)).map_err(RecordError::Line),
            None => Ok(()),
        }
    }
}

/// An operation's function, key and argument in a history. `None`: a history cannot contain it, because its answer may
/// be old, or because it is not about keys.
fn open_of(op: &RequestOp) -> Option<Open> {
    let (function, key, argument) = match op {
        RequestOp::Get { key } => (Function::Get, value_of(key), Value::Null),
        RequestOp::Query(Query::At { .. } | Query::RevisionAt(_)) => return None,
        RequestOp::Query(query) => (Function::Range, Value::Null, forms::of_query(query)),
        RequestOp::Watch { range, after } => {
            let range = range.clone();
            let after = *after;
            let argument = forms::of_query(&Query::Changes { range, after });
            (Function::Watch, Value::Null, argument)
        }
        RequestOp::Write(op) => return open_of_write(op),
        RequestOp::GetStale { .. }
        | RequestOp::QueryStale { .. }
        | RequestOp::Status
        | RequestOp::FinishUpgrade
        | RequestOp::ClusterConfig(_)
        | RequestOp::Members(_)
        | RequestOp::Nodes
        | RequestOp::Init(_)
        | RequestOp::Elements { .. }
        | RequestOp::ReadProgram(_)
        | RequestOp::ReplyPart { .. }
        | RequestOp::WritePart(_)
        | RequestOp::Unwatch { .. } => return None,
    };
    Some(Open { function, key, argument })
}

fn open_of_write(op: &Op) -> Option<Open> {
    let (function, key, argument) = match op {
        Op::Put { key, value, if_absent: false, .. } => (Function::Put, value_of(key), value_of(value)),
        Op::Put { key, value, .. } => (Function::Cas, value_of(key), json!([null, value_of(value)])),
        Op::Del { key, .. } => (Function::Delete, value_of(key), Value::Null),
        Op::Cas { key, expect: Expect::Value(old), value, .. } => {
            (Function::Cas, value_of(key), json!([value_of(old), value_of(value)]))
        }
        Op::Cas { key, expect: Expect::Version(version), value, .. } => {
            let txn = cas_by_version(key.clone(), *version, value.clone());
            (Function::Txn, Value::Null, forms::of_txn(&txn))
        }
        Op::DelPrefix { prefix } => (Function::DeletePrefix, Value::Null, value_of(prefix)),
        Op::Txn(txn) => (Function::Txn, Value::Null, forms::of_txn(txn)),
        Op::Open
        | Op::Close
        | Op::Settle
        | Op::Release
        | Op::LeaderLoad(_)
        | Op::Program(_)
        | Op::Effects(_)
        | Op::Load(_) => return None,
    };
    Some(Open { function, key, argument })
}

/// The transaction that does the same as a cas that expects a version.
fn cas_by_version(key: Bytes, version: u64, value: Bytes) -> Txn {
    Txn {
        conditions: vec![Condition { key: key.clone(), test: Test::Version(version) }],
        then: vec![Action::Put { key, value, ttl: Ttl::Never }],
        ..Txn::default()
    }
}

/// The `value` of an ok line.
fn result(open: &Open, served: &Served) -> Value {
    let done = match served {
        Served::Done(done) => done,
        Served::Changes(reported) => return forms::of_changes(reported),
        _ => return Value::Null,
    };

    match (open.function, &done.answer) {
        (Function::Get, Answer::Found(found)) => value_of(&found.value),
        (Function::Get, _) => Value::Null,
        (Function::Put, _) => open.argument.clone(),
        (Function::Delete, answer) => Value::Bool(*answer != Answer::NotFound),
        (Function::Cas, Answer::Written { .. }) => Value::Bool(true),
        (Function::Cas, Answer::CasFailed { current: Some(current) } | Answer::Exists { current }) => {
            json!({ "actual": value_of(&current.value) })
        }
        (Function::Cas, Answer::CasFailed { current: None }) => json!({ "actual": null }),
        (Function::Cas, _) => Value::Bool(false),
        (Function::Txn, Answer::Txn(answer)) => forms::of_txn_answer(answer),
        (Function::Txn, answer) => {
            let answer = cas_by_version_answer(answer);
            answer.as_ref().map_or(Value::Null, forms::of_txn_answer)
        }
        (Function::Range, Answer::Page(page)) if open.argument.get("leases").is_some() => forms::of_leases(page),
        (Function::Range, Answer::Page(page)) => forms::of_page(page),
        (Function::DeletePrefix, Answer::Deleted { keys }) => (*keys).into(),
        (Function::DeletePrefix | Function::Range | Function::Watch, _) => Value::Null,
    }
}

/// The answer of [`cas_by_version`] for the answer of the cas.
fn cas_by_version_answer(answer: &Answer) -> Option<TxnAnswer> {
    let (held, answers) = match answer {
        Answer::Written { .. } => (true, vec![ActionAnswer::Done]),
        Answer::CasFailed { .. } => (false, Vec::new()),
        _ => return None,
    };
    Some(TxnAnswer { held, answers })
}

/// Where the store says that the operation ran.
fn place_of(served: &Served) -> Option<Place> {
    let Served::Done(Done { slot, revision, answer }) = served else {
        return None;
    };
    let shown = match answer {
        Answer::Found(found) | Answer::Exists { current: found } | Answer::CasFailed { current: Some(found) } => {
            Some(found.version)
        }
        _ => None,
    };
    Some(Place { slot: slot.0, revision: *revision, version: shown })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::edn;
    use synod_command::parse_line;
    use synod_paxos::Slot;
    use synod_proto::kv::query::Entry;
    use synod_proto::kv::{Done, Page, Previous, Versioned};

    fn op(line: &str) -> RequestOp {
        parse_line(line).and_then(|command| command.into_request_op()).unwrap()
    }

    fn done(answer: Answer) -> Ended {
        Ended::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer }))
    }

    fn versioned(value: &'static str) -> Versioned {
        Versioned { value: Bytes::from_static(value.as_bytes()), created: 1, version: 1 }
    }

    fn record(steps: &[(usize, &str, Ended)]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history.jsonl");
        let mut recorder = Recorder::new(Some(&path), true).unwrap();
        for (worker, line, ended) in steps {
            recorder.invoke(*worker, &op(line), Time(1)).unwrap();
            recorder.end(*worker, ended, Time(2)).unwrap();
        }
        let kept = recorder.finish().unwrap().unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(super::super::history::read(text.as_bytes()).unwrap(), kept);
        let mut edn = Vec::new();
        edn::to_edn(text.as_bytes(), &mut edn).unwrap();
        assert_eq!(edn::read_either(edn.as_slice()).unwrap(), kept, "the same history as EDN");
        text
    }

    #[test]
    fn every_kind_of_result_has_its_form() {
        let written = || Answer::Written { previous: Previous::NotAsked };
        let table = [
            ("put k a", done(written()), r#""put","key":"k","value":"a""#),
            ("put k a --if-absent", done(written()), r#""cas","key":"k","value":true"#),
            (
                "put k a --if-absent",
                done(Answer::Exists { current: versioned("b") }),
                r#""cas","key":"k","value":{"actual":"b"}"#,
            ),
            ("get k", done(Answer::Found(versioned("b"))), r#""get","key":"k","value":"b""#),
            ("get k", done(Answer::NotFound), r#""get","key":"k","value":null"#),
            ("del k", done(written()), r#""delete","key":"k","value":true"#),
            ("del k", done(Answer::NotFound), r#""delete","key":"k","value":false"#),
            ("cas k --old a b", done(written()), r#""cas","key":"k","value":true"#),
            (
                "cas k --old a b",
                done(Answer::CasFailed { current: Some(versioned("c")) }),
                r#""cas","key":"k","value":{"actual":"c"}"#,
            ),
            (
                "cas k --old a b",
                done(Answer::CasFailed { current: None }),
                r#""cas","key":"k","value":{"actual":null}"#,
            ),
        ];
        for (line, ended, expected) in table {
            let text = record(&[(0, line, ended)]);
            let second = text.lines().nth(1).unwrap();
            let shows_value = expected.contains("get\",\"key\":\"k\",\"value\":\"") || expected.contains("actual\":\"");
            let version = if shows_value { r#","version":1"# } else { "" };
            assert_eq!(
                second,
                format!(r#"{{"process":0,"type":"ok","f":{expected},"time":2,"slot":1,"revision":1{version}}}"#),
                "{line}"
            );
        }
        let text = record(&[(0, "put k a --if-absent", done(written()))]);
        assert!(text.starts_with(r#"{"process":0,"type":"invoke","f":"cas","key":"k","value":[null,"a"],"time":1}"#));
    }

    #[test]
    fn transactions_and_ranges_have_their_forms() {
        let held = |answer| done(Answer::Txn(TxnAnswer { held: true, answers: vec![answer] }));
        let page = done(Answer::Page(
            Page {
                entries: vec![Entry { key: Bytes::from_static(b"k"), value: versioned("a"), ttl_ms: Some(5) }],
                count: 1,
                ..Page::default()
            }
            .into(),
        ));
        let table = [
            (
                "incr k 5",
                held(ActionAnswer::Number(7)),
                r#""txn","value":{"then":[{"f":"incr","key":"k","by":5}]}"#,
                r#""txn","value":{"held":true,"answers":[{"number":7}]}"#,
            ),
            (
                "put k a --ttl 3s",
                held(ActionAnswer::Done),
                r#""txn","value":{"then":[{"f":"put","key":"k","value":"a","ttl_ms":3000}]}"#,
                r#""txn","value":{"held":true,"answers":["done"]}"#,
            ),
            (
                "cas k --version 7 a",
                done(Answer::CasFailed { current: None }),
                r#""txn","value":{"if":[{"key":"k","version":7}],"then":[{"f":"put","key":"k","value":"a"}]}"#,
                r#""txn","value":{"held":false,"answers":[]}"#,
            ),
            (
                "list k --limit 3 --values",
                page.clone(),
                r#""range","value":{"start":"k","end":"l","limit":3}"#,
                r#""range","value":{"entries":[{"value":"a","version":1,"ttl_ms":5,"key":"k"}],"count":1}"#,
            ),
            (
                "get k j",
                page,
                r#""range","value":{"keys":["k","j"]}"#,
                r#""range","value":{"entries":[{"value":"a","version":1,"ttl_ms":5,"key":"k"}],"count":1}"#,
            ),
        ];
        for (line, ended, invoke, ok) in table {
            let expected = format!(
                "{{\"process\":0,\"type\":\"invoke\",\"f\":{invoke},\"time\":1}}\n\
                 {{\"process\":0,\"type\":\"ok\",\"f\":{ok},\"time\":2,\"slot\":1,\"revision\":1}}\n"
            );
            assert_eq!(record(&[(0, line, ended)]), expected, "{line}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_written_ends_no_run() {
        let mut recorder = Recorder::new(None, true).unwrap();
        let unwritable = File::open(tempfile::NamedTempFile::new().unwrap().path()).unwrap();
        recorder.file = Some(BufWriter::new(unwritable));
        for _ in 0..1_000 {
            recorder.invoke(0, &op("put k a"), Time(1)).unwrap();
            recorder.end(0, &done(Answer::NotFound), Time(2)).unwrap();
        }
        assert!(recorder.close_file().is_some());
        let history = recorder.finish().unwrap().unwrap();
        assert_eq!(history.operations.len(), 1_000, "the checker has all of it");
    }

    #[test]
    fn a_process_is_not_used_again_after_an_info() {
        let unknown = Ended::Unknown {
            cause: synod_client::Cause::Code(synod_proto::wire::Code::LeaderLost),
            why: String::new(),
        };
        let not_done =
            Ended::NotDone { cause: synod_client::Cause::Code(synod_proto::wire::Code::NoLeader), why: String::new() };
        let text = record(&[
            (1, "get k", not_done),
            (1, "put k a", unknown.clone()),
            (0, "put k b", unknown),
            (1, "get k", done(Answer::NotFound)),
            (0, "get k", done(Answer::NotFound)),
        ]);
        let seen: Vec<_> = text
            .lines()
            .map(|line| {
                let line: Value = serde_json::from_str(line).unwrap();
                (line["process"].as_u64().unwrap(), line["type"].as_str().unwrap().to_owned())
            })
            .collect();
        let seen: Vec<_> = seen.iter().map(|(process, kind)| (*process, kind.as_str())).collect();
        assert_eq!(
            seen,
            [
                (1, "invoke"),
                (1, "fail"),
                (1, "invoke"),
                (1, "info"),
                (0, "invoke"),
                (0, "info"),
                (2, "invoke"),
                (2, "ok"),
                (3, "invoke"),
                (3, "ok")
            ]
        );
    }
}
