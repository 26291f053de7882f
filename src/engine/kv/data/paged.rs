//! A large string that has been edited. Its versions share the pages that they have in common.
//!
//! A clone copies one pointer. An edit copies the pages that it changes, and the short lists that lead to them. Invariants:
//! * `digest-ignores-form`: Whether a string is paged is local to a node, and a snapshot loads it in one piece. No result
//!   and no digest depends on that.
//! * `pages-are-charged`: Whatever keeps an old version counts the memory that the next version does not share
//!   ([`PagedString::bytes_not_in`]). The oldest versions are dropped first, so each page that is not in the map is counted.
//! * `joined-copies-are-held`: A copy in one piece lives only as long as the answers that hold it.
//!
//! Not here: reading a string of either form (`string_ref`), and which digest a key has (`content`).

use crate::kv::digest::Digest;
use bytes::Bytes;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A shorter string, such as a dense HyperLogLog, stays in one piece. The digest of protocol version 7 depends on this number.
pub(in crate::kv) const LARGE_STRING_BYTES_MIN: usize = 16 << 10;
/// The length of every page but the last. The digest of protocol version 7 depends on this number.
pub(in crate::kv) const PAGE_BYTES: usize = 2 << 10;

/// Pages in a leaf, and leaves in a branch. Copying a list touches the reference count of each child, so lists are short.
const FANOUT: usize = 16;
const BRANCH_PAGES: usize = FANOUT * FANOUT;
/// Reference counts and the allocator's header.
const ALLOCATION_BYTES: usize = 32;

type List<T> = Arc<Vec<T>>;
type Page = Arc<[u8]>;
type Leaf = List<Page>;
type Branch = List<Leaf>;

/// One version of a large string.
#[derive(Clone)]
pub struct PagedString(Arc<Version>);

struct Version {
    body: Body,
    len: usize,
    /// [`page_sum`] of the bytes; `None`: no digest has needed it since the last edit.
    sum: Option<u64>,
    /// The copy that answers hold. All readers of this version share it.
    joined: Mutex<Weak<Vec<u8>>>,
}

#[derive(Clone)]
enum Body {
    /// Only its TTL has changed so far, as in a cache. Such a string is still read without a copy.
    Whole(Bytes),
    /// The longest string has 32 branches.
    Pages(Vec<Branch>),
}

/// The owner of a joined copy in [`Bytes`].
struct Joined(Arc<Vec<u8>>);

/// The digest of a large string from protocol version 7 on: the sum of the digests of its pages.
pub(in crate::kv) fn page_sum(bytes: &[u8]) -> u64 {
    bytes.chunks(PAGE_BYTES).enumerate().fold(0, |sum, (index, page)| sum.wrapping_add(of_page(index, page)))
}

/// The digest of a page includes its index, so that the sum notices two pages that have changed places.
fn of_page(index: usize, page: &[u8]) -> u64 {
    let mut digest = Digest::default();
    digest.word(index as u64);
    digest.bytes(page);
    digest.value()
}

impl PagedString {
    /// Takes over `value`. It is split into pages at the first write.
    pub(in crate::kv) fn new(value: Bytes) -> PagedString {
        let len = value.len();
        PagedString(Arc::new(Version::new(Body::Whole(value), len, None)))
    }

    /// Copies `value` into pages. `sum`: its [`page_sum`], if that is known.
    pub(in crate::kv) fn split(value: &[u8], sum: Option<u64>) -> PagedString {
        PagedString(Arc::new(Version::new(Body::Pages(split(value)), value.len(), sum)))
    }

    pub(in crate::kv) fn len(&self) -> usize {
        self.0.len
    }

    /// The bytes, if they are still in one piece.
    pub(in crate::kv) fn whole(&self) -> Option<&Bytes> {
        match &self.0.body {
            Body::Whole(value) => Some(value),
            Body::Pages(_) => None,
        }
    }

