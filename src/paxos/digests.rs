//! Digests: does the state of every node come from the same log, with the same effect?
//!
//! A digest covers each applied entry and what applying it did. Two nodes that differ in one slot differ in all later
//! slots; two that agree in a slot agreed in all earlier ones. Heartbeats carry the leader's digest, and the highest
//! slot at which a quorum agrees with it; answers carry the follower's. Nodes compare at equal slots: each keeps the
//! digests of recent slots, and holds a peer's digest until it has applied that slot. Invariant:
//! * `diverged-node-stops`: A node that differs from a quorum does not serve, vote or lead until it is restarted
//!   ([`Health::Diverged`]). A node that differs from a peer does not serve until a quorum agrees with it at that slot
//!   or later ([`Health::Suspect`]).
//!
//! Not here: what a digest covers (`kv::digest`), how a node stops (`replica`, `machine`).

use super::{Membership, NodeId, Slot};
use std::collections::{BTreeMap, VecDeque};

/// How many digests are kept: several windows, so that most peers can be compared.
pub(crate) const DIGESTS_KEPT: usize = 4096;

/// What a node knows about its own state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Health {
    /// No difference, or a quorum agrees with this node.
    #[default]
    Sound,
    /// This node differs from a peer, and it is unknown which of the two is wrong.
    Suspect {
        /// The first slot with a difference.
        slot: Slot,
        peer: NodeId,
    },
    /// This node differs from a quorum: its state is wrong.
    Diverged {
        /// The first slot with a difference.
        slot: Slot,
    },
}

/// The comparison with one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Compared {
    /// The highest slot at which the digests were equal.
    equal: Slot,
    /// The first slot after that at which they differed.
    differs: Option<Slot>,
}

/// Where a digest comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Peer(NodeId),
    Quorum,
}

/// This node's digests of recent slots, and the results of comparing them.
#[derive(Clone, Debug, Default)]
pub struct Digests {
    /// The digests of the slots up to `last`.
    recent: VecDeque<u64>,
    /// The bound of `recent`; `None`: [`DIGESTS_KEPT`].
    recent_max: Option<usize>,
    last: Slot,
    /// Digests of slots that are not applied here yet; one from each source.
    waiting: BTreeMap<Source, (Slot, u64)>,
    peers: BTreeMap<NodeId, Compared>,
    /// The highest slot at which a quorum agrees with this node, and the digest.
    agreed: (Slot, u64),
    diverged: Option<Slot>,
    compared: u64,
    differing: u64,
    /// Whether a digest was compared since [`Digests::take_news`].
    has_news: bool,
}

impl Digests {
    /// Sets how many digests are kept, in place of [`DIGESTS_KEPT`].
    pub(crate) fn keep(&mut self, digests: usize) {
        self.recent_max = Some(digests);
    }

    /// Records this node's digest after it has applied `slot`, and compares the digests that waited for that slot.
    pub fn note(&mut self, slot: Slot, digest: u64) {
        if slot == self.last && !self.recent.is_empty() {
            return;
        }

        if slot != self.last.next() {
            self.recent.clear(); // the first slot, or a snapshot was installed
        }
        self.recent.push_back(digest);
        self.last = slot;
        while self.recent.len() > self.recent_max.unwrap_or(DIGESTS_KEPT) {
            self.recent.pop_front();
        }

        self.compare_waiting();
    }

    /// A peer reports its digest.
    pub(crate) fn on_peer_digest(&mut self, peer: NodeId, slot: Slot, digest: u64) {
        self.on_digest(Source::Peer(peer), slot, digest);
    }

    /// A leader reports the digest of a quorum.
    pub(crate) fn on_quorum_digest(&mut self, slot: Slot, digest: u64) {
        if slot > self.agreed.0 {
            self.on_digest(Source::Quorum, slot, digest);
        }
    }

    /// Compares a reported digest, or holds it until this node has applied `slot`. Only the lowest slot of each source
    /// waits: a node that is always slightly behind would otherwise never compare.
    fn on_digest(&mut self, source: Source, slot: Slot, digest: u64) {
        if slot <= self.last {
            self.compare(source, slot, digest);
        } else {
            let waiting = self.waiting.entry(source).or_insert((slot, digest));
            *waiting = (*waiting).min((slot, digest));
        }
    }

    /// Compares the waiting digests whose slots are applied by now.
    fn compare_waiting(&mut self) {
        let last = self.last;
        if self.waiting.values().all(|(slot, _)| *slot > last) {
            return;
        }

        let (due, waiting) =
            std::mem::take(&mut self.waiting).into_iter().partition::<Vec<_>, _>(|(_, (slot, _))| *slot <= last);
        self.waiting = waiting.into_iter().collect();
        for (source, (slot, digest)) in due {
            self.compare(source, slot, digest);
        }
    }

