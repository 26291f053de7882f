//! `synod list`: the keys of a range as of one revision, whatever their number. Or one level of them.

use super::hints::explain_no_key;
use super::requests::run_all;
use super::show::{fail, line};
use super::spool::Spool;
use super::text;
use crate::{CliResult, Exit, Global, Output};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::io::{self, Write};
use synod_client::blocking::Client;
use synod_client::tasks::Task;
use synod_client::tasks::count::Count;
use synod_client::tasks::level::{Child, Folders, Level};
use synod_client::tasks::sorted::SortedScan;
use synod_command::console::{print, print_with};
use synod_command::request::range_of;
use synod_command::text::escape;
use synod_command::{DataCommand, render};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Range, RangeContent};

/// Lists keys.
///
/// # Errors
/// The operating system failed this process, or the list cannot be written.
pub(super) fn run(global: &Global, client: &mut Client, command: DataCommand, at: Option<u64>) -> CliResult {
    let prefix = prefix_of(&command);
    let delimiter = match &command {
        DataCommand::List { delimiter, .. } => delimiter.clone(),
        _ => None,
    };
    let range = range_of(command)?.with_types();
    let mut lines = Lines::new(&range, global.output);
    let read = match (delimiter, range.limit) {
        (Some(delimiter), _) => {
            let folders = Folders::new(prefix.len(), delimiter);
            read_level(client, Level::new(range, folders), at, &mut lines)?
        }
        // A limit of 0 means all keys, which may be too many for memory.
        (None, 0) => lines.spool.read(client, range, at, |entry| lines.form.render(entry))?,
        // If a key is deleted during the scan, another one moves into the limit. So the keys are held in memory, where
        // the limit bounds their number.
        (None, _) => read_some(client, range, at, &mut lines)?,
    };
    let revision = match read {
        Ok(revision) => revision,
        Err(end) => return fail(global, &end),
    };

    let mut is_empty = false;
    print_with(|out| {
        let count = lines.write(revision, out)?;
        is_empty = count == 0;
        Ok(())
    })?;
    if is_empty {
        explain_no_key(&prefix);
    }
    Ok(Exit::Done)
}

fn prefix_of(list: &DataCommand) -> Bytes {
    match list {
        DataCommand::List { prefix: Some(prefix), .. } => prefix.clone(),
        _ => Bytes::new(),
    }
}

/// Counts keys.
pub(super) fn count(global: &Global, client: &mut Client, command: DataCommand, at: Option<u64>) -> CliResult {
    let prefix = prefix_of(&command);
    let mut count = Count::new(range_of(command)?);
    let counted =
        run_all(client, &mut count, |count| Some(count.next_op()?.at(at)), |count, served| Ok(count.receive(served)))?;
    if let Err(end) = counted {
        return fail(global, &end);
    }

    let (keys, revision) = count.into_count().expect("a task without a next operation is complete");
    if keys == 0 {
        explain_no_key(&prefix);
    }
    print(&match global.output {
        Output::Json => line(&json!({ "outcome": "done", "answer": "page", "count": keys, "revision": revision })),
        Output::Text => format!("{keys}\n").into_bytes(),
    })?;
    Ok(Exit::Done)
}

type ReadResult = io::Result<Result<u64, synod_client::End>>;

/// Reads a range with a limit.
fn read_some(client: &mut Client, range: Range, at: Option<u64>, lines: &mut Lines) -> ReadResult {
    let mut scan = SortedScan::new(range);
    let read =
        run_all(client, &mut scan, |scan| Some(scan.next_op()?.at(at)), |scan, served| Ok(scan.receive(served)))?;
    let snapshot = match read {
        Ok(()) => scan.into_snapshot().expect("a task without a next operation is complete"),
        Err(end) => return Ok(Err(end)),
    };
    snapshot.entries.iter().try_for_each(|entry| lines.push(entry))?;
    Ok(Ok(snapshot.revision))
}

