//! Support for a port that has commands of its own, such as the Sentinel port. It reads requests as the Redis port
//! does, and has the same connection commands.

use super::context::ProcessorContext;
use super::item::{Item, OwnedItem};
use super::processor::CommandProcessor;
use crate::error::{self, Error};
use crate::resp::Request;
use bytes::{Bytes, BytesMut};

/// The commands on a connection.
const OWN: [&str; 9] = ["auth", "client", "echo", "hello", "ping", "quit", "reset", "select", "time"];

impl CommandProcessor {
    /// The words of the next request. Input that is no request gets its error here.
    pub(crate) fn next_words(
        &mut self,
        input: &mut BytesMut,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Vec<Bytes>> {
        self.reader.is_stranger = context.needs_login();
        while !self.has_ended {
            match self.reader.next(input) {
                Ok(None) => return None,
                Ok(Some(Request::Words(words))) => return Some(words),
                Ok(Some(Request::TooLarge)) => self.reply(&error::OWN_WORD_TOO_LONG.into(), context),
                Err(error) => {
                    self.take(Item::Broken(error), context);
                }
            }
        }
        None
    }

    /// Runs a command on the connection itself. Others are unknown.
    pub(crate) fn run_own(&mut self, words: &[Bytes], context: &mut ProcessorContext<'_>) {
        let is_own = OWN.iter().any(|own| words[0].eq_ignore_ascii_case(own.as_bytes()));
        let item = match is_own {
            true => OwnedItem::of(words.to_vec()),
            false => OwnedItem::Other(Item::Refused(Error::unknown_command(words))),
        };
        // Mark the node as caught up, so that no command asks the cluster. SELECT otherwise would, to find out whether
        // other databases are supported.
        self.prepared.cluster_position = Some(context.node.position());
        item.lend(|item| self.take(item, context));
    }
}
