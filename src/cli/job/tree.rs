//! The processes of a job: finding, signalling and reaping them.
//!
//! With a process table, the job is every descendant of the supervisor, whatever its process group or session. Without
//! one it is the command's process group, or at a terminal the command alone.

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, setpgid, setsid, test_kill_process_group, wait,
    waitpid,
};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::{io, thread};
use synod_platform as platform;
use synod_platform::Process;

/// Pause between two rounds of SIGKILL.
const KILL_PAUSE: Duration = Duration::from_millis(20);

/// The command and its descendants, in the supervisor.
pub(super) struct Tree {
    /// `None` once it is reaped: its id may then belong to another process.
    command: Option<Pid>,
    group: Group,
    /// The session in which the command started.
    session: Option<Pid>,
    /// Whether orphans of the job become children of this process.
    adopts: bool,
    has_children: bool,
    /// Processes that were asked to end, and do not ignore the signal. They and their descendants are cleaning up, which
    /// another signal could interrupt.
    asked: BTreeSet<Identity>,
    /// Whether the whole process group got SIGTERM. This is used where there is no process table.
    is_group_asked: bool,
}

/// The process group in which the command started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Group {
    Own(Pid),
    /// The process group of `synod`, at a terminal. It has processes that are not part of the job.
    Shared(Pid),
}

/// The signals that ask a process to end.
const ENDING_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// Start time and id: unlike the id alone they are not reused, and later processes compare higher.
type Identity = (u64, i32);

fn identity(process: &Process) -> Identity {
    (process.started_ticks, process.pid.as_raw_nonzero().get())
}

impl Tree {
    /// Starts the command in the process group `shared`, or in its own.
    pub(super) fn start(mut command: Command, shared: Option<Pid>) -> io::Result<(Tree, Pid)> {
        let adopts = platform::adopt_orphans(true).is_ok();
        let session = platform::process(getpid()).and_then(|own| own.session);
        let pid = Pid::from_child(&command.process_group(Pid::as_raw(shared)).spawn()?);
        if shared.is_some() {
            // A parent in another group of the session would make the kernel believe that a shell can continue the
            // command after Ctrl-Z. Under `ssh -t` there is none. A group leader cannot leave its session.
            if setpgid(None, shared).is_ok() {
                let _ = setsid();
            }
        }

        let tree = Tree {
            command: Some(pid),
            group: shared.map_or(Group::Own(pid), Group::Shared),
            session,
            adopts,
            has_children: true,
            asked: BTreeSet::new(),
            is_group_asked: false,
        };
        Ok((tree, pid))
    }

    /// Reaps all children that have ended. Returns the command's wait status if it is among them.
    pub(super) fn reap(&mut self) -> Option<i32> {
        let mut of_command = None;
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if Some(pid) == self.command => {
                    self.command = None;
                    of_command = Some(status.as_raw());
                }
                Ok(Some(_)) => {}
                rest => {
                    self.has_children = !matches!(rest, Err(Errno::CHILD));
                    return of_command;
                }
            }
        }
    }

    /// Whether the job had no process left at the last [`Tree::reap`]. Unlike the process table, the kernel's list of
    /// children cannot miss one that forks and exits all the time.
    pub(super) fn is_empty(&self) -> bool {
        match self.group {
            Group::Own(group) if !self.adopts => !self.has_children && test_kill_process_group(group).is_err(),
            _ => !self.has_children,
        }
    }

    /// Forwards a signal. Those that ask for an end reach the whole job. The others mean something else to each program,
    /// and reach the command and its own group. `is_key`: the terminal has sent it to the shared group.
    pub(super) fn forward(&mut self, signal: i32, is_key: bool) {
        let Some(signal) = Signal::from_named_raw(signal) else {
            return;
        };
        if !ENDING_SIGNALS.contains(&signal) {
            // With an empty list of members, only the command and its own group get the signal.
            return self.send(signal, self.members().map(|_| Vec::new()).as_deref());
        }

        let mut members = self.members();
        match self.group {
            // As without `synod`, a key does not reach a process that has left the terminal's session.
            Group::Shared(shared) if is_key => {
                if let Some(members) = &mut members {
                    members.retain(|process| process.session == self.session);
                }
                let missed = members.iter().flatten().filter(|process| process.group != Some(shared));
                for process in missed {
                    ask(process.pid, signal);
                }
            }
            _ => {
                self.send(signal, members.as_deref());
                self.send(Signal::CONT, members.as_deref()); // a stopped process handles no signal
                self.is_group_asked |= signal == Signal::TERM;
            }
        }

        // Remember who is cleaning up now, so that another signal does not interrupt them.
        let reached = members.iter().flatten().filter(|process| !process.ignores(signal.as_raw()));
        self.asked.extend(reached.map(identity));
    }

    /// Forwards a signal to the command alone, which stops its children by itself. `is_key`: the terminal has sent it to
    /// the shared group.
    pub(super) fn forward_to_command(&self, signal: i32, is_key: bool) {
        let Some((command, signal)) = self.command.zip(Signal::from_named_raw(signal)) else {
            return;
        };
        if is_key
            && let Group::Shared(shared) = self.group
            && platform::process(command).is_none_or(|process| process.group == Some(shared))
        {
            return;
        }

        if ENDING_SIGNALS.contains(&signal) {
            ask(command, signal);
        } else {
            let _ = kill_process(command, signal); // it may belong to another user
        }
    }

    /// Sends SIGTERM to the processes that nothing has asked to end yet.
    pub(super) fn terminate_rest(&mut self) {
        let Some(members) = self.members() else {
            if !self.is_group_asked {
                self.forward(Signal::TERM.as_raw(), false);
            }
            return;
        };
        for process in not_asked(&members, &self.asked) {
            ask(process.pid, Signal::TERM);
            self.asked.insert(identity(&process));
        }
    }

    /// Sends SIGKILL to the job. A process that forks meanwhile needs another call.
    pub(super) fn kill(&self) {
        self.send(Signal::KILL, self.members().as_deref());
    }

    /// Kills the job, and waits for its end.
    pub(super) fn kill_until_empty(mut self) {
        while !self.is_empty() {
            self.kill();
            thread::sleep(KILL_PAUSE);
            self.reap();
        }
    }

    /// Sends a signal once to the command, its own group, and `members`. `None`: there is no process table.
    fn send(&self, signal: Signal, members: Option<&[Process]>) {
        let has_member =
            |group| members.is_none_or(|members| members.iter().any(|process| process.group == Some(group)));
        // The id of an empty group may be reused.
        let group = match self.group {
            Group::Own(group) if self.command.is_some() || has_member(group) => Some(group),
            _ => None,
        };
        let signalled_group = group.filter(|group| kill_process_group(*group, signal).is_ok());

        // Processes that the group's signal has reached must not get it a second time.
        let members = members.unwrap_or_default();
        let is_listed = |pid: &Pid| members.iter().any(|process| process.pid == *pid);
        let command = self.command.filter(|pid| signalled_group.is_none() && !is_listed(pid));
        let others = members.iter().filter(|process| signalled_group.is_none() || process.group != signalled_group);
        for pid in command.into_iter().chain(others.map(|process| process.pid)) {
            let _ = kill_process(pid, signal); // it may have ended, or belong to another user
        }
    }

    fn members(&self) -> Option<Vec<Process>> {
        let table = self.adopts.then(platform::processes)??;
        Some(descendants(&table, getpid(), |_| true))
    }
}

