//! CLIENT LIST, KILL and UNBLOCK. Listing the connections of other users needs the monitor right, and ending or unblocking
//! them needs the admin right.
//!
//! They reach all nodes, except for a CLIENT KILL without ID or ADDR. The Sentinel port asks no other node.

use super::context::ProcessorContext;
use super::failure::Pipeline;
use super::peers::Prepared;
use super::replies::Replies;
use crate::clients::{Action, ClientInfo, ClientQuestion, IDS_PER_NODE, MORE, field};
use crate::command::{KillFilter, NO_TARGET};
use crate::error::{self, Error};
use crate::questions::{self, Question};
use crate::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_gateway::access::Right;

/// Longer filters of CLIENT KILL would not fit into a question. No connection has such long fields.
const FILTER_BYTES_MAX: usize = 1024;

const TARGET_ELSEWHERE: Error = error::fixed(
    "ERR The client ID you want redirect to does not exist at this node: open both connections to the same node",
);

/// The clients of the cluster, as one of them sees them during a command.
pub(super) struct Clients<'a> {
    /// The one that has sent the command.
    pub(super) own: ClientInfo,
    pub(super) asks_peers: bool,
    pub(super) prepared: &'a Prepared,
}

impl Clients<'_> {
    fn is_of_other_node(&self, id: u64) -> bool {
        id / IDS_PER_NODE != self.own.id / IDS_PER_NODE
    }

    /// The connections of this node that belong to the user, or all if the user has the right `for_all`.
    fn visible(&self, for_all: Right<'_>, context: &ProcessorContext<'_>) -> Vec<ClientInfo> {
        let mut clients = context.node.other_connections();
        clients.retain(|client| context.judge(for_all).is_ok() || client.user == context.user());
        clients.push(self.own.clone());
        clients
    }

    /// The connection with this id, if it is open at this node and the user may act on it.
    fn connection_of(&self, id: u64, context: &ProcessorContext<'_>) -> Option<u64> {
        self.visible(Right::Admin, context).iter().find(|other| other.id == id).map(|other| other.connection)
    }

    /// The connection that the REDIRECT of CLIENT TRACKING names.
    pub(super) fn target(&self, id: u64, context: &ProcessorContext<'_>) -> Result<u64, Error> {
        let is_elsewhere = id >= IDS_PER_NODE && self.is_of_other_node(id);
        self.connection_of(id, context).ok_or(if is_elsewhere { TARGET_ELSEWHERE } else { NO_TARGET })
    }

    fn question(&self, action: Action, context: &ProcessorContext<'_>) -> Option<Question> {
        let for_all = if matches!(action, Action::List(_)) { Right::Monitor } else { Right::Admin };
        let user = context.judge(for_all).is_err().then(|| context.user().to_string());
        self.asks_peers.then_some(Question::Clients(ClientQuestion { user, action }))
    }

    /// The questions of CLIENT LIST, one for each page. The last one is for the first page that has not been fetched
    /// yet, unless the answers show that the list is complete.
    pub(super) fn list_questions(&self, ids: Option<&[u64]>, context: &ProcessorContext<'_>) -> Vec<Question> {
        let mut questions = Vec::new();
        let mut after = Vec::new();
        let mut has_more = ids.is_none_or(|ids| ids.iter().any(|id| self.is_of_other_node(*id)));
        while has_more && let Some(question) = self.question(Action::List(after.clone()), context) {
            let pages = texts(self.prepared.partial_answers(&question));
            has_more = pages.clone().any(|page| page.lines().next_back() == Some(MORE));
            let last_id = |page: &str| page.lines().rev().find_map(|line| field(line, "id")?.parse::<u64>().ok());
            let ends: Vec<u64> = pages.filter_map(last_id).collect();
            // Stop if no node's list has advanced, because the same question would otherwise repeat forever.
            has_more &= ends.iter().any(|end| !after.contains(end));

            // `after` keeps one id for each node: the last that the node has listed.
            after.retain(|id| ends.iter().all(|end| end / IDS_PER_NODE != id / IDS_PER_NODE));
            after.extend(ends);
            questions.push(question);
        }
        questions
    }

    pub(super) fn kill_question(&self, filter: &KillFilter, context: &ProcessorContext<'_>) -> Option<Question> {
        let may_be_elsewhere = |field: &String| match field.split_once('=') {
            Some(("id", id)) => id.parse().is_ok_and(|id| self.is_of_other_node(id)),
            Some(("addr", address)) => {
                self.visible(Right::Admin, context).iter().all(|client| client.address != address)
            }
            _ => false,
        };

        let fits = filter.fields.iter().map(String::len).sum::<usize>() <= FILTER_BYTES_MAX;
        let question = self.question(Action::Kill(filter.clone()), context)?;
        (fits && filter.fields.iter().any(may_be_elsewhere)).then_some(question)
    }

    pub(super) fn unblock_question(&self, id: u64, is_error: bool, context: &ProcessorContext<'_>) -> Option<Question> {
        if !self.is_of_other_node(id) {
            return None;
        }
        self.question(Action::Unblock { id, is_error }, context)
    }

    /// How many connections the peers have closed or unblocked. Once one has found the client, silent ones do not matter.
    fn count_at_peers(
        &self,
        question: &Question,
        pipeline: &mut Pipeline,
        context: &ProcessorContext<'_>,
    ) -> Result<usize, Error> {
        match texts(self.prepared.partial_answers(question)).filter_map(|count| count.parse::<u32>().ok()).max() {
            Some(count @ 1..) => Ok(count as usize),
            _ => self.prepared.answers(question, pipeline, context).map(|_| 0),
        }
    }

    pub(super) fn list(
        &self,
        ids: Option<&[u64]>,
        flag: Option<&str>,
        pipeline: &mut Pipeline,
        context: &ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let mut lines: Vec<String> =
            self.visible(Right::Monitor, context).into_iter().map(|client| client.line).collect();
        for question in self.list_questions(ids, context) {
            let answers = self.prepared.answers(&question, pipeline, context)?;
            lines.extend(texts(answers).flat_map(str::lines).filter(|line| *line != MORE).map(String::from));
        }

        let is_wanted = |line: &String| {
            let id = field(line, "id").and_then(|id| id.parse().ok()).unwrap_or(0);
            let is_subscriber = field(line, "flags").is_some_and(|flags| flags.contains('P'));
            let own_flag = if is_subscriber { "P" } else { "N" };
            ids.is_none_or(|ids| ids.contains(&id)) && flag.is_none_or(|flag| flag == own_flag)
        };
        Ok(Reply::Text(lines.into_iter().filter(is_wanted).map(|line| line + "\n").collect()))
    }

    /// Runs CLIENT KILL: closes this node's matching connections, and adds those that the peers have closed to the
    /// count. The old form, `CLIENT KILL address`, replies with OK or an error instead of the count.
    pub(super) fn kill(
        &self,
        filter: &KillFilter,
        pipeline: &mut Pipeline,
        replies: &mut Replies,
        context: &mut ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let mut count = match self.kill_question(filter, context) {
            Some(question) => self.count_at_peers(&question, pipeline, context)?,
            None => 0,
        };

        for client in self.visible(Right::Admin, context).iter().filter(|client| client.matches(filter)) {
            if client.connection != self.own.connection {
                context.shared.killed.push(client.connection);
            } else if filter.includes_caller {
                replies.end(); // the caller's own connection closes after this reply
            } else {
                continue;
            }
            count += 1;
        }

        if !filter.is_old_form {
            return Ok(Reply::count(count));
        }
        if count == 0 {
            return Err(Error::new("ERR No such client"));
        }
        Ok(OK)
    }

    pub(super) fn unblock(
        &self,
        id: u64,
        is_error: bool,
        pipeline: &mut Pipeline,
        context: &mut ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        if let Some(question) = self.unblock_question(id, is_error, context) {
            return self.count_at_peers(&question, pipeline, context).map(Reply::count);
        }
        let connection = if context.is_admin() {
            id.checked_sub(self.own.id - self.own.connection)
        } else {
            self.connection_of(id, context)
        };
        Ok(Reply::yes(connection.is_some_and(|connection| context.shared.unblock(connection, is_error))))
    }
}

/// The contents of the answers that are no errors.
fn texts(answers: &[Bytes]) -> impl Iterator<Item = &str> + Clone {
    questions::contents(answers).filter_map(|content| str::from_utf8(content).ok())
}
