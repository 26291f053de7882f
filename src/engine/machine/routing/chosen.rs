//! What follows from chosen entries and from an installed snapshot: the new state, the members, and the changes for watches.

use crate::kv::State;
use crate::machine::applying::Step;
use crate::machine::io::Directive;
use crate::machine::machine::Machine;
use synod_paxos::time::Time;

impl Machine {
    /// Continues from the state of a snapshot whose file is complete, durable and proven. Returns the replaced state,
    /// to be freed.
    pub fn install(&mut self, now: Time, state: State, directives: &mut Vec<Directive>) -> State {
        let old = match self.snapshot_access().replace_state(now, state, directives) {
            Ok(old) => old,
            Err(unused) => return *unused,
        };

        self.fit_memory();
        self.applier.on_replaced(&old);
        self.follow_cluster_config(now, directives);
        self.follow_configuration(now, directives);

        let earlier = directives.len();
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
        self.apply(now, directives); // entries after the snapshot that were chosen already
        old
    }

    /// Applies what is chosen, and replies to the clients that wait for it. This is not part of [`Machine::step`], so
    /// that messages to other nodes can leave first.
    pub fn apply(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let earlier = directives.len();
        if self.has_to_apply() && self.apply_or_halt(now, directives) {
            self.after_step(now, directives);
        }
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Applies chosen entries, as many as this turn allows. Returns `false` if one cannot be applied: the node stops
    /// there.
    pub(super) fn apply_or_halt(&mut self, now: Time, directives: &mut Vec<Directive>) -> bool {
        if !self.settings.rules.expire_by_log_time {
            self.state.look_at_clock(now);
        }

        loop {
            let Machine { applier, state, consensus, clients, capacity, .. } = self;
            match applier.apply_next(now, capacity.entry_bytes(), state, consensus, clients, directives) {
                Step::Applied => {}
                Step::ChangedMembers(batch) => {
                    batch.answer_all(&self.member_planner(now).outcome(), &self.consensus.agreement(), directives);
                }
                Step::Done => return !applier.is_halted(),
            }
            self.follow_cluster_config(now, directives);
            self.follow_configuration(now, directives);
        }
    }

    pub(super) fn follow_configuration(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if let Some(current) = self.consensus.follow_configuration(now, &self.state, directives) {
            self.reports.keep_only(|node| current.member(node).is_some());
            self.send_progress(now, directives);
        }
    }

    /// Reports what was applied in this turn to the clients that watch it. `has_room`: whether a connection takes further
    /// output.
    pub fn report_changes(
        &mut self,
        now: Time,
        has_room: &mut dyn FnMut(u64) -> bool,
        directives: &mut Vec<Directive>,
    ) {
        let age = self.consensus.replica.age(now);
        self.watches.prepare(&mut self.state);
        self.watches.report(now, &self.state, age, has_room, directives);

        // A leader's age does not cover the chosen slots that it has yet to apply, but a follower may have shown them.
        if let Some(age) = age
            && self.state.applied() >= self.consensus.replica.learner().chosen_upto()
        {
            self.watches.end_those_ahead(now, &self.state, age, directives);
        }
    }

    /// See [`State::free_garbage`].
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.state.free_garbage() | self.clients.free_garbage()
    }
}
