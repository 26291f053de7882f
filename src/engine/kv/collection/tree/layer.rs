//! A *layer* records changes to a tree without modifying its nodes. It is a piece table, as in a text editor: a list of
//! new elements, and of runs of unchanged elements from below. "Below" means the tree with all lower layers, and a
//! *rank* is an element's position in key order.
//!
//! A leader predicts its open entries with layers, so it copies nothing of a stored collection. Applying an entry makes
//! the stored tree equal to that entry's layers, which are then dropped. The ranks in the layers above stay right.

use std::ops::Range;
use synod_paxos::Slot;

/// A layer with this many pieces or bytes takes no further change. This bounds the cost of a change, and of a copy.
const PIECES_MAX: usize = 512;
pub(in crate::kv) const LAYER_BYTES: usize = 64 << 10;
/// Copying this many bytes, or removing this many neighbours, takes about as long as one small change.
const BYTES_PER_CHANGE: usize = 2048;
const REMOVED_PER_CHANGE: usize = 16;

/// The changes of one entry, or a part of them.
#[derive(Clone)]
pub(super) struct Layer {
    pub(super) slot: Slot,
    /// The number of elements below this layer, and with it.
    pub(super) len_below: usize,
    len: usize,
    /// In the order of their elements. None is empty.
    pieces: Vec<Piece>,
    /// The rank of each piece's first element. A piece ends where the next one starts.
    starts: Vec<usize>,
    /// The keys and values of the pieces' own elements.
    bytes: Vec<u8>,
}

/// An optional element of its own, followed by a run of elements from below.
#[derive(Clone, Copy)]
struct Piece {
    /// The rank at which the run begins, in the elements below this layer. The key of `own` would be inserted at the
    /// same rank there.
    below: usize,
    own: Option<Own>,
}

/// Offsets in [`Layer::bytes`].
#[derive(Clone, Copy)]
struct Own {
    key: u32,
    value: u32,
    end: u32,
}

/// Where the element of a rank is.
pub(super) enum Located<'a> {
    Own(&'a [u8], &'a [u8]),
    /// Below this layer: its rank there, and the ranks there of the whole run that contains it.
    Below(usize, Range<usize>),
}

impl Layer {
    /// A layer that changes nothing.
    pub(super) fn over(len: usize, slot: Slot) -> Layer {
        let mut pieces = Vec::with_capacity(4);
        let mut starts = Vec::with_capacity(4);
        if len > 0 {
            pieces.push(Piece { below: 0, own: None });
            starts.push(0);
        }
        Layer { slot, len_below: len, len, pieces, starts, bytes: Vec::new() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.pieces.len() >= PIECES_MAX || self.bytes.len() >= LAYER_BYTES
    }

    /// The work of making its changes in nodes, as a number of small changes.
    pub(super) fn change_count(&self) -> usize {
        let removed: usize = self.hidden().map(|ranks| ranks.len()).sum();
        self.pieces.len() + self.bytes.len() / BYTES_PER_CHANGE + removed / REMOVED_PER_CHANGE
    }

    fn element(&self, own: Own) -> (&[u8], &[u8]) {
        self.bytes[own.key as usize..own.end as usize].split_at((own.value - own.key) as usize)
    }

    /// The ranks of a piece's run.
    fn run(&self, index: usize) -> Range<usize> {
        let start = self.starts[index] + usize::from(self.pieces[index].own.is_some());
        start..self.starts.get(index + 1).copied().unwrap_or(self.len)
    }

    /// The rank of `key`, given the result of the search below.
    pub(super) fn find(&self, key: &[u8], below: Result<usize, usize>) -> Result<usize, usize> {
        let (Ok(rank) | Err(rank)) = below;
        let has_lower_key = |piece: &Piece| piece.own.is_some_and(|own| self.element(own).0 < key);
        let is_before = |piece: &Piece| piece.below < rank || (piece.below == rank && has_lower_key(piece));

        // Search by rank first, which needs no branches and usually finds the piece. Keys are compared only among
        // pieces with the same rank. The key often comes before or after all of them, so those cases are tried first.
        let mut next = match self.pieces.last() {
            Some(last) if last.below > rank => self.pieces.partition_point(|piece| piece.below <= rank),
            _ => self.pieces.len(),
        };
        if self.pieces[..next].last().is_some_and(|last| !is_before(last)) {
            next = if is_before(&self.pieces[0]) {
                self.pieces[..next].partition_point(is_before)
            } else {
                0
            };
        }

        let index = match self.pieces.get(next).filter(|piece| piece.below == rank).map(|piece| piece.own) {
            Some(Some(own)) if self.element(own).0 == key => return Ok(self.starts[next]),
            Some(None) => next,
            _ => next.checked_sub(1).ok_or(0usize)?,
        };

        let run = self.run(index);
        let shifted = run.start + (rank - self.pieces[index].below);
        if shifted >= run.end {
            return Err(run.end);
        }
        if below.is_ok() { Ok(shifted) } else { Err(shifted) }
    }

    /// `rank` must exist.
    pub(super) fn locate(&self, rank: usize) -> Located<'_> {
        let index = self.starts.partition_point(|start| *start <= rank) - 1;
        let Piece { below, own } = self.pieces[index];
        let run = self.run(index);
        if let Some(own) = own
            && rank < run.start
        {
            let (key, value) = self.element(own);
            return Located::Own(key, value);
        }
        Located::Below(below + rank - run.start, below..below + run.len())
    }

    /// Adds a key that is absent. It gets `rank` in this layer, and would get the rank `below` among the elements below
    /// it.
    pub(super) fn insert(&mut self, rank: usize, below: usize, key: &[u8], value: &[u8]) {
        let offset = |bytes: usize| u32::try_from(self.bytes.len() + bytes).expect("an element has at most 32 MiB");
        let own = Some(Own { key: offset(0), value: offset(key.len()), end: offset(key.len() + value.len()) });

        // Reserve space for both at once. Otherwise a short value after a large key would double the buffer.
        self.bytes.reserve(key.len() + value.len());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);

        let index = self.starts.partition_point(|start| *start < rank);
        // A wrapping add has no overflow check, so the compiler can vectorize the loop.
        for start in &mut self.starts[index..] {
            *start = start.wrapping_add(1);
        }
        self.starts.insert(index, rank);
        self.pieces.insert(index, Piece { below, own });
        self.len += 1;
    }

    /// Removes the elements at `ranks`, which must exist.
    pub(super) fn cut(&mut self, ranks: Range<usize>) {
        let first = self.starts.partition_point(|start| *start < ranks.start);
        let after = self.starts.partition_point(|start| *start < ranks.end);
        let run = self.run(after - 1);
        let rest = (ranks.end < run.end)
            .then(|| Piece { below: self.pieces[after - 1].below + ranks.end - run.start, own: None });
        for start in &mut self.starts[after..] {
            *start = start.wrapping_sub(ranks.len());
        }
        self.starts.splice(first..after, rest.map(|_| ranks.start));
        self.pieces.splice(first..after, rest);
        self.len -= ranks.len();
    }

    /// The ranks below that are removed or replaced, in descending order.
    pub(super) fn hidden(&self) -> impl Iterator<Item = Range<usize>> {
        let runs = (0..self.pieces.len()).rev().map(|index| (self.pieces[index].below, self.run(index).len()));
        let mut end = self.len_below;
        runs.chain([(0, 0)]).map(move |(start, len)| start + len..std::mem::replace(&mut end, start))
    }

    /// The elements that are added or replaced.
    pub(super) fn own(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.pieces.iter().filter_map(|piece| piece.own.map(|own| self.element(own)))
    }
}
