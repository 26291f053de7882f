//! From the bytes of a connection to its requests.
//!
//! A data command that has arrived whole is lent from the input, so that its words are copied only into the batch. A request
//! owns its words only if it arrives in pieces, concerns the connection, or must wait.

use super::{Ask, CommandProcessor, Work};
use crate::error;
use crate::resp::RespRequest;
use crate::resp::reader::WHOLE_WORDS_MAX;
use crate::run::request_bytes;
use crate::session::context::ProcessorContext;
use crate::session::item::{Item, OwnedItem};
use crate::session::peers::Prepared;
use crate::session::upgrade;
use bytes::{Buf, Bytes, BytesMut};

impl CommandProcessor {
    /// Runs commands from the input until one must wait, or the input has no whole one.
    pub fn receive(&mut self, input: &mut BytesMut, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        self.reader.is_stranger = context.needs_login();
        self.is_upgraded = upgrade::has_all_commands(context.node.version());

        let mut ask = None;
        while ask.is_none() && !self.has_ended() && !self.is_waiting() {
            // The first case that applies: resume the request that had to wait; run a full batch, so that a connection
            // holds only one large request; take whole requests; read one that arrives in pieces; run what has been
            // batched.
            ask = if let Some(item) = self.ahead.take() {
                let is_subscription = matches!(&item, OwnedItem::Other(item) if item.changes_subscriptions());
                let ask = item.lend(|item| self.take(item, context));
                if is_subscription && self.ahead.is_none() && !self.transaction.is_open() {
                    self.take_subscriptions(input, context);
                }
                ask
            } else if !self.batch.has_room(0) {
                self.begin_batch(context)
            } else if let Some(ask) = self.take_whole(input, context) {
                ask
            } else if let Some(item) = self.collect(input, context) {
                item.lend(|item| self.take(item, context))
            } else if !self.batch.is_empty() {
                self.begin_batch(context)
            } else {
                // The input ends within a command, so a gap now does not mean that a failed pipeline is over.
                if !input.is_empty() || self.reader.is_within_request() {
                    self.pipeline.on_split();
                }
                break;
            };
        }

        // The read that looks for the end of the log is sent after this input has arrived, so `take_subscriptions` can
        // use its result for that input too.
        if ask.is_some() && matches!(self.work, Work::CatchUp) {
            self.prepared.arrived_bytes = input.len();
        }
        self.count_commands(context.shared);
        ask
    }

    /// Runs the SUBSCRIBE and UNSUBSCRIBE commands that directly follow one that has just been prepared.
    ///
    /// Each such command normally takes two round trips, one of them to find the end of the log. Commands that had
    /// arrived before that read was sent can share them. This matters to Celery, which sends two such commands for each
    /// task without awaiting them, and would miss the task's result if its SUBSCRIBE waited behind a backlog.
    #[cold]
    fn take_subscriptions(&mut self, input: &mut BytesMut, context: &mut ProcessorContext<'_>) {
        let Some(position) = self.prepared.cluster_position() else { return };
        let mut arrived_bytes = self.prepared.arrived_bytes.min(input.len());

        while !self.has_ended() {
            let mut rest = &input[..arrived_bytes];
            let mut words = [&[][..]; WHOLE_WORDS_MAX];
            let Some(words) = self.reader.whole(&mut rest, &mut words) else { return };
            let words: Vec<Bytes> = words.iter().copied().map(Bytes::copy_from_slice).collect();
            let bytes = request_bytes(&words);
            let OwnedItem::Other(item) = OwnedItem::of(words) else { return };

            // A command that needs another read or question first is left to the ordinary path.
            if !item.changes_subscriptions() || !self.is_prepared(&item, context) {
                return;
            }

            let taken = arrived_bytes - rest.len();
            input.advance(taken);
            arrived_bytes -= taken;

            self.on_request(item.name(), bytes, context);
            // A command uses up the position of the shared read, so it is noted again for each one.
            self.prepared.note_position(position);
            let written = context.out.len();
            self.take(item, context);
            self.pubsub.hold_back(written, context); // a refusal must not overtake the confirmations
        }
    }

