//! Snapshots in scripts: one command writes a whole snapshot and truncates the log. The node's own [`SnapshotTransfer`]
//! fetches them piece by piece, as the script delivers the messages.

use super::records::Tone;
use super::{Stage, StageResult};
use synod_engine::input::TurnInput;
use synod_engine::kv::State;
use synod_engine::machine::Origin;
use synod_engine::snapshots::transfer::{Remote, SnapshotTransfer, TransferContext};
use synod_engine::snapshots::{Offer, SnapshotInfo};
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::snapshot::{self, Header, Loading, SnapshotWriter, snapshot_name, temporary_name};
use synod_engine::storage::{Files, OpenError};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Transfer;
use synod_proto::wire::hello::Base;

/// The work that a snapshot counts as.
const SNAPSHOT_STEPS: u64 = 5_000;
/// The length of the log behind a foreign backup: a session, and two writes.
const FOREIGN_SLOTS: u64 = 3;

type SimFile = <SimDisk as Files>::File;

impl Stage {
    /// Takes a snapshot, and removes the entries that it replaces from the log.
    pub(super) fn take_snapshot(&mut self, id: NodeId) -> StageResult {
        self.charge(SNAPSHOT_STEPS);
        let node = self.node(id);
        let machine = node.machine.as_mut().expect("a node that runs");
        let mut effects = Vec::new();
        let summary = machine.snapshot_access().begin(&mut effects);
        let header = Header {
            cluster_id: machine.identity().cluster_id(),
            summary,
            config: 1,
            members: Vec::new(),
            taken_unix_ms: 0,
        };

        let mut writer = SnapshotWriter::begin(&node.files, &header).expect("the stage's disk works");
        while machine.snapshot_access().next_items(writer.room(), &mut |item| writer.add(item)).expect("memory is well")
        {
            writer.write_block().expect("the stage's disk works");
        }
        writer.finish().expect("the stage's disk works");
        snapshot::publish(&node.files, summary.slot).expect("the stage's disk works");

        if !machine.snapshot_access().write_checkpoint(1, summary.slot, &mut effects) {
            return Err(format!("the acceptor of {id} is down"));
        }
        self.say(format!("{id} takes a snapshot, slot={}, and truncates its log", summary.slot));
        self.perform(id, effects);
        self.end_turn(id);
        self.node(id).disk.truncate(summary.slot);
        Ok(())
    }

    /// Flips a bit in the middle of a node's newest snapshot.
    pub(super) fn damage_snapshot(&mut self, id: NodeId) -> StageResult {
        let files = &self.nodes[&id].files;
        let newest = newest(&self.nodes[&id].files);
        let name = snapshot_name(newest.ok_or(format!("{id} has no snapshot"))?);
        let length = files.contents(&name).map_or(0, |bytes| bytes.len() as u64);
        assert!(files.flip_bit(&name, length / 2, 0));
        Ok(())
    }

    /// Replaces the data directory by one that `synod restore` has made of another cluster's backup.
    pub(super) fn restore_foreign_backup(&mut self, id: NodeId) {
        self.charge(SNAPSHOT_STEPS);
        self.journal_event(id, "gets a backup of another cluster", Tone::Bad);
        self.erase(id);
        let write = if self.is_plain {
            synod_sim::plant_foreign_data
        } else {
            synod_sim::restore_foreign_backup
        };
        write(&self.nodes[&id].files, FOREIGN_SLOTS).expect("the stage's disk works");
    }

    pub(super) fn has_snapshot(&self, id: NodeId) -> bool {
        newest(&self.nodes[&id].files).is_some()
    }

    /// The state that a start loads from the newest snapshot.
    pub(super) fn restored(&self, id: NodeId) -> StageResult<Option<State>> {
        let files = &self.nodes[&id].files;
        let state = newest(files).map(|slot| load(files, &snapshot_name(slot)));
        state.transpose().map_err(|_| format!("the snapshot of {id} is damaged"))
    }

    /// The newest snapshot, if there is one.
    fn kept(&self, id: NodeId) -> Vec<SnapshotInfo> {
        let files = &self.nodes[&id].files;
        let info = |slot: Slot| {
            let loading = Loading::begin(files, &snapshot_name(slot), State::new()).expect("the header is whole");
            SnapshotInfo {
                slot,
                revision: loading.reader().header().summary.revision,
                bytes: loading.reader().length(),
                content: loading.reader().header().summary.content,
                at: None,
            }
        };
        newest(files).map(info).into_iter().collect()
    }

