//! Records of the write-ahead log: their types, and the encoding of their heads.
//!
//! A record has a kind and a head. Records with an entry also have the entry's body, unchanged from the leader, with
//! its own CRC. Only the small head is encoded for each place.
//!
//! Not here: units, segments, positions and the checksums of heads (`synod_engine::storage`).

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::configuration::{put_optional_number, take_optional_number};
use super::hello::{ROSTER_BYTES_MAX, put_roster, take_roster};
use super::{RosterEntry, body};
use bytes::Bytes;
use synod_paxos::{Ballot, Entry, Incarnation, NodeId, Slot, Start};

/// One record of the write-ahead log. Replaying all records in order yields the durable state of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Record {
    /// The acceptor promised this ballot. Durable before PROMISE is sent.
    Promised(Ballot),
    /// The proposer uses this ballot. Durable before PREPARE is sent, so that a restarted proposer cannot use it again.
    Used(Ballot),
    /// The acceptor accepted an entry, which also raises its promise. Durable before ACCEPTED is sent.
    Accepted { slot: Slot, ballot: Ballot, entry: Entry },
    /// The learner fetched an entry that a peer knows as chosen. Not a vote.
    Learned { slot: Slot, entry: Entry },
    /// All slots up to this one are chosen. For each, the last ACCEPTED, LEARNED or COPIED record has the chosen entry,
    /// because a node writes no ACCEPTED or COPIED for a slot that it knows as chosen. Written lazily.
    ChosenUpto(Slot),
    /// The roster that this node confirms. It replaces an older one until a node of the cluster is known to be founded.
    Roster(Vec<RosterEntry>),
    /// Length of all leases of the cluster, milliseconds. Durable no later than the first roster of this node, and
    /// never changed. Without this record, the cluster has no leases.
    Lease(u32),
    /// The cluster of the stored roster is founded. This is final.
    Founded,
    /// The newest incarnation and start of a peer that this node has met. Durable before any vote of that incarnation
    /// is counted.
    Peer { node: NodeId, incarnation: Incarnation, start: Start },
    /// A new incarnation of this node, which lost its durable state. It replaces the one in `IDENTITY`. The node does
    /// not vote until RECOVERED. Durable before a HELLO names the incarnation.
    Life(Incarnation),
    /// An entry that a peer accepted, copied by a recovering node. It is reported in promises, but it is not a vote.
    Copied {
        slot: Slot,
        /// The highest ballot at which a peer accepted it.
        ballot: Ballot,
        entry: Entry,
    },
    /// The recovery of the current incarnation is complete: this node votes in this configuration.
    Recovered { config: u64 },
    /// Segments before `segment` may be deleted. A snapshot of `slot` is durable, and these segments have no entries of
    /// later slots. This record and those before it in the same unit (LIFE, RECOVERED, ROSTER, FOUNDED, PEER) repeat
    /// everything else that agreement needs.
    Checkpoint {
        /// The first segment that is kept.
        segment: u32,
        /// Slot of the older of the two snapshots that are kept.
        slot: Slot,
        /// The highest promised ballot.
        promised: Ballot,
        used: Ballot,
        /// As in CHOSEN_UPTO.
        chosen_upto: Slot,
    },
    /// The state at `slot` was installed from a peer's snapshot. The log may lack entries up to there, so a start needs
    /// this snapshot or a later one.
    Installed { slot: Slot },
}

impl Record {
    /// The record's name in logs, inspection and `docs/internals/file-formats.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Record::Promised(_) => "PROMISED",
            Record::Used(_) => "USED",
            Record::Accepted { .. } => "ACCEPTED",
            Record::Learned { .. } => "LEARNED",
            Record::ChosenUpto(_) => "CHOSEN_UPTO",
            Record::Roster(_) => "ROSTER",
            Record::Lease(_) => "LEASE",
            Record::Founded => "FOUNDED",
            Record::Peer { .. } => "PEER",
            Record::Life(_) => "LIFE",
            Record::Copied { .. } => "COPIED",
            Record::Recovered { .. } => "RECOVERED",
            Record::Checkpoint { .. } => "CHECKPOINT",
            Record::Installed { .. } => "INSTALLED",
        }
    }
}

