//! Jepsen's format of a history: one operation per line, as an EDN map.
//!
//! `docs/internals/histories.md` describes what [`to_edn`] writes, and how Knossos checks it.
//!
//! The reader accepts maps one after the other, or in one vector or list. Keywords and symbols count as text, sets and
//! lists as arrays. Tags (`#jepsen.history.Op{..}`) are skipped.
//!
//! The format follows these sources, in the repositories of `github.com/jepsen-io`:
//! * `jepsen` at commit ccd1637b956e: `jepsen/src/jepsen/independent.clj`.
//! * `knossos`: `src/knossos/model.clj` at 1d21b84cf7c4, `history.clj` at 0836e8f489b1, and `cli.clj` at 39f2dc60ce8c.
//! * `history` at commit f05d4d7d7073: `src/jepsen/history.clj`.

mod syntax;

use crate::history::{self, Event, EventKind, Function, History, LineError, ReadError, Timed};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use syntax::FormReader;

/// Reads a history in either format, JSON lines or EDN.
pub fn read_either(input: impl BufRead) -> Result<History, ReadError> {
    history::build(lines(input)?)
}

/// Converts a history in either format to EDN.
///
/// # Errors
/// Those of [`history::read`], and write errors of `out`. Operations that do not match each other are not an error.
pub fn to_edn(input: impl BufRead, mut out: impl Write) -> Result<(), ReadError> {
    let mut index = 0;
    let mut arguments = BTreeMap::new();
    convert(input, |event, time| {
        let operation = to_jepsen(event, time, index, &mut arguments);
        index += 1;
        write_operation(&operation, &mut out)
    })
}

/// Converts a history in either format to JSON lines.
pub fn to_jsonl(input: impl BufRead, mut out: impl Write) -> Result<(), ReadError> {
    convert(input, |event, time| writeln!(out, "{}", synod_command::text::escape::json(event.to_json(time))))
}

fn convert(input: impl BufRead, mut write: impl FnMut(&Event, Option<u64>) -> io::Result<()>) -> Result<(), ReadError> {
    let mut written = Ok(());
    let read = history::for_each(lines(input)?, |_, (event, time)| {
        if written.is_ok() {
            written = write(&event, time);
        }
        Ok(())
    });
    written.map_err(ReadError::Io).and(read)
}

type Lines<'a> = Box<dyn Iterator<Item = io::Result<(u64, Result<Option<Timed>, LineError>)>> + 'a>;

/// The numbered lines of an input in either format.
fn lines<'a>(mut input: impl BufRead + 'a) -> Result<Lines<'a>, ReadError> {
    if is_json_lines(input.fill_buf().map_err(ReadError::Io)?) {
        return Ok(Box::new(history::json_lines(input)));
    }
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).map_err(ReadError::Io)?;
    Ok(Box::new(forms(bytes).map(Ok)))
}

/// Whether the first object ends on the line on which it begins. Input in neither format counts as JSON lines.
fn is_json_lines(start: &[u8]) -> bool {
    let start = start.trim_ascii_start();
    match start {
        [b'{', fields @ ..] if fields.trim_ascii_start().starts_with(b":") => false,
        [b'{', ..] => {
            let end = start.iter().position(|byte| *byte == b'\n');
            let is_cut = |line| serde_json::from_slice::<Value>(line).is_err_and(|error| error.is_eof());
            !end.is_some_and(|end| is_cut(&start[..end]))
        }
        [first, ..] => !b"[(#;".contains(first),
        [] => true,
    }
}

/// The forms of a file, each with the number of its first line. The iterator ends after the first unreadable form.
fn forms(bytes: Vec<u8>) -> impl Iterator<Item = (u64, Result<Option<Timed>, LineError>)> {
    let mut at = 0;
    let mut line = 1;
    let mut broken = false;
    let is_json = has_json_objects(&bytes);
    let mut keys = Keys::Unknown;

    std::iter::from_fn(move || {
        let mut reader = FormReader { bytes: &bytes, at, line, is_json };
        // A vector around all forms is skipped.
        while reader.next_byte().is_some_and(|byte| b"[]()".contains(&byte)) {
            reader.at += 1;
        }
        if broken || reader.next_byte().is_none() {
            return None;
        }

        let began = reader.line;
        let form = reader.form(0);
        at = reader.at;
        line = reader.line;
        broken = form.is_err();
        let form = form.map_err(LineError::NotEdn);
        Some((began, form.and_then(|form| from_jepsen(form, &mut keys)).and_then(history::parse)))
    })
}

