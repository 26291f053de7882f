//! What the simulator checks about how a state is held. No request reads it.

use super::data::paged::LARGE_STRING_BYTES_MIN;
use super::state::State;

/// `totals-match-contents`: the name of an index of `state` that differs from its table. It reads the whole state.
pub fn wrong_index(state: &State) -> Option<&'static str> {
    if state.clients().is_indexed() {
        state.store().wrong_index()
    } else {
        Some("client records")
    }
}

/// How a state holds a string of at least 16 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeString {
    /// It is held in pages.
    pub is_paged: bool,
    /// Its digest is a sum over its pages.
    pub is_summed: bool,
}

/// `None`: `key` holds no such string.
pub fn large_string(state: &State, key: &[u8]) -> Option<LargeString> {
    let stored = state.visible(key).filter(|stored| stored.string().len() >= LARGE_STRING_BYTES_MIN)?;
    Some(LargeString { is_paged: stored.paged().is_some(), is_summed: stored.mark().sums_pages() })
}