    /// The bytes from `offset`, which is within the string, to the end of their piece.
    pub(super) fn piece_from(&self, offset: usize) -> &[u8] {
        match &self.0.body {
            Body::Whole(value) => &value[offset..],
            Body::Pages(branches) => {
                let index = offset / PAGE_BYTES;
                &branches[index / BRANCH_PAGES][index / FANOUT % FANOUT][index % FANOUT][offset % PAGE_BYTES..]
            }
        }
    }

    /// Writes `part` at `offset`, and fills a gap before it with zeros. Clones keep their bytes.
    pub(in crate::kv) fn write(&mut self, offset: usize, part: &[u8]) {
        let version = Arc::make_mut(&mut self.0);
        let mut branches = match std::mem::replace(&mut version.body, Body::Pages(Vec::new())) {
            Body::Whole(value) => split(&value),
            Body::Pages(branches) => branches,
        };

        let end = offset + part.len();
        let len = version.len.max(end);
        for index in offset.min(version.len) / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            let start = index * PAGE_BYTES;
            let page = page_mut(&mut branches, index, PAGE_BYTES.min(len - start));
            let from = offset.max(start);
            let to = end.min(start + page.len());
            if from < to {
                page[from - start..to - start].copy_from_slice(&part[from - offset..to - offset]);
            }
        }

        *version = Version::new(Body::Pages(branches), len, None);
    }

    /// Whether a write of the byte at `offset` would change its page in place, because no other version has that page.
    pub(in crate::kv) fn owns_page_at(&self, offset: usize) -> bool {
        let Body::Pages(branches) = &self.0.body else { return false };
        let index = offset.min(self.len() - 1) / PAGE_BYTES;
        let branch = &branches[index / BRANCH_PAGES];
        let leaf = &branch[index / FANOUT % FANOUT];
        let page = &leaf[index % FANOUT];
        [Arc::strong_count(&self.0), Arc::strong_count(branch), Arc::strong_count(leaf), Arc::strong_count(page)]
            == [1; 4]
    }

    /// [`page_sum`] of the bytes, if [`PagedString::update_sum`] has computed it.
    pub(in crate::kv) fn sum(&self) -> Option<u64> {
        self.0.sum
    }

    /// Computes the sum, and returns the number of bytes that this has hashed. Pages that the version `before` shares are
    /// not hashed again, if that version has its sum.
    pub(in crate::kv) fn update_sum(&mut self, before: Option<&PagedString>) -> usize {
        if self.sum().is_some() {
            return 0;
        }

        let before =
            before.filter(|before| before.sum().is_some() && before.whole().is_none() && self.whole().is_none());
        let mut sum = before.and_then(PagedString::sum).unwrap_or(0);
        let mut hashed_bytes = 0;
        self.visit_unshared(before, |index, page| {
            sum = sum.wrapping_add(of_page(index, page));
            hashed_bytes += page.len();
        });
        if let Some(before) = before {
            before.visit_unshared(Some(self), |index, page| sum = sum.wrapping_sub(of_page(index, page)));
        }

        Arc::make_mut(&mut self.0).sum = Some(sum);
        hashed_bytes
    }

    /// The memory that this version has and `other` has not, bytes.
    pub(in crate::kv) fn bytes_not_in(&self, other: Option<&PagedString>) -> usize {
        let own_bytes = ALLOCATION_BYTES + size_of::<Version>();
        match self.whole() {
            Some(value) if other.is_some_and(|other| other.wraps(value)) => own_bytes,
            Some(value) => own_bytes + value.len(),
            None => own_bytes + self.visit_unshared(other, |_, _| {}),
        }
    }

    /// The bytes of the pages that `other` does not share, without their lists.
    pub(in crate::kv) fn page_bytes_not_in(&self, other: Option<&PagedString>) -> usize {
        let mut bytes = 0;
        self.visit_unshared(other, |_, page| bytes += page.len());
        bytes
    }

    /// Whether its bytes are the memory of `value`.
    pub(in crate::kv) fn wraps(&self, value: &Bytes) -> bool {
        self.whole().is_some_and(|whole| whole.as_ptr() == value.as_ptr())
    }

    /// Passes each page that `other` does not share to `visit`, with its index. Returns the memory of these pages and of
    /// their lists. A string in one piece shares none.
    fn visit_unshared(&self, other: Option<&PagedString>, mut visit: impl FnMut(usize, &[u8])) -> usize {
        let branches = match &self.0.body {
            Body::Pages(branches) => branches,
            Body::Whole(value) => {
                for (index, page) in value.chunks(PAGE_BYTES).enumerate() {
                    visit(index, page);
                }
                return value.len();
            }
        };
        let other_branches = other.and_then(|other| match &other.0.body {
            Body::Pages(branches) => Some(branches),
            Body::Whole(_) => None,
        });

        let mut bytes = list_bytes(branches);
        for (branch_at, branch, other_branch) in unshared(branches, other_branches) {
            bytes += list_bytes(branch);
            for (leaf_at, leaf, other_leaf) in unshared(branch, other_branch) {
                bytes += list_bytes(leaf);
                for (page_at, page, _) in unshared(leaf, other_leaf) {
                    bytes += ALLOCATION_BYTES + page.len();
                    visit(branch_at * BRANCH_PAGES + leaf_at * FANOUT + page_at, page);
                }
            }
        }
        bytes
    }

    /// All bytes, for an answer (`joined-copies-are-held`).
    pub(in crate::kv) fn to_bytes(&self) -> Bytes {
        let branches = match &self.0.body {
            Body::Whole(value) => return value.clone(),
            Body::Pages(branches) => branches,
        };

        let mut known = self.0.joined.lock().unwrap_or_else(PoisonError::into_inner);
        let joined = known.upgrade().unwrap_or_else(|| {
            let mut bytes = Vec::with_capacity(self.len());
            for page in branches.iter().flat_map(|branch| branch.iter()).flat_map(|leaf| leaf.iter()) {
                bytes.extend_from_slice(page);
            }
            Arc::new(bytes)
        });
        *known = Arc::downgrade(&joined);
        Bytes::from_owner(Joined(joined))
    }
}