    /// Compares a reported digest with this node's own at the same slot, and records the result.
    fn compare(&mut self, source: Source, slot: Slot, digest: u64) {
        let Some(own) = self.digest_at(slot) else {
            return; // this node no longer keeps the digest of that slot
        };

        self.has_news = true;
        self.compared += 1;
        let is_equal = own == digest;
        self.differing += u64::from(!is_equal);

        match source {
            Source::Quorum if is_equal => self.agreed = self.agreed.max((slot, digest)),
            Source::Quorum => {
                self.diverged.get_or_insert(slot);
            }
            Source::Peer(peer) => {
                let compared = self.peers.entry(peer).or_default();
                if is_equal {
                    compared.equal = compared.equal.max(slot);
                    // If the peer differed at or before this slot, it has rebuilt its state since, so that is
                    // forgotten.
                    compared.differs = compared.differs.filter(|differs| *differs > slot);
                } else {
                    compared.differs.get_or_insert(slot);
                }
            }
        }
    }

    /// Determines the highest slot at which a quorum agrees with this node, and whether a quorum contradicts it. Only a
    /// leader calls this.
    pub fn evaluate(&mut self, membership: &Membership, own: NodeId) {
        let others = membership.voters().iter().filter(|node| **node != own);
        let mut equal_upto: Vec<Slot> = others.map(|node| self.peer(*node).equal).collect();
        equal_upto.sort_unstable_by(|a, b| b.cmp(a));

        // This node and the `quorum - 1` peers that agree furthest are a quorum. A cluster of one has no peer to
        // compare with.
        let last_needed = membership.quorum().checked_sub(2);
        let agreed = last_needed.and_then(|index| equal_upto.get(index).copied()).unwrap_or_default();
        if agreed > self.agreed.0
            && let Some(digest) = self.digest_at(agreed)
        {
            self.agreed = (agreed, digest);
        }

        // If a quorum differs from this node, this node's state is the wrong one (`diverged-node-stops`).
        let disagreeing: Vec<Slot> = self.disagreeing().map(|(_, slot)| slot).collect();
        if membership.suffice(disagreeing.len()) {
            self.diverged = self.diverged.or(disagreeing.into_iter().min());
        }
    }

    /// Discards the comparisons with peers. Called when a new configuration begins, because its voters may differ.
    pub(crate) fn forget_peers(&mut self) {
        self.peers.clear();
        self.waiting.retain(|source, _| *source == Source::Quorum);
        self.has_news = true;
    }

    /// Whether a digest was compared since the last call.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// What this node knows about its own state.
    pub fn health(&self) -> Health {
        if self.differing == 0 {
            return Health::Sound; // the common case, needed for every request
        }

        if let Some(slot) = self.diverged {
            return Health::Diverged { slot };
        }

        match self.disagreeing().min_by_key(|(_, slot)| *slot) {
            Some((peer, slot)) => Health::Suspect { slot, peer },
            None => Health::Sound,
        }
    }

    /// Whether this node's state is known to be wrong.
    pub fn is_diverged(&self) -> bool {
        self.diverged.is_some()
    }

    /// The highest slot at which a quorum agrees with this node, and the digest.
    pub fn agreed(&self) -> (Slot, u64) {
        self.agreed
    }

    /// The newest applied slot and its digest.
    pub fn newest(&self) -> (Slot, u64) {
        (self.last, self.recent.back().copied().unwrap_or_default())
    }

    /// The first slot with a digest.
    pub fn first(&self) -> Slot {
        Slot((self.last.0 + 1).saturating_sub(self.recent.len() as u64))
    }

    /// The digest of `slot`, if it is kept.
    pub fn digest_at(&self, slot: Slot) -> Option<u64> {
        let index = slot.0.checked_sub(self.first().0)?;
        self.recent.get(usize::try_from(index).ok()?).copied()
    }

    /// How many digests were compared, and how many differed.
    pub fn counts(&self) -> (u64, u64) {
        (self.compared, self.differing)
    }

