//! The sessions of version 1 of the protocol: exactly-once writes of clients that open a session.
//! Clients, clusters and logs of release 0.1.0 need them.
//!
//! A session is named by the client's random id *and* the slot that opened it. With the id alone, a late copy of OPEN
//! could create an empty table, and a late copy of a write would run again. Invariants:
//! * `run-writes-once`: A number runs at most once. A repeat gets the cached reply. A number below `low` is refused.
//! * `session-indexed-once`: The index by age holds each session once, at its last command or at an earlier one. A
//!   command does not move its session in the index; the search for the oldest session does. Log time never falls, so
//!   one index gives both the order of last commands and the order of expiry.
//!
//! All limits are constants of the state machine, so that replicas do not differ.
//!
//! OPEN carries no write, and every write names the slot that OPEN returned. So a late OPEN is harmless
//! (`a_late_copy_of_open_does_not_let_a_late_copy_of_a_write_run_again`).
//!
//! The leader refuses new sessions before the table is full. If an OPEN is nevertheless applied at the limit, it evicts
//! the session whose last command is oldest. That is safe, because later writes of that session are refused
//! (`at_the_bound_the_session_with_the_earliest_last_command_goes`).
//!
//! Not here: the table itself and its snapshot (`records`), the numbers and cached replies of one session (`replies`),
//! the clients of version 2 ([`super::ClientRecords`]), and the effect of a command on the map (`store`).

pub use super::replies::KEPT_BYTES_MAX;
pub use synod_proto::kv::command::{IDLE_EXPIRY_MS, IN_FLIGHT_MAX};

use super::holdings::Holdings;
use super::records::{Record, Records, change_owner};
use super::replies::{RepeatCheck, Replies, Verdict, fingerprint};
use crate::kv::data::content;
use crate::kv::data::item::{ItemRef, Position, SessionHead};
use std::collections::BTreeMap;
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::rules::Rules;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{Answer, Command, Done, Refusal, SessionRef, Writer};

/// Maximum number of sessions at once. A new one beyond that evicts the session whose last command is earliest in the
/// log.
pub(crate) const SESSIONS_MAX: usize = 65_536;

/// One session.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Session {
    opened: Slot,
    /// The store's revision when the session was opened. A repeated OPEN gets the same reply.
    opened_revision: u64,
    /// The position of its last command in the log, and the log time there.
    last: Position,
    last_time: LogTime,
    /// Its position in the index by age.
    indexed: Position,
    replies: Replies,
}

/// All open sessions.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    records: Records<Session>,
    /// Sessions by the log position of their last command or an earlier one (`session-indexed-once`), with the log time
    /// of that command.
    by_age: BTreeMap<Position, (LogTime, u128)>,
    holdings: Holdings,
}

/// A client that may run a write, but has not reserved space for its reply.
#[derive(Debug)]
pub struct Admitted<'a> {
    pub(in crate::kv) id: u128,
    pub(in crate::kv) replies: &'a mut Replies,
    /// The digest of the client's table.
    pub(in crate::kv) content: &'a mut u64,
    /// The sums of that table.
    pub(in crate::kv) holdings: &'a mut Holdings,
    pub(in crate::kv) mark: RepeatCheck,
}

/// The decision about a write.
#[derive(Debug)]
pub enum Admission<'a> {
    /// A new write. It runs if [`Admitted::keep`] has space for its reply.
    Run(Admitted<'a>),
    /// A repeat, with the first reply.
    Repeat(Done),
    /// Another write with a used number, with the reply of the first write.
    Reuse(Done),
    /// Refused, without an effect.
    Refused(Refusal),
}

/// One session in the debug port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionView {
    /// Its name.
    pub session: SessionRef,
    /// Lowest outstanding number.
    pub low: u64,
    /// Number of cached replies.
    pub kept: usize,
    /// Bytes of cached replies.
    pub kept_bytes: usize,
    /// Slot of its last command.
    pub last_slot: Slot,
    /// Log time of its last command.
    pub last_time: LogTime,
}

impl Sessions {
    /// An empty table that hashes ids with `seed`.
    pub(in crate::kv) fn seeded(seed: u64) -> Sessions {
        Sessions { records: Records::seeded(seed), ..Sessions::default() }
    }

    pub(in crate::kv) fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Number of open sessions.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// An open session.
    pub fn get(&self, session: SessionRef) -> Option<SessionView> {
        let found = self.records.get(session.id)?;
        (found.opened == session.opened).then(|| found.view(session.id))
    }

    pub(in crate::kv) fn replies_of(&self, id: u128) -> Option<&Replies> {
        self.records.get(id).map(Record::replies)
    }

