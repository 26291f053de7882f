//! What can happen next on the stage. Each move is a command of a script, so any run can be saved as one.

use super::network::selection;
use super::{Node, Stage};
use synod_paxos::{NodeId, Role};

/// The name of a button, and its command.
pub(crate) type Move = (&'static str, String);

/// A message in the network.
pub(crate) struct Waiting {
    /// The message's index in the journal.
    pub(crate) index: usize,
    pub(crate) is_delayed: bool,
    pub(crate) moves: Vec<Move>,
}

impl Stage {
    /// The moves that a user can make with node `id`, each with its label and its command. The commands of `Write` and
    /// `Read` lack their key.
    pub(crate) fn moves_of(&self, id: NodeId) -> Vec<Move> {
        let node = &self.nodes[&id];
        let link = if self.is_cut_off(id) {
            ("Reconnect", format!("heal {id}"))
        } else {
            ("Cut off", format!("cut {id}"))
        };
        let Some(machine) = &node.machine else {
            return vec![("Restart", format!("start {id}")), link];
        };

        let acceptor = match machine.replica().acceptor() {
            Some(_) => ("Fail acceptor", format!("acceptor {id} down")),
            None => ("Restart acceptor", format!("acceptor {id} up")),
        };
        let disk = match (node.holds_sync, node.pending.is_empty()) {
            (false, _) => ("Slow disk", format!("hold-sync {id}")),
            (true, false) => ("Finish sync", format!("finish-sync {id}")),
            (true, true) => ("Fast disk", format!("sync {id}")),
        };

        vec![
            ("Timeout", format!("timeout {id}")),
            ("Write", format!("put {id}")),
            ("Read", format!("get {id}")),
            ("Crash", format!("crash {id}")),
            acceptor,
            disk,
            link,
        ]
    }

    /// The oldest message first, and delayed ones last.
    pub(crate) fn waiting(&self) -> Vec<Waiting> {
        const MOVES: [(&str, &str); 4] =
            [("Deliver", "deliver"), ("Drop", "drop"), ("Duplicate", "repeat"), ("Delay", "hold")];

        let mut waiting = Vec::new();
        for (messages, is_delayed) in [(&self.network, false), (&self.delayed, true)] {
            let verbs = if is_delayed { &[("Release", "release")] } else { &MOVES[..] };
            for (at, message) in messages.iter().enumerate() {
                let Some(index) = message.index else { continue };
                let which = selection(messages, at);
                let moves = verbs.iter().map(|(name, verb)| (*name, format!("{verb} {which}"))).collect();
                waiting.push(Waiting { index, is_delayed, moves });
            }
        }
        waiting
    }

    /// The command for what would happen next in a real cluster: the oldest message arrives, a sync ends, or time
    /// passes. In a plain cluster, the first leader gets a write, because it would otherwise have nothing to choose.
    pub(crate) fn next_move(&self) -> Option<String> {
        let leads = |node: &Node| {
            let role = node.machine.as_ref().map(|machine| machine.replica().role());
            matches!(role, Some(Role::Leader(_)))
        };
        let leader = self.nodes.iter().find(|(_, node)| leads(node));
        if let Some((id, _)) = leader
            && self.is_plain
            && self.requests.is_empty()
        {
            return Some(format!("put {id} x=1"));
        }

        if !self.network.is_empty() {
            return Some(format!("deliver {}", selection(&self.network, 0)));
        }
        match self.nodes.iter().find(|(_, node)| !node.pending.is_empty()) {
            Some((id, _)) => Some(format!("finish-sync {id}")),
            None => self.ids().into_iter().any(|id| self.is_up(id)).then(|| "timeout".into()),
        }
    }

    /// Whether only heartbeats would follow: a leader has no open slot, and all nodes that it reaches are up to date.
    pub(crate) fn is_idle(&self) -> bool {
        let reachable = self.nodes.iter().filter(|(id, _)| !self.is_cut_off(**id));
        let replicas: Vec<_> = reachable.filter_map(|(_, node)| Some(node.machine.as_ref()?.replica())).collect();
        let mut leaders = replicas.iter().filter(|replica| matches!(replica.role(), Role::Leader(_)));
        let is_followed = leaders.next().is_some_and(|leader| {
            let state = (leader.leader(), leader.first_open().prev());
            let mut states = replicas.iter().map(|replica| (replica.leader(), replica.learner().chosen_upto()));
            states.all(|other| other == state)
        });
        is_followed && self.next_move().as_deref() == Some("timeout")
    }
}
