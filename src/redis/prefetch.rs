//! Tells the view in advance which keys and elements the next commands of a pipeline will look up, so that it can prefetch them.
//!
//! A lookup in a large collection spends most of its time on cache misses. The view overlaps those of several lookups.

use crate::layout::sorted_set::{Subkey, member_subkey, score_subkey};
use crate::program::{Body, RedisUnit};
use crate::spec::is;
use crate::{database, number};
use std::borrow::Cow;
use synod_engine::program::View;

/// The number of units whose elements are prefetched together, in one call of [`announce`].
pub(crate) const UNITS: usize = 8;
/// Commands whose third word is a subkey.
const BY_SUBKEY: [&str; 7] = ["sadd", "srem", "sismember", "hset", "hget", "hdel", "hincrby"];
/// Longer words are not copied for this purpose.
const WORD_BYTES_MAX: usize = 1024;

/// Asks the view to prefetch the key and the element that each command names. If a command names several, only the first is
/// prefetched.
pub(crate) fn announce(units: &[RedisUnit], view: &dyn View) {
    let mut keys = units.iter().filter_map(|unit| match &unit.body {
        Body::Command(words) if unit.db == 0 => Some(&words.get(1)?[..]).filter(|key| key.len() <= WORD_BYTES_MAX),
        _ => None,
    });
    // A pipeline on one key has no cache misses to overlap. Comparing the first key with the last is a cheap test for
    // that.
    if keys.clone().next() != keys.clone().next_back() {
        view.prefetch_keys(&mut keys);
    }

    let mut elements: Vec<(Cow<'_, [u8]>, &[u8])> = Vec::new();
    let mut members: Vec<(Cow<'_, [u8]>, [Subkey; 2])> = Vec::new();
    for unit in units {
        let Body::Command(words) = &unit.body else { continue };
        let stored = |key| {
            if unit.db == 0 {
                Cow::Borrowed(key)
            } else {
                [database::prefix(unit.db), key].concat().into()
            }
        };
        match &words[..] {
            [_, key, ..] if key.len() > WORD_BYTES_MAX => {}
            [name, key, subkey, ..] if BY_SUBKEY.iter().any(|known| is(name, known)) => {
                elements.reserve_exact(units.len() - elements.len());
                elements.push((stored(key), subkey));
            }
            [name, key, score, member, ..] if is(name, "zadd") && score.len() + member.len() <= WORD_BYTES_MAX => {
                let Ok(score) = number::double(score) else { continue };
                members.reserve_exact(units.len() - members.len());
                members.push((stored(key), [member_subkey(member), score_subkey(score, member)]));
            }
            _ => {}
        }
    }

    if !elements.is_empty() {
        view.prefetch(&mut elements.iter().map(|(key, subkey)| (&**key, *subkey)));
    }
    if !members.is_empty() {
        view.prefetch(&mut members.iter().flat_map(|(key, both)| both.iter().map(|subkey| (&**key, &**subkey))));
    }
}