    /// All open sessions, the next one to expire first.
    pub fn iter(&self) -> impl Iterator<Item = SessionView> + '_ {
        let mut views: Vec<_> = self.records.iter().map(|(id, session)| (session.last, session.view(id))).collect();
        views.sort_unstable_by_key(|(last, _)| *last);
        views.into_iter().map(|(_, view)| view)
    }

    /// The digest of the table, whatever its history.
    pub fn content(&self) -> u64 {
        self.records.content()
    }

    /// Opens session `id`. If it is open, returns the reply of the OPEN that opened it. Also returns the session that
    /// was evicted, if any.
    pub fn open(&mut self, id: u128, at: Position, now: LogTime, revision: u64) -> (Done, Option<SessionRef>) {
        if let Some((session, content)) = self.records.get_mut(id) {
            let before = session.head_digest(id);
            session.touch(at, now);
            *content = changed(*content, before, session.head_digest(id));
            return (session.opened_reply(), None);
        }

        let evicted = if self.records.len() >= SESSIONS_MAX { self.pop_first() } else { None };
        let session = Session {
            opened: at.slot,
            opened_revision: revision,
            last: at,
            last_time: now,
            indexed: at,
            replies: Replies::new(1, 0),
        };
        let reply = session.opened_reply();
        self.records.insert(id, session);
        self.by_age.insert(at, (now, id));
        (reply, evicted)
    }

    /// Closes a session and drops its replies. Does nothing if the session has ended, or if the id was opened again.
    pub fn close(&mut self, session: SessionRef) {
        let living = self.records.get(session.id);
        if living.is_some_and(|living| living.opened == session.opened) {
            self.remove(session.id);
        }
    }

    /// Prefetches the sessions of `commands` in parallel. Changes nothing.
    pub(in crate::kv) fn prefetch<B>(&self, commands: &[Command<B>]) {
        self.records.prefetch(commands.iter().filter_map(|command| match &command.writer {
            Writer::Session(session) => Some(&session.id),
            _ => None,
        }));
    }

    /// Decides whether a write is new, a repeat, or refused. Updates the session's low mark and its last command.
    pub fn admit<B: AsRef<[u8]>>(
        &mut self,
        session: SessionRef,
        command: &Command<B>,
        at: Position,
        now: LogTime,
        rules: Rules,
    ) -> Admission<'_> {
        let fingerprint = fingerprint(&command.op);
        let SessionRef { id, opened } = session;
        let living = self.records.get_mut(id);
        let Some((session, content)) = living.filter(|(session, _)| session.opened == opened) else {
            return Admission::Refused(Refusal::SessionExpired);
        };

        let before = session.head_digest(id);
        session.touch(at, now);
        let bytes_before = session.replies.bytes();
        let dropped = session.replies.raise_low(command.low);
        self.holdings.subtract(session.replies.owner(), bytes_before - session.replies.bytes());
        *content = changed(*content, before, session.head_digest(id)).wrapping_sub(dropped);

        match session.replies.verdict(command.number, fingerprint, rules) {
            Verdict::New => Admission::Run(Admitted {
                id,
                replies: &mut session.replies,
                content,
                holdings: &mut self.holdings,
                mark: RepeatCheck::Fingerprint(Some(fingerprint)),
            }),
            Verdict::Repeat(done) => Admission::Repeat(done),
            Verdict::Reuse(done) => Admission::Reuse(done),
            Verdict::Refused(refusal) => Admission::Refused(refusal),
        }
    }

    /// Removes one session that has been idle for too long at log time `now`, if there is one.
    pub(crate) fn pop_idle(&mut self, now: LogTime) -> Option<SessionRef> {
        let is_idle = |since: LogTime| now.0.saturating_sub(since.0) >= IDLE_EXPIRY_MS;
        // The index gives a lower bound for the time of every session's last command. If even that is recent, no
        // session is idle.
        let (_, (earliest, _)) = self.by_age.first_key_value()?;
        if !is_idle(*earliest) {
            return None;
        }
        let (id, since) = self.oldest()?;
        is_idle(since).then(|| self.remove(id))
    }

    fn pop_first(&mut self) -> Option<SessionRef> {
        let (id, _) = self.oldest()?;
        Some(self.remove(id))
    }

    /// The session whose last command is earliest in the log, and the log time there. On the way, it moves outdated
    /// index entries to their session's last command.
    fn oldest(&mut self) -> Option<(u128, LogTime)> {
        loop {
            let (&at, &(_, id)) = self.by_age.first_key_value()?;
            let living = self.records.get_mut(id);
            let (session, _) = living.expect("session-indexed-once: the index holds living sessions");
            if session.last == at {
                return Some((id, session.last_time));
            }
            session.indexed = session.last;
            self.by_age.remove(&at);
            self.by_age.insert(session.last, (session.last_time, id));
        }
    }

    fn remove(&mut self, id: u128) -> SessionRef {
        let session = self.records.remove(id).expect("only living sessions are removed");
        self.holdings.subtract_record(&session.replies);
        let indexed = self.by_age.remove(&session.indexed).map(|(_, id)| id);
        assert_eq!(indexed, Some(id), "session-indexed-once: this session is not at {:?}", session.indexed);
        SessionRef { id, opened: session.opened }
    }

    /// Begins a snapshot of the table as of `slot`. Ends an earlier one.
    pub(in crate::kv) fn begin_capture(&mut self, slot: Slot) {
        self.records.begin_capture(slot);
    }

    /// See [`Records::next_of_capture`].
    pub(in crate::kv) fn next_of_capture(
        &mut self,
        bytes_max: usize,
        content: &mut u64,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        self.records.next_of_capture(bytes_max, content, give)
    }

    /// Ends a snapshot early.
    pub(in crate::kv) fn end_capture(&mut self) {
        self.records.end_capture();
    }

    /// Loads a session from a snapshot, without its replies.
    pub(in crate::kv) fn load(&mut self, head: &SessionHead) {
        let session = Session {
            opened: head.session.opened,
            opened_revision: head.opened_revision,
            last: head.last,
            last_time: head.last_time,
            indexed: head.last,
            replies: Replies::new(head.low, head.replies),
        };
        self.records.insert(head.session.id, session);
        self.by_age.insert(head.last, (head.last_time, head.session.id));
    }

    /// Loads a cached reply of session `id`. Returns false if the session cannot have it.
    pub(in crate::kv) fn load_reply(&mut self, id: u128, number: u64, done: Done) -> bool {
        self.records.load_reply(id, number, RepeatCheck::Fingerprint(None), done, &mut self.holdings)
    }

    pub(in crate::kv) fn load_owner(&mut self, id: u128, owner: UserNumber) {
        self.records.load_owner(id, owner, &mut self.holdings);
    }

    /// Frees a part of a table that is no longer used. Returns whether anything is left.
    pub(in crate::kv) fn discard(&mut self, sessions: usize) -> bool {
        self.by_age.clear();
        self.records.discard(sessions)
    }
}

