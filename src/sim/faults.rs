//! The kinds of faults, by name. Each kind can be switched on and off, and is counted when it takes effect.
//!
//! | module | contents |
//! |---|---|
//! | `plan`, `nemesis` | when each fault is injected, and its effect |
//! | `disk_loss` | faults that destroy durable state |
//! | `bad_hello` | handshakes that a node must refuse |
//! | `gap` | the loss of the entry before the effects of a program |
//!
//! # Adding a fault
//!
//! 1. Append a variant to `Fault` and to `Fault::KINDS`, and give it a name.
//! 2. Write its effect in `nemesis`, and count it with `cluster.fault(kind)`. Draw all random numbers from the `rng`
//!    that you are given.
//! 3. If it lasts for a while, queue a `FaultEnd`. It must also end when the liveness phase (`ending::liveness`)
//!    begins. For a fault of one node, `SimNode::repair` does that.
//! 4. Try it with `synod sim --only NAME --seeds 20`. Then run `make seeds`, because a new kind changes the plan of
//!    most seeds.

mod bad_hello;
pub(super) mod disk_loss;
pub(super) mod gap;
pub(super) mod nemesis;
pub mod plan;

use std::fmt;

/// A kind of fault. A new one goes at the end, here and in [`Fault::KINDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A frame between nodes is lost.
    Loss,
    /// A frame between nodes arrives twice.
    Duplicate,
    /// Frames of one link overtake each other.
    Reorder,
    /// A frame takes much longer than others.
    LongDelay,
    /// One direction of a link is cut.
    CutOneWay,
    /// Both directions of a link are cut.
    CutBothWays,
    /// The nodes are split into two groups.
    Partition,
    /// Each node reaches only its two neighbours in a ring.
    Ring,
    /// Two groups of nodes are connected through one node only.
    Bridge,
    /// A client and a node are cut off from each other.
    CutClient,
    /// Some connections of a node stall, and then deliver everything at once.
    Stall,
    /// A connection is reset.
    Reset,
    /// A process is killed. Unsynced writes stay in the page cache.
    Kill,
    /// The power fails between two turns. Unsynced writes may be lost or torn.
    PowerCut,
    /// The power fails during a file operation.
    PowerCutInOperation,
    /// A process is killed during a file operation. Unsynced writes stay in the page cache.
    KillInOperation,
    /// The power of all nodes fails at once.
    PowerCutOfAll,
    /// A node is asked to shut down, and does so cleanly.
    Shutdown,
    /// An acceptor fails and restarts while its node runs.
    AcceptorFailure,
    /// A process is paused, and continues with an outdated view.
    Pause,
    /// A clock runs at another rate.
    ClockRate,
    /// A clock jumps forward.
    ClockJump,
    /// A wall clock is set to a wrong date, or back to the right one. Every majority keeps one that is right.
    WallClockJump,
    /// Syncs are slow.
    SlowDisk,
    /// A sync fails, which ends the process.
    SyncFailure,
    /// A write fails, which ends the process. Any part of it may have been written.
    WriteFailure,
    /// A write is short or interrupted.
    ShortWrite,
    /// A disk is full.
    DiskFull,
    /// A bit flips in a log or snapshot at rest, or files are deleted under a running node. The node must detect it.
    BitRot,
    /// A node restarts with an empty directory, or a log that ends in zeros. It must recover before it votes.
    EmptyDirectory,
    /// A node restarts with an old copy of its directory. It must recover before it votes.
    OldCopy,
    /// A node restarts with a backup of another cluster in its directory. It must not serve that data or send it to
    /// peers.
    ForeignDirectory,
    /// A client crashes with operations in flight, and is replaced.
    ClientDeath,
    /// A copy of an old write arrives late, at any node.
    LateDuplicate,
    /// The leader reaches only clients, and all other nodes restart at once: they forget the leases that they granted.
    RestartAround,
    /// Only one node hears the leader, and then loses its directory: the leader has counted a vote that no node
    /// remembers. Or a node loses its directory while a replaced leader still has votes at its old ballot.
    LostVote,
    /// A node restarts as the build of an earlier release, or as the newest.
    OtherBuild,
    /// A client or node of another cluster connects.
    WrongCluster,
    /// A client or node with an old protocol version connects.
    OldVersion,
    /// A client sends HELLO twice.
    RepeatedHello,
    /// A connection closes in the middle of HELLO.
    CutOffHello,
    /// A connection says HELLO as a node or a client, without the certificate that it needs.
    Impostor,
    /// Two nodes campaign against each other, without asking first.
    Duel,
    /// A node restarts with a memory quota of its own, which the data may already exceed. Or its real memory runs short
    /// for a while, so that it lowers its quota.
    SmallQuota,
    /// The memory for connections runs short, so that clients are paused or refused as busy.
    MemoryShortage,
    /// All heartbeats are lost, and no other frame: only votes confirm a leader, and renew its read lease.
    HeartbeatLoss,
    /// The link of a node loses packets, is thin or flaps, for long enough that a leader may step aside.
    SickLink,
}

/// A set of kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultSet(u64);

