//! A run to its end: the faults, the liveness phase, and the checks that follow once every request is served.

pub(super) mod dead_minority;
pub(super) mod liveness;

use super::clients::lanes::PATIENCE;
use super::clients::library::Library;
use super::clients::lockers::Lockers;
use super::clients::watchers;
use super::faults::Fault;
use super::node::SimNode;
use super::prng::Stream;
use super::report::transcript::LineKind;
use super::report::{Report, Violation};
use super::world::World;
use super::{operator, service, thresholds};
use std::ops::Range;
use std::time::Duration;
use synod_paxos::replica::BACKLOG_BYTES;
use synod_paxos::time::Time;
use synod_paxos::{Role, Slot};
use synod_proto::kv::command::IDLE_EXPIRY_MS;

/// Nobody writes for this time at the end of a run.
const QUIET: Duration = Duration::from_secs(2);
/// Range of the TTL of a key that a Redis client sets just before, milliseconds.
const SHORT_TTL_MS: Range<u64> = 50..800;
/// A TTL that outlasts all sessions and client records, so that the key is the only thing left to expire. Only clusters of
/// one node use it: without heartbeats, the wait takes few events.
const LONG_TTL: Duration = Duration::from_millis(IDLE_EXPIRY_MS + 60_000);
/// Longest time after its TTL until all nodes have removed that key.
const REMOVAL_TIME: Duration = Duration::from_secs(1);
/// Longest time that a key may outlive its own, in milliseconds of log time. A new leader has lost less than an election
/// timeout.
const OUTLIVES_MS: u64 = 500;

impl World {
    /// Runs to the end.
    pub fn run(mut self) -> Result<Report, Violation> {
        let transcript = self.cluster.shared.transcript.clone();
        let ran = self.run_to_the_end();
        if let Err(violation) = &ran {
            let text = violation.to_string();
            transcript.push(self.cluster.now, || LineKind::Violation { text });
        }
        ran
    }

    fn run_to_the_end(&mut self) -> Result<Report, Violation> {
        match self.run_until_all_are_served() {
            // Only `synod salvage` helps then. What clients were told must still be right.
            Err(violation) if violation.rule == "liveness" && operator::has_lost_majority(&self.cluster) => {
                self.cluster.shared.counts.borrow_mut().mark("loses its majority");
                self.finish(false)
            }
            Err(violation) => Err(violation),
            Ok(()) => self.finish(true),
        }
    }

    fn run_until_all_are_served(&mut self) -> Result<(), Violation> {
        while !liveness::is_over(&self.cluster, &self.clients)? {
            self.step()?;
        }

        thresholds::count_small_blocks(&self.cluster);
        self.finish_watches()?;
        self.clients.lockers = Lockers::default(); // nobody writes any more
        let checked = self.check_idle_cluster();
        self.cluster.shared.checks.borrow().unless_ignored(checked)?;

        if !self.cluster.options.has_service_phase() {
            return self.check_directories();
        }
        service::check(self)?;
        self.check_directories()?;
        dead_minority::check(self)
    }

    /// Checks what must hold once nobody writes any more: keys expire, and the caches of Redis clients are right.
    fn check_idle_cluster(&mut self) -> Result<(), Violation> {
        self.check_quiet_expiry()?;
        self.clients.redis.check_caches(&self.cluster)
    }

    fn check_directories(&self) -> Result<(), Violation> {
        let checks = self.cluster.shared.checks.borrow();
        self.cluster.nodes.iter().try_for_each(|node| checks.check_directory(node))
    }

    /// Checks the histories of the clients, and builds the report of the run.
    fn finish(&mut self, is_served: bool) -> Result<Report, Violation> {
        std::mem::replace(&mut self.clients.library, Library::new()).check_history(&self.cluster)?;
        if is_served {
            self.clients.redis.finish(&self.cluster)?;
        }

        let mut counts = self.cluster.shared.counts.borrow().clone();
        let short_writes = self.cluster.nodes.iter().map(SimNode::short_writes).sum();
        counts.faults(Fault::ShortWrite, short_writes);
        self.cluster.shared.checks.borrow().count(&mut counts);
        counts.slots = self.cluster.shared.checks.borrow().chosen_upto().0;

        for word in [counts.slots, counts.done, counts.not_done, counts.unknown] {
            self.digest.word(word);
        }
        Ok(Report {
            seed: self.cluster.options.seed,
            nodes: self.cluster.nodes.len(),
            digest: self.digest.value(),
            simulated: self.cluster.now.since(Time::ZERO),
            counts,
        })
    }