/// Whether the first map begins with a quoted name, as a JSON object does.
fn has_json_objects(bytes: &[u8]) -> bool {
    let first = bytes.iter().position(|byte| !b"[( \t\r\n".contains(byte));
    let map = first.and_then(|first| bytes[first..].strip_prefix(b"{"));
    map.is_some_and(|fields| fields.trim_ascii_start().starts_with(b"\""))
}

/// Where a file without `:key` keeps its keys. The first operation decides for the whole file.
#[derive(Clone, Copy, PartialEq)]
enum Keys {
    Unknown,
    /// The value is the pair of key and value.
    InValues,
    /// All operations are on one register.
    None,
}

/// Gives one of Jepsen's operations the field names and functions of a JSON line.
fn from_jepsen(mut form: Value, keys: &mut Keys) -> Result<Value, LineError> {
    let Value::Object(object) = &mut form else {
        return Ok(form);
    };

    if let Some(Value::String(function)) = object.get_mut("f") {
        match function.as_str() {
            "read" => *function = "get".to_owned(),
            "write" => *function = "put".to_owned(),
            _ => {}
        }
    }

    if !object.contains_key("key") && object.get("process").is_some_and(|process| process != "nemesis") {
        split_value(object, keys)?;
        restore_reply(object);
    }
    Ok(form)
}

/// Moves the key out of the value: Jepsen writes an operation on a key with the pair `[key, value]` as its value. The
/// argument of a cas is itself a pair, so a cas has a key only if its second element is one.
fn split_value(object: &mut Map<String, Value>, keys: &mut Keys) -> Result<(), LineError> {
    let is_cas = object.get("f").is_some_and(|function| function == "cas");
    let value = object.entry("value").or_insert(Value::Null);
    let key = match value {
        Value::Array(pair) if pair.len() == 2 && (!is_cas || pair[1].is_array()) => {
            let inner = pair.pop().unwrap_or_default();
            let key = pair.pop().unwrap_or_default();
            *value = inner;
            Some(key)
        }
        _ => None,
    };

    // The first operation decides whether the values of this file contain keys.
    let found = if key.is_some() { Keys::InValues } else { Keys::None };
    if *keys == Keys::Unknown {
        *keys = found;
    }
    if *keys != found {
        return Err(LineError::Field {
            name: "value",
            expected: "on all lines a pair of key and value, or on none",
            found: value.to_string(),
        });
    }

    object.insert("key".to_owned(), key.unwrap_or_default());
    Ok(())
}

/// Undoes the conversion of deletes and replies by [`to_jepsen`].
fn restore_reply(object: &mut Map<String, Value>) {
    if object.remove("delete") == Some(Value::Bool(true)) {
        object.insert("f".to_owned(), json!(Function::Delete.name()));
    }

    if let Some(result) = object.remove("result") {
        object.insert("type".to_owned(), json!(EventKind::Ok.name()));
        object.insert("value".to_owned(), result);
        return;
    }

    // An `ok` cas without a `result` has swapped.
    let is_cas = object.get("f") == Some(&json!("cas"));
    let is_ok = object.get("type") == Some(&json!("ok"));
    if object["value"].is_array() && is_cas && is_ok {
        object.insert("value".to_owned(), Value::Bool(true));
    }
}

/// Converts an event to one of Jepsen's operations. `arguments`: the argument of each open operation, by process.
fn to_jepsen(event: &Event, time: Option<u64>, index: u64, arguments: &mut BTreeMap<u64, Value>) -> Map<String, Value> {
    let argument = match event.kind {
        EventKind::Invoke => {
            let argument = match event.function {
                Function::Delete => Value::Null, // in Jepsen's model, a write of nil
                _ => event.value.clone(),
            };
            arguments.insert(event.process, argument.clone());
            argument
        }
        _ => arguments.remove(&event.process).unwrap_or_default(),
    };

    let (kind, value) = match (event.kind, event.function) {
        (EventKind::Ok, Function::Get) => (EventKind::Ok, event.value.clone()),
        (EventKind::Ok, Function::Cas) => (cas_end(&event.value, &argument), argument),
        // Knossos reads the written value from the completion.
        (kind, _) => (kind, argument),
    };
    let name = match event.function {
        Function::Get => "read",
        Function::Put | Function::Delete => "write",
        Function::Cas => "cas",
        Function::Txn | Function::DeletePrefix | Function::Range | Function::Watch => event.function.name(),
    };
    // The result that `restore_reply` assumes if there is no `result` field.
    let read_back = match event.function {
        Function::Cas => Value::Bool(true),
        _ => value.clone(),
    };

    let mut operation = Map::new();
    operation.insert("index".to_owned(), json!(index));
    if let Some(time) = time {
        operation.insert("time".to_owned(), json!(time));
    }
    operation.insert("type".to_owned(), json!(kind.name()));
    operation.insert("process".to_owned(), json!(event.process));
    operation.insert("f".to_owned(), json!(name));
    operation.insert("value".to_owned(), json!([event.key, value]));

    // These extra fields let `restore_reply` recover what Jepsen's model cannot express.
    if event.function == Function::Delete {
        operation.insert("delete".to_owned(), json!(true));
    }
    if event.kind == EventKind::Ok && (kind != EventKind::Ok || event.value != read_back) {
        operation.insert("result".to_owned(), event.value.clone());
    }
    if let Some(place) = event.place {
        operation.extend(place.fields());
    }
    operation
}

