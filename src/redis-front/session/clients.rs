//! CLIENT LIST, KILL and UNBLOCK. For a user who is no admin, they concern only that user's own connections.
//!
//! They reach all nodes, except for a CLIENT KILL without ID or ADDR. The Sentinel port asks no other node.

use super::ClientInfo;
use super::context::ProcessorContext;
use super::processor::CommandProcessor;
use super::queue::Transaction;
use crate::clients::{Action, ClientQuestion, IDS_PER_NODE, MORE, field};
use crate::command::{ConnectionCommand, KillFilter};
use crate::error::Error;
use crate::questions::{self, Question};
use crate::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_paxos::time::Time;
use synod_redis::subscribers::Kind;

/// Longer filters of CLIENT KILL would not fit into a question. No connection has such long fields.
const FILTER_BYTES_MAX: usize = 1024;

impl CommandProcessor {
    /// The id that clients see.
    pub(super) fn client_id(&self) -> u64 {
        self.id_of(self.id)
    }

    /// The same for any connection of this node.
    pub(super) fn id_of(&self, connection: u64) -> u64 {
        u64::from(self.node) * IDS_PER_NODE + connection
    }

    pub(super) fn is_of_other_node(&self, id: u64) -> bool {
        id / IDS_PER_NODE != self.client_id() / IDS_PER_NODE
    }

    /// The connections of this node that the user may see.
    fn visible_clients(&self, context: &ProcessorContext<'_>) -> Vec<ClientInfo> {
        let mut clients = context.node.other_connections();
        clients.retain(|client| context.is_admin() || client.user == context.user());
        clients.push(self.client_info(context.now, context.user()));
        clients
    }

    /// The connection with this id, if it is open at this node and the user may see it.
    pub(super) fn connection_of(&self, id: u64, context: &ProcessorContext<'_>) -> Option<u64> {
        self.visible_clients(context).iter().find(|other| other.id == id).map(|other| other.connection)
    }

    /// The next question of a command, if it concerns the clients of other nodes.
    pub(super) fn client_question(
        &self,
        command: &ConnectionCommand,
        context: &ProcessorContext<'_>,
    ) -> Option<Question> {
        match command {
            ConnectionCommand::ClientList { ids, .. } => self.list_questions(ids.as_deref(), context).pop(),
            ConnectionCommand::ClientKill(filter) => self.kill_question(filter, context),
            ConnectionCommand::ClientUnblock { id, is_error } => self.unblock_question(*id, *is_error, context),
            _ => None,
        }
    }

    fn question(&self, action: Action, context: &ProcessorContext<'_>) -> Option<Question> {
        let user = (!context.is_admin()).then(|| context.user().to_string());
        (!self.is_sentinel).then_some(Question::Clients(ClientQuestion { user, action }))
    }

    /// The questions of CLIENT LIST, one for each page. The last one is for the first page that has not been fetched
    /// yet, unless the answers show that the list is complete.
    fn list_questions(&self, ids: Option<&[u64]>, context: &ProcessorContext<'_>) -> Vec<Question> {
        let (mut questions, mut after) = (Vec::new(), Vec::new());
        let mut has_more = ids.is_none_or(|ids| ids.iter().any(|id| self.is_of_other_node(*id)));
        while let Some(question) = self.question(Action::List(after.clone()), context).filter(|_| has_more) {
            let pages = texts(self.learned_answers(&question));
            has_more = pages.clone().any(|page| page.lines().next_back() == Some(MORE));
            let last_id = |page: &str| page.lines().rev().find_map(|line| field(line, "id")?.parse::<u64>().ok());
            let ends: Vec<u64> = pages.filter_map(last_id).collect();
            has_more &= ends.iter().any(|end| !after.contains(end));
            after.retain(|id| ends.iter().all(|end| end / IDS_PER_NODE != id / IDS_PER_NODE));
            after.extend(ends);
            questions.push(question);
        }
        questions
    }

    fn kill_question(&self, filter: &KillFilter, context: &ProcessorContext<'_>) -> Option<Question> {
        let may_be_elsewhere = |field: &String| match field.split_once('=') {
            Some(("id", id)) => id.parse().is_ok_and(|id| self.is_of_other_node(id)),
            Some(("addr", address)) => self.visible_clients(context).iter().all(|client| client.address != address),
            _ => false,
        };
        let fits = filter.fields.iter().map(String::len).sum::<usize>() <= FILTER_BYTES_MAX;
        self.question(Action::Kill(filter.clone()), context)
            .filter(|_| fits && filter.fields.iter().any(may_be_elsewhere))
    }

    fn unblock_question(&self, id: u64, is_error: bool, context: &ProcessorContext<'_>) -> Option<Question> {
        self.question(Action::Unblock { id, is_error }, context).filter(|_| self.is_of_other_node(id))
    }