    /// Lets time pass without any write, and checks that keys expire all the same.
    fn check_quiet_expiry(&mut self) -> Result<(), Violation> {
        let until = self.cluster.now + QUIET;
        let first_quiet = self.cluster.shared.checks.borrow().chosen_upto().next();
        self.check_last_key_expires(first_quiet)?;
        self.run_to(until.max(self.cluster.now))?;
        if self.may_switch_slowly_after(first_quiet) {
            return Ok(());
        }

        let majority = self.cluster.majority();
        let machines = majority.iter().filter_map(|node| {
            let node = &self.cluster.nodes[*node];
            Some((node, node.machine()?))
        });
        let leader = machines.clone().find_map(|(node, machine)| {
            let leads = matches!(machine.replica().role(), Role::Leader(_));
            leads.then(|| machine.log_time(node.clock.at(self.cluster.now)))
        });
        let Some(log_time) = leader else { return Ok(()) };

        for (node, machine) in machines {
            let due = machine.state().next_expiry();
            if let Some(due) = due.filter(|due| due.0 + OUTLIVES_MS < log_time.0) {
                let text = format!(
                    "{} still has a key that was to expire at {} ms, and it is {} ms",
                    node.id, due.0, log_time.0
                );
                return Err(Violation { rule: "expire-without-writes", text });
            }
        }
        Ok(())
    }

    /// Whether a configuration begins after `slot` in a run with a lowered backlog. Acceptors may then take only a few of the
    /// no-ops before it in each retry, and nothing expires meanwhile. A real backlog holds all of them.
    fn may_switch_slowly_after(&self, slot: Slot) -> bool {
        let is_lowered = self.cluster.nodes.iter().any(|node| node.settings.backlog_bytes < BACKLOG_BYTES);
        is_lowered && self.cluster.shared.checks.borrow().newest_configuration().first > slot
    }

    /// Sets one more key with a TTL, which must disappear in time without any request. Unlike the check of all keys, this
    /// relies neither on the leader's log time nor on the nodes' index of expiring keys.
    fn check_last_key_expires(&mut self, first_quiet: Slot) -> Result<(), Violation> {
        let mut rng = self.cluster.prng.stream(Stream::LivenessPhase, 0, 1);
        let ttl = match self.cluster.nodes.len() {
            1 => LONG_TTL,
            _ => Duration::from_millis(rng.u64(SHORT_TTL_MS)),
        };
        let Some(key) = self.set_expiring_key(ttl)? else {
            return Ok(());
        };

        let elections = self.cluster.shared.counts.borrow().marked("leads");
        let waited = ttl + ttl / 8 + REMOVAL_TIME; // a clock may be slow by an eighth
        self.run_to(self.cluster.now + waited)?;
        if self.cluster.shared.counts.borrow().marked("leads") > elections {
            return Ok(()); // an election may lose some log time
        }
        if self.may_switch_slowly_after(first_quiet) {
            return Ok(());
        }

        let has_key = |node: &&SimNode| {
            let state = node.machine().map(|machine| machine.state());
            state.is_some_and(|state| state.value_bytes(key.as_bytes()) > 0)
        };
        if let Some(node) = self.cluster.majority().iter().map(|node| &self.cluster.nodes[*node]).find(has_key) {
            return Err(Violation {
                rule: "expire-without-writes",
                text: format!("{} still has {key} after {waited:?}, and its TTL was {ttl:?}", node.id),
            });
        }

        self.cluster.shared.counts.borrow_mut().mark(match ttl {
            LONG_TTL => "keys expired after a lull",
            _ => "keys expired while idle",
        });
        Ok(())
    }

    /// Has a Redis client set a new key with a TTL. Returns the key as soon as the reply has arrived; `None`: there is no
    /// Redis client.
    fn set_expiring_key(&mut self, ttl: Duration) -> Result<Option<String>, Violation> {
        let begun = self.cluster.now;
        let patience = 2 * PATIENCE;
        let has_client = self.clients.redis.set_expiring_key(&mut self.cluster, ttl);
        while has_client && self.clients.redis.expiring_key.is_none() {
            if self.cluster.now.since(begun) > patience {
                let text = format!("a Redis client cannot set a key with a TTL within {patience:?}");
                return Err(Violation { rule: "liveness", text });
            }
            self.step()?;
        }
        Ok(self.clients.redis.expiring_key.clone())
    }

    /// Runs until every watch has received its changes.
    fn finish_watches(&mut self) -> Result<(), Violation> {
        let cluster = &self.cluster;
        let revision = cluster.shared.checks.borrow().revision();
        let patience = watchers::patience(cluster);
        let begun = cluster.now;
        while !self.clients.watchers.know_all(&self.cluster, revision, patience, self.cluster.now.since(begun))? {
            self.step()?;
        }
        Ok(())
    }
}
