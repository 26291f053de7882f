//! The caller of Paxos: it feeds the [`Replica`], carries out its outputs, and answers clients.
//!
//! | a write | a read | function |
//! |---|---|---|
//! | is proposed, and gets a ticket | begins a round of heartbeats, and gets a ticket | `begin` |
//! | is sent to the peers, and synced here | is confirmed by their answers | `finish_turn` |
//! | is applied once a majority has synced it | | `apply_chosen` |
//! | is answered when its ticket is ready | is answered when its ticket is ready | `apply_chosen`, `answer_reads` |
//!
//! The numbered rules are the "Rules for the caller" in the documentation of `synod-paxos`. Nothing here depends on what
//! the commands mean.

use crate::cluster::Cluster;
use crate::network::{Client, Input, Network};
use crate::request::{Outcome, Request};
use crate::retries::{self, Retries};
use crate::store::{Query, Store};
use crate::wal::{Record, Wal};
use std::collections::VecDeque;
use std::io;
use synod_paxos::election::Timing;
use synod_paxos::time::Time;
use synod_paxos::{FixedConfig, Outbox, Output, Replica, Slot, Ticket, Verdict};
use synod_proto::wire::embedding;

/// The most reads that may wait. The replica limits the writes itself.
const READS_MAX: usize = 1024;

pub struct Node {
    replica: Replica,
    outbox: Outbox,
    wal: Wal,
    /// The replicated state is `store` and `retries`, as of the slot `applied`.
    store: Store,
    retries: Retries,
    applied: Slot,
    /// The requests that wait, oldest first. Their tickets become ready in this order.
    writes: VecDeque<(Ticket, Client)>,
    reads: VecDeque<(Ticket, Client, Query)>,
}

impl Node {
    /// Restores the promises and votes in the log. The first turn then rebuilds the store, by applying the log again.
    pub fn recover(cluster: &Cluster, wal: Wal, now: Time) -> io::Result<Node> {
        let config = FixedConfig {
            node: cluster.own,
            members: cluster.incarnations.clone(),
            timing: Timing::default(),
            seed: crate::random(),
            noop: embedding::noop,
        };
        Ok(Node {
            replica: Replica::with_fixed_members(config, wal.paxos_records()?, now),
            outbox: Outbox::default(),
            wal,
            store: Store::default(),
            retries: Retries::default(),
            applied: Slot::ZERO,
            writes: VecDeque::new(),
            reads: VecDeque::new(),
        })
    }

    pub fn deadline(&self) -> Option<Time> {
        self.replica.deadline()
    }

    pub fn on_input(&mut self, now: Time, input: Input, network: &mut Network) {
        match input {
            Input::LinkUp(peer) => self.replica.on_link_up(now, peer, &mut self.outbox),
            Input::Message(from, message) => self.replica.on_message(now, from, message, &mut self.outbox),
            Input::Request(client, request) => {
                if let Err(refusal) = self.begin(now, client, request) {
                    network.reply(client, refusal);
                }
            }
        }
    }

    /// Gets a ticket for a request. Only a node that believes it leads gets one.
    fn begin(&mut self, now: Time, client: Client, request: Request) -> Result<(), Outcome> {
        match request {
            Request::Write(id, command) => {
                let bytes = retries::encode(id, &command);
                retries::decode(&bytes).expect("an entry that cannot be read would stop all nodes for good (rule 7)");
                let entry = embedding::entry(&bytes).ok_or(Outcome::TooLarge)?;
                let ticket = self.replica.begin_write(now, entry, &mut self.outbox)?;
                self.writes.push_back((ticket, client));
            }
            Request::Read(_) if self.reads.len() >= READS_MAX => return Err(Outcome::Busy),
            Request::Read(query) => {
                let ticket = self.replica.begin_read(now, &mut self.outbox)?;
                self.reads.push_back((ticket, client, query));
            }
        }
        Ok(())
    }

