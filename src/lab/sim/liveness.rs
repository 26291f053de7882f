//! The liveness phase at the end of a run: faults end for a connected majority, and every request must be served.
//!
//! The other nodes stay as the faults left them: down, or cut off in one or both directions. If the members change, faults
//! end for all nodes, the change in progress must finish, and every member must serve. From any state, every new
//! request must be done within [`PATIENCE`], and all nodes of the majority must apply the same log. Then the history of
//! all clients is checked.

use super::env::Arrival;
use super::network::Conditions;
use super::node::{SimNode, StopCause};
use super::prng::Stream;
use super::report::Violation;
use super::world::World;
use fastrand::Rng;
use std::ops::Range;
use std::time::Duration;
use synod_client::{Cause, End as OperationEnd};
use synod_engine::machine::{Input, Machine};
use synod_paxos::time::Time;
use synod_paxos::{Member, Role, Slot};
use synod_proto::kv::command::IDLE_EXPIRY_MS;
use synod_proto::wire::Code;
use synod_workload::check::{Verdict, check};
use synod_workload::record::Recorder;

/// Longest time of a request after faults have ended, and a third of the time until all nodes have applied the same
/// log.
const PATIENCE: Duration = Duration::from_secs(20);
/// Fewest requests of each lane in this phase.
const LAST_REQUESTS: u32 = 2;
/// Fewest requests of a whole run. If faults prevented most requests, more follow in this phase.
const REQUESTS: u64 = 220;
/// Time limit of the linearizability check. It only decides whether the result is "undecided".
const SEARCH_TIME: Duration = Duration::from_secs(10);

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

/// State of the liveness phase.
#[derive(Debug)]
pub(super) struct LivenessPhase {
    /// The nodes without faults.
    majority: Vec<usize>,
    begun: Time,
    /// Requests of each lane.
    requests: u32,
    /// Lanes whose present request must be done.
    asked: Vec<(usize, usize)>,
}

impl World {
    pub(super) fn begin_liveness_phase(&mut self) -> Result<(), Violation> {
        self.shared.transcript.faults_ended();
        let mut rng = self.prng.stream(Stream::LivenessPhase, 0, 0);
        (0..self.nodes.len()).for_each(|node| self.empty_foreign_directory(node));
        let majority = self.draw_majority(&mut rng);
        self.log(|| {
            let names: Vec<String> = majority.iter().map(|node| format!("n{}", node + 1)).collect();
            format!("faults stop for {}", names.join(" "))
        });
        self.network.heal();
        self.network.heal_clients();
        self.network.conditions = Conditions::healthy(&mut rng);
        self.liveness_phase = Some(LivenessPhase {
            majority: majority.clone(),
            begun: self.now,
            requests: self.last_requests(),
            asked: Vec::new(),
        });
        self.lift_quotas();
        if self.operator.is_some() && self.are_founders_founded() {
            for node in self.extend_lists() {
                self.stop_process(node, StopCause::Killed);
            }
        }
        for other in (0..self.nodes.len()).filter(|node| !majority.contains(node)) {
            self.leave_out(other, &majority, &mut rng);
        }
        for node in 0..self.nodes.len() {
            self.set_duel(node, false)?;
        }
        for node in majority {
            self.repair_node(node);
            let there = &mut self.nodes[node];
            there.paused_until = there.paused_until.min(self.now);
            if there.is_up() {
                self.arrive(node, Arrival::Input(Box::new(Input::AcceptorUp)))?;
            } else {
                self.start_within(node, self.down_us());
            }
        }
        self.permit_everything()
    }

    /// The members without faults, at the end of a run.
    pub(super) fn majority(&self) -> Vec<usize> {
        let members = self.shared.checks.borrow().newest_configuration();
        let healthy = self.liveness_phase.iter().flat_map(|phase| &phase.majority).copied();
        healthy.filter(|node| members.member(self.nodes[*node].id).is_some()).collect()
    }

    fn last_requests(&self) -> u32 {
        if self.options.keep_ops.is_some() {
            return 1; // as few as can be
        }
        let lanes: usize = self.clients.iter().map(|client| client.lanes.len()).sum();
        let missing = REQUESTS.saturating_sub(self.shared.counts.borrow().operations());
        // The pauses were drawn for all lanes of the seed, and the options may have left only a few.
        let possible = self.clients[0].operations_within(PATIENCE);
        LAST_REQUESTS.max(missing.div_ceil(lanes as u64).min(possible) as u32)
    }

