//! Looking up the sessions, clients and users that have written, and the replies that are cached for them.

use super::State;
use crate::kv::clients::ClientRecords;
use crate::kv::clients::holdings::Held;
use crate::kv::clients::replies::Replies;
use crate::kv::clients::session::SessionView;
use crate::kv::clients::users::Users;
use synod_proto::kv::command::{Command, SessionRef, Writer};
use synod_proto::kv::{Author, UserNumber};

impl State {
    /// The clients of version 2.
    pub fn clients(&self) -> &ClientRecords {
        &self.clients
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// All open sessions, the one that was idle for longest first.
    pub(crate) fn session_views(&self) -> impl Iterator<Item = SessionView> + '_ {
        self.sessions.iter()
    }

    /// An open session.
    pub fn session(&self, session: SessionRef) -> Option<SessionView> {
        self.sessions.get(session)
    }

    /// Bytes of the replies that are cached for sessions and clients.
    pub fn kept_reply_bytes(&self) -> u64 {
        self.sessions.holdings().bytes() + self.clients.bytes()
    }

    /// The part of them that belongs to `user`, and the number of its client records.
    pub(crate) fn held_by(&self, user: UserNumber) -> Held {
        self.clients.holdings().of(user) + Held { records: 0, ..self.sessions.holdings().of(user) }
    }

    /// The same bytes for each user that has written, in the order of their numbers.
    pub fn kept_reply_bytes_by_user(&self) -> impl Iterator<Item = u64> {
        (1..=self.users.len() as u16).map(|number| self.held_by(UserNumber(number)).bytes)
    }

    pub(crate) fn users(&self) -> &Users {
        &self.users
    }

    /// How a write names the user with this name.
    pub(crate) fn author(&self, name: &str) -> Author {
        self.users.author(name)
    }

    /// The replies that are cached for the client or session with this id.
    fn replies_of(&self, id: u128) -> impl Iterator<Item = &Replies> {
        self.clients().replies_of(id).into_iter().chain(self.sessions.replies_of(id))
    }

    /// Bytes of the replies that are cached for client `id`, with numbers below `end`.
    pub fn kept_bytes_of(&self, id: u128, end: u64) -> u64 {
        self.replies_of(id).map(|replies| replies.bytes_below(end) as u64).sum()
    }

    /// Whether applying `command` will keep no further reply: it is a repeat, or too late.
    pub(crate) fn keeps_no_reply_for(&self, command: &Command) -> bool {
        match command.writer {
            Writer::Keyed { .. } => self.clients().is_key_used(command),
            Writer::Client { id, valid_until } => {
                self.clients().is_decided(id, valid_until, command.number, self.log_time())
            }
            Writer::Session(session) => {
                let replies = self.sessions.replies_of(session.id);
                replies.is_some_and(|replies| command.number < replies.low() || replies.find(command.number).is_some())
            }
        }
    }
}