    /// Runs the timers, and then alternates between the replica and the disk until the replica asks for nothing more.
    /// One sync covers all inputs of the turn.
    pub fn finish_turn(&mut self, now: Time, network: &mut Network) -> io::Result<()> {
        if self.replica.deadline().is_some_and(|deadline| deadline <= now) {
            self.replica.on_deadline(now, &mut self.outbox);
        }

        loop {
            // The replica holds back promises and votes until their records are synced. This releases them (rule 9).
            self.replica.release(now, &mut self.outbox);
            network.leader = self.replica.leader().map(|ballot| ballot.node);
            self.give_up_lost_writes(network);
            self.apply_chosen(network)?;
            self.answer_reads(network);

            // ACCEPT leaves before the leader's own sync, so that all disks work at the same time.
            let is_idle = self.outbox.is_empty();
            self.carry_out(network)?;
            network.flush();
            if is_idle {
                return Ok(());
            }

            self.wal.sync()?;
            self.outbox.note_synced(self.outbox.written()); // only now (rule 1)
        }
    }

    /// Once this node has lost its ballot, another leader may fill its slots with other entries (rule 5).
    fn give_up_lost_writes(&mut self, network: &mut Network) {
        while let Some(&(ticket, client)) = self.writes.front()
            && self.replica.judge(ticket) == Verdict::Lost
        {
            network.reply(client, Outcome::Unknown);
            self.writes.pop_front();
        }
    }

    /// Every node applies every entry, in the same order. Only the node that has proposed it has a client to answer.
    fn apply_chosen(&mut self, network: &mut Network) -> io::Result<()> {
        while let Some((slot, entry)) = self.replica.next_to_apply() {
            self.applied = slot;
            let Some(bytes) = embedding::command(&entry) else {
                continue; // a new leader has filled a gap with a no-op
            };

            // Skipping an entry would let this node differ from those that can apply it, so it stops (rule 7).
            let (id, command) = retries::decode(bytes)
                .map_err(|error| io::Error::other(format!("cannot apply slot {slot}: {error}")))?;
            let outcome = self.retries.run_once(id, || Outcome::Done(slot, self.store.apply(command)));

            // A write's ticket becomes ready when its own entry is applied, so this outcome belongs to it.
            if let Some(&(ticket, client)) = self.writes.front()
                && self.replica.judge(ticket) == Verdict::Ready
            {
                network.reply(client, outcome);
                self.writes.pop_front();
            }
        }
        Ok(())
    }

    /// The store alone may be stale, even at a node that believes it leads. So a read waits for its ticket (rule 6).
    fn answer_reads(&mut self, network: &mut Network) {
        while let Some((ticket, client, query)) = self.reads.front() {
            match self.replica.judge(*ticket) {
                Verdict::Wait => return,
                Verdict::Ready => network.reply(*client, Outcome::Done(self.applied, self.store.read(query))),
                Verdict::Lost => network.reply(*client, Outcome::NotLeader),
            }
            self.reads.pop_front();
        }
    }

    fn carry_out(&mut self, network: &mut Network) -> io::Result<()> {
        let outputs: Vec<Output> = self.outbox.drain().collect();
        for output in outputs {
            match output {
                Output::Write(record) => self.wal.append(&Record::Paxos(record)),
                Output::Send { to, message } => network.send(to, message),
                Output::Note(note) => log::info!("{note}"),
                Output::Refuse { peer, .. } => network.disconnect(peer),
                Output::Reread { .. } => {
                    self.wal.sync()?;
                    self.replica.on_reread(self.wal.paxos_records()?, false, &mut self.outbox); // no more follow
                }
                Output::ReadChosen { .. } => unreachable!("a replica with fixed members keeps all entries in memory"),
            }
        }
        Ok(())
    }

    /// An injected fault: the acceptor fails and loses its memory, or else restarts from the log. True if it restarts.
    pub fn toggle_acceptor(&mut self) -> bool {
        let restarts = self.replica.acceptor().is_none();
        if restarts {
            self.replica.restart_acceptor(&mut self.outbox);
        } else {
            self.replica.fail_acceptor(&mut self.outbox);
        }
        restarts
    }
}
