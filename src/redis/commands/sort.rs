//! SORT and SORT_RO.

use super::common::{self, End};
use super::hashes::Hash;
use super::sets;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::{Kind, list, sorted_set};
use crate::number;
use crate::reply::Reply;
use crate::spec::{DENY_OOM, Keys, ONE_KEY, READ, Spec, WRITE, is, spec};
use bytes::Bytes;
use std::borrow::Cow;
use synod_engine::kv::Tree;
use synod_engine::program::Value;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("sort key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] [STORE target-key]", -2, WRITE | DENY_OOM, Keys::Sort, |cx, args| sort(cx, args, true), "Sorts a list, set or sorted set, and may store the result"),
    spec("sort_ro key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]", -2, READ, ONE_KEY, |cx, args| sort(cx, args, false), "Sorts a list, set or sorted set"),
];

/// Steps for the comparisons of one element, beside those for its bytes.
const SORTING_STEPS: u64 = 30;

#[derive(Default)]
struct Options<'a> {
    is_descending: bool,
    is_alphabetic: bool,
    /// A BY pattern had no `*`.
    is_unsorted: bool,
    offset: usize,
    limit: Option<usize>,
    by: Option<&'a [u8]>,
    get: Vec<&'a [u8]>,
    target: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(mut words: &'a [Bytes], may_store: bool) -> Result<Options<'a>, Error> {
        let mut options = Options::default();
        while let [word, rest @ ..] = words {
            words = rest;
            if is(word, "asc") || is(word, "desc") {
                options.is_descending = is(word, "desc");
                continue;
            }
            if is(word, "alpha") {
                options.is_alphabetic = true;
                continue;
            }

            // The other options have arguments.
            match rest {
                [offset, limit, rest @ ..] if is(word, "limit") => {
                    options.offset = number::integer(offset)?.max(0) as usize;
                    options.limit = number::integer(limit)?.try_into().ok();
                    words = rest;
                }
                [target, rest @ ..] if may_store && is(word, "store") => {
                    options.target = Some(target);
                    words = rest;
                }
                [pattern, rest @ ..] if is(word, "by") => {
                    // A pattern without a star, such as `nosort`, gives all items the same weight, which turns sorting
                    // off.
                    options.is_unsorted |= !pattern.contains(&b'*');
                    options.by = Some(&pattern[..]);
                    words = rest;
                }
                [pattern, rest @ ..] if is(word, "get") => {
                    options.get.push(pattern);
                    words = rest;
                }
                _ => return Err(error::SYNTAX),
            }
        }
        Ok(options)
    }
}

fn sort(cx: &mut CommandContext<'_>, args: &[Bytes], may_store: bool) -> Result<Reply, Error> {
    let options = Options::parse(&args[1..], may_store)?;

    let key = cx.key(&args[0])?;
    let (kind, elements) = match cx.get(&key)?.map(|found| found.value) {
        None => (Some(Kind::List), Tree::default()),
        Some(Value::Collection { kind, elements }) => (Kind::from_tag(kind), elements.clone()),
        Some(Value::String(_) | Value::Paged(_)) => return Err(error::WRONG_TYPE),
    };
    let items = match kind {
        Some(kind @ (Kind::List | Kind::Set | Kind::SortedSet)) => page(cx, kind, &elements, &options)?,
        _ => return Err(error::WRONG_TYPE),
    };

    // Without GET, the result is the items themselves, as with `GET #`.
    let patterns = if options.get.is_empty() { &[&b"#"[..]][..] } else { &options.get };
    let wanted = items.into_iter().flat_map(|item| patterns.iter().map(move |pattern| (pattern, item)));
    let values: Vec<_> = wanted.map(|(pattern, item)| resolve(cx, pattern, item)).collect::<Result<_, _>>()?;

    let Some(target) = options.target else {
        let mut reply = Items::new(cx);
        for value in values {
            match value {
                Some(value) => reply.push_bulk(&value),
                None => reply.push(&Reply::Null),
            }
        }
        return Ok(reply.into_array());
    };

    common::store(cx, target, Kind::List, Event::Sortstore, values.len(), &mut |cx, key| {
        cx.insert_all(key, (0..).map(list::nth).zip(values.iter().map(|value| value.as_deref().unwrap_or_default())))
    })
}