    /// Calls `act` on a node's snapshot transfers, then shows and sends the resulting messages.
    pub(super) fn with_transfer<T>(
        &mut self,
        id: NodeId,
        act: impl FnOnce(&mut SnapshotTransfer<SimFile>, &mut TransferContext<'_, SimDisk>) -> T,
    ) -> T {
        let first_line = self.lines.len();
        let mut effects = Vec::new();
        let mut outgoing = Vec::new();
        let node = self.node(id);
        let mut context = TransferContext {
            now: node.now,
            files: &node.files,
            machine: node.machine.as_mut().expect("it runs"),
            effects: &mut effects,
            outgoing: &mut outgoing,
        };
        let done = act(&mut node.transfer, &mut context);

        self.perform(id, effects);
        for (to, transfer) in outgoing {
            let Remote::Peer(to) = to else { unreachable!("no client of the stage makes a backup") };
            self.send(id, to, transfer.name(), TurnInput::Transfer { from: Remote::Peer(id), transfer }, first_line);
        }
        done
    }

    /// Offers a snapshot in place of entries that the log does not contain. False if there is none.
    pub(super) fn offer_snapshot(&mut self, id: NodeId, to: NodeId, first: Slot) -> bool {
        let kept = self.kept(id);
        self.with_transfer(id, |transfer, context| transfer.offer(to, first, kept.first(), context))
    }

    /// A message about a snapshot arrives.
    pub(super) fn on_transfer(&mut self, id: NodeId, from: NodeId, message: Transfer) {
        self.with_transfer(id, |transfer, context| match message {
            Transfer::Inquiry { slot } | Transfer::Stored { slot } | Transfer::Ask { slot, .. } => {
                transfer.request(Remote::Peer(from), slot, message.piece());
            }
            Transfer::Offer { slot, bytes, content } => {
                let offer = Offer { slot, bytes, content };
                if transfer.accept(from, offer, context) {
                    let file = context.files.create(&temporary_name(slot)).expect("the stage's disk works");
                    transfer.begin(from, offer, file, context);
                }
            }
            Transfer::Chunk { slot, offset, crc, bytes } => {
                let taken = transfer.on_piece(from, slot, (offset, crc, &bytes), context);
                taken.expect("the stage's disk works");
            }
        });
    }

    /// What a node's loop does for its transfers at the end of a turn, until it waits for a message or a deadline.
    pub(super) fn continue_transfers(&mut self, id: NodeId) {
        if !self.is_up(id) {
            return;
        }

        self.with_transfer(id, |transfer, context| transfer.tick(context));
        while self.node(id).transfer.is_busy() && self.charge(1) {
            let kept = self.kept(id);
            let loaded = self.with_transfer(id, |transfer, context| {
                transfer.serve(&kept, context).expect("the stage's disk works");
                transfer.load(context).expect("the stage's disk works")
            });
            if let Some((slot, state)) = loaded {
                self.install(id, slot, state);
            }
        }

        for _ in self.node(id).transfer.take_discarded() {
            self.say(format!("{id} throws away what it fetched"));
        }
    }

    fn install(&mut self, id: NodeId, slot: Slot, state: State) {
        let node = self.node(id);
        snapshot::publish(&node.files, slot).expect("the stage's disk works");
        let now = node.now;
        let mut effects = Vec::new();
        let machine = node.machine.as_mut().expect("it runs");
        machine.install(now, state, &mut effects);
        node.shown_applied = slot;
        self.show_applied(id);
        self.perform(id, effects);
        self.node(id).disk.truncate(slot);
        self.sync(id);
    }
}

/// Where the state in the newest snapshot comes from. The start has already loaded that snapshot, so its header is
/// intact.
pub(super) fn origin(files: &SimDisk) -> Origin {
    let Some(slot) = newest(files) else { return Origin::Empty };
    let loading = Loading::begin(files, &snapshot_name(slot), State::new()).expect("the header is whole");
    let Header { cluster_id, summary, .. } = loading.reader().header();
    Origin::of(*cluster_id, Base { slot: summary.slot, digest: summary.digest })
}

fn newest(files: &SimDisk) -> Option<Slot> {
    snapshot::list(files).expect("the stage's disk works").first().copied()
}

fn load(files: &SimDisk, name: &str) -> Result<State, OpenError> {
    let loading = Loading::begin(files, name, State::new())?;
    loading.finish().map(|(_, state)| state)
}
