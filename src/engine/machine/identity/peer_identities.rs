//! The identities of peers: the last incarnation and start of each that this node met.
//!
//! This is the evidence by which a peer detects that it lost durable state. Invariants:
//! * `remember-after-first-frame`: A new identity replaces the last one only after a frame that follows its HELLO on
//!   the same connection. By then the peer has read what this node remembered. So an old copy of a data directory whose
//!   handshake fails destroys no evidence, and neither does an earlier process on another connection.
//! * `starts-only-count-up`: The starts of one data directory are counted. A start with a lower or equal count changes
//!   nothing.
//! * `named-incarnation-is-known`: A node knows each incarnation that its configuration names, or a higher generation. As
//!   a witness, it then answers no incarnation whose recovery would leave the votes of the named one valid.

use std::collections::BTreeMap;
use synod_paxos::{Incarnation, NodeId, PeerIdentity, Start};
use synod_proto::wire::Record;

/// The peers that this node met, in this process or before.
#[derive(Debug, Default)]
pub(in crate::machine) struct PeerIdentities {
    peers: BTreeMap<NodeId, Known>,
    /// `remember-after-first-frame`: identities from a HELLO without a further frame yet. `true` in the key: the peer
    /// dialled that connection.
    greeted: BTreeMap<(NodeId, bool), PeerIdentity>,
    last_greeted: BTreeMap<NodeId, Incarnation>,
}

/// An identity and the number of its record; 0 once the record is known to be durable.
#[derive(Clone, Copy, Debug)]
struct Known {
    life: PeerIdentity,
    record: u64,
}

impl PeerIdentities {
    /// Recovers a durable record.
    pub(super) fn recover(&mut self, node: NodeId, life: PeerIdentity) {
        self.peers.insert(node, Known { life, record: 0 });
    }

    /// The identity of `node`. Its record may not be durable yet.
    pub(super) fn of(&self, node: NodeId) -> Option<PeerIdentity> {
        self.peers.get(&node).map(|known| known.life)
    }

    /// An accepted HELLO of `node`, on a connection that the peer dialled (`dialled`) or this node did.
    pub(super) fn greet(&mut self, node: NodeId, dialled: bool, life: PeerIdentity) {
        self.last_greeted.insert(node, life.incarnation);
        if self.is_news(node, life) {
            self.greeted.insert((node, dialled), life);
        } else {
            self.greeted.remove(&(node, dialled));
        }
    }

    /// The HELLOs so far were of another cluster than the one that this node joins.
    pub(super) fn forget_greetings(&mut self) {
        self.greeted.clear();
        self.last_greeted.clear();
    }

    /// A frame of `node` after its HELLO on the same connection. Returns the record to write, if the identity in the
    /// HELLO is new. `written` is the number of the last record.
    pub(in crate::machine) fn hear(
        &mut self,
        node: NodeId,
        dialled: bool,
        written: u64,
    ) -> Option<(Record, PeerIdentity)> {
        let life = self.greeted.remove(&(node, dialled))?;
        self.remember(node, life, written).map(|record| (record, life))
    }

    /// A peer with complete durable state sends the identity of `node`.
    pub(super) fn remember(&mut self, node: NodeId, life: PeerIdentity, written: u64) -> Option<Record> {
        if !self.is_news(node, life) {
            return None;
        }
        Some(self.write(node, life, written))
    }

    /// Replaces another directory of `node` by the one that a new roster names.
    pub(super) fn correct(&mut self, node: NodeId, incarnation: Incarnation, written: u64) -> Option<Record> {
        let known = self.of(node)?.incarnation;
        let start = Start::default();
        (known != incarnation && known.generation == incarnation.generation)
            .then(|| self.write(node, PeerIdentity { incarnation, start }, written))
    }

    fn write(&mut self, node: NodeId, life: PeerIdentity, written: u64) -> Record {
        let record = written + 1;
        let before =
            self.peers.insert(node, Known { life, record }).map_or(0, |known| known.life.incarnation.generation);
        assert!(
            life.incarnation.generation >= before,
            "starts-only-count-up: {node} is {} after generation {before}",
            life.incarnation
        );
        Record::Peer { node, incarnation: life.incarnation, start: life.start }
    }

    /// `named-incarnation-is-known`. Returns whether `named` replaces what was known.
    pub(super) fn name(&mut self, node: NodeId, named: Incarnation) -> bool {
        let is_known =
            |known: PeerIdentity| known.incarnation == named || known.incarnation.generation > named.generation;
        if self.of(node).is_some_and(is_known) {
            return false;
        }
        let life = PeerIdentity { incarnation: named, start: Start::default() };
        self.recover(node, life);
        true
    }

