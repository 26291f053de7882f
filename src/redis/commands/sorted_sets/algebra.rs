//! Union, intersection and difference of sorted sets. A plain set is a valid input, in which every score is 1.

use super::{Members, Scored, members_reply, sort_by_score};
use crate::commands::common::{self, lookup};
use crate::context::{CommandContext, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::Kind;
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;
use synod_engine::kv::Tree;
use synod_engine::program::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What becomes of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    Reply,
    Store,
    Count,
}

enum Source {
    Plain(Tree),
    Sorted(Members),
}

struct Input {
    source: Source,
    weight: f64,
}

impl Input {
    fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<Input, Error> {
        let key = cx.key(name)?;
        let source = match cx.get(&key)?.map(|found| found.value) {
            Some(Value::Collection { kind, elements }) if kind == Kind::Set as u8 => Source::Plain(elements.clone()),
            _ => Source::Sorted(Members::of(cx, &key)?),
        };
        Ok(Input { source, weight: 1.0 })
    }

    fn len(&self) -> usize {
        match &self.source {
            Source::Plain(set) => set.len(),
            Source::Sorted(members) => members.len(),
        }
    }

    /// The members in the order of their bytes, with their weighted scores. Zero times infinity is zero.
    fn members(&self) -> Box<dyn Iterator<Item = Scored<'_>> + '_> {
        match &self.source {
            Source::Plain(set) => Box::new(set.iter().map(|(member, _)| (member, self.weight))),
            Source::Sorted(members) => {
                Box::new(members.by_member().map(|(member, score)| (member, zero_if_nan(score * self.weight))))
            }
        }
    }

