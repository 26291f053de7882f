//! The entries of a file or stream of any size, in memory one at a time. Recognises the format by the first bytes.
//!
//! Accepts the encodings and line ends of [`synod_command::text`].

use super::document::Document;
use super::entry::Unfinished;
use super::foreign::{self, Foreign};
use super::rdb::{self, Dump};
use crate::collection_writes::entry::Entry;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};
use std::os::fd::OwnedFd;
use synod_command::text::TextFault;
use synod_command::text::stream::{self, Line, Lines};

/// Bytes that tell the kind of a binary file. The shortest entry is longer, so reading them delays none.
const HEAD_BYTES: u64 = 8;
/// Limit for the entries that are buffered until an etcd export shows a value.
const HELD_MAX: usize = 10_000;

const CUT: &str = "etcd has more keys than this export, which was made with --limit";

type Reader = BufReader<Box<dyn Read>>;

enum Format {
    Lines(Lines<Reader>),
    Document(Document<Reader>),
    Dump(Dump<Reader>),
}

/// What an input may lack, or lose on its way.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leniency {
    /// What Synod cannot store is left out.
    pub(super) skips_unsupported: bool,
    /// The input may have only a part of the data: the base of a Redis append-only directory, or one page of etcd.
    pub(super) takes_part: bool,
}

/// The entries of one input.
pub(super) struct Input {
    format: Format,
    /// To ask whether a read would wait.
    source: OwnedFd,
    foreign: Foreign,
    /// Entries that were read and not returned yet.
    held: VecDeque<(u64, Entry)>,
    /// The number of the last line or key of the last entry that was read.
    last_number: u64,
    takes_part: bool,
    /// Whether the input has no byte at all.
    is_empty: bool,
    /// Whether the input has ended, and says that etcd has further keys.
    is_cut: bool,
}

impl Input {
    /// Begins to read.
    ///
    /// # Errors
    /// The input cannot be read, or is a file of another kind; the cause.
    pub(super) fn new(mut file: File, leniency: Leniency) -> Result<Input, String> {
        let source = file.try_clone().map_err(|error| error.to_string())?.into();
        let mut head = Vec::new();
        let read = file.by_ref().take(HEAD_BYTES).read_to_end(&mut head);
        read.map_err(|error| error.to_string())?;
        if let Some(what) = foreign::binary_file(&head) {
            return Err(format!("this is {what}"));
        }

        let is_empty = head.is_empty();
        let is_dump = rdb::begins_with(&head);
        let input = Cursor::new(head).chain(file);
        let format = if is_dump {
            Format::Dump(Dump::new(Reader::new(Box::new(input)), leniency)?)
        } else {
            Format::of(input).map_err(|error| error.to_string())?
        };
        let foreign = Foreign::new(leniency.skips_unsupported);
        Ok(Input {
            format,
            source,
            foreign,
            held: VecDeque::new(),
            last_number: 0,
            takes_part: leniency.takes_part,
            is_empty,
            is_cut: false,
        })
    }

