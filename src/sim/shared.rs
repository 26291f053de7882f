//! What all parts of a world write to: the checker, the counters and the transcript.

use super::checks::Checks;
use super::network::Host;
use super::report::Counts;
use super::report::transcript::{LineKind, Transcript};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use synod_engine::machine::Note;
use synod_paxos as paxos;
use synod_paxos::time::Time;

/// State that all environments of a world share.
#[derive(Clone)]
pub(super) struct Shared {
    /// Number of the last connection.
    pub numbers: Rc<Cell<u64>>,
    /// The checker.
    pub checks: Rc<RefCell<Checks>>,
    /// Counters of events.
    pub counts: Rc<RefCell<Counts>>,
    /// The transcript of the run.
    pub transcript: Transcript,
}

impl Shared {
    /// The state of a world in which nothing has happened.
    pub(super) fn new(checks: Checks, transcript: Transcript) -> Shared {
        Shared { numbers: Rc::default(), checks: Rc::new(RefCell::new(checks)), counts: Rc::default(), transcript }
    }

    /// The number for a new connection.
    pub(super) fn next_connection(&self) -> u64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }

    /// Writes the chosen and applied entries that the checker has seen into the transcript.
    pub(crate) fn log_check_events(&self, now: Time) {
        for (node, words) in self.checks.borrow_mut().take_events() {
            match node {
                Some(node) => self.transcript.detail(now, Host::of(node), || Some(words)),
                None => self.transcript.push(now, || LineKind::Event { host: None, text: words }),
            }
        }
    }
}

/// The name under which a run counts a note of a node.
pub(super) fn counter_of(note: &Note) -> &'static str {
    match note {
        Note::Founded { .. } => "founded",
        Note::WaitsFor { .. } | Note::HasNoCluster { .. } => "waits to be founded",
        Note::Removed { .. } => "is no member",
        Note::BelowFloor { .. } => "waits for the floor",
        Note::DiskHangs => "waits for its disk",
        Note::MemoryShort { .. } => "is short of memory",
        Note::MemoryAvailable => "has enough memory again",
        Note::LostMemory { .. } => "knows that memory is lost",
        Note::CountedDowntime { .. } => "counts downtime",
        Note::Flushed { .. } => "applies a flush",
        Note::UsersChanged { .. } => "applies new users",
        Note::SettingsChanged { .. } => "applies new settings",
        Note::SlowPeer { .. } => "finds a peer slow",
        Note::SnapshotTaken { .. } => "takes a snapshot",
        Note::SnapshotPutOff { .. } => "puts a snapshot off",
        Note::WaitsForMemory { .. } => "waits for peers to remember",
        Note::LogTruncated { .. } => "truncates its log",
        Note::OffersSnapshot { .. } => "sends a snapshot",
        Note::FetchesSnapshot { .. } => "fetches a snapshot",
        Note::SnapshotInstalled { .. } => "installs a snapshot",
        Note::SnapshotRefused { .. } => "refuses a snapshot",
        Note::DamageFound(_) => "finds damage",
        Note::DamageRepaired { .. } => "repairs damage",
        Note::Paxos(note) => match note {
            paxos::Note::StartsPreVote { .. } => "asks before a campaign",
            paxos::Note::StartsPhase1 { .. } => "campaigns",
            paxos::Note::Leads { .. } => "leads",
            paxos::Note::Follows { .. } => "follows",
            paxos::Note::StepsDown { .. } => "steps down",
            paxos::Note::LostElection { .. } => "loses an election",
            paxos::Note::LeaderLost { .. } => "loses its leader",
            paxos::Note::VoteMissing { .. } => "peer is forgetful",
            paxos::Note::PeerFault { .. } => "peer breaks a rule",
            paxos::Note::Switches(_) => "switches",
            paxos::Note::DigestsDiffer { .. } => "differs from a peer",
            paxos::Note::DigestsAgree { .. } => "agrees with a quorum again",
            paxos::Note::Diverged { .. } => "differs from a quorum",
            paxos::Note::Recovers { .. } => "recovers its memory",
            paxos::Note::RecoveryLearns { .. } => "was shown what it forgot",
            paxos::Note::Recovered { .. } => "votes again",
            paxos::Note::AcceptorFailed => "acceptor fails",
            paxos::Note::AcceptorRestarted { .. } => "acceptor is back",
            paxos::Note::CatchesUp { .. } => "catches up",
            paxos::Note::HandsOver { .. } => "hands over",
            paxos::Note::DiskTrails { .. } => "leads with a slow disk",
            paxos::Note::Duels { .. } => "duels",
            paxos::Note::BacksOff { .. } => "ends a duel",
            paxos::Note::Grants { .. } => "grants leases",
            paxos::Note::BoundByLease { .. } => "is bound by a lease",
            paxos::Note::HoldsLease { .. } => "reads by a lease",
            paxos::Note::LeaseRanOut { .. } => "has a lease run out",
        },
    }
}
