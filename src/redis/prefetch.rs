//! Tells the view which elements the next commands of a pipeline will search for.
//!
//! A search in a large collection mostly waits for memory. The view lets several searches wait together.

use crate::layout::sorted_set::{member_subkey, score_subkey};
use crate::program::{Body, RedisUnit};
use crate::spec::is;
use crate::{database, number};
use bytes::Bytes;
use std::borrow::Cow;
use synod_engine::program::View;

/// Units that are announced together.
pub(crate) const UNITS: usize = 8;
/// Commands whose third word is a subkey.
const BY_SUBKEY: [&str; 7] = ["sadd", "srem", "sismember", "hset", "hget", "hdel", "hincrby"];
/// Longer words are not copied for this purpose.
const WORD_BYTES_MAX: usize = 1024;

/// Announces the first element of each command that names one.
pub(crate) fn announce<'a>(units: impl Iterator<Item = &'a RedisUnit>, view: &dyn View) {
    let mut elements: Vec<(Bytes, Cow<'_, [u8]>)> = Vec::new();
    for unit in units {
        let Body::Command(words) = &unit.body else { continue };
        let mut add = |key: &Bytes, subkey| {
            elements.reserve_exact(2 * UNITS - elements.len());
            elements.push((database::stored_key(unit.db, key), subkey));
        };
        match &words[..] {
            [_, key, ..] if key.len() > WORD_BYTES_MAX => {}
            [name, key, subkey, ..] if BY_SUBKEY.iter().any(|known| is(name, known)) => add(key, subkey[..].into()),
            [name, key, score, member, ..] if is(name, "zadd") && score.len() + member.len() <= WORD_BYTES_MAX => {
                add(key, member_subkey(member).into());
                if let Ok(score) = number::double(score) {
                    add(key, score_subkey(score, member).into());
                }
            }
            _ => {}
        }
    }
    view.prefetch(&mut elements.iter().map(|(key, subkey)| (&key[..], &subkey[..])));
}
