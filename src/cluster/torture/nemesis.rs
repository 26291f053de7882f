//! Injects scheduled faults into real processes, and ends them.
//!
//! Invariants:
//! * An outage is recorded before its fault begins, and its end after the fault has ended. So the record may call an
//!   available node unavailable, but never the other way round.
//! * A stopped node is always woken, and a killed one restarted, whatever other faults occur.
//!
//! Not here: the schedule ([`super::schedule`]).

use super::availability::{Availability, Component};
use super::schedule::{Fault, FaultKind};
use crate::LocalCluster;
use crate::local::ClusterError;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use synod_client::probe::ReplyEnd;
use synod_command::FaultCommand;
use synod_command::console;
use synod_command::fault::Direction;
use synod_paxos::NodeId;

/// Longest delay of a message or a sync. It is well below an election timeout, so that it does not cause elections.
const DELAY_MAX_MS: u64 = 50;
/// Smallest loss rate of a link, in percent. The largest is 50 more.
const LOSS_MIN: u8 = 10;
/// Added to the end of an outage, because the node itself ends the fault at a slightly later time.
const SLACK: Duration = Duration::from_millis(100);

/// The state of a process. Times are since the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    Running,
    /// SIGTERM was sent. After the process has ended, it is restarted at this time at the earliest.
    Ending(Duration),
    /// Restarted at this time.
    Dead(Duration),
    /// Woken at this time.
    Stopped(Duration),
}

/// The nodes, their places, and their current faults.
pub(super) struct Nemesis {
    /// For each place of the schedule, its node.
    assignment: Vec<u16>,
    processes: BTreeMap<u16, Process>,
    availability: Availability,
    cycles: BTreeMap<FaultKind, u32>,
    is_verbose: bool,
}

impl Nemesis {
    pub(super) fn new(nodes: Vec<u16>, is_verbose: bool) -> Nemesis {
        Nemesis {
            processes: nodes.iter().map(|node| (*node, Process::Running)).collect(),
            availability: Availability::new(nodes.clone()),
            assignment: nodes,
            cycles: BTreeMap::new(),
            is_verbose,
        }
    }

    pub(super) fn nodes(&self) -> &[u16] {
        &self.assignment
    }

    pub(super) fn availability(&self) -> &Availability {
        &self.availability
    }

    /// Number of completed faults of each kind.
    pub(super) fn cycles(&self) -> &BTreeMap<FaultKind, u32> {
        &self.cycles
    }

    /// Whether every process is running.
    pub(super) fn all_running(&self) -> bool {
        self.processes.values().all(|process| *process == Process::Running)
    }

    /// Whether a fault would take effect now. A node that was killed before takes some time to start.
    pub(super) fn can_begin(&self, cluster: &LocalCluster, fault: &Fault) -> bool {
        let node = self.assignment[fault.places[0]];
        fault.kind == FaultKind::KillAll || self.processes[&node] == Process::Running && cluster.status(node).is_some()
    }

    /// Begins a fault.
    pub(super) fn begin_fault(&mut self, cluster: &mut LocalCluster, beginning: Instant, fault: &Fault) {
        let at = beginning.elapsed();
        if fault.targets_leader {
            self.assign_leader(cluster, at, fault.places[0]);
        }
        let nodes: Vec<u16> = fault.places.iter().map(|place| self.assignment[*place]).collect();
        if self.is_verbose {
            let names: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
            console::print_note(format_args!("{:8.3} {fault}: {}", at.as_secs_f64(), names.join(" ")));
        }

        let until = at + fault.duration;
        let was_done = match fault.kind {
            FaultKind::KillAll => {
                self.kill_all(cluster, at, until);
                true
            }
            FaultKind::Kill | FaultKind::Restart | FaultKind::Stop => {
                let mut was_done = false;
                for node in &nodes {
                    was_done |= self.take_down(cluster, at, *node, fault);
                }
                was_done
            }
            FaultKind::Acceptor => {
                let duration = fault.duration;
                let mut was_done = false;
                for node in &nodes {
                    was_done |= self.send_fault(cluster, *node, &FaultCommand::AcceptorDown { duration });
                    let to = beginning.elapsed() + duration + SLACK;
                    self.availability.record_outage(Component::Node(*node), at, Some(to));
                }
                was_done
            }
            FaultKind::Partition => self.partition(cluster, beginning, &nodes, fault.duration),
            FaultKind::Cut | FaultKind::CutOneWay | FaultKind::Loss => {
                let command = drop_command(nodes[1], fault);
                let was_done = self.send_fault(cluster, nodes[0], &command);
                let to = beginning.elapsed() + fault.duration + SLACK;
                self.availability.record_outage(Component::Link(nodes[0], nodes[1]), at, Some(to));
                was_done
            }
            FaultKind::Delay => {
                let command =
                    FaultCommand::Delay { peer: NodeId(nodes[1]), by: delay(fault), duration: fault.duration };
                self.send_fault(cluster, nodes[0], &command)
            }
            FaultKind::SlowSync => {
                let command = FaultCommand::SlowSync { by: delay(fault), duration: fault.duration };
                self.send_fault(cluster, nodes[0], &command)
            }
        };

        *self.cycles.entry(fault.kind).or_default() += u32::from(was_done);
    }