    /// How many connections the peers have closed or unblocked. Once one has found the client, silent ones do not matter.
    fn count_at_peers(&mut self, question: &Question, context: &ProcessorContext<'_>) -> Result<usize, Error> {
        match texts(self.learned_answers(question)).filter_map(|count| count.parse::<u32>().ok()).max() {
            Some(count @ 1..) => Ok(count as usize),
            _ => self.answers_to(question, context).map(|_| 0),
        }
    }

    pub(super) fn list_clients(
        &mut self,
        ids: Option<&[u64]>,
        flag: Option<&str>,
        context: &ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let mut lines: Vec<String> = self.visible_clients(context).into_iter().map(|client| client.line).collect();
        for question in self.list_questions(ids, context) {
            let answers = self.answers_to(&question, context)?;
            lines.extend(texts(&answers).flat_map(str::lines).filter(|line| *line != MORE).map(String::from));
        }
        let is_wanted = |line: &String| {
            let id = field(line, "id").and_then(|id| id.parse().ok()).unwrap_or(0);
            let is_subscriber = field(line, "flags").is_some_and(|flags| flags.contains('P'));
            ids.is_none_or(|ids| ids.contains(&id))
                && flag.is_none_or(|flag| flag == if is_subscriber { "P" } else { "N" })
        };
        Ok(Reply::Text(lines.into_iter().filter(is_wanted).map(|line| line + "\n").collect()))
    }

    pub(super) fn kill_clients(
        &mut self,
        filter: &KillFilter,
        context: &mut ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let mut count = match self.kill_question(filter, context) {
            Some(question) => self.count_at_peers(&question, context)?,
            None => 0,
        };
        for client in self.visible_clients(context).iter().filter(|client| client.matches(filter)) {
            match client.connection == self.id {
                true if !filter.includes_caller => continue,
                true => self.has_ended = true, // after this reply
                false => context.shared.killed.push(client.connection),
            }
            count += 1;
        }
        match filter.is_old_form {
            true if count == 0 => Err(Error::new("ERR No such client")),
            true => Ok(OK),
            false => Ok(Reply::count(count)),
        }
    }

    pub(super) fn unblock_client(
        &mut self,
        id: u64,
        is_error: bool,
        context: &mut ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        if let Some(question) = self.unblock_question(id, is_error, context) {
            return self.count_at_peers(&question, context).map(Reply::count);
        }
        let connection =
            if context.is_admin() { id.checked_sub(self.id_of(0)) } else { self.connection_of(id, context) };
        Ok(Reply::yes(connection.is_some_and(|connection| context.shared.unblock(connection, is_error))))
    }

    pub(crate) fn client_info(&self, now: Time, user: &str) -> ClientInfo {
        ClientInfo {
            id: self.client_id(),
            connection: self.id,
            address: self.address.clone(),
            local_address: self.local_address,
            user: user.into(),
            is_subscriber: !self.subscriptions.is_empty(),
            line: self.describe(now, user),
        }
    }

    /// The line of this connection in CLIENT LIST. `user`: the name of its user.
    pub fn describe(&self, now: Time, user: &str) -> String {
        let name = String::from_utf8_lossy(&self.name);
        let library = String::from_utf8_lossy(&self.library.0);
        let version = String::from_utf8_lossy(&self.library.1);
        let queued = self.transaction.as_ref().map_or(-1, Transaction::len);
        let tracking = self.tracking.as_deref();
        let flags = [
            ('P', !self.subscriptions.is_empty()),
            ('x', self.transaction.is_some()),
            ('b', self.is_blocked()),
            ('t', tracking.is_some()),
            ('B', tracking.is_some_and(|tracking| tracking.is_broadcast())),
        ];
        let flags: String = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let redirect = tracking.map_or(-1, |tracking| tracking.redirect_id() as i64);
        let [channels, patterns, shards] =
            [Kind::Channel, Kind::Pattern, Kind::Shard].map(|kind| self.subscriptions.count(kind));
        let (CommandProcessor { address, db, .. }, id, (command, active)) = (self, self.client_id(), self.last);
        let local = self.local_address.map(|local| local.to_string()).unwrap_or_default();
        format!(
            "id={id} addr={address} laddr={local} name={name} age={} idle={} flags={flags} db={db} sub={channels} \
             psub={patterns} ssub={shards} multi={queued} watch={} cmd={command} resp={} user={user} redir={redirect} \
             lib-name={library} lib-ver={version}",
            now.since(self.begun).as_secs(),
            now.since(active).as_secs(),
            self.watched.len(),
            self.protocol.number(),
        )
    }
}

/// The contents of the answers that are no errors.
fn texts(answers: &[Bytes]) -> impl Iterator<Item = &str> + Clone {
    questions::contents(answers).filter_map(|content| str::from_utf8(content).ok())
}
