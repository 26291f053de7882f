//! What one data directory contributes to a salvage: its cluster, its entries, and whether it has all of its votes.
//!
//! Only the last record of each slot counts. An acceptor never goes back to a lower ballot, and writes no vote for a
//! slot that it knows as chosen. Entries stay on disk until they are applied.

use super::{SalvageError, Source, Voters};
use crate::storage::read_only::{self, ReadOnlyLog};
use crate::storage::snapshot::{self, Header, SnapshotReader, snapshot_name};
use crate::storage::unreadable::confirmed;
use crate::storage::{Damage, Files, Identity, OpenError};
use std::collections::BTreeMap;
use synod_paxos::{Ballot, Entry, Incarnation, NodeId, Slot, Start};
use synod_proto::wire::hello::{Base, cluster_id};
use synod_proto::wire::{Record, RosterEntry};

/// What a directory knows about the entry of a slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) rank: Rank,
    pub(super) crc: u32,
}

/// The strength of a claim, ascending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// This node or a peer that it recovered from has accepted the entry at this ballot.
    Vote(Ballot),
    Chosen,
}

/// A directory whose log was read.
pub(super) struct Directory<Fs: Files> {
    pub(super) name: String,
    pub(super) cluster_id: u64,
    /// The founders. Empty if the log that named them is lost.
    pub(super) roster: Vec<RosterEntry>,
    /// Damaged entries that the snapshot covers.
    pub(super) outlived: Vec<Damage>,
    identity: Identity,
    /// The header of its own newest snapshot.
    snapshot: Option<Header>,
    torn_tail: Option<Damage>,
    records: Records,
    log: ReadOnlyLog<Fs>,
}

/// The result of replaying the records of a log.
#[derive(Debug, Default)]
struct Records {
    claims: BTreeMap<Slot, Claim>,
    /// Up to here, the last record of each slot holds the chosen entry.
    watermark: Slot,
    roster: Vec<RosterEntry>,
    is_founded: bool,
    /// The incarnation that replaces the one in `IDENTITY`.
    incarnation: Option<Incarnation>,
    /// The configuration in which this incarnation has recovered.
    recovered_in: Option<u64>,
    /// The node knows that it has lost its state, and has no new incarnation yet.
    has_lost_state: bool,
    /// The newest configuration in which it has voted.
    voted_in: u64,
    peers: BTreeMap<NodeId, (Incarnation, Start)>,
}

impl Claim {
    pub(super) fn is_chosen(self) -> bool {
        self.rank == Rank::Chosen
    }
}

impl Records {
    fn add(&mut self, own: NodeId, record: Record) {
        match record {
            Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry } => {
                self.voted_in = self.voted_in.max(ballot.config());
                self.claim(slot, Rank::Vote(ballot), &entry);
            }
            Record::Learned { slot, entry } => self.claim(slot, Rank::Chosen, &entry),
            Record::ChosenUpto(upto) | Record::Checkpoint { chosen_upto: upto, .. } => {
                self.watermark = self.watermark.max(upto);
            }
            Record::Installed { slot } => self.watermark = self.watermark.max(slot),
            Record::Roster(roster) => self.roster = roster,
            Record::Founded => self.is_founded = true,
            Record::Peer { node, .. } if node == own => self.has_lost_state = true,
            Record::Peer { node, incarnation, start } => _ = self.peers.insert(node, (incarnation, start)),
            Record::Life(incarnation) => {
                (self.incarnation, self.recovered_in, self.has_lost_state) = (Some(incarnation), None, false);
            }
            Record::Recovered { config } => self.recovered_in = Some(config),
            Record::Promised(_) | Record::Used(_) | Record::Lease(_) => {}
        }
    }

    fn claim(&mut self, slot: Slot, rank: Rank, entry: &Entry) {
        self.claims.insert(slot, Claim { rank, crc: entry.crc });
    }
}

impl<Fs: Files> Directory<Fs> {
    /// Reads a directory. A snapshot provides the entries up to `covered`.
    pub(super) fn read(files: &Fs, covered: Slot) -> Result<Directory<Fs>, SalvageError> {
        let name = files.directory();
        let identity = read_only::identity(files)?;
        let mut records = Records::default();
        let add = &mut |record| records.add(identity.node, record);
        let (log, scan) = ReadOnlyLog::read(files, &identity, covered, add)?;
        let snapshot = newest_header(files)?;
        let roster = match records.is_founded {
            true => std::mem::take(&mut records.roster),
            false => Vec::new(),
        };
        let cluster_id = match roster.is_empty() {
            true => snapshot.as_ref().map_or(0, |header| header.cluster_id),
            false => cluster_id(&identity.cluster_name, &roster),
        };
        if cluster_id == 0 {
            return Err(SalvageError::NeverJoined(name));
        }
        Ok(Directory {
            name,
            cluster_id,
            roster,
            outlived: scan.outlived,
            identity,
            snapshot,
            torn_tail: scan.torn_tail,
            records,
            log,
        })
    }

