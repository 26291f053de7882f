//! Replies with many elements. Each element is encoded as soon as it is read, and has no allocation of its own.

use crate::context::CommandContext;
use crate::error::Error;
use crate::reply::{self, Protocol, Reply};
use synod_engine::program::StringRef;

/// Space for a short reply. The allocator keeps blocks up to this size at hand.
const FIRST_BYTES: usize = 1000;

/// The items of an array, a set or a map, in the protocol of the command's caller.
pub(crate) struct Items {
    bytes: Vec<u8>,
    protocol: Protocol,
    /// The number of items at any depth, and of those within other items.
    total: usize,
    nested: usize,
}

impl Items {
    pub(crate) fn new(cx: &CommandContext<'_>) -> Items {
        Items { bytes: Vec::with_capacity(FIRST_BYTES), protocol: cx.protocol, total: 0, nested: 0 }
    }

    /// One item for each string.
    pub(crate) fn of<'s>(
        cx: &mut CommandContext<'_>,
        mut strings: impl Iterator<Item = &'s [u8]>,
    ) -> Result<Items, Error> {
        let mut items = Items::new(cx);
        strings.try_for_each(|bytes| items.bulk(cx, bytes))?;
        Ok(items)
    }

    /// The number of items, without nested ones.
    pub(crate) fn len(&self) -> usize {
        self.total - self.nested
    }

    /// Adds a string, within the budget and the limits of a reply.
    #[inline(always)]
    pub(crate) fn bulk(&mut self, cx: &mut CommandContext<'_>, bytes: &[u8]) -> Result<(), Error> {
        cx.spend_reply(bytes.len())?;
        self.push_bulk(bytes);
        Ok(())
    }

    /// Adds a string that the caller accounts for.
    #[inline(always)]
    pub(crate) fn push_bulk(&mut self, bytes: &[u8]) {
        reply::string(&mut self.bytes, bytes);
        self.total += 1;
    }

    /// As [`Items::push_bulk`], for a string that may be in pieces.
    pub(crate) fn push_string(&mut self, string: StringRef<'_>) {
        reply::length(&mut self.bytes, b'$', string.len());
        self.bytes.reserve(string.len() + 2);
        for piece in string.pieces(0..string.len()) {
            self.bytes.extend_from_slice(piece);
        }
        self.bytes.extend_from_slice(b"\r\n");
        self.total += 1;
    }

    /// Adds any reply that the caller accounts for.
    pub(crate) fn push(&mut self, reply: &Reply) {
        reply.write(self.protocol, &mut self.bytes);
        self.total += 1;
    }

    /// Adds an array that consists of the next `count` items.
    pub(crate) fn nest(&mut self, count: usize) {
        reply::length(&mut self.bytes, b'*', count);
        self.total += 1;
        self.nested += count;
    }

    pub(crate) fn into_array(self) -> Reply {
        Reply::Written { count: self.len(), items: self.bytes }
    }

    /// An array of which one reply may hold many, so it keeps no spare space.
    pub(crate) fn into_nested_array(mut self) -> Reply {
        self.bytes.shrink_to_fit();
        self.into_array()
    }

    pub(crate) fn into_set(self) -> Reply {
        self.into_aggregate(b'~', 1)
    }

    /// The items must alternate between keys and values.
    pub(crate) fn into_map(self) -> Reply {
        self.into_aggregate(b'%', 2)
    }

    fn into_aggregate(mut self, kind: u8, items_per_entry: usize) -> Reply {
        if self.protocol == Protocol::Resp2 {
            return self.into_array();
        }
        let mut head = Vec::new();
        reply::length(&mut head, kind, self.len() / items_per_entry);
        self.bytes.splice(..0, head);
        Reply::Written { count: 0, items: self.bytes }
    }
}
