//! The handshake between two machines, by the node's own connection protocol.

use synod_engine::connections::{Action, Connections, Refusal};
use synod_engine::machine::{Input, Machine};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello};

/// The effects of a handshake on one side.
#[derive(Default)]
pub struct Side {
    /// What its machine is told.
    pub inputs: Vec<Input>,
    /// Why this side refuses the other one.
    pub refusal: Option<(ErrorCode, String)>,
    /// The HELLO of this side, and whether an ERROR follows it.
    reply: Option<(Hello, bool)>,
}

/// Connects two nodes. Returns the side that dialled, and the side that accepted.
pub fn connect((from, dialler): (NodeId, &Machine), (to, acceptor): (NodeId, &Machine)) -> (Side, Side) {
    const ID: u64 = 1;
    let now = Time::ZERO;
    let [mut near, mut far] = [to, from].map(|peer| Connections::new([peer], usize::MAX, now, 0));

    let mut dialled = near.dialled(now, ID, to);
    let Some(Frame::Hello(hello)) = near.connected(now, &mut dialled, dialler.identity()) else {
        panic!("the first frame is HELLO");
    };

    let mut accepted = far.accepted(now, ID);
    let mut actions = Vec::new();
    let is_refused = false;
    let hello = (hello, is_refused);
    far.on_hello(now, (ID, &mut accepted), hello, acceptor.identity(), &mut actions);
    let mut at_acceptor = Side::of(actions);

    let reply = at_acceptor.reply.take().expect("a HELLO is answered");
    let mut actions = Vec::new();
    near.on_hello(now, (ID, &mut dialled), reply, dialler.identity(), &mut actions);
    (Side::of(actions), at_acceptor)
}

impl Side {
    fn of(actions: Vec<Action>) -> Side {
        let mut side = Side::default();
        for action in actions {
            match action {
                Action::Deliver(input) => side.inputs.push(input),
                Action::Write(_, Frame::Hello(hello)) => side.reply = Some((hello, false)),
                Action::Refuse(_, refusal) => {
                    let Refusal { hello, code, detail, .. } = refusal;
                    side.refusal = Some((code, detail));
                    side.reply = hello.map(|hello| (hello, true));
                }
                other => panic!("{other:?} is not part of a handshake"),
            }
        }
        side
    }
}
