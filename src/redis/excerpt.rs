//! The beginning of an [encoded program](crate::program), from which a trace learns its command and key.
//!
//! A node records every request, and seldom shows one. So it only copies an excerpt, and decodes that when it is asked.

use crate::program::{FORMAT, FORMAT_WITH_REPLY_LIMIT, OUTCOME_REPLY, UNIT_TRANSACTION};
use crate::spec::Spec;
use crate::{database, table};
use synod_proto::kv::command::KEY_BYTES_MAX;

/// The size of an excerpt: enough for the longest key and the words before it.
const BYTES_MAX: usize = KEY_BYTES_MAX + 128;
/// Keys are looked for among this many words of a command.
const WORDS_MAX: usize = 256;

/// The command that stands for a program.
#[derive(Debug)]
pub struct Subject {
    /// The command.
    pub spec: &'static Spec,
    /// The stored key that it writes first, or else reads first. `None`: there is none within the excerpt.
    pub key: Option<Vec<u8>>,
    /// The number of keys that it names.
    pub keys: usize,
}

/// The first bytes of a program's units. `None`: the program is malformed.
#[inline]
pub fn of(program: &[u8]) -> Option<&[u8]> {
    let from = &mut Cursor(program);
    if from.byte()? == FORMAT_WITH_REPLY_LIMIT {
        from.length()?;
    }
    let _protocol = from.byte()?;

    let has_user = from.byte()? != 0;
    if has_user {
        // Skip the user's name, and the prefixes that it may read and write.
        from.string()?;
        from.skip_list(Cursor::string)?;
        from.skip_list(Cursor::string)?;
    }

    // Skip the scripts, each a hash and a text.
    from.skip_list(|script| script.string().and_then(|_| script.string()))?;
    let _units = from.length()?;

    Some(&from.0[..from.0.len().min(BYTES_MAX)])
}

/// Finds the command that a trace shows for an excerpt: its first write if `is_write`, and otherwise its first read.
pub fn subject(excerpt: &[u8], is_write: bool) -> Option<Subject> {
    let from = &mut Cursor(excerpt);
    loop {
        let db = from.byte().filter(|db| *db < database::COUNT)?;
        let mut commands = 1;
        if from.byte()? == UNIT_TRANSACTION {
            // Skip the watched keys, each with its revision.
            from.skip_list(|watched| watched.string().and_then(|_| watched.take(size_of::<u64>())))?;
            commands = from.length()?;
        }

        for _ in 0..commands {
            let words = from.words()?;
            if let Some(spec) = spec_of(&words).filter(|spec| spec.is_write() == is_write) {
                let keys = spec.keys(&words);
                let first = keys.iter().find(|named| named.is_written).or(keys.first());
                let name = first.map(|named| *named.key).filter(|name| !name.is_empty());
                let key = name.map(|name| [database::prefix(db), name].concat());
                return Some(Subject { spec, key, keys: keys.len() });
            }
        }
    }
}

/// Whether the reply of a program says that its first unit was refused at the quota, or for a full disk.
#[inline]
pub fn lacks_space(reply: &[u8]) -> bool {
    // Four bytes of length precede the text.
    matches!(reply, [FORMAT, OUTCOME_REPLY, _, _, _, _, b'-', error @ ..]
        if error.starts_with(b"OOM ") || error.starts_with(b"MISCONF "))
}

fn spec_of(words: &[&[u8]]) -> Option<&'static Spec> {
    table::by_name(words.first()?).or_else(|| table::by_name(&words.get(..2)?.join(&b'|')))
}

/// Reads bytes that may end anywhere. After one read has failed, all do.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    #[inline]
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = std::mem::take(&mut self.0).split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    #[inline]
    fn byte(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    #[inline]
    fn length(&mut self) -> Option<usize> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?) as usize)
    }

    #[inline]
    fn string(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    #[inline]
    fn skip_list(&mut self, item: impl Fn(&mut Self) -> Option<&'a [u8]>) -> Option<()> {
        (0..self.length()?).try_for_each(|_| item(self).map(drop))
    }

    /// The words of a command. Those beyond the end are empty, because the positions of keys depend on the number of words.
    fn words(&mut self) -> Option<Vec<&'a [u8]>> {
        let count = self.length()?;
        let mut words: Vec<&[u8]> = (0..count).map_while(|_| self.string()).collect();
        words.resize(count.min(WORDS_MAX), &[]);
        Some(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::{Body, Program, RedisUnit};
    use crate::rights::User;
    use bytes::Bytes;

    fn words(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| word.to_owned().into()).collect()
    }

    fn program(db: u8, body: Body) -> Bytes {
        let program = Program {
            user: Some(User { name: "app".into(), readable: words("a b"), writable: words("c") }),
            client: Some("10.0.0.7:4000".into()),
            scripts: vec![("hash".into(), "-".repeat(2 * BYTES_MAX).into())],
            reply_bytes_max: Some(1),
            units: vec![RedisUnit { db, body }],
            ..Program::default()
        };
        program.encode()
    }

    fn written_key(program: &[u8]) -> Option<String> {
        String::from_utf8(subject(of(program)?, true)?.key?).ok()
    }

    #[test]
    fn refusals_for_space() {
        let is_refusal = |text: &'static str| {
            let mut reply = vec![FORMAT];
            crate::program::Outcome::Reply(text.into()).append_to(&mut reply);
            lacks_space(&reply)
        };
        assert_eq!(["-OOM a", "-MISCONF a", "-ERR a", "+OOM a"].map(is_refusal), [true, true, false, false]);
    }

    #[test]
    fn key_positions() {
        let long = "k".repeat(KEY_BYTES_MAX);
        for (line, key) in [
            ("XGROUP CREATE jobs workers 0", Some("jobs")),
            ("COPY from to", Some("to")),
            ("EVALSHA hash 0 argument", None),
            (&format!("EVALSHA hash 2 {long} {long} argument"), Some(&long[..])),
            (&format!("COPY {long} {long}"), None),
        ] {
            assert_eq!(written_key(&program(0, Body::Command(words(line)))).as_deref(), key, "{line}");
        }
    }

    #[test]
    fn truncated_transaction_names_no_wrong_key() {
        let commands = vec![words("GET read"), words("INCR visits")];
        let whole = program(2, Body::Transaction { watched: vec![("watched".into(), 7)], commands });
        assert_eq!(written_key(&whole).as_deref(), Some("__db2__:visits"));
        assert!((0..whole.len()).all(|length| written_key(&whole[..length]).is_none()));
    }
}
