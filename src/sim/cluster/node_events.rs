//! Events of nodes: turns, starts and stops, and input that bypasses the network.

use super::Cluster;
use crate::checks::check_read_leases;
use crate::clients::large_strings;
use crate::clients::users;
use crate::faults::disk_loss::{foreign_backup, old_copy};
use crate::faults::{Fault, FaultSet};
use crate::network::Host;
use crate::node::env::Arrival;
use crate::node::sockets::{Out, decode};
use crate::node::{Exit, StopCause};
use crate::prng::Stream;
use crate::queue::Event;
use crate::report::Violation;
use crate::report::narrate;
use bytes::Bytes;
use std::time::Duration;
use synod_engine::machine::{Input, Machine};
use synod_gateway::Port;
use synod_paxos::Role;
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, Hello, frame};

/// A leader without replies from a quorum must step down within this time. It is many times the election timeout,
/// because the node's clock and disk may be slow.
const LEADS_UNHEARD: Duration = Duration::from_secs(3);

/// A process that restarts itself is back within this time, microseconds.
const OWN_RESTART_US: u64 = 10_000;

impl Cluster {
    pub(crate) fn start(&mut self, node: usize) -> Result<(), Violation> {
        if self.nodes[node].is_up() {
            return Ok(());
        }
        let seed = self.prng.stream(Stream::Start, node as u64, self.now.0).u64(..);
        self.nodes[node].has_power = true;
        self.choose_join(node);
        let now = self.now;
        let ending = self.nodes[node].start(now, seed, &self.shared)?;
        self.after_turn(node, ending)?;
        old_copy::empty_hidden_images(self);
        foreign_backup::greet_from_foreign_replica(self, node, seed)
    }

    /// Something arrives at a node. The node runs a turn if it is idle.
    pub(crate) fn arrive(&mut self, node: usize, arrival: Arrival) -> Result<(), Violation> {
        let now = self.now;
        let sim_node = &mut self.nodes[node];
        let Some(process) = &mut sim_node.process else {
            return Ok(());
        };
        process.env.arrive(arrival, now);

        let at = now.max(sim_node.busy_until).max(sim_node.paused_until);
        if at == now {
            return self.turn(node);
        }
        self.wake_node_at(node, at);
        Ok(())
    }

    fn wake_node_at(&mut self, node: usize, at: Time) {
        let sim_node = &mut self.nodes[node];
        if sim_node.wake_at.is_none_or(|wake| wake > at) {
            sim_node.wake_at = Some(at);
            self.queue.push(at, Event::Wake(node));
        }
    }

    pub(crate) fn wake(&mut self, node: usize) -> Result<(), Violation> {
        self.nodes[node].wake_at = None;
        let until = self.nodes[node].paused_until.max(self.nodes[node].busy_until);
        if until > self.now {
            self.wake_node_at(node, until);
            return Ok(());
        }
        self.turn(node)
    }

    pub(crate) fn turn(&mut self, node: usize) -> Result<(), Violation> {
        self.shared.counts.borrow_mut().turns += 1;
        let ending = self.nodes[node].run_turn(self.now)?;
        self.after_turn(node, ending)
    }

    /// Sends the output of a turn, checks the node, and schedules its next turn. `ending`: why its process has ended,
    /// if it has.
    pub(crate) fn after_turn(&mut self, node: usize, ending: Option<Exit>) -> Result<(), Violation> {
        self.send_output(node);

        if let Some(name) = self.nodes[node].disk.take_early_name() {
            let text = format!("{} gives {name} its name while a part of it is not synced", self.nodes[node].id);
            self.shared.checks.borrow().unless_ignored(Err(Violation { rule: "sync-before-name", text }))?;
        }

        if let Some(ending) = ending {
            return self.on_exit(node, ending);
        }
        if self.liveness_phase.is_some() && self.nodes[node].build() < self.shared.checks.borrow().version() {
            return self.on_exit(node, Exit::Outdated); // its peers refuse it, and say that it needs a newer build
        }
        self.arm_stop_in_install(node);

        // A restored backup makes no claim about this cluster's log until its node joins.
        let is_apart = |machine: &&Machine| self.nodes[node].has_foreign_data && !machine.identity().is_founded();
        if let Some(machine) = self.nodes[node].machine().filter(|machine| !is_apart(machine)) {
            let checked = self.shared.checks.borrow_mut().check_node(self.nodes[node].id, machine);
            self.shared.checks.borrow().unless_ignored(checked)?;
            self.shared.log_check_events(self.now);
            if let Some(event) = large_strings::event(machine.state()) {
                self.shared.counts.borrow_mut().mark(event);
            }
            if self.nodes[node].flipped_bit.is_some() {
                self.nodes[node].forget_repaired_bit();
                self.nodes[node].check_scrub()?;
            }
            self.check_conduct(node)?;
            self.nodes[node].check_trial_restart(&self.shared)?;
            self.check_quorum(node)?;
            let checked = check_read_leases(&self.nodes, self.now);
            self.shared.checks.borrow().unless_ignored(checked)?;
        }

        if let Some(at) = self.nodes[node].next_turn() {
            self.wake_node_at(node, at.max(self.now));
        }
        Ok(())
    }

