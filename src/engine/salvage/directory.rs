//! What one data directory contributes to a salvage: its cluster, its entries, and whether it has all of its votes.
//!
//! Only the last record of each slot counts. An acceptor never goes back to a lower ballot, and writes no vote for a
//! slot that it knows as chosen. Entries stay on disk until they are applied.
//!
//! Not here: how much a damaged log still proves (`damaged_log`), and what directories show about each other (`old_copies`).

mod old_copies;

pub(super) use old_copies::check_forks;

use super::damaged_log::DamagedLog;
use super::{OnDamage, SalvageError, Source, Voters};
use crate::storage::read_only::{self, ReadOnlyLog};
use crate::storage::snapshot::{Header, SnapshotReader, snapshot_of};
use crate::storage::unreadable::confirmed;
use crate::storage::{DAMAGED_SUFFIX, Damage, Failure, Files, Identity, OpenError, directory};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use synod_paxos::{Ballot, Entry, Incarnation, NodeId, Slot, Start};
use synod_proto::wire::hello::{Base, cluster_id};
use synod_proto::wire::{Record, RosterEntry};

/// What a directory knows about the entry of a slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) rank: Rank,
    pub(super) crc: u32,
}

/// The strength of a sighting, ascending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// This node or a peer that it recovered from has accepted the entry at this ballot.
    Vote(Ballot),
    Chosen,
}

/// A directory whose log was read.
pub(super) struct Directory<Fs: Files> {
    pub(super) name: String,
    /// 0 if the id is unknown, because it was recorded only in the damaged part of the log.
    pub(super) cluster_id: u64,
    /// The founders. Empty if the record that named them is lost.
    pub(super) roster: Vec<RosterEntry>,
    /// Damaged entries that the snapshot covers.
    pub(super) outlived: Vec<Damage>,
    identity: Identity,
    /// The header of its own newest snapshot.
    snapshot: Option<Header>,
    torn_tail: Option<Damage>,
    /// The result of replaying `log`.
    records: Records,
    /// `None`: the log in use is damaged.
    log: Option<ReadOnlyLog<Fs>>,
    damaged: Option<DamagedLog>,
}

/// The result of replaying the records of a log.
#[derive(Debug, Default)]
pub(super) struct Records {
    sightings: BTreeMap<Slot, Sighting>,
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

impl Sighting {
    pub(super) fn is_chosen(self) -> bool {
        self.rank == Rank::Chosen
    }
}

impl Records {
    /// Replays one record of the log of node `own`.
    pub(super) fn add(&mut self, own: NodeId, record: Record) {
        match record {
            Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry } => {
                self.voted_in = self.voted_in.max(ballot.config());
                self.note(slot, Rank::Vote(ballot), &entry);
            }
            Record::Learned { slot, entry } => self.note(slot, Rank::Chosen, &entry),
            Record::ChosenUpto(upto) | Record::Checkpoint { chosen_upto: upto, .. } => {
                self.watermark = self.watermark.max(upto);
            }
            Record::Installed { slot } => self.watermark = self.watermark.max(slot),
            Record::Roster(roster) => self.roster = roster,
            Record::Founded => self.is_founded = true,
            // A PEER record about the node itself marks the loss of its durable state.
            Record::Peer { node, .. } if node == own => self.has_lost_state = true,
            Record::Peer { node, incarnation, start } => _ = self.peers.insert(node, (incarnation, start)),
            Record::Life(incarnation) => {
                self.incarnation = Some(incarnation);
                self.recovered_in = None;
                self.has_lost_state = false;
            }
            Record::Recovered { config } => self.recovered_in = Some(config),
            Record::Promised(_) | Record::Used(_) | Record::Lease(_) => {}
        }
    }

    fn note(&mut self, slot: Slot, rank: Rank, entry: &Entry) {
        self.sightings.insert(slot, Sighting { rank, crc: entry.crc });
    }

    /// The roster, if the cluster was founded with it.
    fn founders(&self) -> Option<&Vec<RosterEntry>> {
        self.is_founded.then_some(&self.roster)
    }