/// Reads one level of keys for `--delimiter` into `lines`. In JSON, the folders are listed separately from the keys.
fn read_level(client: &mut Client, mut level: Level, at: Option<u64>, lines: &mut Lines) -> ReadResult {
    let Lines { form, spool, folders } = lines;
    let folders = folders.insert(Spool::new(false));
    let read = run_all(
        client,
        &mut level,
        |level| Some(level.next_op()?.at(at)),
        |level, served| {
            let received = level.receive(served);
            for child in level.take_children() {
                match (child, form.output) {
                    (Child::Key(entry), _) => spool.push(&entry.key, &form.render(&entry))?,
                    (Child::Folder(prefix), Output::Text) => spool.push(&prefix, &text::entry_line(&prefix, None))?,
                    (Child::Folder(prefix), Output::Json) => {
                        let mut object = Map::new();
                        render::put_bytes(&mut object, "prefix", &prefix);
                        folders.push(&prefix, escape::json(Value::Object(object)).as_bytes())?;
                    }
                }
            }
            Ok(received)
        },
    )?;

    if let Err(end) = read {
        return Ok(Err(end));
    }
    Ok(Ok(level.revision().unwrap_or_default()))
}

/// The keys in the form in which they are printed.
struct Lines {
    form: Form,
    spool: Spool,
    /// The folders of a level, if they are printed apart from the keys.
    folders: Option<Spool>,
}

#[derive(Clone, Copy)]
struct Form {
    has_values: bool,
    output: Output,
}

impl Form {
    fn render(self, entry: &Entry) -> Vec<u8> {
        match (self.output, self.has_values) {
            (Output::Json, true) => escape::json(render::typed_entry_json(entry)).into_bytes(),
            (Output::Json, false) => escape::json(render::entry_json(entry, false)).into_bytes(),
            (Output::Text, true) => text::entry_line(&entry.key, Some(entry.typed_value())),
            (Output::Text, false) => text::entry_line(&entry.key, None),
        }
    }
}

impl Lines {
    fn new(range: &Range, output: Output) -> Lines {
        let has_values = range.content == RangeContent::Tagged;
        Lines { form: Form { has_values, output }, spool: Spool::new(range.reverse), folders: None }
    }

    fn push(&mut self, entry: &Entry) -> io::Result<()> {
        self.spool.push(&entry.key, &self.form.render(entry))
    }

    /// Writes all lines, or one JSON object. Returns the number of keys and folders.
    fn write(self, revision: u64, out: &mut dyn Write) -> io::Result<u64> {
        if self.form.output == Output::Text {
            return write_joined(self.spool, b"", out);
        }

        out.write_all(br#"{"outcome":"done","answer":"page","entries":["#)?;
        let count = write_joined(self.spool, b",", out)?;
        let mut folder_count = 0;
        if let Some(folders) = self.folders {
            out.write_all(br#"],"prefixes":["#)?;
            folder_count = write_joined(folders, b",", out)?;
        }
        writeln!(out, r#"],"count":{count},"revision":{revision}}}"#)?;
        Ok(count + folder_count)
    }
}

/// Returns the number of texts.
fn write_joined(spool: Spool, separator: &[u8], out: &mut dyn Write) -> io::Result<u64> {
    let mut count = 0;
    spool.each(&mut |text| {
        if count > 0 {
            out.write_all(separator)?;
        }
        count += 1;
        out.write_all(text)
    })?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use synod_proto::kv::Versioned;
    use synod_proto::kv::typed::tagged;

    fn entry(key: &str, value: &str) -> Entry {
        Entry {
            key: Bytes::from(key.to_owned()),
            value: Versioned { value: tagged(None, value.as_bytes()), created: 1, version: 2 },
            ttl_ms: None,
        }
    }

    fn written(lines: Lines) -> String {
        let mut out = Vec::new();
        lines.write(7, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_is_one_object_and_odd_bytes_stay_within_their_line() {
        let keys = Range { content: RangeContent::Keys, ..Range::default() };
        let mut lines = Lines::new(&keys, Output::Json);
        assert_eq!(
            written(Lines::new(&keys, Output::Json)),
            "{\"outcome\":\"done\",\"answer\":\"page\",\"entries\":[],\"count\":0,\"revision\":7}\n"
        );
        lines.push(&entry("a", "")).unwrap();
        lines.push(&entry("b", "")).unwrap();
        let object: Value = serde_json::from_str(&written(lines)).unwrap();
        assert_eq!((&object["count"], &object["entries"][1]["key"]), (&2.into(), &"b".into()));

        let mut lines = Lines::new(&Range::default().with_types(), Output::Text);
        lines.push(&entry("a\tb", "two\nlines")).unwrap();
        lines.push(&entry("\"q", "")).unwrap();
        assert_eq!(written(lines), "\"a\\x09b\"\t\"two\\x0alines\"\n\"\\\"q\"\t\n");
    }
}