    /// Checks what a node has let its users do in its last turn.
    fn check_conduct(&mut self, node: usize) -> Result<(), Violation> {
        let id = self.nodes[node].id;
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let applied = process.turn.machine().state().applied();
        let checks = self.shared.checks.borrow();
        checks.unless_ignored(checks.check_conduct(id, &mut process.env.conduct, applied))
    }

    /// Arms the fault that stops a node while it fetches a snapshot.
    fn arm_stop_in_install(&mut self, node: usize) {
        let sim_node = &mut self.nodes[node];
        let installs =
            || sim_node.process.as_ref().is_some_and(|process| process.turn.storage_status().fetch.is_some());
        if let Some(nth) = sim_node.ends_in_install.take_if(|_| installs()) {
            sim_node.disk.cut_power_after(nth);
            self.shared.counts.borrow_mut().mark("is to end while it fetches a snapshot");
        }
    }

    /// Checks that a leader which has not heard a quorum for long has stepped down. A client that waits for it could be
    /// served by another leader.
    fn check_quorum(&self, node: usize) -> Result<(), Violation> {
        let sim_node = &self.nodes[node];
        let Some(process) = &sim_node.process else {
            return Ok(());
        };

        // Measured from the start of the turn: all earlier frames were processed first, and the duration of its sync is
        // not the leader's fault.
        let extension = process.turn.machine().replica().election().timeout() - sim_node.settings.election_timeout;
        let silence = LEADS_UNHEARD + 2 * extension; // `timeout-outgrows-delay`, on a slow clock
        let since = self.now - silence;

        let leads = matches!(process.turn.machine().replica().role(), Role::Leader(_));
        let voters = process.turn.machine().replica().membership().voters().len();
        // A paused node has not had time to step down.
        let was_paused = sim_node.paused_until >= since;
        if !leads || was_paused || process.env.heard_since(since) + 1 > voters / 2 {
            return Ok(());
        }

        let id = sim_node.id;
        Err(Violation {
            rule: "leader-needs-quorum",
            text: format!("{id} still leads, and a quorum was silent for {silence:?}"),
        })
    }

    /// Sends what the turn produced.
    fn send_output(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        let mut left = process.env.take_left();
        for (at, out) in left.drain(..) {
            match out {
                Out::Dial(connection, peer) => {
                    let acceptor = self.node_at_address_of(usize::from(peer.0) - 1, node);
                    self.dial(connection, Host::Node(node), acceptor, Port::Binary, at);
                }
                Out::Frame(connection, bytes) => match self.taps.get_mut(&connection) {
                    Some(tap) => tap.extend_from_slice(&bytes),
                    None => self.send(connection, Host::Node(node), bytes, at),
                },
                Out::Close(connection) => self.close_connection(connection, Host::Node(node), at),
            }
        }

        if let Some(process) = &mut self.nodes[node].process {
            process.env.give_back(left);
        }
    }

    /// Counts why a node's process has ended, and stops it.
    fn on_exit(&mut self, node: usize, ending: Exit) -> Result<(), Violation> {
        self.log_at(Host::Node(node), || format!("ends: {ending}"));
        let death = match ending {
            Exit::PowerCut => {
                self.fault(Fault::PowerCutInOperation);
                StopCause::PowerLost
            }
            Exit::KilledInOperation => {
                self.fault(Fault::KillInOperation);
                StopCause::Killed
            }
            Exit::WriteFailed => {
                self.fault(Fault::WriteFailure);
                StopCause::Killed
            }
            Exit::SyncFailed => {
                self.fault(Fault::SyncFailure);
                StopCause::Killed
            }
            Exit::NoSpace => {
                self.shared.counts.borrow_mut().mark("ends for lack of space");
                StopCause::Killed
            }
            // The next start repairs the damage.
            Exit::Damaged => StopCause::Killed,
            Exit::NeedsRestart => {
                self.shared.counts.borrow_mut().mark("restarts for a snapshot");
                self.stop_process_for(node, StopCause::Killed, OWN_RESTART_US);
                return Ok(());
            }
            Exit::Outdated => {
                self.shared.counts.borrow_mut().mark("needs a newer build");
                self.nodes[node].upgrade();
                StopCause::Killed
            }
            Exit::Finished => {
                self.fault(Fault::Shutdown);
                StopCause::Killed
            }
        };

        self.stop_process(node, death);
        Ok(())
    }