    /// The incarnations that the log names. Their tokens are random, so logs that share one are of one cluster.
    fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        let founders = self.roster.iter().map(|entry| entry.incarnation);
        founders.chain(self.peers.values().map(|(incarnation, _)| *incarnation)).chain(self.incarnation)
    }

    fn shares_incarnation_with(&self, other: &Records) -> bool {
        self.incarnations().any(|own| other.incarnations().any(|theirs| own == theirs))
    }
}

impl<Fs: Files> Directory<Fs> {
    /// Reads a directory. A snapshot provides the entries up to `covered`.
    pub(super) fn read(files: &Fs, covered: Slot, on_damage: OnDamage) -> Result<Directory<Fs>, SalvageError> {
        let name = files.directory();
        let identity = read_only::identity(files)?;

        let mut records = Records::default();
        let add = &mut |record| records.add(identity.node, record);
        let (log, outlived, torn_tail) = match ReadOnlyLog::read(files, &identity, covered, add) {
            Ok((log, scan)) => (Some(log), scan.outlived, scan.torn_tail),
            Err(error) if error.is_loss_of_memory() && on_damage == OnDamage::ReadPast => {
                records = Records::default();
                (None, Vec::new(), None)
            }
            Err(error) => return Err(error.into()),
        };

        // Once a node has recovered from its peers, its new log has everything that the old one could add.
        let damaged = match records.recovered_in {
            Some(_) => None,
            None => DamagedLog::read(files, &identity, log.is_none(), covered).map_err(OpenError::from)?,
        };
        let damaged = damaged.filter(|old| !records.is_founded || records.shares_incarnation_with(&old.records));

        let snapshot = newest_header(files)?;
        let roster = records.founders().or_else(|| damaged.as_ref()?.records.founders()).cloned().unwrap_or_default();
        let cluster_id = if roster.is_empty() {
            snapshot.as_ref().map_or(0, |header| header.cluster_id)
        } else {
            cluster_id(&identity.cluster_name, &roster)
        };
        if cluster_id == 0 && damaged.is_none() && !records.has_lost_state {
            return Err(SalvageError::NeverJoined(name));
        }

        Ok(Directory { name, cluster_id, roster, outlived, identity, snapshot, torn_tail, records, log, damaged })
    }

    /// Whether a damaged log was read.
    pub(super) fn has_damaged_log(&self) -> bool {
        self.damaged.is_some()
    }

    /// Whether it shows no cluster and adds no entry, so that it cannot mix two clusters.
    pub(super) fn is_blank(&self) -> bool {
        self.cluster_id == 0 && self.sightings_after(Slot::ZERO).next().is_none()
    }

    /// Whether both directories provably belong to one cluster. They must have the same cluster id or, if damage has
    /// destroyed an id, the same cluster name and an incarnation in common.
    pub(super) fn belongs_with(&self, other: &Directory<Fs>) -> bool {
        if self.cluster_id != 0 && other.cluster_id != 0 {
            return self.cluster_id == other.cluster_id;
        }
        let is_shared = |own| other.incarnations().any(|theirs| own == theirs);
        self.identity.cluster_name == other.identity.cluster_name && self.incarnations().any(is_shared)
    }

    /// The snapshot must cover this slot. Before it, the log may lack entries, or have votes that were never chosen.
    pub(super) fn needs(&self) -> Slot {
        let bases = self.records.founders().into_iter().flatten().map(|entry| entry.base.slot);
        bases.chain(self.log.as_ref().map(ReadOnlyLog::needs)).max().unwrap_or_default()
    }

    /// Whether its cluster may have begun with this restored snapshot.
    pub(super) fn may_begin_with(&self, header: &Header) -> bool {
        let base_of = |header: &Header| Base { slot: header.summary.slot, digest: header.summary.digest };
        match (self.roster.first(), &self.snapshot) {
            (Some(founder), _) => founder.base == base_of(header),
            (None, Some(own)) => own.cluster_id != 0 || base_of(own) == base_of(header),
            (None, None) => self.is_blank(),
        }
    }

