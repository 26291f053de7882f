//! Listing and changing the members of a cluster.
//!
//! The leader answers a change once it is in the log, and then completes it on its own. So the client only watches, and
//! nothing is lost if it stops.

use super::{Client, Error, protocol_error};
use crate::outcome::{Cause, Failure};
use std::time::Duration;
use std::{io, thread};
use synod_paxos::time::Time;
use synod_paxos::{MemberRole, NodeId};
use synod_proto::wire::members::{MemberView, NewMember, PROBLEM_LESS_SECURE, PROBLEM_MOVED};
use synod_proto::wire::{Code, MembersOp, MembersRequest, MembersView, RequestOp, Served};

/// How long [`Client::members`] looks for a leader before it returns the view of another node.
const LEADER_WAIT: Duration = Duration::from_secs(1);
/// How long a change waits for a new read replica to connect. One that is running shows its address and security by then.
const REPLICA_WAIT: Duration = Duration::from_secs(3);
/// Shortest and longest pause between two lists.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// What a view says about a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The view neither has its result, nor leads to it.
    Absent,
    /// The change is recorded as target roles, and can still be cancelled.
    Staged,
    /// The change's last configuration is chosen, and has no entry yet.
    Switching,
    Complete,
}

/// What the refusal of a change means, given the view after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterRefusal {
    /// An earlier attempt, whose answer was lost, has made the change.
    Accepted,
    /// The leader has only stored addresses in between.
    Repeat,
    Fail,
}

impl Client {
    /// The members, and the state of a change in progress. If no leader answers within a second, this is the view of
    /// another node, and its `leader` is `None`.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn members(&mut self) -> Result<MembersView, Error> {
        let timeout = self.options.timeout;
        let mut view = self.request_members(MembersRequest::LIST, timeout)?;