/// Bound on the head of a record, above the roster of the largest cluster.
pub const HEAD_BYTES_MAX: usize = 2048;

const _: () = assert!(ROSTER_BYTES_MAX <= HEAD_BYTES_MAX, "the largest roster fits a head");

/// The entry body that follows the head of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyRef {
    /// In bytes; at most [`body::BODY_BYTES_MAX`].
    pub length: usize,
    /// CRC-32 of the body.
    pub crc: u32,
}

/// The kind of a record, as its byte on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names say it")]
pub enum RecordKind {
    Promised = 1,
    Used = 2,
    Accepted = 3,
    Learned = 4,
    ChosenUpto = 5,
    Roster = 6,
    Founded = 7,
    Peer = 8,
    Life = 9,
    Copied = 10,
    Recovered = 11,
    Checkpoint = 12,
    Installed = 13,
    Lease = 14,
}

impl RecordKind {
    /// Every kind, ordered by byte.
    pub const ALL: [RecordKind; 14] = [
        RecordKind::Promised,
        RecordKind::Used,
        RecordKind::Accepted,
        RecordKind::Learned,
        RecordKind::ChosenUpto,
        RecordKind::Roster,
        RecordKind::Founded,
        RecordKind::Peer,
        RecordKind::Life,
        RecordKind::Copied,
        RecordKind::Recovered,
        RecordKind::Checkpoint,
        RecordKind::Installed,
        RecordKind::Lease,
    ];

    /// The byte of the kind on disk.
    pub fn byte(self) -> u8 {
        self as u8
    }

    /// The kind with this byte.
    pub fn from_byte(byte: u8) -> Result<RecordKind, DecodeError> {
        let known = RecordKind::ALL.into_iter().find(|kind| kind.byte() == byte);
        known.ok_or(DecodeError::Unknown { field: "record kind", byte })
    }
}

impl Record {
    /// The kind of the record.
    pub fn kind(&self) -> RecordKind {
        match self {
            Record::Promised(_) => RecordKind::Promised,
            Record::Used(_) => RecordKind::Used,
            Record::Accepted { .. } => RecordKind::Accepted,
            Record::Learned { .. } => RecordKind::Learned,
            Record::ChosenUpto(_) => RecordKind::ChosenUpto,
            Record::Roster(_) => RecordKind::Roster,
            Record::Lease(_) => RecordKind::Lease,
            Record::Founded => RecordKind::Founded,
            Record::Peer { .. } => RecordKind::Peer,
            Record::Life(_) => RecordKind::Life,
            Record::Copied { .. } => RecordKind::Copied,
            Record::Recovered { .. } => RecordKind::Recovered,
            Record::Checkpoint { .. } => RecordKind::Checkpoint,
            Record::Installed { .. } => RecordKind::Installed,
        }
    }

    /// The entry body of the record, as received: it is never encoded again.
    pub fn body(&self) -> Option<&Bytes> {
        match self {
            Record::Accepted { entry, .. } | Record::Learned { entry, .. } | Record::Copied { entry, .. } => {
                Some(&entry.body)
            }
            _ => None,
        }
    }