    /// Its sightings for the slots after `covered`, which must not be below [`Directory::needs`]. A slot may have two.
    pub(super) fn sightings_after(&self, covered: Slot) -> impl Iterator<Item = (Slot, Sighting)> {
        let sightings = self.records.sightings.range(covered.next()..);
        let sightings =
            sightings.map(|(&slot, &sighting)| (slot, Sighting { rank: self.rank(slot, sighting.rank), ..sighting }));
        sightings.chain(self.damaged.iter().flat_map(DamagedLog::sightings).filter(move |(slot, _)| *slot > covered))
    }

    /// The entry of one of its sightings.
    pub(super) fn entry(&mut self, slot: Slot, sighting: Sighting) -> Result<Entry, SalvageError> {
        let is_found = |entry: &Entry| entry.crc == sighting.crc;
        let left = self.damaged.as_ref().and_then(|damaged| damaged.entry(slot)).cloned().filter(is_found);
        let entry = match (left, &mut self.log) {
            (None, Some(log)) => log.entry(slot)?.filter(is_found),
            (left, _) => left,
        };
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

        if self.log.is_none() {
            Some("its log is damaged")
        } else if self.log.as_ref().is_some_and(|log| log.has_lost_end) {
            Some("its log has lost its end")
        } else if !is_entitled || self.records.has_lost_state || !self.records.is_founded {
            Some("its node had lost its data, and had not recovered yet")
        } else if all.iter().any(|other| other.knows_later_state_of(self)) {
            Some("it is an old copy: another directory knows a later state of its node")
        } else {
            None
        }
    }

    /// Describes this directory for the report of the salvage, with respect to the configuration of `voters`.
    pub(super) fn source(&self, voters: &Voters, all: &[Directory<Fs>]) -> Source {
        let mut sightings: BTreeMap<Slot, bool> = BTreeMap::new();
        for (slot, sighting) in self.sightings_after(Slot::ZERO) {
            *sightings.entry(slot).or_default() |= sighting.is_chosen();
        }

        let own_snapshot = self.snapshot.as_ref().map_or(Slot::ZERO, |header| header.summary.slot);
        let mut chosen_upto = self.logs().map(|log| log.watermark).fold(own_snapshot, Slot::max);
        while sightings.get(&chosen_upto.next()) == Some(&true) {
            chosen_upto = chosen_upto.next();
        }

        Source {
            directory: self.name.clone(),
            node: self.identity.node,
            config: self.snapshot.iter().fold(self.records.voted_in.max(1), |config, header| config.max(header.config)),
            chosen_upto,
            later_entries: sightings.range(chosen_upto.next()..).count() as u64,
            is_voter: voters.incarnations.contains_key(&self.node()),
            lost_state: self.lost_state(voters, all),
            torn_tail: self.torn_tail.clone(),
        }
    }

    /// The rank of a record's sighting, once the watermark is taken into account.
    fn rank(&self, slot: Slot, recorded: Rank) -> Rank {
        if slot <= self.records.watermark { Rank::Chosen } else { recorded }
    }

    fn logs(&self) -> impl Iterator<Item = &Records> {
        std::iter::once(&self.records).chain(self.damaged.as_ref().map(|damaged| &damaged.records))
    }

    fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.logs().flat_map(Records::incarnations).chain([self.identity.incarnation])
    }

    fn incarnation(&self) -> Incarnation {
        self.records.incarnation.unwrap_or(self.identity.incarnation)
    }
}

/// The slots and names of the snapshots, newest first. One that was set aside may have become readable again.
pub(super) fn snapshots<Fs: Files>(files: &Fs) -> Result<Vec<(Slot, String)>, Failure> {
    let names = directory::names(files)?;
    let with_slot = |name: String| Some((snapshot_of(name.strip_suffix(DAMAGED_SUFFIX).unwrap_or(&name))?, name));
    let mut snapshots = Vec::from_iter(names.into_iter().filter_map(with_slot));
    snapshots.sort_by_key(|(slot, _)| Reverse(*slot));
    Ok(snapshots)
}

/// The header of the newest snapshot that has an undamaged one.
fn newest_header<Fs: Files>(files: &Fs) -> Result<Option<Header>, OpenError> {
    for (_, name) in snapshots(files)? {
        match confirmed(files, SnapshotReader::open(files, &name)) {
            Ok(reader) => return Ok(Some(reader.header().clone())),
            Err(OpenError::Damage(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
