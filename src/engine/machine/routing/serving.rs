//! The end of a turn's inputs, at which a leader turns the waiting writes into batches, and confirms the waiting reads.

use crate::machine::admission::availability::Availability;
use crate::machine::batcher::BatchTerms;
use crate::machine::io::Directive;
use crate::machine::log_time::Stamps;
use crate::machine::machine::Machine;
use crate::machine::upgrade;
use synod_paxos::Role;
use synod_paxos::time::Time;

impl Machine {
    /// The end of a turn's inputs: writes that arrived together are proposed together, and reads are confirmed
    /// together.
    pub(super) fn on_gathered(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let role = self.consensus.replica.role();
        if let Role::Leader(_) = role {
            self.serve(now, directives);
        } else if !role.keeps_clients() {
            self.read_path().request_index(now, directives);
        }

        self.clients.runner.pauses.announce_wanted(now, &mut self.consensus);
        self.consensus.replica.on_gathered(&mut self.consensus.out);
        self.applier.work.on_gathered();
    }

    /// A leader confirms waiting reads and proposes waiting writes, once it has applied what earlier leaders left.
    pub(super) fn serve(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // The round begins first, so that votes for the batches count as answers to it.
        self.read_path().begin_round(now);
        if let Some(version) = self.upgrade_view().automatic_version() {
            upgrade::propose(now, version, &self.state, &mut self.consensus, &mut self.clients.writes);
        }

        self.batcher.update_wait(now, &self.consensus.replica, &self.clients);

        // One batch for each slot, as long as writes wait and the window has space.
        loop {
            if self.evictor().is_on() {
                self.evict(now);
            }
            let Some(stamps) = self.batcher.next_stamps(&self.state, &self.consensus, &self.clients, &self.leadership)
            else {
                return;
            };

            let terms = self.batch_terms(stamps);
            let Machine { consensus, state, clients, batcher, .. } = self;
            let is_proposed = batcher.propose(now, terms, state, consensus, clients, directives);
            if !is_proposed && !self.evictor().holds_writes() {
                return;
            }
        }
    }

    /// Proposes the evictions that the quota or the disk calls for. They go before the writes, which could otherwise fill the window.
    #[inline(never)]
    fn evict(&mut self, now: Time) {
        let Role::Leader(ballot) = self.consensus.replica.role() else { return };
        let disk_level = self.disk.cache_level(&self.state, &self.consensus.replica);
        self.clients.writes.evictor.refresh(ballot, &self.state, disk_level);

        // A node that shuts down still serves the writes in its queue.
        let is_ending = self.is_ending() && !self.evictor().holds_writes();
        if Availability::of(&self.consensus, &self.state, is_ending).refusal().is_some() {
            return;
        }

        while self.clients.writes.has_window(&self.consensus.agreement())
            && let Some(stamps) = self.batcher.stamps(&self.state, &self.consensus, &self.clients, &self.leadership)
        {
            let terms = self.batch_terms(stamps);
            if !self.batcher.evict(now, terms, &self.state, &mut self.consensus, &mut self.clients) {
                return;
            }
        }
    }

    #[inline]
    fn batch_terms(&mut self, stamps: Stamps) -> BatchTerms {
        self.limit_units();
        let limits = self.limits();
        BatchTerms {
            stamps,
            quota: limits.quota_limit(),
            reply_room: limits.reply_room(),
            data_reserve: self.data_reserve(),
            rebuilt_bytes_max: self.applier.work.batch_bytes(),
            entry_bytes: self.capacity.entry_bytes(),
        }
    }
}
