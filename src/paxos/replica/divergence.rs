//! What a replica does if its state differs from that of its peers.
//!
//! Not here: keeping and comparing the digests (`digests`).

use super::{Proposer, Replica};
use crate::Slot;
use crate::digests::{Digests, Health};
use crate::outbox::{Note, Outbox};
use crate::time::Time;

impl Replica {
    /// Records the digest of the state as of `applied`.
    pub fn note_digest(&mut self, applied: Slot, digest: u64) {
        self.digests.note(applied, digest);
    }

    /// Compares the digests of peers with this node's own (`diverged-node-stops`). Called at the end of each step.
    pub fn check_digests(&mut self, now: Time, out: &mut Outbox) {
        if !self.digests.take_news() {
            return;
        }

        if let Proposer::Leader(_) = &self.proposer {
            self.digests.evaluate(&self.config.membership, self.config.node);
        }

        let health = self.digests.health();
        let previous = std::mem::replace(&mut self.health, health);
        if health == previous {
            return;
        }

        match health {
            Health::Sound => out.note(Note::DigestsAgree { slot: self.digests.agreed().0 }),
            Health::Suspect { slot, peer } => {
                out.note(Note::DigestsDiffer { slot, peer });
                // A leader asks for its followers' digests at once, so that a quorum shows which state is wrong.
                self.begin_round(now, out);
            }
            Health::Diverged { slot } => {
                out.note(Note::Diverged { slot });
                self.step_down(now, "its state is wrong".into(), out);
            }
        }
    }

    /// This node's digests, and the result of comparing them.
    pub fn digests(&self) -> &Digests {
        &self.digests
    }
}