    /// Assigns the leader to a place, if both it and the place's current node are available.
    fn assign_leader(&mut self, cluster: &LocalCluster, at: Duration, place: usize) {
        let is_well =
            |node: u16| self.processes[&node] == Process::Running && !self.availability.is_unavailable(node, at);
        let leads =
            |node: &u16| is_well(*node) && cluster.status(*node).is_some_and(|status| status["role"] == "leader");
        if let Some(leader) = self.assignment.iter().position(leads)
            && is_well(self.assignment[place])
        {
            self.assignment.swap(leader, place);
        }
    }

    fn kill_all(&mut self, cluster: &mut LocalCluster, at: Duration, until: Duration) {
        for node in self.assignment.clone() {
            self.availability.record_outage(Component::Node(node), at, None);
            cluster.kill_node(node);
            self.processes.insert(node, Process::Dead(until));
        }
    }

    /// Kills, stops or terminates a running node.
    fn take_down(&mut self, cluster: &mut LocalCluster, at: Duration, node: u16, fault: &Fault) -> bool {
        if self.processes[&node] != Process::Running {
            return false; // the node was killed together with all others, and is not back yet
        }

        self.availability.record_outage(Component::Node(node), at, None);
        let until = at + fault.duration;
        let (was_done, becomes) = match fault.kind {
            FaultKind::Stop => (cluster.signal(node, Signal::STOP), Process::Stopped(until)),
            FaultKind::Restart => (cluster.signal(node, Signal::TERM), Process::Ending(until)),
            _ => (cluster.kill_node(node), Process::Dead(until)),
        };
        self.processes.insert(node, becomes);
        was_done
    }

    /// Cuts every link between the nodes in `few` and the others.
    fn partition(&mut self, cluster: &LocalCluster, beginning: Instant, few: &[u16], duration: Duration) -> bool {
        let at = beginning.elapsed();
        let many: Vec<u16> = self.assignment.iter().copied().filter(|node| !few.contains(node)).collect();
        let mut was_done = false;
        for (a, b) in few.iter().flat_map(|a| many.iter().map(move |b| (*a, *b))) {
            let command = FaultCommand::Drop { peer: NodeId(b), direction: Direction::Both, percent: 100, duration };
            was_done |= self.send_fault(cluster, a, &command);
            self.availability.record_outage(Component::Link(a, b), at, Some(beginning.elapsed() + duration + SLACK));
        }
        was_done
    }

    /// Sends a fault to a node's debug port. Returns false if the node is not running or refuses it.
    fn send_fault(&self, cluster: &LocalCluster, node: u16, command: &FaultCommand) -> bool {
        let end = |reply: String| ReplyEnd::parse(reply.lines().last()?.as_bytes());
        self.processes[&node] == Process::Running
            && cluster.ask(node, &command.to_string()).ok().and_then(end) == Some(ReplyEnd::Ok)
    }

    /// Handles the end of a process. Returns whether it was expected.
    pub(super) fn on_exit(&mut self, node: u16, status: ExitStatus) -> bool {
        match self.processes[&node] {
            // Without SIGTERM's handler, which a starting process has not installed yet, the signal ends it.
            Process::Ending(until) if status.success() || status.signal() == Some(Signal::TERM.as_raw()) => {
                self.processes.insert(node, Process::Dead(until));
                true
            }
            _ => false,
        }
    }

    /// Ends the faults that are due: restarts killed nodes, and wakes stopped ones.
    pub(super) fn end_due_faults(
        &mut self,
        cluster: &mut LocalCluster,
        beginning: Instant,
    ) -> Result<(), ClusterError> {
        let at = beginning.elapsed();
        for (node, process) in &mut self.processes {
            match *process {
                Process::Dead(until) if until <= at => cluster.start_node(*node)?,
                Process::Stopped(until) if until <= at => {
                    cluster.signal(*node, Signal::CONT);
                }
                _ => continue,
            }
            *process = Process::Running;
            self.availability.end_outages(*node, beginning.elapsed());
        }
        Ok(())
    }

    /// Makes the end of all faults due immediately.
    pub(super) fn end_all_soon(&mut self) {
        for process in self.processes.values_mut() {
            *process = match *process {
                Process::Running => Process::Running,
                Process::Ending(_) => Process::Ending(Duration::ZERO),
                Process::Dead(_) => Process::Dead(Duration::ZERO),
                Process::Stopped(_) => Process::Stopped(Duration::ZERO),
            };
        }
    }
}

fn delay(fault: &Fault) -> Duration {
    Duration::from_millis(1 + DELAY_MAX_MS * u64::from(fault.severity) / 100)
}

fn drop_command(peer: u16, fault: &Fault) -> FaultCommand {
    let is_even = fault.severity.is_multiple_of(2);
    FaultCommand::Drop {
        peer: NodeId(peer),
        direction: match fault.kind {
            FaultKind::CutOneWay if is_even => Direction::In,
            FaultKind::CutOneWay => Direction::Out,
            _ => Direction::Both,
        },
        percent: match fault.kind {
            FaultKind::Loss => LOSS_MIN + fault.severity / 2,
            _ => 100,
        },
        duration: fault.duration,
    }
}
