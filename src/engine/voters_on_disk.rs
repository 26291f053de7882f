//! Who the voters are, as far as a damaged directory still shows it.
//!
//! A node with `--join` has no list of its peers. So a start reads the snapshot headers and every readable record, also
//! after the damage, to learn whether anybody could help it to recover. A wrong answer costs only availability: the node
//! either refuses to start, or waits without voting.
//!
//! Not here: what the start does with the answer (`recover`).

use crate::kv::EntryContent;
use crate::storage::inspect::log::LogWalk;
use crate::storage::inspect::{Part, walk};
use crate::storage::segment::segment_of;
use crate::storage::snapshot::{self, SnapshotReader, snapshot_name};
use crate::storage::{DAMAGED_SUFFIX, Failure, Files, OpenError, directory, unreadable};
use bytes::Bytes;
use synod_paxos::{Ballot, Entry, EntryKind, NodeId};
use synod_proto::wire::{Record, body};

/// What was read so far.
struct Evidence {
    own: NodeId,
    /// The number of the newest configuration that was read; 0 if none was.
    config: u64,
    /// The voters of that configuration.
    voters: Vec<NodeId>,
    /// The highest configuration of any ballot. If it is above `config`, the damage hides a change of members.
    config_in_use: u64,
    has_seen_others: bool,
}

/// Whether the readable parts of the directory show `own` as the only voter. False if they show no voters at all.
pub(crate) fn is_only_voter<Fs: Files>(files: &Fs, own: NodeId) -> Result<bool, OpenError> {
    let mut evidence = Evidence { own, config: 0, voters: Vec::new(), config_in_use: 0, has_seen_others: false };
    for slot in snapshot::list(files)? {
        match unreadable::confirmed(files, SnapshotReader::open(files, &snapshot_name(slot))) {
            // A restored backup says nothing about the members of this cluster.
            Ok(reader) if reader.header().cluster_id == 0 => {}
            Ok(reader) => evidence.add_config(reader.header().config, reader.header().members.clone()),
            Err(OpenError::Damage(_)) => {}
            Err(error) => return Err(error),
        }
    }

    for name in directory::names(files)? {
        read_segment(files, &name, &mut evidence)?;
    }

    // A ballot of a later configuration shows that the damage hides a change of members, which may have added voters.
    let may_have_grown = evidence.config_in_use > evidence.config && evidence.has_seen_others;
    Ok(evidence.voters == [own] && !may_have_grown)
}

/// Reads the file if it is a segment. Those that were set aside count too: that start may have crashed halfway.
fn read_segment<Fs: Files>(files: &Fs, name: &str, evidence: &mut Evidence) -> Result<(), Failure> {
    let segment = name.strip_suffix(DAMAGED_SUFFIX).unwrap_or(name);
    if segment_of(segment).is_none() {
        return Ok(());
    }
    let mut take = |part| {
        if let Part::Record(record) = part {
            evidence.add(&record);
        }
    };
    walk(files, name, &mut take, |file, give| LogWalk::default().segment(file, &files.path(segment), give))
}

impl Evidence {
    fn add(&mut self, record: &Record) {
        match record {
            Record::Roster(roster) => self.add_config(1, roster.iter().map(|entry| entry.node).collect()),
            Record::Peer { node, .. } => self.has_seen_others |= *node != self.own,
            Record::Promised(ballot) | Record::Used(ballot) | Record::Checkpoint { promised: ballot, .. } => {
                self.add_ballot(*ballot);
            }
            Record::Accepted { ballot, entry, .. } | Record::Copied { ballot, entry, .. } => {
                self.add_ballot(*ballot);
                self.add_entry(entry);
            }
            Record::Learned { entry, .. } => self.add_entry(entry),
            _ => {}
        }
    }

    fn add_ballot(&mut self, ballot: Ballot) {
        self.config_in_use = self.config_in_use.max(ballot.config());
        self.has_seen_others |= ballot != Ballot::ZERO && ballot.node != self.own;
    }

    fn add_entry(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Config
            && let Ok(EntryContent::Config(next)) = body::content::<Bytes>(entry)
        {
            self.has_seen_others |= next.members.iter().any(|member| member.node != self.own);
            let voters = next.members.iter().filter(|member| member.is_voter());
            self.add_config(next.number, voters.map(|member| member.node).collect());
        }
    }

    fn add_config(&mut self, number: u64, voters: Vec<NodeId>) {
        if number >= self.config {
            self.config = number;
            self.voters = voters;
        }
    }
}
