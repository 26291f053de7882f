//! The names under which writes run at most once.
//!
//! In a cluster of version 2, a write is named by the id of this client, a number, and the log time until which it may run.
//! In a cluster of version 1 (release 0.1.0), it has a number in a session, which is opened through the log first.
//!
//! Not here: the operations that open and close the session ([`super::machine`]).

use super::numbers::Numbers;
use super::options::SESSION_IDLE_MAX;
use super::write_id::WriteId;
use std::collections::VecDeque;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::SessionRef;

/// Writes with an unknown outcome whose names are kept for the caller.
const UNKNOWN_MAX: usize = 256;

/// The name of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteName {
    /// The session. A client of version 2 is one that no slot has opened.
    pub(super) session: SessionRef,
    /// The number in the session; 0 for OPEN and CLOSE.
    pub(super) number: u64,
    /// Version 2: the log time until which the write may run.
    pub(super) valid_until: Option<LogTime>,
    /// Version 2: the cluster that got the last attempt; 0: none did, or it is not known.
    pub(super) cluster: u64,
}

/// The session of version 1.
#[derive(Debug)]
enum SessionState {
    /// Not needed yet, or expired.
    None,
    /// OPEN is an operation with this serial.
    Opening(u64),
    Open(Numbers),
}

/// The names of one client's writes.
#[derive(Debug)]
pub(super) struct Writes {
    /// The numbers of version 2. They need no session.
    numbers: Numbers,
    session: SessionState,
    /// Id of the session, or of the next OPEN. It changes only after an OPEN with it was answered.
    session_id: u128,
    /// When the last write of the session was sent.
    session_used: Time,
    /// The last writes with an unknown outcome, by the caller's tokens.
    unknown: VecDeque<(u64, WriteId)>,
}

impl Writes {
    /// `id`: random. It names the client and its first session.
    pub(super) fn new(id: u128) -> Writes {
        Writes {
            numbers: Numbers::new(unopened(id)),
            session: SessionState::None,
            session_id: id,
            session_used: Time::ZERO,
            unknown: VecDeque::new(),
        }
    }

    /// Names a write of version 2. `None`: too many are outstanding.
    pub(super) fn name(&mut self, valid_until: LogTime) -> Option<WriteName> {
        let number = self.numbers.take_number()?;
        Some(WriteName { session: self.numbers.name(), number, valid_until: Some(valid_until), cluster: 0 })
    }

    /// Names a write of version 1. `None`: too many are outstanding, or no session is open.
    pub(super) fn name_in_session(&mut self) -> Option<WriteName> {
        let SessionState::Open(numbers) = &mut self.session else {
            return None;
        };
        let number = numbers.take_number()?;
        Some(WriteName::in_session(numbers.name(), number))
    }

    /// The low mark for an attempt: the lowest number whose reply may be needed.
    pub(super) fn low(&self, name: &WriteName) -> u64 {
        let low = if name.session == self.numbers.name() {
            self.numbers.low()
        } else if name.valid_until.is_some() {
            // Another client's write is being settled. Only that client knows which replies it needs.
            1
        } else {
            match &self.session {
                SessionState::Open(numbers) => numbers.low(),
                SessionState::None | SessionState::Opening(_) => 1,
            }
        };

        // In an expired session, no lower number will be repeated.
        low.min(name.number)
    }

    /// Records that the reply to a write is no longer awaited. If the outcome is unknown, `unknown` is the caller's
    /// token, and the write is remembered under it, so that it can be settled later.
    pub(super) fn end(&mut self, name: &WriteName, unknown: Option<u64>) {
        if let SessionState::Open(numbers) = &mut self.session
            && numbers.name() == name.session
        {
            numbers.end(name.number);
        }

        // A write without a time limit is of version 1: it belongs to a session, and cannot be settled.
        let Some(valid_until) = name.valid_until else {
            return;
        };
        // The write may be from before `change_id`. Its number then does not belong to the current id.
        let is_own = name.session == self.numbers.name();
        match unknown {
            Some(_) if is_own => self.numbers.leave_unknown(name.number),
            None if is_own => self.numbers.end(name.number),
            Some(_) | None => {}
        }

        if let Some(token) = unknown {
            if self.unknown.len() >= UNKNOWN_MAX {
                self.unknown.pop_front();
            }
            let write = WriteId { cluster: name.cluster, client: name.session.id, number: name.number, valid_until };
            self.unknown.push_back((token, write));
        }
    }

