//! Translation between the replica's types and those of the disk, the wire and the state machine.

use super::identity::Identity;
use super::io::{Directive, Note};
use crate::kv::{EntryContent, Stamp, State};
use synod_paxos::{Entry, EntryKind, Output, Slot, Write};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Record, body};

/// The record that the replica wants written.
pub(super) fn record(write: Write) -> Record {
    match write {
        Write::Promised(ballot) => Record::Promised(ballot),
        Write::Used(ballot) => Record::Used(ballot),
        Write::Accepted { slot, ballot, entry } => Record::Accepted { slot, ballot, entry },
        Write::Learned { slot, entry } => Record::Learned { slot, entry },
        Write::ChosenUpto(slot) => Record::ChosenUpto(slot),
        Write::Copied { slot, ballot, entry } => Record::Copied { slot, ballot, entry },
        Write::Recovered { config } => Record::Recovered { config },
    }
}

/// Converts a record from the disk back into the replica's `Write`.
///
/// # Errors
/// The record itself, if it is not one of the replica.
pub(super) fn write(record: Record) -> Result<Write, Record> {
    match record {
        Record::Promised(ballot) => Ok(Write::Promised(ballot)),
        Record::Used(ballot) => Ok(Write::Used(ballot)),
        Record::Accepted { slot, ballot, entry } => Ok(Write::Accepted { slot, ballot, entry }),
        Record::Learned { slot, entry } => Ok(Write::Learned { slot, entry }),
        Record::ChosenUpto(slot) => Ok(Write::ChosenUpto(slot)),
        Record::Copied { slot, ballot, entry } => Ok(Write::Copied { slot, ballot, entry }),
        Record::Recovered { config } => Ok(Write::Recovered { config }),
        Record::Roster(_)
        | Record::Founded
        | Record::Lease(_)
        | Record::Life(_)
        | Record::Peer { .. }
        | Record::Checkpoint { .. }
        | Record::Installed { .. } => Err(record),
    }
}

/// The records that a record consists of: a checkpoint repeats the values of several earlier ones.
pub(super) fn parts(record: Record) -> impl Iterator<Item = Record> {
    let parts = match record {
        Record::Checkpoint { promised, used, chosen_upto, .. } => {
            [Some(Record::Promised(promised)), Some(Record::Used(used)), Some(Record::ChosenUpto(chosen_upto))]
        }
        other => [Some(other), None, None],
    };
    parts.into_iter().flatten()
}

/// What the loop has to do for an output of the replica; `None` for a message that must not leave yet. `bytes_max` bounds what is read for a peer at once.
pub(super) fn directive(output: Output, identity: &Identity, bytes_max: usize) -> Option<Directive> {
    Some(match output {
        Output::Write(write) => Directive::Append(record(write)),
        Output::Send { .. } if identity.is_silent() => return None,
        Output::Send { to, message } => Directive::Send { to, message },
        Output::ReadChosen { to, first, last } => Directive::ReadChosen { to, first, last, bytes_max },
        Output::Refuse { peer, fault } => {
            Directive::Refuse { peer, code: ErrorCode::Contradiction, detail: fault.to_string() }
        }
        Output::Reread { restart } => Directive::Reread { restart },
        Output::Note(note) => Directive::Note(Note::Paxos(note)),
    })
}

/// See [`State::complete_chain`].
///
/// # Errors
/// A message that says why the chain cannot be applied.
pub(crate) fn completed_batch(slot: Slot, entry: &Entry, state: &mut State) -> Result<Option<Entry>, String> {
    state.complete_chain(entry).map_err(|error| format!("slot {slot}: cannot be applied: {error}"))
}

/// Decodes a chosen entry into its stamp and content, which borrow from it. An entry that cannot be decoded must not be
/// skipped (`apply-without-holes`). `version_max`: the newest protocol version of this build.
///
/// # Errors
/// A message that says why this version cannot apply the entry.
pub(crate) fn content(slot: Slot, entry: &Entry, version_max: u16) -> Result<(Stamp, EntryContent<&[u8]>), String> {
    if let EntryKind::Unknown(_) = entry.kind {
        return Err(format!(
            "slot {slot}: {entry} is of a kind that this version cannot apply; a newer version is needed"
        ));
    }

    match body::decode(entry) {
        Ok((_, EntryContent::Version(version, _))) if version > version_max => Err(format!(
            "slot {slot}: the cluster has changed to protocol version {version}, and this build knows {version_max}; \
             a newer version is needed"
        )),
        Ok(content) => Ok(content),
        Err(error) => Err(format!("slot {slot}: cannot be applied: {error}")),
    }
}
