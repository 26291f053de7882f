//! The bytes for a program that embeds `synod-paxos` with commands of its own. Synod's nodes use none of this.
//!
//! | to encode | use |
//! |---|---|
//! | a command, as an entry | [`entry`] and [`command`], and [`noop`] for the entry that fills a gap |
//! | a record for the log | [`Field::put`] and [`Field::take`] of [`Write`]. Add a checksum of your own |
//! | a message for a peer | [`frame::encode`](super::frame::encode) of [`Frame::Paxos`](super::Frame::Paxos) |
//!
//! Frames and records accept only entries that begin with the head in [`body`], which [`entry`] adds.

use super::body::{self, BODY_BYTES_MAX, BODY_HEAD_BYTES};
use super::bytes::{DecodeError, Field, Reader, Writer};
use super::record::RecordKind;
use synod_paxos::{Ballot, Entry, EntryKind, LogTime, Slot, Write};

/// The longest command that fits an entry.
pub const COMMAND_BYTES_MAX: usize = BODY_BYTES_MAX - BODY_HEAD_BYTES;

/// An entry that holds these bytes. `None` if they exceed [`COMMAND_BYTES_MAX`].
pub fn entry(command: &[u8]) -> Option<Entry> {
    (command.len() <= COMMAND_BYTES_MAX).then(|| body::foreign(command))
}

/// The entry without a command, for `FixedConfig::noop`.
pub fn noop() -> Entry {
    body::noop(LogTime(0))
}

/// The bytes that [`entry`] was given. `None` for a no-op.
pub fn command(entry: &Entry) -> Option<&[u8]> {
    if entry.kind == EntryKind::Noop {
        return None;
    }
    entry.body.get(BODY_HEAD_BYTES..)
}

/// The byte of a record's kind, and then its fields.
impl Field for Write {
    fn put(&self, out: &mut Writer<'_>) {
        out.u8(kind_of(self).byte());
        match self {
            Write::Promised(ballot) | Write::Used(ballot) => ballot.put(out),
            Write::Accepted { slot, ballot, entry } | Write::Copied { slot, ballot, entry } => {
                slot.put(out);
                ballot.put(out);
                entry.put(out);
            }
            Write::Learned { slot, entry } => {
                slot.put(out);
                entry.put(out);
            }
            Write::ChosenUpto(slot) => slot.put(out),
            Write::Recovered { config } => out.u64(*config),
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Write, DecodeError> {
        Ok(match RecordKind::from_byte(from.u8(field)?)? {
            RecordKind::Promised => Write::Promised(Ballot::take(from, field)?),
            RecordKind::Used => Write::Used(Ballot::take(from, field)?),
            RecordKind::Accepted => Write::Accepted {
                slot: Slot::take(from, field)?,
                ballot: Ballot::take(from, field)?,
                entry: Entry::take(from, field)?,
            },
            RecordKind::Copied => Write::Copied {
                slot: Slot::take(from, field)?,
                ballot: Ballot::take(from, field)?,
                entry: Entry::take(from, field)?,
            },
            RecordKind::Learned => Write::Learned { slot: Slot::take(from, field)?, entry: Entry::take(from, field)? },
            RecordKind::ChosenUpto => Write::ChosenUpto(Slot::take(from, field)?),
            RecordKind::Recovered => Write::Recovered { config: from.count(field)? },
            other => return Err(DecodeError::Unknown { field, byte: other.byte() }),
        })
    }
}

fn kind_of(record: &Write) -> RecordKind {
    match record {
        Write::Promised(_) => RecordKind::Promised,
        Write::Used(_) => RecordKind::Used,
        Write::Accepted { .. } => RecordKind::Accepted,
        Write::Learned { .. } => RecordKind::Learned,
        Write::ChosenUpto(_) => RecordKind::ChosenUpto,
        Write::Copied { .. } => RecordKind::Copied,
        Write::Recovered { .. } => RecordKind::Recovered,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::testing::ballot;

    fn round_trip(record: &Write) -> Write {
        let mut bytes = Vec::new();
        record.put(&mut Writer::new(&mut bytes));
        let mut from = Reader::copying(&bytes);
        let decoded = Write::take(&mut from, "record").unwrap();
        from.finish().unwrap();
        decoded
    }

    #[test]
    fn every_record_round_trips() {
        let slot = Slot(7);
        let ballot = ballot(3, 2);
        for record in [
            Write::Promised(ballot),
            Write::Used(ballot),
            Write::Accepted { slot, ballot, entry: entry(b"push a").unwrap() },
            Write::Learned { slot, entry: noop() },
            Write::ChosenUpto(slot),
            Write::Copied { slot, ballot, entry: entry(b"").unwrap() },
            Write::Recovered { config: 4 },
        ] {
            assert_eq!(round_trip(&record), record);
        }
    }

    #[test]
    fn empty_command_is_no_noop() {
        assert_eq!(command(&entry(b"").unwrap()), Some(&b""[..]));
        assert_eq!(command(&noop()), None);
    }

    #[test]
    fn longest_command_decodes() {
        let longest = vec![7; COMMAND_BYTES_MAX];
        let record = Write::Learned { slot: Slot(1), entry: entry(&longest).unwrap() };
        let Write::Learned { entry: decoded, .. } = round_trip(&record) else { panic!("another record") };
        assert!(command(&decoded) == Some(&longest));
        assert_eq!(entry(&vec![7; COMMAND_BYTES_MAX + 1]), None);
    }

    #[test]
    fn synod_applies_no_foreign_command() {
        let error = body::commands(&entry(&[0; 4]).unwrap()).unwrap_err();
        assert_eq!(error, DecodeError::Unknown { field: "entry format", byte: 0 });
    }
}
