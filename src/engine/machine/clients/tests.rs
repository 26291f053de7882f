//! Clients alone, without a machine: the tests play the agreement.

use super::proposed_batch::ProposedBatch;
use super::*;
use crate::kv::SessionRef;
use crate::kv::{Applied, EntryContent};
use crate::kv::{Op, State};
use crate::machine::RequestId;
use crate::machine::admission::quota::QuotaCheck;
use crate::machine::admission::reply_room::ReplyRoom;
use crate::machine::admission::{Admission, Disks};
use crate::machine::identity::Identity;
use crate::machine::refusals::not_done;
use bytes::Bytes;
use synod_paxos::Outbox;
use synod_paxos::message::ReadPositionId;
use synod_paxos::{Ballot, LogTime, Membership, Message, Output, Replica};
use synod_proto::wire::{Code, Reply};
use synod_proto::wire::{QuotaLimit, Served, body};

const OWN: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const NOW: Time = Time::from_millis(1_000);
const AT_OWN: Ballot = Ballot { round: 1, node: OWN };

/// Clients of node 1 of three, with what they depend on.
struct Node {
    clients: Clients,
    identity: Identity,
    state: State,
    role: Role,
    leader: Option<NodeId>,
    confirmed_round: u64,
    is_backlogged: bool,
    directives: Vec<Directive>,
    out: Outbox,
    requests: u64,
}

impl Node {
    /// Connected to node 2.
    fn new(role: Role, leader: NodeId) -> Node {
        let settings = |node| Settings::new(node, vec![OWN, PEER, NodeId(3)]);
        let mut identity = Identity::new(&settings(OWN));
        let hello = Identity::new(&settings(PEER)).hello_to(Some(OWN));
        identity.on_hello(PEER, &hello, true, 0);
        identity.links.on_link_up(PEER);
        Node {
            clients: Clients::new(&settings(OWN)),
            identity,
            state: State::under(settings(OWN).rules, 1),
            role,
            leader: Some(leader),
            confirmed_round: 0,
            is_backlogged: false,
            directives: Vec::new(),
            out: Outbox::default(),
            requests: 0,
        }
    }

    fn leading() -> Node {
        let mut node = Node::new(Role::Leader(AT_OWN), OWN);
        node.with(|clients, agreement, directives| clients.on_agreement(NOW, agreement, |_, _| true, directives));
        node
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Clients, &Agreement<'_>, &mut Vec<Directive>) -> T) -> T {
        let agreement = Agreement {
            is_backlogged: self.is_backlogged,
            role: self.role,
            leader: self.leader,
            chosen_upto: self.state.applied(),
            confirmed_round: self.confirmed_round,
            open_slots: 0,
            open_bytes: 0,
            quorum: 2,
            heartbeat: Default::default(),
            identity: &self.identity,
        };
        call(&mut self.clients, &agreement, &mut self.directives)
    }

    fn request(&mut self, requester: Requester, op: RequestOp) {
        self.requests += 1;
        let request =
            Request { deadline_ms: 1_000, writer: SessionRef::default().into(), number: self.requests, low: 1, op };
        self.with(|clients, agreement, directives| {
            clients.on_request(NOW, Caller::anonymous(requester), request, agreement, directives);
        });
    }

    fn end_turn(&mut self) -> Vec<Message> {
        let mut out = std::mem::take(&mut self.out);
        self.with(|clients, agreement, directives| {
            clients.request_read_index(NOW, agreement, || None, &mut out, directives);
        });
        let sent = out.drain().map(|output| match output {
            Output::Send { to: PEER, message } => message,
            other => panic!("{other:?}"),
        });
        sent.collect()
    }