    fn weighted_score(&self, cx: &mut CommandContext<'_>, member: &[u8]) -> Result<Option<f64>, Error> {
        let score = match &self.source {
            Source::Plain(set) => lookup(cx, set, member)?.map(|_| 1.0),
            Source::Sorted(members) => members.score(cx, member)?,
        };
        Ok(score.map(|score| score * self.weight))
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

struct Request {
    operation: Operation,
    inputs: Vec<Input>,
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
    /// 0: none.
    limit: usize,
}

impl Request {
    /// Reads `numkeys key... option...`.
    fn parse(
        cx: &mut CommandContext<'_>,
        args: &[Bytes],
        operation: Operation,
        output: Output,
    ) -> Result<Request, Error> {
        let count = number::integer(&args[0])?;
        if count < 1 {
            let stem = ["zunion", "zinter", "zdiff"][operation as usize];
            let suffix = ["", "store", "card"][output as usize];
            return Err(Error::new(format!("ERR at least 1 input key is needed for '{stem}{suffix}' command")));
        }
        let (names, mut options) = args[1..].split_at_checked(count as usize).ok_or(error::SYNTAX)?;
        let inputs = names.iter().map(|name| Input::open(cx, name)).collect::<Result<_, _>>()?;

        let sum = |one, other| zero_if_nan(one + other);
        let mut request = Request { operation, inputs, aggregate: sum, with_scores: false, limit: 0 };
        let has_weights = operation != Operation::Difference && output != Output::Count;
        while let [word, rest @ ..] = options {
            options = if has_weights && is(word, "weights") && rest.len() >= names.len() {
                for (input, weight) in request.inputs.iter_mut().zip(rest) {
                    input.weight =
                        number::double(weight).map_err(|_| error::fixed("ERR weight value is not a float"))?;
                }
                &rest[names.len()..]
            } else if let [name, rest @ ..] = rest
                && has_weights
                && is(word, "aggregate")
            {
                request.aggregate = if is(name, "sum") {
                    sum
                } else if is(name, "min") {
                    |one, other| if other < one { other } else { one }
                } else if is(name, "max") {
                    |one, other| if other > one { other } else { one }
                } else {
                    return Err(error::newer_option(name, &["COUNT"]).unwrap_or(error::SYNTAX));
                };
                rest
            } else if let [limit, rest @ ..] = rest
                && output == Output::Count
                && is(word, "limit")
            {
                request.limit = common::at_least(limit, 0, "LIMIT can't be negative")?;
                rest
            } else if output == Output::Reply && is(word, "withscores") {
                request.with_scores = true;
                rest
            } else {
                return Err(error::SYNTAX);
            };
        }

        if operation != Operation::Difference {
            // Starting with the smallest input also fixes the order of additions, and thus their rounding, as in Redis.
            request.inputs.sort_by_key(Input::len);
        }
        Ok(request)
    }

    /// The result, in the order of the members' bytes.
    fn evaluate(&self, cx: &mut CommandContext<'_>) -> Result<Vec<Scored<'_>>, Error> {
        if self.operation == Operation::Union {
            self.union(cx)
        } else {
            self.filter(cx)
        }
    }

    fn union(&self, cx: &mut CommandContext<'_>) -> Result<Vec<Scored<'_>>, Error> {
        let mut result = Vec::new();
        // The sort merges the runs of the inputs, and keeps a member's scores in their order.
        let merge = |result: &mut Vec<Scored<'_>>| {
            result.sort_by_key(|(member, _)| *member);
            result.dedup_by(|next, kept| {
                let is_same = next.0 == kept.0;
                if is_same {
                    kept.1 = (self.aggregate)(kept.1, next.1);
                }
                is_same
            });
        };

        let mut distinct = 0;
        for input in &self.inputs {
            // Merge whenever the result has doubled. A request can name one set many times, which must not multiply the
            // memory.
            if result.len() > 2 * distinct {
                merge(&mut result);
                distinct = result.len();
            }
            for (member, score) in input.members() {
                spend_sorting(cx, member)?;
                result.push((member, score));
            }
        }

        merge(&mut result);
        Ok(result)
    }

    /// The members of the first input that all others have, or that all others lack.
    fn filter(&self, cx: &mut CommandContext<'_>) -> Result<Vec<Scored<'_>>, Error> {
        let mut result = Vec::new();
        'members: for (member, mut total) in self.inputs[0].members() {
            for other in &self.inputs[1..] {
                match (self.operation, other.weighted_score(cx, member)?) {
                    (Operation::Intersection, Some(score)) => total = (self.aggregate)(total, score),
                    (Operation::Difference, None) => {}
                    _ => continue 'members,
                }
            }

            spend_sorting(cx, member)?;
            result.push((member, total));
            // A limit of 0 means none, and is never reached here.
            if result.len() == self.limit {
                break;
            }
        }
        Ok(result)
    }
}

/// Takes the steps for putting one member in order.
fn spend_sorting(cx: &mut CommandContext<'_>, member: &[u8]) -> Result<(), Error> {
    cx.spend(LOOKUP_STEPS + member.len() as u64 / 8)
}

pub(super) fn combine(cx: &mut CommandContext<'_>, args: &[Bytes], operation: Operation) -> Result<Reply, Error> {
    let request = Request::parse(cx, args, operation, Output::Reply)?;
    let mut result = request.evaluate(cx)?;
    sort_by_score(&mut result);
    members_reply(cx, result.into_iter(), request.with_scores)
}

pub(super) fn store(cx: &mut CommandContext<'_>, args: &[Bytes], operation: Operation) -> Result<Reply, Error> {
    let request = Request::parse(cx, &args[1..], operation, Output::Store)?;
    let result = request.evaluate(cx)?;
    let event = match operation {
        Operation::Union => Event::Zunionstore,
        Operation::Intersection => Event::Zinterstore,
        Operation::Difference => Event::Zdiffstore,
    };
    super::store(cx, &args[0], result, event)
}

pub(super) fn zintercard(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let request = Request::parse(cx, args, Operation::Intersection, Output::Count)?;
    Ok(Reply::count(request.filter(cx)?.len()))
}