impl Version {
    fn new(body: Body, len: usize, sum: Option<u64>) -> Version {
        Version { body, len, sum, joined: Mutex::default() }
    }
}

impl Clone for Version {
    fn clone(&self) -> Version {
        Version::new(self.body.clone(), self.len, self.sum)
    }
}

impl AsRef<[u8]> for Joined {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq for PagedString {
    fn eq(&self, other: &PagedString) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for PagedString {}

impl fmt::Debug for PagedString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PagedString({} bytes)", self.len())
    }
}

/// Copies `value` into pages. Slices of it would keep all of it alive until the last page is replaced.
fn split(value: &[u8]) -> Vec<Branch> {
    let leaf = |bytes: &[u8]| -> Leaf { Arc::new(bytes.chunks(PAGE_BYTES).map(Arc::from).collect()) };
    let branch = |bytes: &[u8]| -> Branch { Arc::new(bytes.chunks(PAGE_BYTES * FANOUT).map(leaf).collect()) };
    value.chunks(PAGE_BYTES * BRANCH_PAGES).map(branch).collect()
}

/// The page at `index`, which may be the one after the last, grown to `len` with zeros. Copies whatever is shared on the way.
fn page_mut(branches: &mut Vec<Branch>, index: usize, len: usize) -> &mut [u8] {
    let branch = Arc::make_mut(child_mut(branches, index / BRANCH_PAGES));
    let leaf = Arc::make_mut(child_mut(branch, index / FANOUT % FANOUT));
    let page = child_mut(leaf, index % FANOUT);
    if page.len() < len {
        let mut grown = [0; PAGE_BYTES];
        grown[..page.len()].copy_from_slice(page);
        *page = Arc::from(&grown[..len]);
    }
    Arc::make_mut(page)
}

