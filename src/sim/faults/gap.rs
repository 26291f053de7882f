//! A fault for `effects-need-their-base`: the effects of a program survive their leader, and an entry before them does not.
//!
//! Random loss almost never does that. It needs all copies of one ACCEPT to be lost, a later one to arrive, and the leader
//! to fail before it repeats the first.

use crate::node::sockets::decode;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Message, Slot};
use synod_proto::kv::Op;
use synod_proto::wire::{Frame, body};

/// How long the gap stays open for a second program. This includes the next beat of the Redis clients.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long the leader is then silent. The others elect a new one meanwhile.
const SILENCE: Duration = Duration::from_millis(1500);

/// The progress of the fault.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Gap {
    #[default]
    Off,
    /// It begins with the next ACCEPT that has effects.
    Armed,
    /// Every ACCEPT of this slot is lost.
    Open { leader: usize, slot: Slot, until: Time },
    /// The leader sent later effects at `since`. Its messages after that moment are lost too.
    Silent { leader: usize, slot: Slot, since: Time },
}

impl Gap {
    pub(crate) fn arm(&mut self) {
        if let Gap::Off = self {
            *self = Gap::Armed;
        }
    }

    /// Decides whether a frame that node `from` sends to a peer is lost, and advances the fault. First, every ACCEPT of
    /// one slot with effects is lost. Once effects for a later slot have passed, the leader's later messages are lost
    /// too.
    pub(crate) fn loses(&mut self, from: usize, bytes: &Bytes, now: Time) -> bool {
        match *self {
            Gap::Off => return false,
            Gap::Open { until, .. } if until < now => *self = Gap::Off,
            Gap::Silent { since, .. } if since + SILENCE < now => *self = Gap::Off,
            Gap::Open { leader, .. } | Gap::Silent { leader, .. } if leader != from => return false,
            _ => {}
        }

        let Some((_, Frame::Paxos(message))) = decode(bytes.clone()).pop() else {
            return false;
        };
        match (*self, slot_with_effects(&message)) {
            (Gap::Armed, Some(slot)) => {
                let leader = from;
                let until = now + PATIENCE;
                *self = Gap::Open { leader, slot, until };
                true
            }
            (Gap::Open { leader, slot, .. }, Some(other)) => {
                if other > slot {
                    let since = now;
                    *self = Gap::Silent { leader, slot, since };
                }
                other == slot
            }
            (Gap::Silent { slot, since, .. }, other) => since < now || other == Some(slot),
            _ => false,
        }
    }
}

fn slot_with_effects(message: &Message) -> Option<Slot> {
    let Message::Accept { slot, entry, .. } = message else {
        return None;
    };
    let content = body::content::<&[u8]>(entry).ok()?;
    let mut ops = content.commands().iter().map(|command| &command.op);
    ops.any(|op| matches!(op, Op::Effects(effects) if !effects.encoded.is_empty())).then_some(*slot)
}
