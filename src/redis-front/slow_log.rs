//! SLOWLOG. A write runs at the leader and a read at its client's node, so the command merges the logs of all nodes.
//!
//! `docs/reference/redis.md` has the rules that users see.

use super::resp::reply::{OK, Reply};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use std::cmp::Reverse;
use synod_redis::slow_log::{SlowEntry, SlowLog};

/// Begins a line with the address for the entry before it.
const CLIENT: &str = "client ";

/// A subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowLogCommand {
    /// At most this many entries.
    Get(usize),
    /// The number of entries.
    Len,
    /// Drops them.
    Reset,
}

impl SlowLogCommand {
    /// Carries the command out for a peer: one line for each entry, and one for its client.
    pub(super) fn answer(self, log: &SlowLog) -> String {
        if self == SlowLogCommand::Reset {
            log.clear();
        }
        let line = |entry: &SlowEntry| {
            let client = entry.client.map(|address| format!("{CLIENT}{address}\n"));
            let texts = [&entry.user].into_iter().chain(&entry.words);
            texts.fold(format!("{} {}", entry.unix_ms, entry.took_us), |line, text| line + " " + &BASE64.encode(text))
                + "\n"
                + &client.unwrap_or_default()
        };
        log.entries().iter().map(line).collect()
    }

    /// Carries the command out at this node, with the answers of its peers.
    ///
    /// Without `shows_arguments`, an entry has only its command's name. Arguments cannot be filtered by the user's
    /// rights, because an entry does not say which database or keys they belong to.
    pub(super) fn reply<'a>(
        self,
        log: &SlowLog,
        answers: impl Iterator<Item = &'a [u8]>,
        shows_arguments: bool,
    ) -> Reply {
        let lines = answers.filter_map(|answer| str::from_utf8(answer).ok()).flat_map(str::lines);
        let mut entries: Vec<SlowEntry> = Vec::new();
        for line in lines {
            // Each line is an entry, or the client address of the entry before it.
            match (line.strip_prefix(CLIENT), entries.last_mut()) {
                (Some(address), Some(entry)) => entry.client = address.parse().ok(),
                _ => entries.extend(parse(line)),
            }
        }
        entries.extend(log.entries());

        if !shows_arguments {
            for entry in &mut entries {
                entry.words.truncate(1);
            }
        }
        entries.sort_by_key(|entry| Reverse(entry.unix_ms));

        match self {
            SlowLogCommand::Get(count) => Reply::Array(entries.into_iter().take(count).map(describe).collect()),
            SlowLogCommand::Len => Reply::count(entries.len()),
            SlowLogCommand::Reset => {
                log.clear();
                OK
            }
        }
    }
}

fn parse(line: &str) -> Option<SlowEntry> {
    let mut fields = line.split(' ');
    let unix_ms = fields.next()?.parse().ok()?;
    let took_us = fields.next()?.parse().ok()?;
    let mut texts = fields.map(|text| BASE64.decode(text).ok().map(Bytes::from));
    Some(SlowEntry { unix_ms, took_us, user: texts.next()??, client: None, words: texts.collect::<Option<_>>()? })
}

/// The id is the time in milliseconds, and the user takes the place of the client's name. An unknown address is
/// not left empty, because tools split that field into a host and a port.
fn describe(entry: SlowEntry) -> Reply {
    let number = |value: u64| Reply::Number(i64::try_from(value).unwrap_or(i64::MAX));
    let words = Reply::Array(entry.words.into_iter().map(Reply::Bulk).collect());
    let [id, unix_s, took_us] = [entry.unix_ms, entry.unix_ms / 1_000, entry.took_us].map(number);
    let address = entry.client.map_or("0.0.0.0:0".into(), |address| address.to_string());
    Reply::Array(vec![id, unix_s, took_us, words, Reply::text(address), Reply::Bulk(entry.user)])
}
