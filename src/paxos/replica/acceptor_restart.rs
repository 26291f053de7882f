//! The failure and restart of the acceptor alone, which is an injected fault. It forgets its promise and its votes, and
//! reads them again from the log.
//!
//! Not here: the restart of a whole node (`replay`), and a lost disk (`state_recovery`).

use super::slow_disk::VoteLag;
use super::{AcceptorState, DiskClaim, Proposer, Replica};
use crate::acceptor::Acceptor;
use crate::outbox::{Note, Outbox, Output, Write};

impl Replica {
    /// The acceptor fails and loses its memory. The proposer and the learner continue.
    pub fn fail_acceptor(&mut self, out: &mut Outbox) {
        if matches!(self.acceptor, AcceptorState::Down) {
            return;
        }

        self.acceptor = AcceptorState::Down;
        // The claims of the failed acceptor are never sent. Used ballots belong to the proposer.
        self.claims.retain(|claim| matches!(claim, DiskClaim::BallotUsed { .. } | DiskClaim::Recovered));
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.lag = VoteLag::default();
        }
        out.note(Note::AcceptorFailed);
    }

    /// The failed acceptor restarts and reads its promises and votes again from the disk.
    pub fn restart_acceptor(&mut self, out: &mut Outbox) {
        if matches!(self.acceptor, AcceptorState::Down) {
            self.acceptor = AcceptorState::Rereading(Acceptor::default());
            out.push(Output::Reread { restart: true });
        }
    }

    /// Restores a slice of the records of a restarted acceptor. `more` means that another slice follows. After the last
    /// one, the acceptor is up again.
    pub fn on_reread(&mut self, writes: impl IntoIterator<Item = Write>, more: bool, out: &mut Outbox) {
        let AcceptorState::Rereading(acceptor) = &mut self.acceptor else {
            return;
        };

        let chosen_upto = self.learner.chosen_upto();
        for write in writes {
            match write {
                Write::Promised(ballot) if self.config.rules.promise_survives_restart => {
                    acceptor.recover_promised(ballot);
                }
                Write::Accepted { slot, ballot, entry } if slot > chosen_upto => {
                    acceptor.recover_accepted(slot, ballot, entry);
                }
                // This slot is already chosen, so the vote is not needed. Accepting it also promised its ballot, and
                // that must be restored.
                Write::Accepted { ballot, .. } => acceptor.recover_promised(ballot),
                Write::Copied { slot, ballot, entry } if slot > chosen_upto => {
                    acceptor.copy(slot, ballot, &entry);
                }
                Write::Promised(_)
                | Write::Used(_)
                | Write::Learned { .. }
                | Write::Copied { .. }
                | Write::ChosenUpto(_)
                | Write::Recovered { .. } => {}
            }
        }

        if more {
            // Ask for the next slice.
            return out.push(Output::Reread { restart: false });
        }

        let AcceptorState::Rereading(acceptor) = std::mem::replace(&mut self.acceptor, AcceptorState::Down) else {
            return;
        };
        out.note(Note::AcceptorRestarted { promised: acceptor.promised(), accepted: acceptor.len() as u64 });
        self.acceptor = AcceptorState::Up(acceptor);
        self.grants.restart(); // the acceptor no longer knows which leases it granted (`wait-for-leases`)
        self.forget_chosen();
    }
}
