//! When a replica logs its watermark, the end of its chosen prefix. A restart finds all later slots undecided.
//!
//! Not here: reading the watermark at a restart (`replay`), and the watermarks in messages (`catch_up`).

use super::Replica;
use crate::outbox::{Outbox, Write};

impl Replica {
    /// Writes a record that holds an entry. The watermark will share its sync ([`Replica::on_gathered`]).
    pub(super) fn write_entry(&mut self, record: Write, out: &mut Outbox) {
        out.write(record);
        self.wrote_acceptance = true;
    }

    /// The end of a turn's inputs. If a vote is written in this turn, the watermark is written, too: it then needs no
    /// sync of its own.
    pub fn on_gathered(&mut self, out: &mut Outbox) {
        self.note_lease_changes(out);
        if std::mem::take(&mut self.wrote_acceptance) {
            self.record_chosen_upto(out);
        }
    }

    /// Writes the watermark if it rose since the last record.
    pub fn record_chosen_upto(&mut self, out: &mut Outbox) {
        if self.learner.chosen_upto() > self.recorded_upto {
            self.recorded_upto = self.learner.chosen_upto();
            out.write(Write::ChosenUpto(self.recorded_upto));
        }
    }
}