    /// Keeps the low mark from passing a write while it is being settled.
    pub(super) fn on_settle(&mut self, write: WriteId) {
        if unopened(write.client) == self.numbers.name() {
            self.numbers.reopen(write.number);
        }
    }

    /// Lets the low mark pass the unknown writes. Once the cluster has seen that, they can no longer be settled.
    pub(super) fn release_unknown(&mut self) {
        self.numbers.release_unknown();
    }

    /// The write of an operation that ended as unknown. Only the last ones are kept.
    pub(super) fn unknown(&self, token: u64) -> Option<WriteId> {
        let found = self.unknown.iter().rev().find(|(known, _)| *known == token);
        found.map(|(_, write)| *write)
    }

    /// The client, as its writes of version 2 name it.
    pub(super) fn client(&self) -> SessionRef {
        self.numbers.name()
    }

    /// Another process uses this client's id, perhaps a fork of it. Further writes get another one.
    pub(super) fn change_id(&mut self) {
        let id = self.numbers.name().id.wrapping_add(1);
        self.numbers = Numbers::new(unopened(id));
    }

    /// The session, if one is open.
    pub(super) fn session(&self) -> Option<SessionRef> {
        match &self.session {
            SessionState::Open(numbers) => Some(numbers.name()),
            SessionState::None | SessionState::Opening(_) => None,
        }
    }

    /// The serial of the OPEN that is under way.
    pub(super) fn opening(&self) -> Option<u64> {
        match self.session {
            SessionState::Opening(serial) => Some(serial),
            SessionState::None | SessionState::Open(_) => None,
        }
    }

    /// The operation `serial` opens the session. Returns the name for it.
    pub(super) fn open_session(&mut self, serial: u64) -> WriteName {
        self.session = SessionState::Opening(serial);
        WriteName::in_session(unopened(self.session_id), 0)
    }

    /// The session was opened in this slot.
    pub(super) fn on_session_opened(&mut self, opened: Slot, now: Time) {
        let id = self.session_id;
        self.session = SessionState::Open(Numbers::new(SessionRef { id, opened }));
        self.session_used = now;
    }

    /// An attempt of a write is sent.
    pub(super) fn on_sent(&mut self, now: Time) {
        self.session_used = now;
    }

    /// OPEN ended without a session.
    pub(super) fn on_open_failed(&mut self) {
        if self.opening().is_some() {
            self.session = SessionState::None;
        }
    }

    /// The session was closed, or the attempt was given up.
    pub(super) fn on_session_closed(&mut self) {
        self.session = SessionState::None;
    }

    /// The cluster no longer knows this session.
    pub(super) fn on_session_expired(&mut self, session: SessionRef) {
        if self.session() == Some(session) {
            self.forget_session();
        }
    }

    /// Gives up a session that was idle for so long that it may have expired.
    pub(super) fn leave_idle_session(&mut self, now: Time) {
        if let SessionState::Open(numbers) = &self.session
            && numbers.is_idle()
            && now.since(self.session_used) >= SESSION_IDLE_MAX
        {
            self.forget_session();
        }
    }

    /// Operations that were never sent get a new session, and the others keep the old one (`operation-keeps-session`).
    fn forget_session(&mut self) {
        self.session = SessionState::None;
        self.session_id = self.session_id.wrapping_add(1);
    }
}

impl WriteName {
    /// The name of a write in a session of version 1; number 0: of CLOSE.
    pub(super) fn in_session(session: SessionRef, number: u64) -> WriteName {
        WriteName { session, number, valid_until: None, cluster: 0 }
    }
}

impl From<WriteId> for WriteName {
    fn from(write: WriteId) -> WriteName {
        WriteName {
            session: unopened(write.client),
            number: write.number,
            valid_until: Some(write.valid_until),
            cluster: write.cluster,
        }
    }
}

fn unopened(id: u128) -> SessionRef {
    SessionRef { id, opened: Slot::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster discards replies below the low mark, and could then no longer settle the write.
    #[test]
    fn the_low_mark_passes_a_write_only_if_its_outcome_is_known() {
        for (unknown, low) in [(None, 2), (Some(7), 1)] {
            let mut writes = Writes::new(0x5e55);
            let first = writes.name(LogTime(1_000)).expect("a free number");
            writes.end(&first, unknown);
            let second = writes.name(LogTime(1_000)).expect("a free number");
            assert_eq!(writes.low(&second), low, "{unknown:?}");
        }
    }
}