/// A sum after one part has changed.
pub(in crate::kv) fn changed(sum: u64, before: u64, after: u64) -> u64 {
    sum.wrapping_sub(before).wrapping_add(after)
}

impl Admitted<'_> {
    /// Gives the record to the author of the write.
    #[inline]
    pub(in crate::kv) fn set_owner(&mut self, author: UserNumber) {
        if self.replies.owner() != author {
            change_owner(self.id, self.replies, author, self.holdings, self.content);
        }
    }

    /// Whether [`Admitted::keep`] takes a reply of this size.
    pub(in crate::kv) fn has_space(&self, number: u64, done: &Done) -> bool {
        self.replies.has_space(number, self.mark, done)
    }

    /// Keeps the reply of a write that is about to run, for its repeats.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if there is no space. Then nothing has changed, and the write must not run.
    pub fn keep(self, number: u64, done: &Done) -> Result<(), Refusal> {
        let part = content::of_reply(self.id, number, self.mark.valid_until(), done);
        let kept = self.replies.keep(number, self.mark, done, part)?;
        self.holdings.add(self.replies.owner(), kept);
        *self.content = self.content.wrapping_add(part);
        Ok(())
    }
}

impl Record for Session {
    fn changed_in(&self) -> Slot {
        self.last.slot
    }

    fn replies(&self) -> &Replies {
        &self.replies
    }

    fn replies_mut(&mut self) -> &mut Replies {
        &mut self.replies
    }

    fn head(&self, id: u128) -> ItemRef<'static> {
        ItemRef::Session(self.session_head(id))
    }

    fn head_digest(&self, id: u128) -> u64 {
        content::of_session(&self.session_head(id))
    }
}

impl Session {
    fn touch(&mut self, at: Position, now: LogTime) {
        self.last = at;
        self.last_time = now;
    }

    fn session_head(&self, id: u128) -> SessionHead {
        SessionHead {
            session: SessionRef { id, opened: self.opened },
            opened_revision: self.opened_revision,
            last: self.last,
            last_time: self.last_time,
            low: self.replies.low(),
            replies: self.replies.len(),
        }
    }

    fn opened_reply(&self) -> Done {
        Done { slot: self.opened, revision: self.opened_revision, answer: Answer::Opened { opened: self.opened } }
    }

    fn view(&self, id: u128) -> SessionView {
        SessionView {
            session: SessionRef { id, opened: self.opened },
            low: self.replies.low(),
            kept: self.replies.len(),
            kept_bytes: self.replies.bytes(),
            last_slot: self.last.slot,
            last_time: self.last_time,
        }
    }
}