/// Sends a signal, and continues the process so that it can handle it.
fn ask(pid: Pid, signal: Signal) {
    if kill_process(pid, signal).is_ok() {
        let _ = kill_process(pid, Signal::CONT);
    }
}

/// Kills the job of a supervisor that has died, in `synod`, which has adopted it. Children that are older than the
/// supervisor are not part of the job: a shell may have started them before it executed `synod`.
pub(super) fn kill_adopted(supervisor: Option<Process>, command: Option<Pid>) {
    let Some((supervisor, mut table)) = supervisor.zip(platform::processes()) else {
        if let Some(pid) = command {
            let _ = kill_process_group(pid, Signal::KILL).or_else(|_| kill_process(pid, Signal::KILL));
        }
        return;
    };

    loop {
        let members = descendants(&table, getpid(), |child| identity(child) > identity(&supervisor));
        if members.is_empty() {
            return;
        }

        for process in &members {
            _ = kill_process(process.pid, Signal::KILL);
        }
        thread::sleep(KILL_PAUSE);
        for process in &members {
            _ = waitpid(Some(process.pid), WaitOptions::NOHANG);
        }
        table = platform::processes().unwrap_or_default();
    }
}

/// The children of `root` that `is_wanted` selects, and their descendants. Parents come before their children.
fn descendants(table: &[Process], root: Pid, is_wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut children = BTreeMap::<i32, Vec<Process>>::new();
    for process in table {
        children.entry(Pid::as_raw(process.parent)).or_default().push(*process);
    }

    // Each list is taken once, so a cycle in a table that changed while it was read does no harm.
    let mut take = |parent| children.remove(&Pid::as_raw(Some(parent))).unwrap_or_default();
    let mut found = take(root);
    found.retain(is_wanted);
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid) {
        found.extend(take(parent));
        next += 1;
    }
    found
}

/// The members that were not asked to end, and have no ancestor that was. `members` has parents first.
fn not_asked(members: &[Process], asked: &BTreeSet<Identity>) -> Vec<Process> {
    let mut ending = BTreeSet::new();
    let mut rest = Vec::new();
    for process in members {
        if asked.contains(&identity(process)) || ending.contains(&Pid::as_raw(process.parent)) {
            ending.insert(process.pid.as_raw_nonzero().get());
        } else {
            rest.push(*process);
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Processes by id and parent.
    fn table(rows: &[(i32, i32)]) -> Vec<Process> {
        let process = |&(pid, parent): &(i32, i32)| Process {
            pid: Pid::from_raw(pid).unwrap(),
            parent: Pid::from_raw(parent),
            group: None,
            session: None,
            started_ticks: 5,
            ignored_signals: 0,
        };
        rows.iter().map(process).collect()
    }

    fn ids(processes: &[Process]) -> Vec<i32> {
        processes.iter().map(|process| identity(process).1).collect()
    }

    #[test]
    fn descendants_are_found_at_any_depth_and_nothing_else() {
        let table = table(&[(1, 0), (3, 30), (9, 1), (10, 1), (11, 10), (12, 11), (20, 10), (30, 20)]);
        let root = Pid::from_raw(10).unwrap();
        assert_eq!(ids(&descendants(&table, root, |_| true)), [11, 20, 12, 30, 3]);
        assert_eq!(ids(&descendants(&table, root, |it| identity(it) > (5, 15))), [20, 30, 3]);
    }

    #[test]
    fn the_children_of_a_process_that_cleans_up_are_left_alone() {
        let members = table(&[(11, 10), (20, 10), (12, 11), (21, 20), (13, 12)]);
        assert_eq!(ids(&not_asked(&members, &[(5, 11)].into())), [20, 21]);
        let reused_id = [(4, 11), (5, 21)].into();
        assert_eq!(ids(&not_asked(&members, &reused_id)), [11, 20, 12, 13]);
    }
}