    fn propose(&mut self) -> ProposedBatch {
        let state = &State::new();
        let limit = (QuotaLimit::configured(u64::MAX), OWN);
        let replica = Replica::new(Settings::new(OWN, vec![OWN]).replica_config(Membership::founding([OWN])));
        let next = NextEntry {
            slot: Slot(1),
            stamps: (LogTime(1).into(), None),
            times: &Default::default(),
            state,
            admission: Admission {
                disks: Disks::of(&replica, 0, 0),
                quota: QuotaCheck { state, limit },
                quota_refusals: &Default::default(),
                open_growth: &Default::default(),
                relief: crate::machine::admission::Relief::Off,
                reply_room: ReplyRoom::new(limit.0, limit.0.bytes, u64::MAX),
                spare_memory: UnitMemory::UNLIMITED,
                held: None,
                free_large_reply_bytes: 0,
            },
            rebuilt_bytes_max: usize::MAX,
        };
        let batch = self.with(|clients, agreement, directives| {
            clients.writes.next_batch(NOW, &next, &mut clients.runner, agreement, directives)
        });
        batch.expect("a write waits")
    }

    /// The outcomes since the last call, in the order of the replies.
    fn outcomes(&mut self) -> Vec<Outcome> {
        let replies = self.directives.drain(..).map(|directive| match directive {
            Directive::Reply { reply, .. } | Directive::ForwardReply { reply, .. } => reply.outcome,
            other => panic!("{other:?}"),
        });
        replies.collect()
    }
}

fn client(request: u64) -> Requester {
    Requester::Client(RequestId { connection: 1, request })
}

fn get() -> RequestOp {
    RequestOp::Get { key: Bytes::from_static(b"k") }
}

fn delete() -> RequestOp {
    RequestOp::Write(Op::Del { key: Bytes::from_static(b"k"), want_previous: false })
}

#[test]
fn a_follower_forwards_a_write_and_reads_at_the_index_that_the_leader_sends() {
    let mut node = Node::new(Role::Follower, PEER);
    node.request(client(1), delete());
    let directives = std::mem::take(&mut node.directives);
    assert!(matches!(directives[..], [Directive::Forward { to: PEER, .. }]), "{directives:?}");
    node.request(client(2), get());
    let sent = node.end_turn();
    let [Message::ReadPosition { ask, .. }] = sent[..] else { panic!("{sent:?}") };
    let other_process = ReadPositionId { start: 1, ..ask };
    node.clients.reads.on_read_index(other_process, Slot::ZERO, None);
    let answer = |node: &mut Node| {
        let state = State::under(synod_paxos::rules::Rules::KEPT, 1);
        let mut out = Outbox::default();
        node.with(|clients, agreement, directives| {
            clients.reads.answer(agreement, &state, &mut clients.runner, || (None, LogTime(0)), &mut out, directives);
        });
        node.outcomes()
    };
    assert_eq!(answer(&mut node), [], "the answer to another process serves no read");
    node.clients.reads.on_read_index(ask, Slot::ZERO, None);
    let outcomes = answer(&mut node);
    assert!(matches!(outcomes[..], [Outcome::Done(Served::Done(_))]), "{outcomes:?}");
}

#[test]
fn a_backlogged_follower_forwards_reads() {
    let mut node = Node::new(Role::Follower, PEER);
    node.is_backlogged = true;
    node.request(client(1), get());
    assert!(matches!(node.directives[..], [Directive::Forward { to: PEER, .. }]), "{:?}", node.directives);
}

#[test]
fn reads_that_have_waited_are_forwarded_within_the_bound_of_relays() {
    let mut node = Node::new(Role::Follower, PEER);
    node.clients.queue_limits.requests = 3;
    for (request, op) in (1..).zip([get(), get(), delete(), delete()]) {
        node.request(client(request), op);
    }
    node.is_backlogged = true;
    node.end_turn();
    let waiting = node.clients.waiting();
    assert_eq!((waiting.reads, waiting.relays), (0, 3));
    assert!(matches!(
        node.directives.last(),
        Some(Directive::Reply { reply: Reply { outcome: Outcome::NotDone { code: Code::Busy, .. }, .. }, .. })
    ));
}

#[test]
fn a_backlogged_follower_keeps_a_program_that_waits_for_its_own_state() {
    let mut node = Node::new(Role::Follower, PEER);
    node.is_backlogged = true;
    node.request(client(1), RequestOp::ReadProgram(Bytes::new()));
    assert_eq!((node.directives.len(), node.clients.waiting().reads), (0, 1));
}