    /// Stops a process. It restarts after a random time.
    pub(crate) fn stop_process(&mut self, node: usize, death: StopCause) {
        self.stop_process_for(node, death, self.down_us);
    }

    /// Stops a process. It restarts within this time, microseconds.
    pub(crate) fn stop_process_for(&mut self, node: usize, death: StopCause, most_us: u64) {
        self.end_process(node, death);
        self.start_within(node, most_us);
    }

    /// Stops a process for good.
    pub(crate) fn end_process(&mut self, node: usize, death: StopCause) {
        let open = self.nodes[node].process.as_ref().map(|process| process.env.connections());
        for connection in open.unwrap_or_default() {
            if death == StopCause::Killed {
                self.close_connection(connection, Host::Node(node), self.now);
            }
        }
        self.nodes[node].stop(death);
        self.shared.checks.borrow_mut().on_stop(self.nodes[node].id, self.now);
        self.log_at(Host::Node(node), || format!("is down: {death}"));
    }

    /// Restarts a node that is down, within this time.
    pub(crate) fn start_within(&mut self, node: usize, most_us: u64) {
        let mut rng = self.prng.stream(Stream::Restart, node as u64, self.now.0);
        // Later than now: a process that ends as soon as it starts would restart forever.
        let at = self.time_within(most_us, &mut rng).max(self.now + Duration::from_micros(1));
        self.queue.push(at, Event::Start(node));
    }

    /// Chooses between `--cluster` and `--join` before a start. A cluster cannot be founded with a mix of the two, so a
    /// node switches to `--join` only after the founding.
    fn choose_join(&mut self, node: usize) {
        if !self.options.uses_join() {
            return;
        }
        if self.are_founders_founded() {
            self.nodes[node].may_join = true;
        } else if self.is_founded_by_init {
            self.nodes[node].upgrade();
        }
    }

    /// The node that a dial reaches. Addresses are reused when members change, so now and then it is another one.
    fn node_at_address_of(&mut self, meant: usize, dialler: usize) -> usize {
        let is_faulty = self.liveness_phase.is_none() && self.options.faults == FaultSet::ALL;
        if !is_faulty {
            return meant;
        }
        let Some(rng) = &mut self.operator_rng else {
            return meant;
        };

        let other = rng.usize(0..self.nodes.len());
        let is_stale = rng.u8(0..20) == 0;
        let has_changed = self.shared.checks.borrow().newest_configuration().number > 1;
        if !is_stale || !has_changed || [meant, dialler].contains(&other) || !self.nodes[other].is_up() {
            return meant;
        }

        self.shared.counts.borrow_mut().mark("dials the wrong node");
        other
    }

    /// Begins or ends a duel at a node, if it is up. In a duel, the node campaigns without a pre-vote.
    pub(crate) fn set_duel(&mut self, node: usize, is_on: bool) -> Result<(), Violation> {
        if self.nodes[node].is_up() {
            self.arrive(node, Arrival::Input(Box::new(Input::Duel { is_on })))
        } else {
            Ok(())
        }
    }

    /// A request arrives on a new connection that has all rights, and whose replies are not read.
    pub(crate) fn send_as_operator(&mut self, node: usize, what: &str, bytes: Bytes) -> Result<(), Violation> {
        self.send_as(users::OPERATOR.into(), node, what, bytes)
    }

    /// A request arrives on a new connection with the certificate of `user`. Its replies are not read.
    pub(crate) fn send_as(&mut self, user: String, node: usize, what: &str, bytes: Bytes) -> Result<(), Violation> {
        if !self.nodes[node].is_up() {
            return Ok(());
        }

        let connection = self.shared.next_connection();
        let hello = Hello::of_client(String::new(), 0);
        let copied = narrate::frame(&decode(bytes.clone())[0].1).unwrap_or_default();
        self.log(|| format!("{what} arrives at {}: {copied}", Host::Node(node)));

        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let shown = users::shown_by(user);
        process.env.arrive(Arrival::Accepted(connection, Port::Binary, shown), self.now);
        let hello = frame::encode_to_bytes(&Frame::Hello(hello), 0);
        process.env.arrive(Arrival::Frame(connection, hello), self.now);
        self.arrive(node, Arrival::Frame(connection, bytes))
    }

    /// A command arrives on a new connection to the Redis port that has all rights, and whose replies are not read.
    pub(crate) fn send_redis_command(&mut self, node: usize, bytes: Bytes) -> Result<(), Violation> {
        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let connection = self.shared.next_connection();
        let accepted = Arrival::Accepted(connection, Port::Redis, users::shown_by(users::OPERATOR.into()));
        process.env.arrive(accepted, self.now);
        self.log(|| format!("a Redis command arrives at {}: {}", Host::Node(node), bytes.escape_ascii()));
        self.arrive(node, Arrival::Frame(connection, bytes))
    }
}
