//! What the tests of a single component hand to it: the agreement of a node that is the only voter, its state and its clients.

use super::applying::{Applier, Step};
use super::clients::{Caller, Clients, Requester};
use super::consensus::Consensus;
use super::io::{Directive, RequestId, Settings};
use crate::kv::testing::del;
use crate::kv::{State, Writer};
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Entry, LogTime, NodeId, Slot};
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::{Outcome, Request};

pub(super) const OWN: NodeId = NodeId(1);
pub(super) const CLIENT: Requester = Requester::Client(RequestId { connection: 1, request: 1 });

pub(super) struct Parts {
    pub(super) settings: Settings,
    pub(super) consensus: Consensus,
    pub(super) state: State,
    pub(super) clients: Clients,
    pub(super) applier: Applier,
    pub(super) directives: Vec<Directive>,
    pub(super) now: Time,
}

impl Parts {
    /// Node 1 of a cluster of `nodes`, before its start.
    pub(super) fn of(nodes: u16) -> Parts {
        let settings = Settings::new(OWN, (1..=nodes).map(NodeId).collect());
        Parts {
            consensus: Consensus::new(&settings),
            state: settings.empty_state(),
            clients: Clients::new(&settings),
            applier: Applier::new(settings.version),
            directives: Vec::new(),
            now: Time::from_millis(1),
            settings,
        }
    }

    pub(super) fn start(&mut self) {
        self.consensus.end_recovery(self.now, &self.state, &mut self.directives);
        self.consensus.start(self.now, &self.state, &mut self.directives);
    }

    /// The only voter, once it leads and has passed its barrier, with the newest version in force.
    pub(super) fn leading() -> Parts {
        let mut parts = Parts::of(1);
        parts.state.raise_version(parts.settings.version);
        parts.lead();
        parts
    }

    /// Starts the only voter, and takes it through its election and its barrier.
    pub(super) fn lead(&mut self) {
        self.start();
        for ms in (10..5_000).step_by(10) {
            self.now = Time::from_millis(ms);
            self.consensus.on_clock(self.now, Boottime(self.now.0), 1_800_000_000_000 + ms, &self.state);
            let Consensus { replica, time, out, .. } = &mut self.consensus;
            if replica.deadline().is_some_and(|due| due <= self.now) {
                replica.on_deadline(self.now, out);
            }
            time.pass_barrier(self.now, replica, &self.state, out);
            self.sync();
            self.apply();
            if self.consensus.time.is_serving(&self.state) {
                self.clients.on_agreement(self.now, &self.consensus.agreement(), |_, _| true, &mut self.directives);
                return self.directives.clear();
            }
        }
        panic!("the only voter does not serve");
    }

    /// All records become durable, so all that the only voter has proposed is chosen.
    pub(super) fn sync(&mut self) {
        let Parts { consensus, state, directives, now, .. } = self;
        consensus.replica.on_gathered(&mut consensus.out);
        consensus.drain(state, directives);
        consensus.on_synced(*now, consensus.last_record(), directives);
        consensus.after_input(*now, state, directives);
        consensus.drain(state, directives);
    }

    pub(super) fn choose(&mut self, entry: Entry) -> Slot {
        let slot = self.consensus.replica.propose(self.now, entry, &mut self.consensus.out).expect("it leads");
        self.sync();
        slot
    }

    /// Returns the number of entries that it has applied.
    pub(super) fn apply(&mut self) -> usize {
        let Parts { applier, consensus, state, clients, directives, now, .. } = self;
        let steps =
            std::iter::repeat_with(|| applier.apply_next(*now, BODY_BYTES_MAX, state, consensus, clients, directives));
        steps.take_while(|step| !matches!(step, Step::Done)).count()
    }

    /// Queues a request of [`CLIENT`].
    pub(super) fn queue(&mut self, request: Request) {
        let agreement = self.consensus.agreement();
        self.clients.on_request(self.now, Caller::anonymous(CLIENT), request, &agreement, &mut self.directives);
    }

    /// Takes the directives, and returns the outcomes of the replies among them.
    pub(super) fn outcomes(&mut self) -> Vec<Outcome> {
        let outcomes = self.directives.drain(..).filter_map(|directive| match directive {
            Directive::Reply { reply, .. } => Some(reply.outcome),
            _ => None,
        });
        outcomes.collect()
    }
}

/// The first write of a client. It changes no key.
pub(super) fn small_write(client: u8) -> Request {
    let writer = Writer::Client { id: client.into(), valid_until: LogTime(60_000) };
    Request { deadline_ms: 1_000, ..Request::write(writer, 1, del("absent")) }
}