    /// Draws a majority of nodes with intact durable state; all of them, unless one of the majority knows that the
    /// cluster is founded. Some nodes that lost their state join, and must recover.
    fn draw_majority(&self, rng: &mut Rng) -> Vec<usize> {
        if self.operator.is_some() {
            return (0..self.nodes.len()).collect();
        }
        let checks = self.shared.checks.borrow();
        let has_lost_state = |node: &usize| checks.has_lost_state(self.nodes[*node].id);
        let can_vote = |node: &usize| self.nodes[*node].flipped_bit.is_none() && !has_lost_state(node);
        let mut able: Vec<usize> = (0..self.nodes.len()).filter(can_vote).collect();
        rng.shuffle(&mut able);
        let quorum = self.nodes.len() / 2 + 1;
        let count = rng.usize(quorum.min(able.len())..=able.len());
        let founded = able[..count].iter().any(|node| checks.is_founded(self.nodes[*node].id));
        able.truncate(if founded { count } else { able.len() });
        able.extend((0..self.nodes.len()).filter(|node| has_lost_state(node) && rng.bool()));
        able.sort_unstable();
        able
    }

    /// Cuts a node off from the majority, in one or both directions.
    fn leave_out(&mut self, other: usize, majority: &[usize], rng: &mut Rng) {
        let (hears, is_heard) = [(true, false), (false, true), (false, false)][rng.usize(0..3)];
        for node in majority.iter().copied() {
            if !hears {
                self.network.cut(node, other, self.now);
            }
            if !is_heard {
                self.network.cut(other, node, self.now);
            }
        }
        let is_reached = rng.bool();
        for client in 0..self.clients.len() {
            self.network.set_client_cut(client, other, !is_reached);
        }
    }

    /// Whether a lane may begin another operation (`Some`), and its fixed deadline, if it has one (`Some(Some(_))`).
    pub(super) fn may_submit(&mut self, client: usize, lane: usize) -> Option<Option<Duration>> {
        let Some(phase) = &mut self.liveness_phase else {
            return Some(None);
        };
        if self.clients[client].last_done[lane] >= phase.requests {
            return None;
        }
        phase.asked.push((client, lane));
        Some(Some(PATIENCE))
    }

    /// An operation that began in this phase must be done.
    pub(super) fn check_last_operation(
        &mut self,
        client: usize,
        lane: usize,
        end: &OperationEnd,
    ) -> Result<(), Violation> {
        let Some(phase) = &mut self.liveness_phase else {
            return Ok(());
        };
        let Some(place) = phase.asked.iter().position(|asked| *asked == (client, lane)) else {
            return Ok(()); // begun before
        };
        phase.asked.swap_remove(place);
        // A key may hold a list. After a lost attempt, such a refusal leaves a write unknown: the list may be gone when
        // that attempt arrives.
        let has_met_list = matches!(
            end,
            OperationEnd::NotDone(failure) | OperationEnd::Unknown(failure) if failure.cause == Cause::Code(Code::WrongType)
        );
        if matches!(end, OperationEnd::Done(_)) || has_met_list {
            self.clients[client].last_done[lane] += 1;
            return Ok(());
        }
        Err(Violation {
            rule: "liveness",
            text: format!(
                "client {client}.{lane} is told \"{end}\", {} after faults stopped",
                self.since_faults_ended()
            ),
        })
    }

    fn since_faults_ended(&self) -> String {
        let since = self.liveness_phase.as_ref().map_or(Time::ZERO, |phase| phase.begun);
        format!("{:.1?}", self.now.since(since))
    }

    /// Whether all requests are served and all nodes of the majority have applied the same log.
    pub(super) fn is_over(&self) -> Result<bool, Violation> {
        let Some(phase) = &self.liveness_phase else {
            return Ok(false);
        };
        let mut lanes = self.clients.iter().flat_map(|client| &client.last_done);
        let is_served = lanes.all(|done| *done >= phase.requests) && self.redis.are_served() && self.http.are_served();
        let is_late = self.now.since(phase.begun) >= 3 * PATIENCE;
        if !is_served && !is_late {
            return Ok(false); // this runs before each event
        }
        let majority = self.majority();
        let applied: Vec<Option<Slot>> = majority.iter().map(|node| self.applied(*node)).collect();
        let has_all_done = || applied[0] >= Some(self.shared.checks.borrow().done_upto());
        let is_even = applied.iter().all(|slot| *slot == applied[0]) && has_all_done();
        let newest = self.shared.checks.borrow().newest_configuration();
        let votes = |node: &usize| {
            let node = &self.nodes[*node];
            let is_voter = newest.member(node.id).is_some_and(Member::is_voter);
            let serves =
                |machine: &Machine| machine.replica().votes() == is_voter && machine.replica().leader().is_some();
            node.machine().is_some_and(serves)
        };
        let all_vote = majority.iter().all(votes) && self.shared.checks.borrow().is_change_complete();
        if is_served && is_even && all_vote {
            return Ok(true);
        }
        if !is_late {
            return Ok(false);
        }
        let roles: Vec<String> = self.nodes.iter().map(|node| self.describe(node)).collect();
        Err(Violation {
            rule: "liveness",
            text: format!(
                "{} after faults stopped, served: {is_served}, all vote: {all_vote}, applied by the majority: {applied:?}; {}",
                self.since_faults_ended(),
                roles.join("; ")
            ),
        })
    }