    /// The incarnation in the last accepted HELLO of `node`.
    pub(super) fn last_greeted(&self, node: NodeId) -> Option<Incarnation> {
        self.last_greeted.get(&node).copied()
    }

    /// `starts-only-count-up`. If one generation has two tokens, the first one stays.
    fn is_news(&self, node: NodeId, life: PeerIdentity) -> bool {
        self.of(node).is_none_or(|known| {
            let old = known.incarnation;
            let new = life.incarnation;
            new.generation > old.generation || new == old && life.start.counter > known.start.counter
        })
    }

    /// Peers whose identity became durable by record `up_to`. Returns each once.
    pub(in crate::machine) fn newly_durable(&mut self, up_to: u64) -> Vec<(NodeId, Incarnation)> {
        let mut durable = Vec::new();
        for (node, known) in &mut self.peers {
            if known.record != 0 && known.record <= up_to {
                known.record = 0;
                durable.push((*node, known.life.incarnation));
            }
        }
        durable
    }

    /// All identities, in the order of the nodes.
    pub(in crate::machine) fn known_peers(&self) -> Vec<(NodeId, PeerIdentity)> {
        self.peers.iter().map(|(node, known)| (*node, known.life)).collect()
    }

    /// Whether the last HELLO of a peer had an incarnation that `named` supersedes. The peer can learn that only from a
    /// new HELLO.
    pub(in crate::machine) fn has_greeted_before(&self, peer: NodeId, named: Incarnation) -> bool {
        let is_older = |greeted: Incarnation| greeted != named && greeted.generation <= named.generation;
        self.last_greeted(peer).is_some_and(is_older)
    }

    /// Whether this node remembers `node` with this `incarnation`.
    pub(in crate::machine) fn goes_by(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.of(node).is_some_and(|life| life.incarnation == incarnation)
    }

    /// Takes the identities that a peer with complete durable state remembers. Returns those that are new, with their
    /// records. `own` is this node, which is skipped.
    pub(in crate::machine) fn learn_identities(
        &mut self,
        own: NodeId,
        lives: &[(NodeId, PeerIdentity)],
        written: u64,
    ) -> Vec<(Record, PeerIdentity, NodeId)> {
        let mut learned = Vec::new();
        for (node, life) in lives.iter().filter(|(node, _)| *node != own) {
            let record = self.remember(*node, *life, written + learned.len() as u64);
            learned.extend(record.map(|record| (record, *life, *node)));
        }
        learned
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::Start;

    fn life(generation: u32, counter: u64, token: u64) -> PeerIdentity {
        PeerIdentity { incarnation: Incarnation { generation, token: 7 }, start: Start { counter, token } }
    }

    #[test]
    fn a_new_start_is_remembered_once_its_node_has_read_what_was_remembered_before() {
        let mut peers = PeerIdentities::default();
        let n2 = NodeId(2);
        peers.recover(n2, life(1, 5, 55));
        peers.greet(n2, true, life(1, 9, 99));
        assert_eq!(peers.of(n2), Some(life(1, 5, 55)), "its HELLO alone changes nothing");
        peers.greet(n2, true, life(1, 10, 100));
        assert!(peers.hear(n2, false, 3).is_none(), "it came on another connection");
        let (record, _) = peers.hear(n2, true, 3).expect("a frame behind the second HELLO");
        assert!(matches!(record, Record::Peer { start, .. } if start.counter == 10));
        assert_eq!(peers.of(n2), Some(life(1, 10, 100)));
        assert!(peers.hear(n2, true, 4).is_none(), "once");
        assert_eq!(peers.newly_durable(3), []);
        assert_eq!(peers.newly_durable(4), [(n2, life(1, 10, 100).incarnation)]);
    }

    #[test]
    fn what_an_older_start_or_life_says_changes_nothing() {
        let mut peers = PeerIdentities::default();
        let n2 = NodeId(2);
        peers.recover(n2, life(2, 5, 55));
        for older in [life(2, 5, 56), life(2, 4, 1), life(1, 9, 9)] {
            peers.greet(n2, true, older);
            assert!(peers.hear(n2, true, 1).is_none(), "{older:?}");
        }
        assert!(peers.remember(n2, life(3, 1, 1), 1).is_some());
    }
}
