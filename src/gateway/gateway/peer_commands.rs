//! Commands that nodes run for each other, in sessions without a socket.

use super::Gateway;
use crate::buffers::Buffers;
use crate::client::Client;
use crate::host::{Action, Node};
use crate::protocols::{self, Requester};
use bytes::Bytes;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Frame;

/// The first id for the sessions that run commands of other nodes. The ids of connections never get this high, and
/// JavaScript numbers still hold it exactly.
const FIRST_COMMAND: u64 = 1 << 40;

impl Gateway {
    /// A peer asks this node to run a command, in a DEBUG frame with this request id. The users of `users_slot` have
    /// admitted it there, so it is refused if this node has newer ones (`admit-by-current-users`).
    pub fn on_peer_command(
        &mut self,
        connection: u64,
        request: u64,
        line: &[u8],
        users_slot: Slot,
        node: &Node<'_>,
        now: Time,
    ) {
        let is_outdated = users_slot < self.shared.sources.number();
        let answer = match self.front.answer_peer(&self.shared, &self.table, line, is_outdated, now) {
            None if is_outdated => Some("ERR busy the relaying node has yet to apply a change of the users\n".into()),
            answer => answer,
        };
        if let Some(text) = answer {
            let frame = Frame::DebugReply { text };
            return self.shared.actions.push(Action::Send(connection, request, Box::new(frame)));
        }

        self.run_command(Requester::Peer { connection, request }, line, node, now);
        self.run_own_commands(node, now);
    }

    /// A peer has answered a question of this node.
    pub fn on_peer_answer(&mut self, peer: NodeId, question: u64, text: Bytes) {
        self.shared.queries.collector.answer(question, peer, Ok(text));
    }

    /// The connection to a peer has closed, so its answers will not come.
    pub fn on_peer_lost(&mut self, peer: NodeId) {
        self.shared.queries.collector.lose(peer);
    }

    /// Answers this node's part of the questions that a step has asked. A `trace` among them asks one more.
    pub(super) fn run_own_commands(&mut self, node: &Node<'_>, now: Time) {
        while let Some((question, line)) = self.shared.queries.own_commands.pop() {
            self.run_command(Requester::Own(question), &line, node, now);
        }
    }

    /// Runs a command in a session without a socket.
    fn run_command(&mut self, requester: Requester, line: &[u8], node: &Node<'_>, now: Time) {
        let Some(session) = protocols::open_command(&mut self.shared, requester) else {
            return;
        };
        let id = FIRST_COMMAND + self.shared.queries.commands_begun;
        let mut client = Client::new(id, None, Buffers::default());
        client.buffers.append(line);
        self.add(client, None, session, now);
        self.step(id, now, |driver| driver.process(node));
    }
}