    /// Whether the input has no byte at all. An export of etcd or Consul without keys has some.
    pub(super) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// What the numbers of the entries count: `line` or `key`.
    pub(super) fn unit(&self) -> &'static str {
        match self.format {
            Format::Lines(_) => "line",
            Format::Document(_) | Format::Dump(_) => "key",
        }
    }

    /// What the entries so far had that Synod does not keep, and whether their export was incomplete.
    pub(super) fn warnings(&self) -> Vec<String> {
        if let Format::Dump(dump) = &self.format {
            return dump.warnings();
        }
        let cut = self.is_cut.then(|| CUT.to_owned());
        self.foreign.warnings().into_iter().chain(cut).collect()
    }

    /// The next entry with a number of at least `from`, and its number. `None` at the end.
    ///
    /// # Errors
    /// The input cannot be read, or the entry is wrong; the cause, with the number.
    pub(super) fn next(&mut self, from: u64) -> Result<Option<(u64, Entry)>, String> {
        // etcd omits empty values, and with `--keys-only` all values. Importing such an export would erase existing
        // values, so entries are held back until one has a value.
        while self.held.is_empty() || self.foreign.lacks_values() {
            match self.read(from)? {
                Some(entry) if self.held.len() < HELD_MAX => self.held.push_back(entry),
                None if self.held.is_empty() => break,
                _ if self.foreign.lacks_values() => {
                    return Err("no key of this etcd export has a value; make it without --keys-only".into());
                }
                entry => self.held.extend(entry),
            }
        }
        Ok(self.held.pop_front())
    }

    /// The number from which a new run reads the entries that [`Input::next`] has not returned. It never lies within a
    /// collection.
    pub(super) fn next_number(&self) -> u64 {
        self.held.front().map_or(self.last_number + 1, |(number, _)| *number)
    }

    /// Parses the next entry with a number of at least `from`. A collection may span several lines.
    fn read(&mut self, from: u64) -> Result<Option<(u64, Entry)>, String> {
        let unit = self.unit();
        let is_line = matches!(self.format, Format::Lines(_));
        // A collection has the number of its first line.
        let mut first = 0;
        let mut unfinished = None::<Unfinished>;

        loop {
            let next = match &mut self.format {
                Format::Dump(dump) => match dump.next()? {
                    Some((number, _)) if number < from => continue,
                    Some((number, entry)) => {
                        self.last_number = number;
                        return Ok(Some((number, entry)));
                    }
                    None => return Ok(None),
                },
                Format::Lines(lines) => {
                    lines.next_line().map(|line| line.map(|Line { number, bytes, .. }| (number, bytes)))
                }
                Format::Document(document) => document.next(),
            };
            let Some((number, bytes)) = next.map_err(|error| error.to_string())? else {
                if unfinished.is_some() {
                    return Err(format!("line {first}: the last line of this collection is missing"));
                }
                self.is_cut = matches!(&self.format, Format::Document(document) if document.has_more());
                if self.is_cut && !self.takes_part {
                    return Err(format!("{CUT}; export all keys, or pass --allow-incomplete to import only these"));
                }
                return Ok(None);
            };
            if bytes.trim_ascii().is_empty() {
                continue;
            }

            if unfinished.is_none() {
                first = number;
            }
            let entry = if is_line {
                Entry::parse_line(as_text(number, bytes)?, &mut self.foreign, &mut unfinished)
            } else {
                Entry::parse_element(bytes, &mut self.foreign)
            };

            match entry {
                // Entries before `from` are skipped, even if they are invalid.
                _ if number < from => unfinished = None,
                Ok(None) => {}
                Ok(Some(entry)) => {
                    self.last_number = number;
                    return Ok(Some((first, entry)));
                }
                Err(why) => return Err(format!("{unit} {number}: {why}")),
            }
        }
    }

    /// Whether the input has said that more keys exist.
    pub(super) fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Whether all keys were read, so that an error concerns the input as a whole.
    pub(super) fn is_past_last_key(&self) -> bool {
        self.is_cut || matches!(&self.format, Format::Dump(dump) if dump.has_ended())
    }

    /// Whether [`Input::next`] may wait for whoever writes the input.
    pub(super) fn would_wait(&self) -> bool {
        let reader = match &self.format {
            Format::Lines(lines) => lines.get_ref(),
            Format::Document(document) => document.get_ref(),
            Format::Dump(dump) => dump.get_ref(),
        };
        let mut source = [PollFd::new(&self.source, PollFlags::IN)];
        reader.buffer().is_empty() && matches!(poll(&mut source, Some(&Timespec::default())), Ok(0))
    }
}

impl Format {
    /// Tells a JSON document from JSON Lines by the beginning of the text, which it then puts back.
    fn of(input: impl Read + 'static) -> io::Result<Format> {
        /// Enough for `{"header"`.
        const START_BYTES: usize = 9;
        const BLANKS_MAX: u64 = 64 << 10;

        let mut text = stream::utf8(input);
        let mut head = Vec::new();
        let mut start = Vec::new();
        for byte in text.by_ref().take(BLANKS_MAX).bytes() {
            let byte = byte?;
            head.push(byte);
            if !byte.is_ascii_whitespace() {
                start.push(byte);
            }
            if start.len() == START_BYTES {
                break;
            }
        }

        let reader: Reader = BufReader::with_capacity(stream::BUFFER_BYTES, Box::new(Cursor::new(head).chain(text)));
        Ok(if Document::<Reader>::begins_with(&start) {
            Format::Document(Document::new(reader))
        } else {
            Format::Lines(Lines::new(reader))
        })
    }
}