    /// The snapshot must cover this slot. Before it, the log may lack entries, or have votes that were never chosen.
    pub(super) fn needs(&self) -> Slot {
        let bases = self.roster.iter().map(|entry| entry.base.slot);
        bases.fold(self.log.needs(), Slot::max)
    }

    /// Whether its cluster began with this snapshot.
    pub(super) fn was_restored_from(&self, header: &Header) -> bool {
        let base = Base { slot: header.summary.slot, digest: header.summary.digest };
        self.roster.iter().any(|entry| entry.base == base)
    }

    /// Its claims for the slots after `covered`, which must not be below [`Directory::needs`].
    pub(super) fn claims_after(&self, covered: Slot) -> impl Iterator<Item = (Slot, Claim)> {
        let claims = self.records.claims.range(covered.next()..);
        claims.map(|(&slot, &claim)| match slot <= self.records.watermark {
            true => {
                let rank = Rank::Chosen;
                (slot, Claim { rank, ..claim })
            }
            false => (slot, claim),
        })
    }

    /// The entry that it claims for a slot.
    pub(super) fn entry(&mut self, slot: Slot) -> Result<Entry, SalvageError> {
        let crc = self.records.claims[&slot].crc;
        let entry = self.log.entry(slot)?.filter(|entry| entry.crc == crc);
        entry.ok_or_else(|| SalvageError::Changed(self.name.clone()))
    }

    /// The owner.
    pub(super) fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Why it may lack votes that its node has cast in a configuration (`vote-if-named-or-recovered`). `None` also if the
    /// node is no voter there. `all`: the directories that are read.
    pub(super) fn lost_state(&self, voters: &Voters, all: &[Directory<Fs>]) -> Option<&'static str> {
        let named = voters.incarnations.get(&self.node())?;
        let is_entitled = *named == Some(self.incarnation()) || self.records.recovered_in == Some(voters.config);
        if !is_entitled || self.records.has_lost_state || self.roster.is_empty() {
            Some("its node had lost its data, and had not recovered yet")
        } else if all.iter().any(|other| other.knows_later_start_of(self)) {
            Some("it is an old copy: another directory knows a later start of its node")
        } else {
            None
        }
    }

    /// Its description, with respect to the configuration of `voters`.
    pub(super) fn source(&self, voters: &Voters, all: &[Directory<Fs>]) -> Source {
        let claims = &self.records.claims;
        let own_snapshot = self.snapshot.as_ref().map_or(Slot::ZERO, |header| header.summary.slot);
        let mut chosen_upto = self.records.watermark.max(own_snapshot);
        while claims.get(&chosen_upto.next()).is_some_and(|claim| claim.is_chosen()) {
            chosen_upto = chosen_upto.next();
        }
        Source {
            directory: self.name.clone(),
            node: self.identity.node,
            config: self.snapshot.iter().fold(self.records.voted_in.max(1), |config, header| config.max(header.config)),
            chosen_upto,
            later_entries: claims.range(chosen_upto.next()..).count() as u64,
            is_voter: voters.incarnations.contains_key(&self.node()),
            lost_state: self.lost_state(voters, all),
            torn_tail: self.torn_tail.clone(),
        }
    }

    fn incarnation(&self) -> Incarnation {
        self.records.incarnation.unwrap_or(self.identity.incarnation)
    }

    fn knows_later_start_of(&self, other: &Directory<Fs>) -> bool {
        let own = other.incarnation();
        let last = other.identity.starts.last().map_or(0, |start| start.counter);
        let known = self.records.peers.get(&other.identity.node);
        known.is_some_and(|(incarnation, start)| match *incarnation == own {
            true => start.counter > last,
            false => incarnation.generation > own.generation,
        })
    }
}

/// The header of the newest snapshot that has an undamaged one.
fn newest_header<Fs: Files>(files: &Fs) -> Result<Option<Header>, OpenError> {
    for slot in snapshot::list(files)? {
        match confirmed(files, SnapshotReader::open(files, &snapshot_name(slot))) {
            Ok(reader) => return Ok(Some(reader.header().clone())),
            Err(OpenError::Damage(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
