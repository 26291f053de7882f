//! The machine's start: a snapshot, the records of the log, and the first directives.

use crate::kv::State;
use crate::log_marks::LogMarks;
use crate::machine::admission::memory::Memory;
use crate::machine::identity::Origin;
use crate::machine::io::Directive;
use crate::machine::machine::Machine;
use synod_paxos::Incarnation;
use synod_paxos::time::Time;
use synod_proto::wire::Record;

impl Machine {
    /// Starts from the state of a snapshot, before any record is recovered.
    pub fn restore(&mut self, mut state: State) {
        state.set_cache(self.state.cache().prefixes.clone());
        self.consensus.restore(&state);
        self.state = state;
        self.fit_memory();
    }

    /// Recovers one record from the disk. Call it for all of them, in log order, before [`Machine::start`].
    ///
    /// # Errors
    /// An entry that is chosen and cannot be applied: which, and why. The node must not start.
    pub fn recover(&mut self, record: Record) -> Result<(), String> {
        self.consensus.recover(record);
        self.applier.replay(&mut self.state, &mut self.consensus, &mut self.clients.writes)
    }

    /// Takes a measurement of the memory between two recovered records.
    pub(crate) fn fit_recovery(&mut self, memory: Memory) {
        let cache_bytes = self.capacity.fit_start(memory, self.settings.cache_bytes, &mut self.state);
        self.consensus.replica.set_cache_bytes(cache_bytes);
    }

    /// Sets the origin of the snapshot that the log continues. Called once, after the log is recovered.
    ///
    /// # Errors
    /// The state is no part of the cluster whose roster is in the log. The node must not start.
    pub fn begin_from(&mut self, origin: Origin) -> Result<(), String> {
        let is_checked = self.settings.rules.match_data_to_cluster;
        self.consensus.identity.begin_from(origin, is_checked)
    }

    /// Gives a directory without a roster another incarnation, before [`Machine::start`].
    pub(crate) fn renew_incarnation(&mut self, incarnation: Incarnation) {
        self.consensus.renew_incarnation(incarnation);
    }

    /// Takes the marks from the disk, and the `end` of the recovered log, before [`Machine::start`].
    pub(crate) fn recover_log_marks(&mut self, marks: LogMarks, end: u64) {
        self.consensus.identity.recover_log_marks(marks, end);
    }

    /// Begins to take part; call once, after the last record.
    pub fn start(&mut self, now: Time, directives: &mut Vec<Directive>) {
        self.standing.started = now;
        self.follow_cluster_config(now, directives);
        self.consensus.end_recovery(now, &self.state, directives);
        self.follow_configuration(now, directives);
        self.consensus.start(now, &self.state, directives);
        self.after_step(now, directives);
    }
}