        let until = self.pool.now() + LEADER_WAIT.min(timeout);
        while view.leader.is_none() && self.pool.now() < until {
            thread::sleep(PAUSE_MAX);
            match self.request_members(MembersRequest::LIST, until.since(self.pool.now())) {
                Ok(next) if next.leader.is_some() || next.config > view.config => view = next,
                Ok(_) | Err(Error::NotDone(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(view)
    }

    /// Changes the members or the leader, waits until that is complete, and returns the resulting members. It needs the
    /// `admin` right, and is safe to repeat.
    ///
    /// `seen` is the result of [`Client::members`]: the change is refused if the members have changed since. New voters
    /// must be started and catch up, so without a `limit` the wait may never end. Meanwhile, `on_wait` gets each view and
    /// the reason for waiting. New read replicas are awaited for 3 s. If the cluster refuses a new node as less secure
    /// than itself, the change is taken back, which may take the client's timeout beyond `limit`.
    ///
    /// # Errors
    /// [`Error::NotDone`] with [`Code::Refused`] says why the change is not possible, or that it was cancelled. After
    /// [`Error::Unknown`], as when `limit` has passed, and after an interruption, the cluster may still complete it.
    pub fn change_members(
        &mut self,
        seen: &MembersView,
        op: MembersOp,
        limit: Option<Duration>,
        mut on_wait: impl FnMut(&MembersView, &str),
    ) -> Result<MembersView, Error> {
        let timeout = self.options.timeout;
        let now = self.pool.now();
        let goal = Goal::new(&op, seen);
        let accepted = self.request_change(goal, limit.map_or(timeout, |limit| limit.min(timeout)))?;
        let until = match op {
            // A successor that has lost its election does not try again.
            MembersOp::Leader(_) => Some(now + limit.unwrap_or(timeout)),
            _ => limit.map(|limit| now + limit),
        };
        self.wait_for_goal(goal, accepted, until, &mut on_wait)
    }

    /// Asks the leader for the change, and returns the first view that has it. After a refusal, the current members
    /// decide whether the change was accepted all the same, is requested again, or has failed.
    fn request_change(&mut self, goal: Goal<'_>, timeout: Duration) -> Result<MembersView, Error> {
        let mut config = goal.before.config;
        let until = self.pool.now() + timeout;
        loop {
            let op = goal.op.clone();
            let refusal = match self.request_members(MembersRequest { config, op }, until.since(self.pool.now())) {
                Err(error) if is_refusal(&error) => error,
                answer => return answer,
            };

            // Each new configuration begins with an election, so there may be no leader for a while.
            let view = loop {
                match self.members() {
                    Ok(view) if view.leader.is_some() => break view,
                    Ok(_) if self.pool.now() < until => {}
                    _ => return Err(refusal),
                }
            };

            match goal.after_refusal(config, matches!(refusal, Error::Unknown(_)), &view) {
                AfterRefusal::Accepted => return Ok(view),
                AfterRefusal::Repeat => config = view.config,
                AfterRefusal::Fail => return Err(refusal),
            }
        }
    }

    /// Polls the member list until the change is complete, and reports each wait to `on_wait`. If the cluster refuses a
    /// new node, the change is taken back.
    fn wait_for_goal(
        &mut self,
        goal: Goal<'_>,
        mut view: MembersView,
        until: Option<Time>,
        on_wait: &mut dyn FnMut(&MembersView, &str),
    ) -> Result<MembersView, Error> {
        let mut pause = PAUSE_MIN;
        let mut problem = None;
        // The last configuration in which the change could still be cancelled.
        let mut staged_in = None;
        let mut completed_at = None;

        loop {
            let stage = goal.stage(&view);
            let now = self.pool.now();
            if let Some(reason) = goal.refusal(&view)
                && stage != Stage::Absent
            {
                return Err(self.take_back(goal, &view, reason));
            }

            match stage {
                // A new read replica gets `REPLICA_WAIT` to connect. After that, the change counts as complete without
                // it.
                Stage::Complete if goal.absent_replica(&view).is_none() => return Ok(view),
                Stage::Complete if now.since(*completed_at.get_or_insert(now)) >= REPLICA_WAIT => return Ok(view),
                Stage::Complete => {}
                // The change has disappeared. It was certainly cancelled only if it was still staged in the
                // configuration just before this one.
                Stage::Absent => return Err(overridden(staged_in.is_some_and(|config| config + 1 == view.config))),
                Stage::Staged => staged_in = Some(view.config),
                Stage::Switching => staged_in = None,
            }

            let reason = problem.take().unwrap_or_else(|| goal.waits_for(&view));
            on_wait(&view, &reason);
            thread::sleep(pause);
            pause = (2 * pause).min(PAUSE_MAX);

            let time_left = until.map_or(Duration::MAX, |until| until.since(self.pool.now()));
            if self.is_interrupted() {
                return Err(Error::Io(io::ErrorKind::Interrupted.into()));
            }
            if time_left.is_zero() && stage == Stage::Complete {
                return Ok(view);
            }
            if time_left.is_zero() {
                return Err(Error::Unknown(failure(Cause::Deadline, reason)));
            }

            match self.request_members(MembersRequest::LIST, time_left) {
                Ok(next) if next.leader.is_some() && next.config >= view.config => view = next,
                Ok(_) => problem = Some("the cluster has no leader".into()),
                Err(Error::NotDone(late)) if late.cause == Cause::Deadline => problem = Some(reason),
                Err(Error::NotDone(transient)) if Error::NotDone(transient.clone()).is_retryable() => {
                    problem = Some(transient.cause.words().into());
                }
                // The leader has accepted the change, so "not done" is true only of the poll.
                Err(Error::NotDone(lasting)) => return Err(Error::Unknown(lasting)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Undoes a change whose new node is refused for `reason`.
    fn take_back(&mut self, goal: Goal<'_>, view: &MembersView, reason: String) -> Error {
        let timeout = self.options.timeout;
        let inverse = goal.inverse(view);
        let undo = Goal::undo(&inverse, view);
        let until = self.pool.now() + timeout;
        let undone = (self.request_change(undo, timeout))
            .and_then(|accepted| self.wait_for_goal(undo, accepted, Some(until), &mut |_, _| {}));

        let refused = |rest| failure(Cause::Code(Code::Refused), format!("{reason}, {rest}"));
        match undone {
            Ok(after) if roles(&after).eq(roles(goal.before)) || inverse == MembersOp::Cancel => {
                Error::NotDone(refused("and repeat the command"))
            }
            _ => Error::Unknown(refused("and check `synod members`")),
        }
    }

    fn request_members(&mut self, request: MembersRequest, time_left: Duration) -> Result<MembersView, Error> {
        let end = self.run_within(RequestOp::Members(Box::new(request)), time_left);
        match self.result(end)? {
            Served::Members(view) => Ok(*view),
            _ => Err(Error::Unknown(protocol_error())),
        }
    }
}

/// The result that a request asks for.
#[derive(Clone, Copy)]
struct Goal<'a> {
    op: &'a MembersOp,
    /// The members before the request.
    before: &'a MembersView,
    /// Whether the change brings back earlier members. It then neither waits for them nor is taken back itself.
    is_undo: bool,
}

impl<'a> Goal<'a> {
    fn new(op: &'a MembersOp, before: &'a MembersView) -> Self {
        let is_undo = false;
        Goal { op, before, is_undo }
    }

    fn undo(op: &'a MembersOp, before: &'a MembersView) -> Self {
        let is_undo = true;
        Goal { op, before, is_undo }
    }

    /// How far the change has come in `view`.
    fn stage(self, view: &MembersView) -> Stage {
        let member = |node: NodeId| view.members.iter().find(|member| member.node == node);
        let is_changing = |member: &MemberView| member.target != Some(member.role);

        let (is_recorded, is_staged) = match self.op {
            MembersOp::List => return Stage::Complete,
            MembersOp::Leader(node) if view.leader == Some(*node) => return Stage::Complete,
            MembersOp::Leader(_) => return Stage::Switching,
            MembersOp::Change { add, remove } => {
                // The address is not compared: the one that the node advertises may replace it.
                let are_added =
                    add.iter().all(|new| member(new.node).is_some_and(|found| found.target == Some(new.role)));
                let are_removed = remove.iter().filter_map(|node| member(*node)).all(|old| old.target.is_none());
                let named = add.iter().map(|new| new.node).chain(remove.iter().copied());
                (are_added && are_removed, named.filter_map(member).any(is_changing))
            }
            MembersOp::Prefer(nodes) => {
                let is_right = |member: &MemberView| member.is_preferred == nodes.contains(&member.node);
                (view.members.iter().all(is_right), false)
            }
            MembersOp::Cancel => {
                let are_voters_kept = voters(view).eq(voters(self.before));
                (are_voters_kept && !view.members.iter().any(is_changing), false)
            }
        };

        // A leader begins another change only after the last one is complete.
        let has_switched = view.is_complete || view.members.iter().any(is_changing);
        let is_placed = !self.added(view).any(|new| new.problem.starts_with(PROBLEM_MOVED));
        if !is_recorded {
            Stage::Absent
        } else if is_staged {
            Stage::Staged
        } else if has_switched && is_placed {
            Stage::Complete
        } else {
            Stage::Switching
        }
    }

    /// Decides from the current `view` whether a refused request has taken effect after all, or can be repeated.
    ///
    /// `config`: the configuration that the request has named. `may_have_run`: an earlier attempt got no answer.
    fn after_refusal(self, config: u64, may_have_run: bool, view: &MembersView) -> AfterRefusal {
        // An advertised address may replace a requested one, so addresses count only if the request changes no role.
        let changes_roles = self.stage(self.before) == Stage::Absent;
        if may_have_run && self.stage(view) != Stage::Absent && (changes_roles || self.has_addresses(view)) {
            return AfterRefusal::Accepted;
        }

        // After more than one step, a change may have been made and undone.
        let is_unchanged = view.config == config + 1 && roles(view).eq(roles(self.before));
        if is_unchanged && (changes_roles || !may_have_run) {
            AfterRefusal::Repeat
        } else {
            AfterRefusal::Fail
        }
    }

    /// The members of `view` that the request adds, or gives another address or role.
    fn added(self, view: &MembersView) -> impl Iterator<Item = &MemberView> {
        let add = match self.op {
            MembersOp::Change { add, .. } => Vec::from_iter(add.iter().map(|new| new.node)),
            _ => Vec::new(),
        };
        view.members.iter().filter(move |member| add.contains(&member.node))
    }

    /// Whether `view` has all requested addresses.
    fn has_addresses(self, view: &MembersView) -> bool {
        let is_there = |new: &NewMember| self.added(view).any(|found| found.address == new.address);
        !matches!(self.op, MembersOp::Change { add, .. } if !add.iter().all(is_there))
    }

    /// A new read replica that has not connected.
    fn absent_replica(self, view: &MembersView) -> Option<&MemberView> {
        if self.is_undo {
            return None;
        }
        let mut added = self.added(view);
        added.find(|new| new.role == MemberRole::Learner && new.lag.is_none() && !lists(self.before, new.node))
    }

    /// Why the cluster refuses a node that the request adds or promotes.
    fn refusal(self, view: &MembersView) -> Option<String> {
        let is_new = |new: &&MemberView| new.target != Some(new.role) || !lists(self.before, new.node);
        let mut added = self.added(view).filter(|new| !self.is_undo && is_new(new));
        let refused = added.find(|new| new.problem.starts_with(PROBLEM_LESS_SECURE))?;
        Some(format!("{} {}", refused.node, refused.problem))
    }

    /// The request that undoes this one. Without new voters, it has added and removed read replicas at once.
    fn inverse(self, view: &MembersView) -> MembersOp {
        if self.added(view).any(|new| new.target != Some(new.role)) {
            return MembersOp::Cancel;
        }
        let stays = |node| view.members.iter().any(|member| member.node == node && member.target.is_some());
        let gone = self.before.members.iter();
        let gone = gone.filter(|old| old.role == MemberRole::Learner && !stays(old.node));
        let add = gone.map(|old| NewMember { node: old.node, address: old.address.clone(), role: old.role });
        let added = self.added(view).map(|new| new.node);
        MembersOp::Change { add: add.collect(), remove: added.filter(|node| !lists(self.before, *node)).collect() }
    }

    fn waits_for(self, view: &MembersView) -> String {
        if let Some(absent) = self.absent_replica(view)
            && view.is_complete
        {
            return format!("{} {}", absent.node, absent.problem);
        }
        match (self.op, view.leader) {
            (MembersOp::Leader(to), Some(leader)) => format!("the leader is {leader}, not {to}"),
            _ if view.waits_for.is_empty() => format!("configuration {} is taking effect", view.config),
            _ => view.waits_for.clone(),
        }
    }
}

fn lists(view: &MembersView, node: NodeId) -> bool {
    view.members.iter().any(|member| member.node == node)
}

fn voters(view: &MembersView) -> impl Iterator<Item = NodeId> {
    let voters = view.members.iter().filter(|member| member.role == MemberRole::Voter);
    voters.map(|member| member.node)
}

/// What a request can change about the members, without their addresses.
fn roles(view: &MembersView) -> impl Iterator<Item = (NodeId, MemberRole, Option<MemberRole>, bool)> {
    let members = view.members.iter();
    members.map(|member| (member.node, member.role, member.target, member.is_preferred))
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) | Error::Unknown(failure) if failure.cause == Cause::Code(Code::Refused))
}

/// Somebody else has changed the members. Unless that was the very next configuration, this change may have been
/// complete in between.
fn overridden(is_cancelled: bool) -> Error {
    let refused = |detail: &str| failure(Cause::Code(Code::Refused), detail.into());
    if is_cancelled {
        Error::NotDone(refused("the change was cancelled: check `synod members`"))
    } else {
        Error::Unknown(refused("the members have changed meanwhile: check `synod members`"))
    }
}

fn failure(cause: Cause, detail: String) -> Failure {
    Failure { tries: 1, ..Failure::new(cause, detail) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberRole::{Learner, Voter};

    /// `1` is a voter, `1-` is being removed, `4+` is becoming a voter, and `7r` is a read replica. `!` marks a node that is
    /// less secure.
    fn view(members: &str, is_complete: bool) -> MembersView {
        let member = |word: &str| MemberView {
            node: NodeId(word[..1].parse().expect("an id")),
            address: format!("db{}:7001", &word[..1]),
            role: if word.contains(['+', 'r']) { Learner } else { Voter },
            target: (!word.contains('-')).then_some(if word.contains('r') { Learner } else { Voter }),
            is_preferred: false,
            has_outdated_list: false,
            lag: None,
            problem: if word.contains('!') { PROBLEM_LESS_SECURE } else { "" }.into(),
        };
        MembersView {
            config: 2,
            is_complete,
            leader: Some(NodeId(1)),
            waits_for: String::new(),
            members: members.split(' ').map(member).collect(),
        }
    }

    /// `4+` adds a voter, `7r` adds a read replica, and `3-` removes a member.
    fn change(words: &str) -> MembersOp {
        let mut add = Vec::new();
        let mut remove = Vec::new();
        for MemberView { node, address, target, .. } in view(words, true).members {
            match target {
                Some(role) => add.push(NewMember { node, address, role }),
                None => remove.push(node),
            }
        }
        MembersOp::Change { add, remove }
    }

    #[test]
    fn stored_address_fails_no_replacement() {
        let before = view("1 2 3 4r", true);
        let op = change("3- 4+");
        for (members, config, may_have_run, expected) in [
            ("1 2 3 4r", 3, false, AfterRefusal::Repeat),
            ("1 2 3 4r", 3, true, AfterRefusal::Repeat),
            ("1 2 4", 4, true, AfterRefusal::Accepted),
            ("1 2 3 4r", 2, false, AfterRefusal::Fail),
            ("1 2 3 4r", 4, true, AfterRefusal::Fail),
            ("1 3 4r", 3, false, AfterRefusal::Fail),
        ] {
            let mut after = MembersView { config, ..view(members, true) };
            after.members.last_mut().unwrap().address = "advertised:7001".into();
            assert_eq!(Goal::new(&op, &before).after_refusal(2, may_have_run, &after), expected, "{members} {config}");
        }
    }

    #[test]
    fn only_a_less_secure_node_that_the_request_adds_or_promotes_is_a_refusal() {
        for (before, op, after, expected, case) in [
            ("1", "4+", "1 4+!", Some(4), "a new voter"),
            ("1", "7r 8r", "1 7r 8r!", Some(8), "one of two new replicas"),
            ("1 7r!", "7+", "1 7+!", Some(7), "a promotion"),
            ("1 4+!", "4+", "1 4+!", Some(4), "a repeated request that still waits"),
            ("1", "7r", "1 7r", None, "a secure replica"),
            ("1 7r!", "4+", "1 4+ 7r!", None, "another member"),
            ("1 7r!", "7r", "1 7r!", None, "a replica that was a member before"),
        ] {
            let refusal = Goal::new(&change(op), &view(before, true)).refusal(&view(after, true));
            let expected = expected.map(|id| format!("n{id} {PROBLEM_LESS_SECURE}"));
            assert_eq!(refusal, expected, "{case}");
        }
    }

    #[test]
    fn the_inverse_restores_the_members_and_is_never_refused_itself() {
        for (before, op, after, expected, case) in [
            ("1 3", "4+ 3-", "1 3- 4+!", MembersOp::Cancel, "a new voter"),
            ("1 7r!", "7+", "1 7+!", MembersOp::Cancel, "a promotion"),
            ("1", "7r 8r", "1 7r 8r!", change("7- 8-"), "new replicas"),
            ("1 7r", "7r 8r", "1 7r 8r!", change("8-"), "an earlier replica stays"),
            ("1 7r!", "8r 7-", "1 8r!", change("7r 8-"), "a replaced replica returns"),
        ] {
            let before = view(before, true);
            let after = view(after, true);
            let inverse = Goal::new(&change(op), &before).inverse(&after);
            assert_eq!(inverse, expected, "{case}");
            let undo = Goal::undo(&inverse, &after);
            assert_eq!(undo.stage(&before), Stage::Complete, "{case}");
            assert_eq!((undo.refusal(&before), undo.absent_replica(&before)), (None, None), "{case}");
        }
    }

    #[test]
    fn a_change_waits_for_a_move_but_not_for_an_address_that_is_only_advertised() {
        let op = change("4+");
        let before = view("1", true);
        let mut after = view("1 4", true);
        for (problem, expected) in [("has moved to x:1", Stage::Switching), ("advertises x:1", Stage::Complete)] {
            after.members[1].problem = problem.into();
            assert_eq!(Goal::new(&op, &before).stage(&after), expected, "{problem}");
        }
    }

    #[test]
    fn a_change_is_complete_only_when_its_own_result_has_taken_effect() {
        let replace = change("4+ 3-");
        let cancel = MembersOp::Cancel;
        let leader = MembersOp::Leader(NodeId(2));
        let before = view("1 2 3- 4+", false);
        for (op, members, is_complete, expected, case) in [
            (&replace, "1 2 3- 4+", false, Stage::Staged, "n4 catches up"),
            (&replace, "1 2 4", false, Stage::Switching, "n3 may hold the only copy"),
            (&replace, "1 2 4", true, Stage::Complete, "done"),
            (&replace, "1 2 4 5+", false, Stage::Complete, "the next change has begun"),
            (&replace, "1 2 3", true, Stage::Absent, "cancelled"),
            (&replace, "1 2 3 4", true, Stage::Absent, "n3 has stayed"),
            (&cancel, "1 2 3", true, Stage::Complete, "cancelled"),
            (&cancel, "1 2 4", true, Stage::Absent, "the promotion came first"),
            (&leader, "1 2 3", true, Stage::Switching, "the old leader answers"),
        ] {
            let goal = Goal::new(op, &before);
            assert_eq!(goal.stage(&view(members, is_complete)), expected, "{case}");
        }
    }
}