#[test]
fn a_forwarded_request_is_never_forwarded_again() {
    let mut node = Node::new(Role::Follower, PEER);
    let requester = Requester::Peer { node: NodeId(3), relay: 5 };
    node.request(requester, delete());
    assert_eq!(node.outcomes(), [not_done(Code::NotLeader)]);
}

#[test]
fn a_leader_that_steps_down_refuses_what_waited_and_leaves_what_it_proposed_unknown() {
    let mut node = Node::leading();
    node.request(client(1), delete());
    let batch = node.propose();
    node.clients.writes.on_proposed(Slot(1), batch);
    node.request(client(2), delete());
    node.request(client(3), get());
    node.role = Role::Follower;
    node.leader = None;
    node.with(|clients, agreement, directives| clients.on_agreement(NOW, agreement, |_, _| true, directives));
    let code = Code::LeaderLost;
    let unknown = Outcome::Unknown { code };
    let refused = not_done(Code::NotLeader);
    assert_eq!(node.outcomes(), [unknown, refused.clone(), refused]);
    assert!(node.clients.is_idle());
}

#[test]
fn at_a_higher_ballot_of_the_same_leader_only_lost_batches_are_unknown() {
    let mut node = Node::leading();
    for slot in [Slot(1), Slot(2)] {
        node.request(client(slot.0), delete());
        let batch = node.propose();
        node.clients.writes.on_proposed(slot, batch);
    }
    node.role = Role::Leader(Ballot { round: 2, node: OWN });
    node.with(|clients, agreement, directives| {
        clients.on_agreement(NOW, agreement, |slot, _| slot == Slot(1), directives);
    });
    let code = Code::LeaderLost;
    assert_eq!(node.outcomes(), [Outcome::Unknown { code }]);
    assert!(node.clients.writes.take_proposed(Slot(1)).is_some());
}

#[test]
fn a_batch_is_unknown_if_another_entry_was_chosen_in_its_slot() {
    for (is_own, expected) in [(true, None), (false, Some(Code::LeaderLost))] {
        let mut node = Node::leading();
        node.request(client(1), delete());
        let batch = node.propose();
        let chosen = if is_own { batch.entry.clone() } else { body::noop(LogTime(1)) };
        let entry = batch.entry.clone();
        let Ok(EntryContent::Commands { commands, .. }) = body::content(&entry) else {
            panic!("a batch has commands");
        };
        let applied = vec![Applied::Refused(crate::kv::Refusal::SessionExpired)];
        let state = State::under(synod_paxos::rules::Rules::KEPT, 1);
        node.with(|clients, agreement, directives| {
            let results = Results { chosen: &chosen, commands: &commands, applied };
            clients.writes.answer(batch, results, &state, agreement, directives);
        });
        let unknown = node.outcomes().into_iter().find_map(|outcome| match outcome {
            Outcome::Unknown { code } => Some(code),
            _ => None,
        });
        assert_eq!(unknown, expected);
    }
}

#[test]
fn large_requests_leave_a_quarter_of_the_queue_to_small_ones() {
    let mut node = Node::leading();
    node.clients.queue_limits.bytes = 4 << 20;
    let put = |bytes| {
        let key = Bytes::from_static(b"k");
        let value = vec![0; bytes].into();
        RequestOp::Write(Op::Put { key, value, if_absent: false, want_previous: false })
    };
    assert!(
        node.clients.check_queues(request_bytes(&Request::without_session(put(16 << 20)))).is_ok(),
        "the largest fits"
    );
    for number in 0..4 {
        node.request(client(number), put(1_000_000));
    }
    assert!(matches!(node.outcomes()[..], [Outcome::NotDone { code: Code::Busy, .. }]));
    for number in 4..100 {
        node.request(client(number), put(10_000));
    }
    assert_eq!((node.outcomes(), node.clients.waiting().writes), (vec![], 99));
}