/// The items within LIMIT, in order.
fn page<'t>(
    cx: &mut CommandContext<'_>,
    kind: Kind,
    elements: &'t Tree,
    options: &Options<'_>,
) -> Result<Vec<&'t [u8]>, Error> {
    let item = |(subkey, value): (&'t [u8], &'t [u8])| match kind {
        Kind::List => value,
        Kind::SortedSet => sorted_set::decode(subkey, value).0,
        _ => subkey,
    };
    // The items of a sorted set are the second half of its elements, its index by score.
    let item_ranks = elements.len() - kind.length(elements)..elements.len();
    let limit = options.limit.unwrap_or(usize::MAX);

    // Applications page through large collections with `BY nosort`, so that must not read the rest. Only a set that
    // goes into the reply is read in full, because it must be put into the order that SMEMBERS has.
    if options.is_unsorted && (kind != Kind::Set || options.target.is_some()) {
        let from = if options.is_descending { End::Last } else { End::First };
        let ranks = from.take(from.skip(item_ranks, options.offset), limit);
        cx.spend(ranks.len() as u64)?;
        return Ok(from.walk(elements, ranks).map(item).collect());
    }

    cx.spend(item_ranks.len() as u64)?;
    let mut items: Vec<&[u8]> = elements.ranks(item_ranks).map(item).collect();
    if options.is_unsorted {
        sets::order_for_reply(&mut items);
    } else {
        items = sorted(cx, items, options)?;
    }
    Ok(items.into_iter().skip(options.offset).take(limit).collect())
}

fn sorted<'t>(
    cx: &mut CommandContext<'_>,
    items: Vec<&'t [u8]>,
    options: &Options<'_>,
) -> Result<Vec<&'t [u8]>, Error> {
    // Each entry has a numeric weight, an alphabetic weight and the item. The weight that does not apply is the same
    // for all.
    let mut weighted = Vec::new();
    for item in items {
        let weight = options.by.map(|pattern| resolve(cx, pattern, item)).transpose()?;
        let weight_bytes: usize = weight.iter().flatten().map(|text| text.len()).sum();
        cx.spend(SORTING_STEPS + (item.len() + weight_bytes) as u64 / 8)?;

        weighted.push(if options.is_alphabetic {
            (0.0, weight.flatten(), item)
        } else {
            let text = weight.as_ref().map_or(Some(item), |weight| weight.as_deref());
            let score =
                text.filter(|text| !text.is_empty()).map_or(Ok(0.0), |text| number::double(text.trim_ascii_start()));
            let score = score.map_err(|_| error::fixed("ERR One or more scores can't be converted into double"))?;
            // Adding 0.0 turns -0.0 into 0.0, which `total_cmp` would otherwise tell apart.
            (score + 0.0, None, item)
        });
    }

    // Items with equal alphabetic weights keep their order. All other ties are decided by the items.
    let keeps_ties = options.is_alphabetic && options.by.is_some();
    weighted.sort_by(|one, other| {
        let order =
            one.0.total_cmp(&other.0).then_with(|| if keeps_ties { one.1.cmp(&other.1) } else { one.2.cmp(other.2) });
        if options.is_descending { order.reverse() } else { order }
    });
    Ok(weighted.into_iter().map(|(_, _, item)| item).collect())
}

/// The value that a pattern names for an item: `#` is the item, `a*b` a string, and `a*b->field` a field of a hash.
fn resolve<'t>(cx: &mut CommandContext<'_>, pattern: &[u8], item: &'t [u8]) -> Result<Option<Cow<'t, [u8]>>, Error> {
    if pattern == b"#" {
        cx.spend_reply(item.len())?;
        return Ok(Some(item.into()));
    }

    cx.spend(4 + (pattern.len() + item.len()) as u64 / 8)?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok(None);
    };
    let rest = &pattern[star + 1..];
    let (suffix, field) = match rest.windows(2).position(|pair| pair == b"->") {
        Some(arrow) if arrow + 2 < rest.len() => (&rest[..arrow], Some(&rest[arrow + 2..])),
        _ => (rest, None),
    };

    let key = cx.key(&[&pattern[..star], item, suffix].concat().into())?;
    let value = match (cx.get(&key)?.map(|found| found.value), field) {
        (Some(value), None) => value.string().map(|string| string.contiguous().into_owned()),
        (Some(value), Some(field)) => match Hash::of(value) {
            Some(hash) => hash.get(cx, field)?.map(<[u8]>::to_vec),
            None => None,
        },
        _ => None,
    };

    cx.spend_reply(value.as_deref().map_or(0, <[u8]>::len))?;
    Ok(value.map(Cow::from))
}
