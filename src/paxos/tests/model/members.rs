//! A change of members in a small world, and the entry that makes it.
//!
//! All three nodes are members throughout; those that do not vote are learners. The founding configuration has no
//! learners, so such a world begins in configuration 2.

use super::world::{entry, name};
use std::sync::Arc;
use synod_paxos::{Configuration, Configurations, Entry, EntryKind, Incarnation, Member, MemberRole, NodeId, Slot};

/// The number of the configuration in which a world with a change begins.
pub(crate) const OLD: u64 = 2;

/// The generation of each node, as far as one node knows. A node that has lost its disk has generation 1.
pub(crate) type Generations = [u32; 3];

/// A change of the voters that any leader of the old ones may propose.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    pub(crate) from: &'static [u16],
    pub(crate) to: &'static [u16],
    pub(crate) alpha: u64,
}

impl Change {
    /// The state of the empty log.
    pub(crate) fn initial(self) -> Configurations {
        let mut configurations = Configurations::default();
        configurations.load(Slot::ZERO, configuration(OLD, Slot(1), self.from, [0; 3]));
        configurations
    }

    /// The entry that lets the new voters begin at slot `first`, and names these incarnations.
    pub(crate) fn entry(first: Slot, [a, b, c]: Generations) -> Entry {
        entry(EntryKind::Config, format!("members({first},{a},{b},{c})").into())
    }

    /// The configuration in an entry.
    pub(crate) fn read(self, entry: &Entry) -> Option<Arc<Configuration>> {
        let name = name(entry);
        let numbers = name.strip_prefix("members(")?.strip_suffix(')')?.split(',');
        let [first, a, b, c] = numbers.flat_map(str::parse).collect::<Vec<u32>>().try_into().ok()?;
        Some(configuration(OLD + 1, Slot(first.into()), self.to, [a, b, c]))
    }
}

pub(crate) fn incarnation(generation: u32) -> Incarnation {
    Incarnation { generation, token: 0 }
}

fn configuration(number: u64, first: Slot, voters: &[u16], generations: Generations) -> Arc<Configuration> {
    let member = |(id, generation): (u16, u32)| {
        if voters.contains(&id) {
            Member {
                incarnation: Some(incarnation(generation)),
                ..Member::new(NodeId(id), String::new(), MemberRole::Voter)
            }
        } else {
            Member::new(NodeId(id), String::new(), MemberRole::Learner)
        }
    };
    let members = (1..).zip(generations).map(member).collect();
    Arc::new(Configuration { number, first, members })
}
