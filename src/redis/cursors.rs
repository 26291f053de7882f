//! Cursors of HSCAN, SSCAN and ZSCAN.
//!
//! A scan goes through the elements in order, but a cursor is a number and cannot hold an element. It holds a hash of the
//! next element and its approximate rank, and the node remembers the element itself. Any other node searches for the hash
//! near that rank. If the element is gone there, the scan starts again: it may repeat elements, which Redis allows, but
//! skips none.

use crate::scan_credit::ScanCredit;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use synod_engine::kv::Tree;

/// The memory for remembered elements, bytes.
const BYTES_MAX: usize = 4 << 20;
const OVERHEAD_BYTES: usize = 192;
/// A cursor holds the rank divided by this.
const RANK_UNIT: usize = 64;
/// With the hash, a cursor has 53 bits, because some clients keep it in a double.
const RANK_BITS: u32 = 21;
/// How far from its rank an element is searched, in elements and in bytes hashed.
const SEARCH_DISTANCE: usize = 1 << 15;
const SEARCH_BYTES: usize = 16 << 20;

/// The elements at which recent scans continue.
#[derive(Debug, Default)]
pub(crate) struct Cursors {
    /// Subkeys by cursor and stored key, each with the credit of the last scan that has reached it.
    subkeys: BTreeMap<(u64, Bytes), (Bytes, ScanCredit)>,
    /// The oldest comes first.
    order: VecDeque<(u64, Bytes)>,
    bytes: usize,
}

impl Cursors {
    /// Returns the cursor that continues at this element, and remembers the element for it. The cursor is never 0,
    /// because that ends a scan.
    pub(crate) fn issue(&mut self, key: &[u8], rank: usize, subkey: &[u8], credit: ScanCredit) -> u64 {
        let place = (rank / RANK_UNIT + 1).min((1 << RANK_BITS) - 1) as u64;
        let cursor = place << 32 | u64::from(crc32fast::hash(subkey));

        let name = (cursor, Bytes::copy_from_slice(key));
        if let Some((_, known_credit)) = self.subkeys.get_mut(&name) {
            *known_credit = credit;
        } else {
            self.subkeys.insert(name.clone(), (Bytes::copy_from_slice(subkey), credit));
            self.order.push_back(name);
            self.bytes += key.len() + subkey.len() + OVERHEAD_BYTES;
        }

        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            let subkey_bytes = self.subkeys.remove(&oldest).map_or(0, |(subkey, _)| subkey.len());
            self.bytes -= oldest.1.len() + subkey_bytes + OVERHEAD_BYTES;
        }

        assert_eq!(self.subkeys.len(), self.order.len(), "totals-match-contents: cursors and their order");
        assert!(self.bytes <= BYTES_MAX, "queues-are-bounded: cursors take {} bytes", self.bytes);
        cursor
    }

    /// The credit of a scan. `None`: it is new to this node.
    pub(crate) fn credit(&self, key: &Bytes, cursor: u64) -> Option<ScanCredit> {
        self.subkeys.get(&(cursor, key.clone())).map(|(_, credit)| *credit)
    }

    /// The rank at which a scan of `ranks` continues, and the number of bytes that were searched for it.
    pub(crate) fn resume(&self, key: &Bytes, cursor: u64, elements: &Tree, ranks: Range<usize>) -> (usize, usize) {
        if cursor == 0 {
            return (ranks.start, 0);
        }

        if let Some((subkey, _)) = self.subkeys.get(&(cursor, key.clone())) {
            return (elements.rank(subkey).clamp(ranks.start, ranks.end), 0);
        }

        // This node does not know the cursor, so search for the element's hash in both directions from the rank that it
        // names.
        let near = ((cursor >> 32) as usize).saturating_sub(1).saturating_mul(RANK_UNIT).clamp(ranks.start, ranks.end);
        let mut later = (near..).zip(elements.ranks(near..ranks.end));
        let mut earlier = (0..near).rev().zip(elements.ranks(ranks.start..near).rev());
        let mut searched = 0;
        for _ in 0..SEARCH_DISTANCE.min(ranks.len()) {
            for (rank, (subkey, _)) in [later.next(), earlier.next()].into_iter().flatten() {
                searched += subkey.len() + OVERHEAD_BYTES;
                if crc32fast::hash(subkey) == cursor as u32 {
                    return (rank, searched);
                }
            }
            if searched > SEARCH_BYTES {
                break;
            }
        }
        // The element is gone or too far away, so the scan starts again.
        (ranks.start, searched)
    }
}
