//! The units of a tracking connection whose words do not show which keys they read or change.
//!
//! Such a unit is *observed*: it runs as a transaction that ends with a [report](synod_redis::tracking) of its keys. This concerns
//! scripts, and writes whose own invalidations NOLOOP leaves out. It also concerns a write that follows an observed
//! unit, because all units of a request share a revision, and only the reports show their order.
//!
//! Not here: what the connection then tracks (`tracking`).

use super::blocking;
use super::context::ProcessorContext;
use super::data::runs_alone;
use super::pending::{Observed, Pending, Slot};
use super::processor::CommandProcessor;
use crate::run::{CommandRef, Queued, RedisCommand, Route};
use synod_proto::versions::Capability;
use synod_redis::encoded::Strings;
use synod_redis::tracking::{Access, OBSERVE, REPORT};

impl CommandProcessor {
    /// Tracks the keys of a command outside a transaction. Returns whether it has added it to the batch as an observed unit.
    #[cold]
    pub(super) fn track_command(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) -> bool {
        if blocking::may_block(command) {
            return false; // `blocking` tracks a read before each of its attempts
        }
        let kept = command.keep();
        let is_observed = !runs_alone(command) && self.must_observe(&kept, context);
        match &mut self.tracking {
            Some(tracking) if !is_observed => tracking.on_command(&kept, self.db, context),
            _ => {
                let mut commands = Queued::default();
                commands.push(command);
                self.push_observed(commands, None);
            }
        }
        is_observed
    }

    /// Tracks the keys of a transaction. Returns whether it must be observed instead.
    #[cold]
    pub(super) fn track_transaction(&mut self, commands: &[RedisCommand], context: &mut ProcessorContext<'_>) -> bool {
        let is_observed = commands.iter().any(|command| self.must_observe(command, context));
        if let Some(tracking) = self.tracking.as_mut().filter(|_| !is_observed) {
            tracking.on_transaction(commands, self.db, context);
        }
        is_observed
    }

    fn must_observe(&self, command: &RedisCommand, context: &ProcessorContext<'_>) -> bool {
        let Some(tracking) = self.tracking.as_ref().filter(|_| Capability::KeyReports.is_in(context.node.version()))
        else {
            return false;
        };
        let must_report_changes = tracking.is_no_loop() || tracking.has_observed && !self.batch.is_empty();
        match Route::of(command.spec) == Route::Script {
            true => !tracking.is_broadcast() || must_report_changes,
            false => must_report_changes && command.spec.keys(&command.words).iter().any(|named| named.is_written),
        }
    }

    pub(super) fn push_observed(&mut self, commands: Queued, slots: Option<Vec<Slot>>) {
        let Some(tracking) = &mut self.tracking else { return };
        tracking.has_observed = true;
        let names = [[OBSERVE.name.as_bytes()], [REPORT.name.as_bytes()]];
        let mut observed = Queued::default();
        observed.push(&CommandRef::new(&OBSERVE, Route::Plain, &names[0]));
        observed.append(commands);
        observed.push(&CommandRef::new(&REPORT, Route::Plain, &names[1]));
        self.batch.add_transaction(self.db, observed, if slots.is_some() { &self.watched } else { &[] });
        self.pending.push_back(Pending::Observed(Box::new(Observed { slots, is_cached: tracking.caches_next() })));
    }

    /// Tracks the reported keys, and writes the reply that the client expects.
    #[cold]
    pub(super) fn end_observed(
        &mut self,
        observed: Observed,
        replies: Strings<'_>,
        context: &mut ProcessorContext<'_>,
    ) {
        let replies = Vec::from_iter(replies);
        let (replies, report) = match &replies[..] {
            [_, replies @ .., report] => (replies, *report),
            _ => (&[][..], &[][..]),
        };
        if let Some(tracking) = &mut self.tracking {
            tracking.on_report(Access::all_of(report), observed.is_cached, context);
        }
        match (observed.slots, replies) {
            (None, [reply]) => self.write_encoded(reply, context),
            (slots, _) => {
                let reply = self.committed(slots.unwrap_or_default(), replies.iter().copied(), context);
                self.write(&reply, context);
            }
        }
    }
}