fn child_mut<T: Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    if index == list.len() {
        list.push(T::default());
    }
    &mut list[index]
}

/// The children of `list` that `other` does not share, each with its index and with the child that `other` has there.
fn unshared<'a, T: ?Sized>(
    list: &'a [Arc<T>],
    other: Option<&'a Vec<Arc<T>>>,
) -> impl Iterator<Item = (usize, &'a T, Option<&'a T>)> {
    list.iter().enumerate().filter_map(move |(index, child)| match other.and_then(|other| other.get(index)) {
        Some(same) if Arc::ptr_eq(child, same) => None,
        different => Some((index, &**child, different.map(|different| &**different))),
    })
}

fn list_bytes<T>(list: &Vec<T>) -> usize {
    2 * ALLOCATION_BYTES + list.capacity() * size_of::<T>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::data::string_ref::StringRef;
    use fastrand::Rng;

    /// A position at or beside the edge of a page, a leaf or a branch, or at the end of a string of `len` bytes.
    fn edge(len: usize, rng: &mut Rng) -> usize {
        let unit = PAGE_BYTES * [1, 1, FANOUT, BRANCH_PAGES][rng.usize(..4)];
        let edge = if rng.u8(..4) == 0 { len } else { unit * rng.usize(..=len / unit) };
        (edge + rng.usize(..5)).saturating_sub(2)
    }

    #[test]
    fn paged_string_equals_a_vector() {
        for (seed, len) in (1..).zip([LARGE_STRING_BYTES_MIN, PAGE_BYTES * FANOUT - 1, PAGE_BYTES * BRANCH_PAGES - 9]) {
            println!("seed {seed}");
            let rng = &mut Rng::with_seed(seed);
            let mut plain = vec![0; len];
            rng.fill(&mut plain);
            let mut string = PagedString::new(plain.clone().into());

            for _ in 0..40 {
                let before = string.clone();
                let plain_before = plain.clone();
                for _ in 0..rng.usize(1..4) {
                    let offset = edge(plain.len(), rng) + [0, 0, 0, 2 * PAGE_BYTES][rng.usize(..4)];
                    let mut part = vec![0; [0, 1, 2, 3, PAGE_BYTES, 2 * PAGE_BYTES + 1][rng.usize(..6)]];
                    rng.fill(&mut part);
                    string.write(offset, &part);
                    plain.resize(plain.len().max(offset + part.len()), 0);
                    plain[offset..][..part.len()].copy_from_slice(&part);
                }

                string.update_sum(Some(&before));
                assert_eq!(string.sum(), Some(page_sum(&plain)));
                assert!(string.to_bytes() == plain && StringRef::Paged(&string).equals(&plain));
                assert!(before.to_bytes() == plain_before, "a clone has changed");

                let start = edge(plain.len(), rng);
                let range = start..start + [0, 1, 3, PAGE_BYTES, 3 * PAGE_BYTES][rng.usize(..5)];
                assert!(StringRef::Paged(&string).slice(range.clone()) == StringRef::Flat(&plain).slice(range));
            }
        }
    }

    #[test]
    fn sum_notices_swapped_pages() {
        let [one, other] = [[1; PAGE_BYTES], [2; PAGE_BYTES]];
        assert_ne!(page_sum(&[one, other].concat()), page_sum(&[other, one].concat()));
    }

    #[test]
    fn readers_share_a_copy_while_they_hold_it() {
        let mut string = PagedString::new(Bytes::new());
        string.write(LARGE_STRING_BYTES_MIN, b"x");
        let answers = [string.to_bytes(), string.clone().to_bytes()];
        assert_eq!(answers[0].as_ptr(), answers[1].as_ptr());

        drop(answers);
        assert!(string.0.joined.lock().unwrap().upgrade().is_none());
    }
}