/// The type of a completed cas in Jepsen's terms: `:ok` if it swapped the value, `:fail` if it found another one.
fn cas_end(reply: &Value, argument: &Value) -> EventKind {
    match reply {
        Value::Null | Value::Bool(true) => EventKind::Ok,
        reply if reply == argument => EventKind::Ok,
        Value::Bool(false) => EventKind::Fail,
        Value::Object(found) if found.len() == 1 && found.contains_key("actual") => EventKind::Fail,
        _ => EventKind::Info,
    }
}

fn write_operation(operation: &Map<String, Value>, out: &mut impl Write) -> io::Result<()> {
    for ((name, value), opening) in operation.iter().zip(["{"].into_iter().chain(std::iter::repeat(", "))) {
        write!(out, "{opening}:{name} ")?;
        match (name.as_str(), value) {
            ("type" | "f", Value::String(word)) => write!(out, ":{word}")?,
            _ => write_value(value, out)?,
        }
    }
    writeln!(out, "}}")
}

fn write_value(value: &Value, out: &mut impl Write) -> io::Result<()> {
    match value {
        Value::Null => write!(out, "nil"),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => write!(out, "{value}"),
        Value::Array(items) => {
            write!(out, "[")?;
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    write!(out, " ")?;
                }
                write_value(item, out)?;
            }
            write!(out, "]")
        }
        Value::Object(fields) => {
            write!(out, "{{")?;
            for (index, (name, value)) in fields.iter().enumerate() {
                if index > 0 {
                    write!(out, ", ")?;
                }
                write!(out, "{} ", Value::from(name.as_str()))?;
                write_value(value, out)?;
            }
            write!(out, "}}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{End, Function};
    use serde_json::json;

    const JSON_LINES: &str = r#"{"process":0,"type":"invoke","f":"put","key":"k","value":"a\n\"b\"é","time":1}
{"process":0,"type":"ok","f":"put","key":"k","value":"a\n\"b\"é","time":2}
{"process":1,"type":"invoke","f":"cas","key":{"n":[1,2.5]},"value":[null,{"x":true}],"time":3}
{"process":1,"type":"ok","f":"cas","key":{"n":[1,2.5]},"value":{"actual":-7},"time":4}
{"process":1,"type":"invoke","f":"cas","key":"k","value":["a","b"],"time":5}
{"process":1,"type":"ok","f":"cas","key":"k","value":true,"time":6}
{"process":0,"type":"invoke","f":"delete","key":"k","value":null,"time":7}
{"process":0,"type":"ok","f":"delete","key":"k","value":false,"time":8}
{"process":1,"type":"invoke","f":"get","key":"k","value":null,"time":9}
{"process":1,"type":"info","f":"get","key":"k","value":null,"time":10}
"#;
    /// The exact text that Jepsen's checkers read.
    const EDN: &str = r#"{:index 0, :time 1, :type :invoke, :process 0, :f :write, :value ["k" "a\n\"b\"é"]}
{:index 1, :time 2, :type :ok, :process 0, :f :write, :value ["k" "a\n\"b\"é"]}
{:index 2, :time 3, :type :invoke, :process 1, :f :cas, :value [{"n" [1 2.5]} [nil {"x" true}]]}
{:index 3, :time 4, :type :fail, :process 1, :f :cas, :value [{"n" [1 2.5]} [nil {"x" true}]], :result {"actual" -7}}
{:index 4, :time 5, :type :invoke, :process 1, :f :cas, :value ["k" ["a" "b"]]}
{:index 5, :time 6, :type :ok, :process 1, :f :cas, :value ["k" ["a" "b"]]}
{:index 6, :time 7, :type :invoke, :process 0, :f :write, :value ["k" nil], :delete true}
{:index 7, :time 8, :type :ok, :process 0, :f :write, :value ["k" nil], :delete true, :result false}
{:index 8, :time 9, :type :invoke, :process 1, :f :read, :value ["k" nil]}
{:index 9, :time 10, :type :info, :process 1, :f :read, :value ["k" nil]}
"#;

    fn converted(text: &str, to: impl Fn(&[u8], &mut Vec<u8>) -> Result<(), ReadError>) -> String {
        let mut out = Vec::new();
        to(text.as_bytes(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_two_forms_are_converted_into_each_other() {
        for text in [JSON_LINES, EDN] {
            assert_eq!(converted(text, |input, out| to_edn(input, out)), EDN);
            assert_eq!(converted(text, |input, out| to_jsonl(input, out)), JSON_LINES);
        }
        let either = [JSON_LINES, EDN].map(|text| read_either(text.as_bytes()).unwrap());
        assert_eq!(either[0], either[1]);
        assert_eq!(either[0].operations.len(), 5);
    }

    #[test]
    fn other_ways_to_write_the_same_history_are_read() {
        let lines = "{\"process\":0,\"type\":\"invoke\",\"f\":\"put\",\"key\":\"k\",\"value\":null,\"time\":1}\n\
            {\"process\":0,\"type\":\"ok\",\"f\":\"put\",\"key\":\"k\",\"value\":true,\"time\":2}\n";
        let expected = read_either(lines.as_bytes()).unwrap();
        let (first, second) = lines.trim().split_once('\n').unwrap();
        for text in [
            format!("[{first},\n {second}]"),
            lines.replace(',', ",\n  ").replace(':', ": "),
            lines.replace('\n', "\u{a0}\n\n"),
            // Fields and functions named as in JSON lines.
            "{:process 0, :type :invoke, :f :put, :key \"k\", :value nil, :time 1}\n\
             {:process 0, :type :ok, :f :put, :key \"k\", :value true, :time 2}"
                .to_owned(),
        ] {
            assert_eq!(read_either(text.as_bytes()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_register_without_keys_is_read_and_never_taken_for_pairs() {
        let text = "{:process 0, :type :invoke, :f :read, :value nil}\n{:process 1, :type :invoke, :f :cas, :value [0 3]}\n\
                    {:process 1, :type :ok, :f :cas, :value [0 3]}\n{:process 0, :type :ok, :f :read, :value 3}\n";
        let history = read_either(text.as_bytes()).unwrap();
        assert!(history.operations.iter().all(|operation| operation.key.is_null()));
        assert_eq!(history.operations[1].argument, json!([0, 3]));
        let mixed = format!("{text}{{:process 2, :type :invoke, :f :write, :value [7 1]}}");
        let Err(ReadError::Malformed(bad)) = read_either(mixed.as_bytes()) else {
            panic!("[7 1] is a key and a value, or a value");
        };
        assert_eq!(bad.lines[0].0, 5);
    }

    /// Whether the `cas-register` model of Knossos accepts operations that ran one after the other. It ignores failed
    /// ones, lets a read of nil match any value, and requires that a cas finds the expected value.
    fn is_accepted_by_cas_register(edn: &str) -> bool {
        let mut register = Value::Null;
        let mut reader = FormReader { bytes: edn.as_bytes(), at: 0, line: 1, is_json: false };
        while reader.next_byte().is_some() {
            let operation = reader.form(0).unwrap();
            let value = &operation["value"][1];
            match (operation["type"].as_str(), operation["f"].as_str()) {
                (Some("ok"), Some("write")) => register = value.clone(),
                (Some("ok"), Some("cas")) if value[0] == register => register = value[1].clone(),
                (Some("ok"), Some("read")) if value.is_null() || *value == register => {}
                (Some("ok"), _) => return false,
                _ => {}
            }
        }
        true
    }

    #[test]
    fn knossos_judges_deletes_and_conditional_writes_rightly() {
        let history = |steps: &[(&str, Value, Value)]| {
            let line = |kind: &str, function: &str, value: &Value| {
                json!({"process": 0, "type": kind, "f": function, "key": "k", "value": value}).to_string() + "\n"
            };
            let lines = steps
                .iter()
                .map(|(function, argument, reply)| line("invoke", function, argument) + &line("ok", function, reply));
            converted(&lines.collect::<String>(), |input, out| to_edn(input, out))
        };
        let mut steps = vec![
            ("cas", json!([null, "a"]), json!(true)), // put --if-absent
            ("cas", json!([null, "b"]), json!({"actual": "a"})),
            ("get", json!(null), json!("a")),
            ("delete", json!(null), json!(true)),
            ("delete", json!(null), json!(false)),
            ("get", json!(null), json!(null)),
            ("cas", json!(["a", "b"]), json!({"actual": null})),
            ("cas", json!([null, "c"]), json!(true)),
            ("put", json!("d"), json!(null)), // a reply without the value
            ("get", json!(null), json!("d")),
        ];
        assert!(is_accepted_by_cas_register(&history(&steps)), "{}", history(&steps));
        steps.push(("get", json!(null), json!("c")));
        assert!(!is_accepted_by_cas_register(&history(&steps)));
        steps.pop();
        steps.push(("cas", json!([null, "e"]), json!(true)));
        assert!(!is_accepted_by_cas_register(&history(&steps)));
    }

    #[test]
    fn jepsens_own_histories_are_read() {
        let text = r#"; a register of jepsen.independent
[#jepsen.history.Op{:index 0, :process 4 :type :invoke, :f :write, :value [7 +3N], :time 10}
 {:process :nemesis, :type :info, :f :kill, :value #{:n1 "n2"}}
 #_ {:left out} {:process 4, :type :ok, :f :write, :value [7 3], :time 20, :error (1 \c "x")}
 {:process 4, :type :invoke, :f :read, :value [7 nil], :time 30}
 {:process 4, :type :ok, :f :read, :value [7 3], :time 40}]
"#;
        let history = read_either(text.as_bytes()).unwrap();
        let seen: Vec<_> = history.operations.iter().map(|op| (op.function, &op.key, &op.end)).collect();
        let ok = |time| End::Ok { value: json!(3), time, place: None };
        assert_eq!(seen, [(Function::Put, &json!(7), &ok(20)), (Function::Get, &json!(7), &ok(40))]);
    }

    proptest::proptest! {
        /// Any mix of fragments of both formats and random bytes is read or refused, and never causes a panic.
        #[test]
        fn any_input_is_read_or_refused(
            pieces in proptest::collection::vec(proptest::sample::select(PIECES.to_vec()), 0..20),
            bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..20),
        ) {
            let text = [pieces.concat().as_bytes(), &bytes].concat();
            let _ = read_either(text.as_slice());
            let _ = forms(text).count();
        }
    }

    const PIECES: [&str; 20] = [
        "{",
        "}",
        "[",
        "]",
        "(",
        ")",
        "#",
        "#_",
        "\"",
        "\\",
        ":process 1",
        ":type :invoke",
        ":f :put",
        ":key",
        " ",
        "\n",
        "1",
        "-",
        "{\"process\":1,",
        "\"time\":2}",
    ];

    /// Several events on one line, without times, are ordered by their position. With the line number as the clock they
    /// would all be concurrent, and this stale read would pass.
    #[test]
    fn events_on_one_line_without_times_happen_one_after_the_other() {
        let line = "[{:process 0, :type :invoke, :f :write, :value [7 1]} {:process 0, :type :ok, :f :write, :value [7 1]} \
            {:process 0, :type :invoke, :f :write, :value [7 2]} {:process 0, :type :ok, :f :write, :value [7 2]} \
            {:process 1, :type :invoke, :f :read, :value [7 nil]} {:process 1, :type :ok, :f :read, :value [7 1]}]";
        let history = read_either(line.as_bytes()).unwrap();
        let verdict = crate::check::check(&history, std::time::Duration::from_secs(5));
        assert!(matches!(verdict, crate::check::Verdict::Violation(..)), "{verdict:?}");
    }

    #[test]
    fn what_is_no_edn_is_refused_with_its_line_and_never_a_panic() {
        let nested = "[".repeat(100_000);
        let table = [
            ("{:a", "the file ends in the middle of a form"),
            ("{:a 1", "the file ends in the middle of a form"),
            ("{:a}", "a map needs a value for each key"),
            ("{:a \"", "the file ends in the middle of a string"),
            ("{:a \"\\", "the file ends in the middle of a string"),
            ("{:a \"\\q\"}", "string \"\\q\": invalid escape at line 1 column 3"),
            ("{:a )}", ") where a form was expected"),
            ("{:a \\", "the end where a form was expected"),
            ("#", "the end where a form was expected"),
            (&format!("{{:a {nested}"), "nested deeper than 64"),
        ];
        for (text, why) in table {
            let Err(ReadError::Malformed(bad)) = read_either(format!(";\n{text}").as_bytes()) else {
                panic!("{text} was read");
            };
            assert_eq!(bad.lines, [(2, LineError::NotEdn(why.to_owned()))], "{text:.20}");
        }
    }
}