    /// Appends the fields of the head, without kind and body.
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        let mut out = Writer::new(out);
        match self {
            Record::Promised(ballot) | Record::Used(ballot) => ballot.put(&mut out),
            Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry } => {
                slot.put(&mut out);
                ballot.put(&mut out);
                put_body_ref(entry, &mut out);
            }
            Record::Learned { slot, entry } => {
                slot.put(&mut out);
                put_body_ref(entry, &mut out);
            }
            Record::ChosenUpto(slot) => slot.put(&mut out),
            Record::Roster(roster) => put_roster(roster, &mut out),
            Record::Founded => {}
            Record::Recovered { config } => put_optional_number(*config, &mut out),
            Record::Life(incarnation) => incarnation.put(&mut out),
            Record::Peer { node, incarnation, start } => {
                node.put(&mut out);
                incarnation.put(&mut out);
                start.put(&mut out);
            }
            Record::Checkpoint { segment, slot, promised, used, chosen_upto } => {
                out.u32(*segment);
                slot.put(&mut out);
                promised.put(&mut out);
                used.put(&mut out);
                chosen_upto.put(&mut out);
            }
            Record::Installed { slot } => slot.put(&mut out),
            Record::Lease(ms) => out.u32(*ms),
        }
    }

    /// Decodes a record from its kind, its head, and the body that followed the head, if any ([`body_of_head`]).
    ///
    /// # Errors
    /// Any [`DecodeError`], also if a body is missing or unexpected, or if its length or CRC differs.
    pub fn decode(kind: RecordKind, head: &[u8], body: Option<Bytes>) -> Result<Record, DecodeError> {
        let mut from = Reader::copying(head);
        let mut body = body;

        let record = match kind {
            RecordKind::Promised => Record::Promised(Ballot::take(&mut from, "promised")?),
            RecordKind::Used => Record::Used(Ballot::take(&mut from, "used")?),
            RecordKind::Accepted => Record::Accepted {
                slot: Slot::take(&mut from, "slot")?,
                ballot: Ballot::take(&mut from, "ballot")?,
                entry: take_entry(&mut from, body.take())?,
            },
            RecordKind::Learned => {
                Record::Learned { slot: Slot::take(&mut from, "slot")?, entry: take_entry(&mut from, body.take())? }
            }
            RecordKind::ChosenUpto => Record::ChosenUpto(Slot::take(&mut from, "chosen_upto")?),
            RecordKind::Roster => Record::Roster(take_roster(&mut from)?),
            RecordKind::Founded => Record::Founded,
            RecordKind::Peer => Record::Peer {
                node: NodeId::take(&mut from, "node")?,
                incarnation: Incarnation::take(&mut from, "incarnation")?,
                start: Start::take(&mut from, "start")?,
            },
            RecordKind::Life => Record::Life(Incarnation::take(&mut from, "incarnation")?),
            RecordKind::Copied => Record::Copied {
                slot: Slot::take(&mut from, "slot")?,
                ballot: Ballot::take(&mut from, "ballot")?,
                entry: take_entry(&mut from, body.take())?,
            },
            RecordKind::Recovered => Record::Recovered { config: take_optional_number(&mut from)? },
            RecordKind::Checkpoint => Record::Checkpoint {
                segment: from.u32("segment")?,
                slot: Slot::take(&mut from, "slot")?,
                promised: Ballot::take(&mut from, "promised")?,
                used: Ballot::take(&mut from, "used")?,
                chosen_upto: Slot::take(&mut from, "chosen_upto")?,
            },
            RecordKind::Installed => Record::Installed { slot: Slot::take(&mut from, "slot")? },
            RecordKind::Lease => Record::Lease(from.u32("lease_ms")?),
        };
        from.finish()?;

        // Every kind of record that holds an entry has taken the body. Any other kind must not have one.
        match body {
            None => Ok(record),
            Some(body) => Err(DecodeError::TrailingBytes { count: body.len() }),
        }
    }
}

/// Length and CRC of the body that follows this head; `None` for kinds without one. The length is bounded and may be
/// allocated.
pub fn body_of_head(kind: RecordKind, head: &[u8]) -> Result<Option<BodyRef>, DecodeError> {
    let mut from = Reader::copying(head);
    match kind {
        RecordKind::Accepted | RecordKind::Copied => {
            Slot::take(&mut from, "slot")?;
            Ballot::take(&mut from, "ballot")?;
        }
        RecordKind::Learned => {
            Slot::take(&mut from, "slot")?;
        }
        _ => return Ok(None),
    }
    take_body_ref(&mut from).map(Some)
}

/// The slot in this head, and the ballot at which the entry was accepted, if any. Available even if the body is
/// damaged. `None` for kinds without a body.
pub fn entry_of_head(kind: RecordKind, head: &[u8]) -> Result<Option<(Slot, Option<Ballot>)>, DecodeError> {
    let mut from = Reader::copying(head);
    match kind {
        RecordKind::Accepted => {
            let slot = Slot::take(&mut from, "slot")?;
            Ok(Some((slot, Some(Ballot::take(&mut from, "ballot")?))))
        }
        RecordKind::Copied | RecordKind::Learned => Ok(Some((Slot::take(&mut from, "slot")?, None))),
        _ => Ok(None),
    }
}