    /// For a port that has commands of its own, such as the Sentinel port: the words of the next request. Input that is no
    /// request gets its error here.
    pub(crate) fn next_words(
        &mut self,
        input: &mut BytesMut,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Vec<Bytes>> {
        self.reader.is_stranger = context.needs_login();
        while !self.has_ended() {
            match self.reader.next(input).transpose()? {
                Ok(RespRequest::Words(words)) => return Some(words),
                Ok(RespRequest::TooLarge) => self.take(Item::Refused(error::OWN_WORD_TOO_LONG), context),
                Err(error) => self.take(Item::Broken(error), context),
            };
        }
        None
    }

    /// Runs a command of such a port that concerns only the connection.
    pub(crate) fn run_own(&mut self, words: &[Bytes], context: &mut ProcessorContext<'_>) {
        OwnedItem::of(words.to_vec()).lend(|item| self.take(item, context));
    }

    /// Takes the requests that have arrived whole, until one must wait. Returns `None` if there was no such request,
    /// and `Some(None)` if those that it took need nothing from the cluster or the peers yet.
    fn take_whole(&mut self, input: &mut BytesMut, context: &mut ProcessorContext<'_>) -> Option<Option<Ask>> {
        if input.is_empty() {
            return None;
        }

        let mut rest = &input[..];
        let mut words = [&[][..]; WHOLE_WORDS_MAX];
        let mut ask = None;
        while let Some(words) = self.reader.whole(&mut rest, &mut words) {
            let asked = match self.last_row.find(words) {
                Some(command) => {
                    self.on_request(command.spec.name, command.bytes, context);
                    self.take(Item::Data(&command), context)
                }
                None => {
                    let item = self.parse(words.iter().copied().map(Bytes::copy_from_slice).collect(), context);
                    item.lend(|item| self.take(item, context))
                }
            };

            if asked.is_some() {
                ask = asked;
                break;
            }
            if !self.needs_input() || !self.batch.has_room(0) {
                break;
            }
        }

        let taken = input.len() - rest.len();
        input.advance(taken);
        (taken > 0).then_some(ask)
    }

    /// Feeds the input to the reader, which also takes requests that arrive in pieces. Returns a request once it is
    /// complete, or known to be invalid.
    fn collect(&mut self, input: &mut BytesMut, context: &mut ProcessorContext<'_>) -> Option<OwnedItem> {
        if input.is_empty() {
            return None;
        }

        let queued_bytes = self.transaction.bytes();
        self.reader.set_limit(self.available_bytes(context.shared).saturating_sub(queued_bytes));
        Some(match self.reader.next(input).transpose()? {
            Ok(RespRequest::Words(words)) => self.parse(words, context),
            Ok(RespRequest::TooLarge) => {
                self.tracking.on_request(|| self.transaction.is_open());
                let refusal =
                    |bytes| context.shared.requests.refusal(queued_bytes + bytes, context.shared.unit_bytes());
                OwnedItem::Other(Item::Refused(self.reader.dropped_bytes().map_or(error::TOO_LONG, refusal)))
            }
            Err(error) => OwnedItem::Other(Item::Broken(error)),
        })
    }

    fn parse(&mut self, words: Vec<Bytes>, context: &mut ProcessorContext<'_>) -> OwnedItem {
        let bytes = request_bytes(&words);
        let item = OwnedItem::of(words);
        self.on_request(item.name(), bytes, context);
        item
    }

    /// A request has been read.
    #[inline]
    fn on_request(&mut self, name: &'static str, bytes: usize, context: &mut ProcessorContext<'_>) {
        context.shared.counts.commands += 1;
        self.prepared = Prepared::default();
        self.request_bytes = bytes;
        self.tracking.on_request(|| self.transaction.is_open() || self.replies.last_command().starts_with("client|"));
        self.replies.note_command(name);
        self.profile.on_command(context.now);
    }
}