    /// Nobody writes for a while, and keys must expire all the same.
    pub(super) fn check_quiet_expiry(&mut self) -> Result<(), Violation> {
        let until = self.now + QUIET;
        self.check_last_key_expires()?;
        self.run_to(until.max(self.now))?;
        let majority = self.majority();
        let machines = majority.iter().filter_map(|node| {
            let node = &self.nodes[*node];
            Some((node, node.machine()?))
        });
        let leader = machines.clone().find_map(|(node, machine)| {
            let leads = matches!(machine.replica().role(), Role::Leader(_));
            leads.then(|| machine.log_time(node.clock.at(self.now)))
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

    /// Sets one more key with a TTL, which must disappear in time without any request. Unlike the check of all keys, this
    /// relies neither on the leader's log time nor on the nodes' index of expiring keys.
    fn check_last_key_expires(&mut self) -> Result<(), Violation> {
        if self.shared.checks.borrow().version() == 1 {
            return Ok(()); // it has no TTLs
        }
        let mut rng = self.prng.stream(Stream::LivenessPhase, 0, 1);
        let ttl = match self.nodes.len() {
            1 => LONG_TTL,
            _ => Duration::from_millis(rng.u64(SHORT_TTL_MS)),
        };
        let Some(key) = self.set_expiring_key(ttl, 2 * PATIENCE)? else {
            return Ok(());
        };
        let elections = self.shared.counts.borrow().marked("leads");
        let waited = ttl + ttl / 8 + REMOVAL_TIME; // a clock may be slow by an eighth
        self.run_to(self.now + waited)?;
        if self.shared.counts.borrow().marked("leads") > elections {
            return Ok(()); // an election may lose some log time
        }
        let has_key = |node: &&SimNode| {
            let state = node.machine().map(|machine| machine.state());
            state.is_some_and(|state| state.value_bytes(key.as_bytes()) > 0)
        };
        if let Some(node) = self.majority().iter().map(|node| &self.nodes[*node]).find(has_key) {
            return Err(Violation {
                rule: "expire-without-writes",
                text: format!("{} still has {key} after {waited:?}, and its TTL was {ttl:?}", node.id),
            });
        }
        self.shared.counts.borrow_mut().mark(match ttl {
            LONG_TTL => "keys expired after a lull",
            _ => "keys expired while idle",
        });
        Ok(())
    }

    pub(super) fn describe(&self, node: &SimNode) -> String {
        let Some(process) = &node.process else {
            return format!("{} is down", node.id);
        };
        let status = process.turn.machine().status(node.clock.at(self.now));
        format!(
            "{} is {} in configuration {}, follows {:?}, has chosen {} and applied {}, votes: {} ({})",
            node.id,
            status.role,
            status.config,
            status.leader,
            status.chosen,
            status.applied,
            status.voter,
            status.voter_reason
        )
    }

    fn applied(&self, node: usize) -> Option<Slot> {
        self.nodes[node].machine().map(|machine| machine.state().applied())
    }

    /// Checks that no directory is larger than its bound.
    pub(super) fn check_logs(&self) -> Result<(), Violation> {
        let checks = self.shared.checks.borrow();
        let mut nodes = self.nodes.iter();
        nodes.try_for_each(|node| checks.check_directory(node))
    }

    /// Checks that the replies of all clients are linearizable.
    pub(super) fn check_history(&self, recorder: Recorder) -> Result<(), Violation> {
        let finished = recorder.finish().map_err(|error| Violation { rule: "history", text: error.to_string() })?;
        let Some(history) = finished else { return Ok(()) };
        match check(&history, SEARCH_TIME) {
            Verdict::Linearizable(_) => Ok(()),
            Verdict::Undecided(_, keys) => {
                self.shared.counts.borrow_mut().undecided += keys.len() as u64;
                Ok(())
            }
            Verdict::Violation(_, violation) => Err(Violation { rule: "linearizability", text: violation.to_string() }),
        }
    }
}
