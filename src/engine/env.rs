//! The interface between a turn and everything outside it except files: sockets, clocks, observers, and the wait for a sync.
//!
//! The node's implementation is `Server` (`synod_node::server`); the simulator has its own. Files have an interface of their
//! own ([`storage::files`](crate::storage)). Given the two, a turn is a function of its inputs.

use super::input::TurnInput;
use crate::damage::DamageLog;
use crate::event::Event;
use crate::machine::{Machine, Memory, RequestId};
use crate::scrub::ScrubView;
use crate::snapshots::SnapshotView;
use crate::snapshots::transfer::FetchView;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Record, Reply, Transfer};

/// The state of a node's snapshots, scrub and damaged files.
#[derive(Clone, Debug, Default)]
pub struct StorageStatus {
    /// Snapshots of this node's state.
    pub snapshots: SnapshotView,
    /// The snapshot that is fetched from a peer.
    pub fetch: Option<FetchView>,
    /// The progress of the scrub.
    pub scrub: ScrubView,
    /// Damage that is not repaired, with counts.
    pub damage: DamageLog,
}

/// A file after its sync, and how long the sync took.
pub type Synced<File> = io::Result<(File, Duration)>;

/// Sockets, clocks and observers, as a turn uses them. `File`: an open segment of the log.
pub trait Environment<File> {
    /// The monotonic clock.
    fn now(&mut self) -> Time;

    /// The clock of the whole computer that also runs while it is suspended. Read leases are measured with it.
    fn boottime(&mut self) -> Boottime;

    /// Unix time in milliseconds.
    fn unix_ms(&mut self) -> u64;

    /// Measures the real memory of the process. `None`: it is unknown.
    fn memory(&mut self) -> Option<Memory> {
        None
    }

    /// Waits until something arrives, at most for `wait` (`None`: without a limit; zero: not at all), and appends all
    /// inputs, in order of arrival on each connection. `machine` is in the state after the last turn: handshakes and
    /// the debug port read it.
    ///
    /// # Errors
    /// The system's poll failed, and the loop cannot continue.
    fn gather(&mut self, machine: &Machine, wait: Option<Duration>, inputs: &mut Vec<TurnInput>) -> io::Result<()>;

    /// Whether [`Environment::gather`] has left the requests of clients unread, so that answers can leave first. Then
    /// [`Environment::gather_more`] must follow in this turn, and reads them.
    fn has_postponed_clients(&self) -> bool {
        false
    }

    /// Appends the inputs that arrived since this turn's [`Environment::gather`], without waiting.
    fn gather_more(&mut self, machine: &Machine, inputs: &mut Vec<TurnInput>) -> io::Result<()>;

    /// Queues a frame for a peer. Without a link to the peer, the frame is dropped.
    fn send(&mut self, to: NodeId, request_id: u64, frame: Frame);

    /// Queues the reply to a client's request. If the connection is closed, the reply is dropped.
    fn reply(&mut self, id: RequestId, reply: Reply);

    /// Whether a client's connection has buffer space for more watch replies. If not, the environment begins another
    /// turn as soon as it has.
    fn has_room(&mut self, connection: u64) -> bool;

    /// Queues one of the replies to a watch. If the connection is closed, the reply is dropped.
    fn reply_to_watch(&mut self, id: RequestId, reply: Reply);

    /// Queues the offer or a chunk of a snapshot for a client. If the connection is closed, it is dropped.
    fn hand(&mut self, connection: u64, transfer: Transfer);

    /// Closes the links with a peer, and sends the reason on those that the peer opened.
    fn refuse(&mut self, peer: NodeId, code: ErrorCode, detail: &str);

    /// Puts the cluster's users and settings in force, and closes the connections that they no longer permit. The next
    /// inputs have [`Input::UsersInForce`](crate::machine::Input::UsersInForce) after all requests that older users admitted.
    fn follow_config(&mut self, stored: Arc<StoredConfig>);

    /// Writes queued output, as far as the sockets accept it.
    fn flush(&mut self);

    /// The machine requests a record, which may wait in memory for a while.
    fn requested(&mut self, _: &Record) {}

    /// A unit with these records is written, and its sync follows.
    fn appended(&mut self, records: &[Record]);

    /// Syncs `file` and waits for that. An injected slow disk spends its delay here.
    fn sync(&mut self, file: File) -> Synced<File>;

    /// The same without waiting. The end of the sync ends a wait in [`Environment::gather`].
    fn begin_sync(&mut self, file: File);

    /// The result of the sync that was begun; `None` while it runs. `wait`: waits for its end.
    fn end_sync(&mut self, wait: bool) -> Option<Synced<File>>;

    /// Reports the duration of one slice of writing a snapshot, or of freeing space for one.
    fn sliced(&mut self, took: Duration);

    /// Takes the state of this node's files, at the beginning of each turn, for `status` and the debug port.
    fn report_storage(&mut self, _: StorageStatus) {}

    /// Reports how far the log is chosen and applied, after each step of the machine.
    fn progress(&mut self, _at: Time, _chosen: Slot, _applied: Slot) {}

    /// Programs and entries have taken this many steps since the last call. A simulated clock advances by their time.
    fn worked(&mut self, _steps: u64) {}

    /// The request of a client leaves for the leader, under the number `relay`.
    fn forwarded(&mut self, _id: RequestId, _to: NodeId, _relay: u64) {}

    /// Records an event for the log and the debug port.
    fn event(&mut self, at: Time, what: Event);
}
