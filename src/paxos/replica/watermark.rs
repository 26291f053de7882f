//! When a replica logs its watermark, the end of its chosen prefix. A restart finds all later slots undecided.
//!
//! The watermark is written only together with an entry, so that it needs no sync of its own. [`Replica::release`] does
//! that, unless the caller marks the ends of its turns with [`Replica::on_gathered`].
//!
//! Not here: reading the watermark at a restart (`replay`), and the watermarks in messages (`catch_up`).

use super::Replica;
use crate::outbox::{Outbox, Write};

impl Replica {
    /// Writes a record that holds an entry. The watermark will share its sync.
    pub(super) fn write_entry(&mut self, record: Write, out: &mut Outbox) {
        out.write(record);
        self.wrote_acceptance = true;
    }

    /// Marks the end of a turn's inputs. This is optional: it lets a caller that calls [`Replica::release`] after every
    /// input log one watermark for the turn instead of one for each input. After the first call, every turn needs one.
    pub fn on_gathered(&mut self, out: &mut Outbox) {
        self.has_gathered = true;
        self.note_lease_changes(out);
        self.record_watermark_with_entries(out);
    }

    /// Writes the watermark if an entry was written since the last call.
    pub(super) fn record_watermark_with_entries(&mut self, out: &mut Outbox) {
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
