//! A replica and the records in its log: replaying them at startup, and producing them again for a checkpoint.
//! Invariant:
//! * `votes-survive-restart`: After a restart, promises still list what the acceptor has voted for or copied.
//!
//! Not here: a node that has lost its records (`state_recovery`).

use super::{AcceptorState, Replica};
use crate::acceptor::{Acceptor, Vote};
use crate::outbox::Write;
use crate::{Ballot, LogTime, Slot};

/// What Paxos keeps on disk besides entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HardState {
    /// The highest ballot promised.
    pub promised: Ballot,
    /// The highest ballot used.
    pub used: Ballot,
    /// End of the prefix that is known as chosen.
    pub chosen_upto: Slot,
}

impl Replica {
    /// Restores one durable record. Called in log order, before everything else.
    pub fn recover(&mut self, write: Write) {
        match write {
            Write::Used(ballot) => self.used = self.used.max(ballot),
            Write::Promised(ballot) if self.config.rules.promise_survives_restart => {
                self.recovering_acceptor().recover_promised(ballot);
            }
            Write::Promised(_) => {} // the rule is broken on purpose, so the promise is forgotten
            // This slot is already chosen, so the vote is not needed. Accepting it also promised its ballot, and that
            // must be restored.
            Write::Accepted { slot, ballot, .. } if slot <= self.learner.chosen_upto() => {
                self.recovering_acceptor().recover_promised(ballot);
            }
            Write::Accepted { slot, ballot, entry } => self.recovering_acceptor().recover_accepted(slot, ballot, entry),
            Write::Learned { slot, entry } => {
                self.learner.learn(slot, &entry);
            }
            Write::ChosenUpto(upto) => self.recover_chosen_upto(upto),
            Write::Copied { slot, ballot, entry } if slot > self.learner.chosen_upto() => {
                self.recovering_acceptor().copy(slot, ballot, &entry);
            }
            Write::Copied { .. } => {} // the slot is already chosen, so the copy is not needed
            Write::Recovered { config } => self.recovered_in = Some(config),
        }

        // The next ballot must be above all that this node used or promised before the restart (`use-ballots-once`).
        if self.config.rules.use_ballots_once {
            self.highest_seen = self.highest_seen.max(self.used).max(self.promised());
        }
    }

    /// Restores a watermark: the last record of each slot up to `upto` holds the chosen entry.
    fn recover_chosen_upto(&mut self, upto: Slot) {
        while self.learner.chosen_upto() < upto {
            let slot = self.learner.chosen_upto().next();
            let entry = self.acceptor().and_then(|acceptor| acceptor.vote(slot)).map(|vote| vote.entry.clone());
            let Some(entry) = entry else {
                break; // the record is missing, so the watermark proves nothing, and the entry is fetched from a peer
            };
            self.learner.learn(slot, &entry);
        }

        self.recorded_upto = self.learner.chosen_upto();
        self.forget_chosen();
    }

    /// A snapshot holds the state as of `upto`. The entries up to there are chosen, and are not needed.
    pub fn skip_to(&mut self, upto: Slot, log_time: LogTime) {
        self.learner.skip_to(upto, log_time);
        self.forget_chosen();
    }

    /// The state that a checkpoint must write again before old log segments are removed, in addition to the entries
    /// after the snapshot. `None` while the acceptor is down, because its promise is unknown then.
    pub fn hard_state(&self) -> Option<HardState> {
        let acceptor = self.acceptor()?;
        Some(HardState { promised: acceptor.promised(), used: self.used, chosen_upto: self.learner.chosen_upto() })
    }

    /// The record that the log should have for the entry of `slot`, if the entry is in memory: chosen, voted for, or a
    /// copy of a peer's vote.
    pub fn record_of(&self, slot: Slot) -> Option<Write> {
        if let Some(entry) = self.learner.entry(slot) {
            let entry = entry.clone();
            return Some(Write::Learned { slot, entry });
        }

        let Vote { ballot, entry, is_copy } = self.acceptor()?.vote(slot)?.clone();
        if is_copy {
            Some(Write::Copied { slot, ballot, entry })
        } else {
            Some(Write::Accepted { slot, ballot, entry })
        }
    }

    fn recovering_acceptor(&mut self) -> &mut Acceptor {
        match &mut self.acceptor {
            AcceptorState::Up(acceptor) | AcceptorState::Rereading(acceptor) => acceptor,
            AcceptorState::Down => unreachable!("records are recovered into an acceptor that is up or rereads"),
        }
    }
}