    /// Peers that differ above the highest slot at which a quorum agrees with this node.
    fn disagreeing(&self) -> impl Iterator<Item = (NodeId, Slot)> + '_ {
        let differing = self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.differs?)));
        differing.filter(|(_, slot)| *slot > self.agreed.0)
    }

    fn peer(&self, node: NodeId) -> Compared {
        self.peers.get(&node).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);
    const N3: NodeId = NodeId(3);

    fn three() -> Membership {
        Membership::founding([N1, N2, N3])
    }

    /// A node that has applied ten slots, with digests 101 to 110.
    fn applied() -> Digests {
        let mut digests = Digests::default();
        for slot in 1..=10 {
            digests.note(Slot(slot), 100 + slot);
        }
        digests
    }

    #[test]
    fn peer_digest_waits_for_its_slot() {
        let mut digests = applied();
        digests.on_peer_digest(N2, Slot(12), 112);
        digests.on_peer_digest(N2, Slot(15), 0); // newer; the lower slot is kept
        assert_eq!(digests.counts(), (0, 0));
        digests.note(Slot(11), 111);
        digests.note(Slot(12), 112);
        assert_eq!(digests.counts(), (1, 0));
        digests.on_peer_digest(N3, Slot(3), 103);
        assert_eq!(digests.counts(), (2, 0));
        assert_eq!(digests.health(), Health::Sound);
    }

    #[test]
    fn only_recent_consecutive_digests_are_kept() {
        let mut digests = Digests::default();
        for slot in 1..=DIGESTS_KEPT as u64 + 5 {
            digests.note(Slot(slot), slot);
        }
        assert_eq!((digests.first(), digests.digest_at(Slot(5)), digests.digest_at(Slot(6))), (Slot(6), None, Some(6)));
        digests.note(Slot(9000), 1);
        assert_eq!((digests.first(), digests.newest()), (Slot(9000), (Slot(9000), 1)));
    }

    #[test]
    fn quorum_digest_identifies_a_diverged_follower() {
        let mut leader = applied();
        leader.on_peer_digest(N3, Slot(8), 0);
        leader.evaluate(&three(), N1);
        let suspect = Health::Suspect { slot: Slot(8), peer: N3 };
        assert_eq!(leader.health(), suspect, "n2 has not been heard");
        leader.on_peer_digest(N2, Slot(7), 107);
        leader.evaluate(&three(), N1);
        assert_eq!(leader.health(), suspect, "n2 agreed before the difference, which proves nothing after it");
        leader.on_peer_digest(N2, Slot(9), 109);
        leader.evaluate(&three(), N1);
        assert_eq!((leader.health(), leader.agreed()), (Health::Sound, (Slot(9), 109)));
        // n3, which applied something else in slot 8, receives the digests.
        let mut n3 = Digests::default();
        for slot in 1..=7 {
            n3.note(Slot(slot), 100 + slot);
        }
        for slot in 8..=10 {
            n3.note(Slot(slot), 200 + slot);
        }
        n3.on_peer_digest(N1, Slot(10), 110);
        assert_eq!(n3.health(), Health::Suspect { slot: Slot(10), peer: N1 });
        n3.on_quorum_digest(Slot(9), 109);
        assert_eq!(n3.health(), Health::Diverged { slot: Slot(9) });
    }

    #[test]
    fn leader_contradicted_by_a_quorum_is_diverged() {
        let mut leader = applied();
        leader.on_peer_digest(N2, Slot(6), 0);
        leader.on_peer_digest(N3, Slot(8), 0);
        leader.evaluate(&three(), N1);
        assert_eq!(leader.health(), Health::Diverged { slot: Slot(6) });
        let mut n2 = applied();
        n2.on_peer_digest(N1, Slot(9), 0);
        assert!(matches!(n2.health(), Health::Suspect { .. }));
        // The next leader agrees with n2.
        n2.on_quorum_digest(Slot(10), 110);
        assert_eq!(n2.health(), Health::Sound);
    }

    #[test]
    fn later_match_clears_a_mismatch() {
        let mut digests = applied();
        digests.on_peer_digest(N2, Slot(4), 0);
        digests.on_peer_digest(N2, Slot(9), 109);
        assert_eq!(digests.health(), Health::Sound);
    }

    #[test]
    fn single_voter_never_diverges() {
        let mut digests = applied();
        digests.evaluate(&Membership::founding([N1]), N1);
        assert_eq!(digests.health(), Health::Sound);
    }

    #[test]
    fn repeated_slot_keeps_older_digests() {
        let mut digests = applied();
        digests.note(Slot(10), 110);
        assert_eq!(digests.first(), Slot(1));
    }

    #[test]
    fn snapshot_discards_waiting_digests() {
        let mut digests = applied();
        digests.on_peer_digest(N2, Slot(12), 112);
        digests.note(Slot(20), 120);
        digests.on_peer_digest(N2, Slot(21), 0);
        digests.note(Slot(21), 121);
        assert_eq!(digests.health(), Health::Suspect { slot: Slot(21), peer: N2 });
    }

    #[test]
    fn earlier_match_does_not_clear_a_mismatch() {
        for (slot, is_sound) in [(7, false), (8, true)] {
            for source in [Source::Peer(N2), Source::Quorum] {
                let mut digests = applied();
                digests.on_peer_digest(N2, Slot(8), 0);
                digests.on_digest(source, Slot(slot), 100 + slot);
                assert_eq!(digests.health() == Health::Sound, is_sound, "{source:?} matches at slot {slot}");
            }
        }
    }

    #[test]
    fn quorum_digest_is_compared_once() {
        let mut digests = applied();
        for is_news in [true, false] {
            digests.on_quorum_digest(Slot(9), 109);
            assert_eq!(digests.take_news(), is_news);
        }
    }

    #[test]
    fn new_configuration_keeps_only_the_quorum_digest() {
        let mut digests = applied();
        digests.on_peer_digest(N2, Slot(8), 0);
        digests.on_quorum_digest(Slot(11), 0);
        digests.forget_peers();
        assert_eq!(digests.health(), Health::Sound);
        digests.note(Slot(11), 111);
        assert!(digests.is_diverged());
    }
}