fn as_text(number: u64, bytes: &[u8]) -> Result<&str, String> {
    let line = number as usize;
    let fault = match str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => return Ok(text),
        Ok(_) => TextFault::Nul { line },
        Err(_) => TextFault::NotUtf8 { line },
    };
    Err(if line == 1 {
        format!("{fault}; {}", foreign::not_text())
    } else {
        fault.to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Seek, Write};
    use synod_redis::dump::Content;

    /// As etcdctl 3.4 prints it. The first key has an empty value.
    const ETCD: &str = r#"{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,"revision":4,"raft_term":2},"kvs":[{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1},{"key":"Yg==","create_revision":3,"mod_revision":3,"version":1,"value":"Ymx1ZQ=="},{"key":"/w==","create_revision":4,"mod_revision":4,"version":1,"value":"AAE="}],"count":3}"#;
    const CONSUL: &str = "[\n\t{\n\t\t\"key\": \"app/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\n\t\t\"key\": \"app/]}\\\"\",\n\t\t\"flags\": 42,\n\t\t\"value\": \"Ymx1ZQ==\"\n\t}\n]\n";

    /// The entries of a file with these bytes as `number key=value`, and then its warnings; or what is wrong with it.
    fn entries(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        entries_with(bytes, Leniency::default())
    }

    fn skipping_entries(bytes: impl AsRef<[u8]>) -> Vec<String> {
        entries_with(bytes, Leniency { skips_unsupported: true, takes_part: false }).unwrap()
    }

    fn entries_with(bytes: impl AsRef<[u8]>, leniency: Leniency) -> Result<Vec<String>, String> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes.as_ref()).unwrap();
        file.rewind().unwrap();
        let mut input = Input::new(file, leniency)?;
        let mut found = Vec::new();
        while let Some((number, Entry { key, content, .. })) = input.next(1)? {
            let value = match content {
                Content::String(value) => value,
                Content::ExpiringHash(hash) => format!("{:?}", hash.longest).into(),
                Content::Collection(kind, elements) => format!("{} of {}", kind.name(), kind.length(&elements)).into(),
            };
            found.push(format!("{number} {}={}", key.escape_ascii(), value.escape_ascii()));
        }
        assert!(!input.would_wait(), "a file never waits");
        Ok([found, input.warnings()].concat())
    }

    fn wide(text: &str) -> Vec<u8> {
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn lines_keep_their_numbers() {
        let text = "\n{\"key\":\"a\",\"value\":\"1\"}\n\n  \n{\"key\":\"b\",\"value\":\"2\"}";
        for bytes in [text.as_bytes().to_vec(), wide(text)] {
            assert_eq!(entries(bytes).unwrap(), ["2 a=1", "5 b=2"]);
        }
        for nothing in ["", "\n", "\r\n\r\n", "\u{feff}", "[]\n", r#"{"header":{"revision":1}}"#] {
            assert_eq!(entries(nothing), Ok(Vec::new()), "{nothing:?}");
        }
    }

    #[test]
    fn local_clock_drops_no_key_of_a_dump() {
        let expires_in_1970 = b"REDIS0011\xfc\x01\0\0\0\0\0\0\0\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
        assert_eq!(entries(expires_in_1970).unwrap(), ["1 k=v"]);
    }

    #[test]
    fn an_export_of_etcd_is_decoded() {
        let parsed: serde_json::Value = serde_json::from_str(ETCD).unwrap();
        let lines = parsed["kvs"].as_array().unwrap().iter().map(|kv| format!("{kv}\n"));
        for bytes in [
            ETCD.as_bytes().to_vec(),
            wide(&format!("{parsed:#}")),
            parsed["kvs"].to_string().into_bytes(),
            lines.collect::<String>().into_bytes(),
        ] {
            assert_eq!(entries(bytes).unwrap(), ["1 a=", "2 b=blue", "3 \\xff=\\x00\\x01"]);
        }
        let pages = entries(format!("{}\n{ETCD}", ETCD.replace("\"count\"", "\"more\":true,\"count\""))).unwrap();
        assert_eq!((pages[5].as_str(), pages.len()), ("6 \\xff=\\x00\\x01", 6));
    }

    #[test]
    fn etcd_export_with_a_limit_needs_the_flag() {
        let cut = ETCD.replace("\"count\"", "\"more\": true,\"count\"");
        assert!(entries(&cut).unwrap_err().contains("--limit"));
        let found = entries_with(&cut, Leniency { skips_unsupported: false, takes_part: true }).unwrap();
        assert!(found[3].contains("--limit"), "{found:?}");
    }

    #[test]
    fn consul_lock_flags_count_as_a_session() {
        for flags in ["3304740253564472344", "16210313421097356768"] {
            let text =
                format!(r#"[{{"key":"a/.lock","flags":{flags},"value":""}},{{"key":"b","flags":0,"value":""}}]"#);
            assert!(entries(&text).unwrap_err().contains("it has a lease or session"));
            let found = skipping_entries(&text);
            assert_eq!([&found[0], &found[2]], ["2 b=", "left out 1 key that Synod cannot store"], "{found:?}");
        }
    }

    #[test]
    fn only_consul_kv_export_hides_sessions() {
        let found = entries(r#"[{"key":"a","flags":0,"value":""}]"#).unwrap();
        assert!(found[1].contains("does not show sessions") && found[1].contains("?recurse"), "{found:?}");
        assert_eq!(entries(r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":null}]"#).unwrap(), ["1 a="]);
    }

    #[test]
    fn an_export_of_consul_is_decoded() {
        let of_api = r#"[{"LockIndex":0,"Key":"app/","Flags":0,"Value":null,"CreateIndex":7,"ModifyIndex":7},
            {"LockIndex":0,"Key":"app/]}\"","Flags":42,"Value":"Ymx1ZQ==","CreateIndex":8,"ModifyIndex":8}]"#;
        for bytes in [CONSUL.as_bytes().to_vec(), wide(CONSUL), of_api.into()] {
            assert!(entries(&bytes).unwrap_err().contains("Synod has no Consul flags"));
            let found = skipping_entries(bytes);
            assert_eq!(found[..2], ["1 app/=", "2 app/]}\\\"=blue"]);
            assert!(found[2].starts_with("1 key had Consul flags"), "{found:?}");
        }
    }

    #[test]
    fn leased_keys_are_refused_or_skipped() {
        let etcd =
            [r#"{"key":"YQ==","mod_revision":2,"value":"eA==","lease":7}"#, r#"{"key":"Yg==","mod_revision":3}"#];
        let consul = r#"[{"Key":"a","Flags":0,"Value":"eA==","Session":"adf4"},{"Key":"b","Flags":0,"Value":null}]"#;
        for text in [etcd.join("\n"), format!("[{}]", etcd.join(",")), consul.into()] {
            let said = entries(&text).unwrap_err();
            assert!(
                said.contains("1: \"a\": it has a lease or session") && said.contains("--skip-unsupported"),
                "{said}"
            );
            let found = skipping_entries(&text);
            assert_eq!([&found[0], &found[2]], ["2 b=", "left out 1 key that Synod cannot store"], "{found:?}");
        }
    }

    #[test]
    fn an_export_that_is_cut_off_anywhere_is_refused() {
        for export in [ETCD, CONSUL.replace("42", "0").trim_end()] {
            for length in 1..export.len() {
                assert!(entries(&export[..length]).is_err(), "{}", &export[..length]);
            }
        }
    }

    #[test]
    fn a_collection_needs_all_its_lines() {
        let first = r#"{"key":"q","type":"list","more":true,"elements":["a",{"base64":"/w=="}]}"#;
        let last = r#"{"key":"q","type":"list","continued":true,"elements":["c"]}"#;
        let other = r#"{"key":"k","value":"v"}"#;
        let read = |lines: &[&str]| entries(lines.join("\n").as_bytes()).map(|entries| format!("{entries:?}"));
        assert!(read(&[first, "", last, other]).unwrap().contains("list of 3"));
        for (lines, expected) in [
            (&[other, first][..], "line 2: the last line of this collection is missing"),
            (&[first, other], "line 2: the previous line has `more`"),
            (&[last], "line 1: this line continues"),
            (&[r#"{"key":"q","type":"queue","elements":[]}"#], "`type` must be one of"),
            (&[r#"{"key":"q","type":"set","elements":[]}"#], "the set has no elements"),
            (&[r#"{"key":"q","type":"set","elements":["a",1]}"#], "element 2: a number"),
            (&[r#"{"key":"q","type":"hash","elements":[["a","b",0]]}"#], "not a positive whole number"),
            (&[r#"{"key":"q","type":"hash","elements":[["a","b","5"]]}"#], "not a positive whole number"),
            (&[r#"{"key":"q","type":"hash","elements":[[{"base64":"////////////////////////"},"b",5]]}"#], "0xFF"),
            (&[r#"{"key":"q","type":"zset","elements":[["a","nan"]]}"#], "not a number"),
            (&[r#"{"key":"q","type":"hash","elements":["a","b"]}"#], "not a pair"),
            (&[r#"{"key":"q","type":"set","elements":["a"],"elements":["b"]}"#], "twice"),
            (&[r#"{"key":"q","type":"stream","elements":[{"id":"1-1","fields":["a"]}]}"#], "a value each"),
            (
                &[r#"{"key":"q","type":"stream","elements":[{"group":"g","consumer":"c","seen_ms":1}]}"#],
                "before it is defined",
            ),
        ] {
            let said = read(lines).unwrap_err();
            assert!(said.contains(expected), "{lines:?}: {said}");
        }
    }

    #[test]
    fn other_files_are_named_with_a_way_to_import_them() {
        let keys_only = r#"{"header":{},"kvs":[{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1}]}"#;
        let namespaces = r#"[{"key":"a","flags":0,"value":"","namespace":"x"},{"key":"a","flags":0,"value":""}]"#;
        for (bytes, expected) in [
            (&b"SYNODSNP\x00\x01"[..], "this is a backup"),
            (b"\x28\xb5\x2f\xfd\x04", "unpack or decrypt it first"),
            (b"\x1f\x8b\x08\x00", "unpack or decrypt it first"),
            (b"REDIS0010\xfa\x09redis-ver", "the Redis dump is cut off"),
            (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", "redis-cli --rdb"),
            (b"#TS:1700000000\r\n*2\r\n$6\r\nSELECT\r\n", "append-only file with timestamps"),
            (b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xed\xda\x0c\xed\x02", "etcdctl get"),
            (b"meta.json\0\0\0\0\0\0\0\0\0\0\0\0", "/v1/kv/?recurse"),
            (b"\r\n{\"key\":\"gr\xfcn\"}", "line 2: not text in UTF-8"),
            (b"\n\n\0\0\0\0", "line 3: not text in UTF-8"),
            (b"\xff\xfe\0\0{\0\0\0", "line 1: not text in UTF-8"),
            (b"PORT=5432 # the default\n", r#"{"key":"color","value":"blue"}; import reads one such object per line"#),
            (b"key,value\ncolor,blue\n", "one such object per line"),
            (b"color\ta=b,c\n", "list --values"),
            (b"color\nblue\n", "etcdctl get"),
            (br#"{"key":"k","flags":0,"value":"blue","exptime":0}"#, "is unknown"),
            (b"[section]\na=b\n", "not a JSON object"),
            (br#"[{"key":"k","value":"v"}]"#, "jq -c '.[]'"),
            (br#"[{"key":"k","flags":0,"value":"a b"}]"#, "key 1: `value` is not base64"),
            (br#"[{"key":"k","flags":0,"value":""} {}]"#, "after key 1: not JSON"),
            (keys_only.as_bytes(), "--keys-only"),
            (namespaces.as_bytes(), "key 2: the export has several Consul namespaces"),
        ] {
            let said = entries(bytes).unwrap_err();
            assert!(said.contains(expected), "{}: {said}", bytes.escape_ascii());
        }
    }
}