fn put_body_ref(entry: &Entry, out: &mut Writer<'_>) {
    out.length32(entry.body.len());
    out.u32(entry.crc);
}

fn take_body_ref(from: &mut Reader<'_>) -> Result<BodyRef, DecodeError> {
    let length = body::checked_length(from.u32("body length")?)?;
    let crc = from.u32("body crc")?;
    Ok(BodyRef { length, crc })
}

fn take_entry(from: &mut Reader<'_>, body: Option<Bytes>) -> Result<Entry, DecodeError> {
    let stated = take_body_ref(from)?;
    let body = body.unwrap_or_default();
    if body.len() < stated.length {
        return Err(DecodeError::Truncated { field: "body", needed: stated.length, left: body.len() });
    }
    if body.len() > stated.length {
        return Err(DecodeError::TrailingBytes { count: body.len() - stated.length });
    }
    body::parse(body, stated.crc)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::hello::Base;
    use synod_paxos::LogTime;

    fn ballot() -> Ballot {
        Ballot { round: 3, node: NodeId(2) }
    }

    fn one_of_each_kind() -> Vec<Record> {
        let incarnation = Incarnation { generation: 1, token: 99 };
        vec![
            Record::Promised(ballot()),
            Record::Used(ballot()),
            Record::Accepted { slot: Slot(5), ballot: ballot(), entry: body::batch(LogTime(1), &[]) },
            Record::Learned { slot: Slot(6), entry: body::noop(LogTime(2)) },
            Record::ChosenUpto(Slot(6)),
            Record::Roster(vec![RosterEntry { node: NodeId(1), incarnation, base: Base::default() }]),
            Record::Founded,
            Record::Peer { node: NodeId(1), incarnation, start: Start { counter: 4, token: 8 } },
            Record::Life(incarnation),
            Record::Copied { slot: Slot(7), ballot: ballot(), entry: body::noop(LogTime(3)) },
            Record::Recovered { config: 1 },
            Record::Checkpoint { segment: 3, slot: Slot(5), promised: ballot(), used: ballot(), chosen_upto: Slot(6) },
            Record::Installed { slot: Slot(9) },
            Record::Lease(500),
        ]
    }

    #[test]
    fn every_record_round_trips() {
        let records = one_of_each_kind();
        assert_eq!(records.iter().map(Record::kind).collect::<Vec<_>>(), RecordKind::ALL);
        for record in records {
            let mut head = Vec::new();
            record.encode_head(&mut head);
            assert_eq!(RecordKind::from_byte(record.kind().byte()), Ok(record.kind()));
            let body_ref = body_of_head(record.kind(), &head).expect("the head is whole");
            assert_eq!(body_ref.map(|body| body.length), record.body().map(Bytes::len));
            let decoded = Record::decode(record.kind(), &head, record.body().cloned());
            assert_eq!(decoded, Ok(record));
        }
    }

    #[test]
    fn a_truncated_or_extended_head_is_refused() {
        for record in one_of_each_kind() {
            let mut head = Vec::new();
            record.encode_head(&mut head);
            for end in 0..head.len() {
                let cut = Record::decode(record.kind(), &head[..end], record.body().cloned());
                assert!(cut.is_err(), "{} cut at {end}", record.name());
            }
            head.push(0);
            assert!(Record::decode(record.kind(), &head, record.body().cloned()).is_err());
        }
    }

    #[test]
    fn a_new_head_before_an_old_body_of_equal_length_is_refused() {
        let record = Record::Accepted { slot: Slot(1), ballot: ballot(), entry: body::noop(LogTime(1)) };
        let mut head = Vec::new();
        record.encode_head(&mut head);
        let old = body::noop(LogTime(2)).body;
        assert!(matches!(Record::decode(record.kind(), &head, Some(old)), Err(DecodeError::BodyChecksum { .. })));
    }
}