impl Fault {
    /// Every kind.
    pub const KINDS: &[Fault] = &[
        Fault::Loss,
        Fault::Duplicate,
        Fault::Reorder,
        Fault::LongDelay,
        Fault::CutOneWay,
        Fault::CutBothWays,
        Fault::Partition,
        Fault::Ring,
        Fault::Bridge,
        Fault::CutClient,
        Fault::Stall,
        Fault::Reset,
        Fault::Kill,
        Fault::PowerCut,
        Fault::PowerCutInOperation,
        Fault::KillInOperation,
        Fault::PowerCutOfAll,
        Fault::Shutdown,
        Fault::AcceptorFailure,
        Fault::Pause,
        Fault::ClockRate,
        Fault::ClockJump,
        Fault::WallClockJump,
        Fault::SlowDisk,
        Fault::SyncFailure,
        Fault::WriteFailure,
        Fault::ShortWrite,
        Fault::DiskFull,
        Fault::BitRot,
        Fault::EmptyDirectory,
        Fault::OldCopy,
        Fault::ForeignDirectory,
        Fault::ClientDeath,
        Fault::LateDuplicate,
        Fault::RestartAround,
        Fault::LostVote,
        Fault::OtherBuild,
        Fault::WrongCluster,
        Fault::OldVersion,
        Fault::RepeatedHello,
        Fault::CutOffHello,
        Fault::Impostor,
        Fault::Duel,
        Fault::SmallQuota,
        Fault::MemoryShortage,
        Fault::HeartbeatLoss,
        Fault::SickLink,
    ];

    /// The name in flags and summaries.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Loss => "loss",
            Fault::Duplicate => "duplicate",
            Fault::Reorder => "reorder",
            Fault::LongDelay => "long-delay",
            Fault::CutOneWay => "cut-one-way",
            Fault::CutBothWays => "cut-both-ways",
            Fault::Partition => "partition",
            Fault::Ring => "ring",
            Fault::Bridge => "bridge",
            Fault::CutClient => "cut-client",
            Fault::Stall => "stall",
            Fault::Reset => "reset",
            Fault::Kill => "kill",
            Fault::PowerCut => "power-cut",
            Fault::PowerCutInOperation => "power-cut-in-operation",
            Fault::KillInOperation => "kill-in-operation",
            Fault::PowerCutOfAll => "power-cut-of-all",
            Fault::Shutdown => "shutdown",
            Fault::AcceptorFailure => "acceptor-failure",
            Fault::Pause => "pause",
            Fault::ClockRate => "clock-rate",
            Fault::ClockJump => "clock-jump",
            Fault::WallClockJump => "wall-clock-jump",
            Fault::SlowDisk => "slow-disk",
            Fault::SyncFailure => "sync-failure",
            Fault::WriteFailure => "write-failure",
            Fault::ShortWrite => "short-write",
            Fault::DiskFull => "disk-full",
            Fault::BitRot => "bit-rot",
            Fault::EmptyDirectory => "empty-directory",
            Fault::OldCopy => "old-copy",
            Fault::ForeignDirectory => "foreign-directory",
            Fault::ClientDeath => "client-death",
            Fault::LateDuplicate => "late-duplicate",
            Fault::RestartAround => "restart-around",
            Fault::LostVote => "lost-vote",
            Fault::OtherBuild => "other-build",
            Fault::WrongCluster => "wrong-cluster",
            Fault::OldVersion => "old-version",
            Fault::RepeatedHello => "repeated-hello",
            Fault::CutOffHello => "cut-off-hello",
            Fault::Impostor => "impostor",
            Fault::Duel => "duel",
            Fault::SmallQuota => "small-quota",
            Fault::MemoryShortage => "memory-shortage",
            Fault::HeartbeatLoss => "heartbeat-loss",
            Fault::SickLink => "sick-link",
        }
    }

    /// The kind of this name.
    ///
    /// # Errors
    /// There is none. The message lists the names.
    pub fn named(name: &str) -> Result<Fault, String> {
        let known = Fault::KINDS.iter().copied().find(|fault| fault.name() == name);
        known.ok_or_else(|| format!("no fault is called {name:?}; there are: {}", FaultSet::ALL))
    }

    /// Whether it changes the conditions of the whole network instead of happening at one moment.
    pub(crate) fn is_network_wide(self) -> bool {
        matches!(self, Fault::Loss | Fault::Duplicate | Fault::Reorder | Fault::LongDelay)
    }
}

impl FaultSet {
    /// No kind.
    pub const NONE: FaultSet = FaultSet(0);
    /// Every kind.
    pub const ALL: FaultSet = FaultSet((1 << Fault::KINDS.len()) - 1);

    /// This set and `fault`.
    #[must_use]
    pub fn with(self, fault: Fault) -> FaultSet {
        FaultSet(self.0 | 1 << fault as u64)
    }

    /// This set without `fault`.
    #[must_use]
    pub fn without(self, fault: Fault) -> FaultSet {
        FaultSet(self.0 & !(1 << fault as u64))
    }

    /// Whether `fault` is in the set.
    pub fn has(self, fault: Fault) -> bool {
        self.0 & 1 << fault as u64 != 0
    }

    /// All kinds in the set.
    pub fn iter(self) -> impl Iterator<Item = Fault> {
        Fault::KINDS.iter().copied().filter(move |fault| self.has(*fault))
    }

    /// A random subset. Each seed tries another mix, because faults can mask each other ("swarm testing", Groce et al.,
    /// 2012).
    #[must_use]
    pub fn draw(self, rng: &mut fastrand::Rng) -> FaultSet {
        let chance = rng.u8(1..=8);
        self.iter().filter(|_| rng.u8(0..8) < chance).fold(FaultSet::NONE, FaultSet::with)
    }
}

impl fmt::Display for FaultSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.iter().map(Fault::name).collect();
        f.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_has_a_name_and_a_bit_of_its_own() {
        assert_eq!(FaultSet::ALL.iter().count(), Fault::KINDS.len());
        for (place, fault) in Fault::KINDS.iter().copied().enumerate() {
            assert_eq!(fault as usize, place, "{}", fault.name());
            assert_eq!(Fault::named(fault.name()), Ok(fault));
            assert!(!FaultSet::ALL.without(fault).has(fault) && FaultSet::NONE.with(fault).has(fault));
        }
        assert!(Fault::named("meteor").is_err());
    }
}
