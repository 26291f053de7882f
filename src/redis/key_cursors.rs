//! Cursors of SCAN, on its own and in scripts.
//!
//! A scan goes through the keys in order, but a cursor is a number and cannot hold a key. It holds a hash of the first key
//! of the next page, which the client has not seen and so has not deleted. The node remembers the key itself.
//!
//! Any other node searches for the hash, beginning where it has last served that scan. So each node passes a key about
//! once, however the pages are spread over the nodes. If the key is gone there, the scan starts again: it may repeat keys,
//! which Redis allows, but skips none.
//!
//! Not here: the cursors of collections (`cursors`).

use crate::scan_credit::ScanCredit;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

const HASH_BITS: u32 = 40;
/// The number of lanes. The *lane* is the part of a cursor above the hash. It is the same in all cursors of one scan,
/// and tells concurrent scans apart. With this many, a cursor has at most 14 digits, which is all that `tostring` and
/// `cjson` keep of a Lua number. The number is prime, so that seeds that are round numbers spread over all lanes.
const LANES: u64 = 89;
/// Maximum number of cursors that a node remembers.
const CURSORS_MAX: usize = 4096;
/// Maximum number of scans whose position a node remembers. Scans that share a slot only search for longer.
const POSITIONS_MAX: u32 = 1024;

/// A cursor other than 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(pub u64);

/// Where a page begins. All names are within a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    /// At this name.
    At(Bytes),
    /// At the first key for which [`Cursor::start_at`] gives a name, or else at the beginning. The search should begin at this
    /// name, and wrap around.
    Search(Bytes),
}

/// Where recent scans continue.
#[derive(Debug, Default)]
pub struct KeyCursors {
    /// The name of each cursor, with the credit of the last scan that has reached it.
    names: BTreeMap<Cursor, (Bytes, ScanCredit)>,
    /// The oldest comes first.
    order: VecDeque<Cursor>,
    /// The name of each scan's latest cursor, by [`slot`].
    positions: BTreeMap<u32, Bytes>,
}

impl Cursor {
    /// The name at which the page begins, if this is the key of the cursor.
    pub fn start_at(self, name: &[u8]) -> Option<Bytes> {
        (self == Cursor::of(self.lane(), hash(name))).then(|| Bytes::copy_from_slice(name))
    }

    fn of(lane: u64, hash: u64) -> Cursor {
        // The last byte of a name hardly reaches the upper bits of its hash, so both halves are used.
        Cursor(lane << HASH_BITS | ((hash ^ hash >> HASH_BITS) % (1 << HASH_BITS)).max(1))
    }

    fn lane(self) -> u64 {
        (self.0 >> HASH_BITS) % LANES
    }
}

impl KeyCursors {
    /// The cursor of the page that begins at the key `name`, in a scan of the names with `prefix`. `previous` is the cursor
    /// of the page before it; if that is 0, `seed` tells the scan from others.
    pub fn issue(&mut self, previous: u64, seed: u64, prefix: &[u8], name: &[u8], credit: ScanCredit) -> u64 {
        let lane = if previous == 0 { seed % LANES } else { Cursor(previous).lane() };
        let cursor = Cursor::of(lane, hash(name));

        let name = Bytes::copy_from_slice(name);
        self.positions.insert(slot(lane, prefix), name.clone());
        if self.names.insert(cursor, (name, credit)).is_none() {
            self.order.push_back(cursor);
        }

        if self.order.len() > CURSORS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.names.remove(&oldest);
        }
        cursor.0
    }

    /// The credit of a scan. `None`: it is new to this node.
    pub fn credit(&self, cursor: u64) -> Option<ScanCredit> {
        self.names.get(&Cursor(cursor)).map(|(_, credit)| *credit)
    }

    /// Where the page of this cursor begins.
    pub fn resume(&self, cursor: u64, prefix: &[u8]) -> Resume {
        if cursor == 0 {
            return Resume::At(Bytes::new());
        }
        // A name without the prefix is from another scan, perhaps of another user, and must have no effect.
        let within = |name: Option<&Bytes>| name.filter(|name| name.starts_with(prefix)).cloned();
        match within(self.names.get(&Cursor(cursor)).map(|(name, _)| name)) {
            Some(name) => Resume::At(name),
            None => {
                Resume::Search(within(self.positions.get(&slot(Cursor(cursor).lane(), prefix))).unwrap_or_default())
            }
        }
    }
}

fn slot(lane: u64, prefix: &[u8]) -> u32 {
    crc32fast::hash(prefix).wrapping_add(lane as u32) % POSITIONS_MAX
}

/// FNV-1a, which is the same at every node.
fn hash(name: &[u8]) -> u64 {
    name.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
