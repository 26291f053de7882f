//! The messages that are on their way.

use super::disk::Snapshot;
use synod_paxos::message::Confirmation;
use synod_paxos::{Announcement, Message, NodeId, Slot};

#[derive(Clone)]
pub(crate) enum Body {
    Paxos(Message),
    /// The answer to a FETCH for entries that the log no longer has.
    Offer(Snapshot),
    Announcement(Announcement),
    /// A follower's request for a read index, for a read that must see the slots up to `needed`.
    Read {
        confirmation: Confirmation,
        needed: Slot,
    },
}

#[derive(Clone)]
pub(crate) struct Packet {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// The generation of the sender, which a handshake would tell the receiver.
    pub(crate) generation: u32,
    pub(crate) body: Body,
}

impl Packet {
    pub(crate) fn name(&self) -> &'static str {
        match &self.body {
            Body::Paxos(message) => message.name(),
            Body::Offer(_) => "OFFER",
            Body::Announcement(_) => "ANNOUNCEMENT",
            Body::Read { .. } => "READ",
        }
    }

    /// The slot of an ACCEPT, or the first slot of an ACCEPTED.
    pub(crate) fn slot(&self) -> Option<Slot> {
        match &self.body {
            Body::Paxos(Message::Accept { slot, .. } | Message::Accepted { first: slot, .. }) => Some(*slot),
            _ => None,
        }
    }

    fn is(&self, from: NodeId, to: NodeId, name: &str) -> bool {
        self.from == from && self.to == to && self.name() == name
    }
}

/// Names a message to a node in a way that mostly survives the removal of earlier steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    from: NodeId,
    name: &'static str,
    /// The number of older messages with this name on the same link.
    older: usize,
}

pub(crate) struct Network {
    /// The oldest is first.
    packets: Vec<Packet>,
    is_ordered: bool,
}

impl Network {
    pub(crate) fn new(is_ordered: bool) -> Network {
        Network { packets: Vec::new(), is_ordered }
    }

    pub(crate) fn packets(&self) -> &[Packet] {
        &self.packets
    }

    pub(crate) fn send(&mut self, packet: Packet) {
        self.packets.push(packet);
    }

    /// The receiver and the address of the packet at `index`.
    pub(crate) fn address(&self, index: usize) -> (NodeId, Address) {
        let packet = &self.packets[index];
        let name = packet.name();
        let older = self.packets[..index].iter().filter(|other| other.is(packet.from, packet.to, name)).count();
        (packet.to, Address { from: packet.from, name, older })
    }

    /// Takes a packet out, or a copy of it. An ordered link loses the packets that this one overtakes.
    pub(crate) fn take(&mut self, to: NodeId, address: Address, is_copy: bool) -> Option<Packet> {
        let Address { from, name, older } = address;
        let index = (0..self.packets.len()).filter(|index| self.packets[*index].is(from, to, name)).nth(older)?;
        if self.is_ordered {
            self.packets.extract_if(..=index, |packet| packet.from == from && packet.to == to).last()
        } else if is_copy {
            Some(self.packets[index].clone())
        } else {
            Some(self.packets.remove(index))
        }
    }

    pub(crate) fn lose_all_to(&mut self, to: NodeId) {
        self.packets.retain(|packet| packet.to != to);
    }

    pub(crate) fn on_restart(&mut self, id: NodeId) {
        if self.is_ordered {
            self.lose_all_to(id);
        }
    }
}
