//! What the scripts of lock libraries do to a draft of their keys.

use super::draft::Draft;
use crate::redis::error::{self, Error};
use crate::redis::number;
use crate::redis::resp::reply::{OK, Reply};
use crate::redis::scripts::{Act, Answer, Leave, Renewal, Scope, Script};
use bytes::Bytes;
use synod_proto::kv::Ttl;
use synod_proto::kv::txn::TTL_MS_MAX;

const TOO_FEW: &str = "ERR this script needs more keys or arguments";

/// A script with its keys and arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// What it does.
    pub script: Script,
    /// KEYS.
    pub keys: Vec<Bytes>,
    /// ARGV.
    pub arguments: Vec<Bytes>,
}

/// Whose a lock is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Nobody,
    Me,
    Another,
}

impl Call {
    /// Runs the script.
    pub(super) fn run(&self, draft: &mut Draft) -> Result<Reply, Error> {
        let (first, _) = self.keys.split_first().ok_or(Error::new(TOO_FEW))?;
        if self.script.act == Act::Show {
            let value = draft.get(first).map(|value| value.bytes.clone());
            return Ok(Reply::Array(vec![Reply::optional(value), left(draft, first)]));
        }
        let token = self.argument(0)?;
        let keys = match self.script.scope {
            Scope::First => std::slice::from_ref(first),
            Scope::All | Scope::Each => &self.keys,
        };
        if self.script.scope == Scope::Each {
            let released = keys
                .iter()
                .filter(|key| self.holder(draft, key, token) == Holder::Me && draft.remove(key).is_some());
            return Ok(Reply::count(released.count()));
        }
        let holders: Vec<Holder> = keys.iter().map(|key| self.holder(draft, key, token)).collect();
        let are_all = |wanted| holders.iter().all(|holder| *holder == wanted);
        let may_act = match self.script.act {
            Act::Take(leave) => are_all(Holder::Me) || are_all(Holder::Nobody) && self.may_take(leave),
            Act::TakeFree { .. } => are_all(Holder::Nobody),
            Act::Release | Act::Renew(_) | Act::Look | Act::Show => are_all(Holder::Me),
        };
        let answer = match may_act {
            true => self.act(draft, keys, token)?,
            // Whoever wants free keys was refused by one that is not.
            false if matches!(self.script.act, Act::TakeFree { .. }) => self.script.other,
            false if holders.contains(&Holder::Nobody) => self.script.absent,
            false => self.script.other,
        };
        Ok(reply(answer, draft, keys))
    }

    fn argument(&self, after_token: usize) -> Result<&Bytes, Error> {
        self.arguments
            .get(self.script.token + after_token)
            .ok_or(Error::new(TOO_FEW))
    }

    fn holder(&self, draft: &Draft, key: &[u8], token: &[u8]) -> Holder {
        let Some(value) = draft.get(key) else {
            return Holder::Nobody;
        };
        let is_mine = match self.script.act {
            Act::Take(Leave::ByPrefix) => {
                let length = self.argument(1).ok().and_then(|length| number::parse(length));
                let length = length
                    .and_then(|length| usize::try_from(length).ok())
                    .unwrap_or(usize::MAX);
                value.bytes[..value.bytes.len().min(length)] == token[..token.len().min(length)]
            }
            _ => value.bytes == token,
        };
        if is_mine { Holder::Me } else { Holder::Another }
    }

    fn may_take(&self, leave: Leave) -> bool {
        leave != Leave::IfAsked || self.argument(2).is_ok_and(|may| may == "yes")
    }

    /// Does it with all keys.
    fn act(&self, draft: &mut Draft, keys: &[Bytes], token: &Bytes) -> Result<Answer, Error> {
        match self.script.act {
            Act::Release => keys.iter().for_each(|key| drop(draft.remove(key))),
            Act::Renew(renewal) => {
                for key in keys {
                    if !self.renew(draft, key, renewal)? {
                        return Ok(self.script.other);
                    }
                }
            }
            Act::Take(leave) => {
                let ttl = self.ttl(if leave == Leave::ByPrefix { 2 } else { 1 }, 1, 0)?;
                keys.iter().for_each(|key| draft.put(key, token.clone(), ttl));
            }
            Act::TakeFree { is_seconds } => {
                let ttl = self.ttl(1, if is_seconds { 1000 } else { 1 }, 0)?;
                if ttl == Ttl::At(0) {
                    return Err(Error::expire_time(if is_seconds { "setex" } else { "set" }));
                }
                keys.iter().for_each(|key| draft.put(key, token.clone(), ttl));
            }
            Act::Look | Act::Show => {}
        }
        Ok(self.script.done)
    }

    /// Sets the time to live of a key. Returns `false` if it cannot be prolonged, because the key does not expire.
    fn renew(&self, draft: &mut Draft, key: &Bytes, renewal: Renewal) -> Result<bool, Error> {
        let mut more_ms = 0;
        if matches!(renewal, Renewal::Prolong | Renewal::ProlongPositive) {
            let Some(left) = draft.get(key).and_then(|value| value.left_ms) else {
                return Ok(false);
            };
            more_ms = if self.argument(2).is_ok_and(|how| how == "0") {
                left
            } else {
                0
            };
        }
        let ttl = self.ttl(1, if renewal == Renewal::AlwaysSeconds { 1000 } else { 1 }, more_ms)?;
        let must_be_positive = matches!(renewal, Renewal::Positive | Renewal::ProlongPositive);
        if ttl != Ttl::At(0) || !must_be_positive {
            draft.expire(key, ttl);
        }
        Ok(true)
    }

    /// The time to live in an argument with this unit in milliseconds, and this number of milliseconds more.
    fn ttl(&self, after_token: usize, unit_ms: i64, more_ms: u64) -> Result<Ttl, Error> {
        let number = number::parse(self.argument(after_token)?).ok_or(error::NOT_AN_INTEGER)?;
        let more_ms = i64::try_from(more_ms).unwrap_or(i64::MAX);
        let ms = number.saturating_mul(unit_ms).saturating_add(more_ms);
        Ok(match u64::try_from(ms) {
            Err(_) | Ok(0) => Ttl::At(0),
            Ok(ms) => Ttl::After(ms.min(TTL_MS_MAX)),
        })
    }
}

fn reply(answer: Answer, draft: &Draft, keys: &[Bytes]) -> Reply {
    match answer {
        Answer::Number(number) => Reply::Number(number),
        Answer::Count => Reply::count(keys.len()),
        Answer::Ok => OK,
        Answer::Nothing => Reply::Null,
        Answer::Failure => Error::new("ERR ERROR").into(), // the libraries' own word
        Answer::Left => left(draft, &keys[0]),
        Answer::LeftPositive => {
            let left = keys.iter().filter_map(|key| draft.get(key)?.left_ms);
            Reply::Number(left.min().map_or(0, |left| i64::try_from(left).unwrap_or(i64::MAX)))
        }
        Answer::LeftSeconds => match left(draft, &keys[0]) {
            Reply::Number(ms @ 0..) => Reply::Number(ms.saturating_add(500) / 1000),
            other => other,
        },
    }
}

/// The answer of PTTL.
fn left(draft: &Draft, key: &[u8]) -> Reply {
    Reply::Number(match draft.get(key).map(|value| value.left_ms) {
        None => -2,
        Some(None) => -1,
        Some(Some(left)) => i64::try_from(left).unwrap_or(i64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::resp::Protocol;
    use synod_engine::kv::testing::versioned;
    use synod_proto::kv::Entry;

    fn script(act: Act, scope: Scope) -> Script {
        Script {
            act,
            scope,
            token: 0,
            done: Answer::Number(1),
            absent: Answer::Number(-1),
            other: Answer::Number(0),
        }
    }

    /// Key `mine` has the value `me` and 20 s to live, `other` has another value, and `free` is absent. Returns the reply,
    /// and what is left of `mine`: its time to live, or 0 if it is gone.
    fn run(script: Script, keys: &[&'static str], arguments: &[&'static str]) -> (String, u64) {
        let bytes = |words: &[&'static str]| words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect();
        let all: Vec<Bytes> = bytes(&["mine", "other", "free"]);
        let mut draft = Draft::new(all.clone(), 1_000_000);
        for (key, value) in all.into_iter().zip(["me", "you"]) {
            let ttl_ms = Some(20_000);
            draft.load(Entry {
                key,
                value: versioned(value, 1, 1),
                ttl_ms,
            });
        }
        let call = Call {
            script,
            keys: bytes(keys),
            arguments: bytes(arguments),
        };
        let mut out = Vec::new();
        call.run(&mut draft)
            .unwrap_or_else(Reply::Error)
            .write(Protocol::Resp2, &mut out);
        let left = draft.get(b"mine").map_or(0, |value| value.left_ms.unwrap_or(u64::MAX));
        (
            String::from_utf8(out).unwrap().replace("\r\n", " ").trim_end().into(),
            left,
        )
    }

    #[test]
    fn a_script_changes_only_what_is_mine_or_free() {
        let renew = |renewal| script(Act::Renew(renewal), Scope::First);
        let take = |leave| script(Act::Take(leave), Scope::First);
        let free = script(Act::TakeFree { is_seconds: true }, Scope::All);
        type Row<'a> = (Script, &'a [&'a str], &'a [&'a str], &'a str, u64);
        let table: &[Row<'_>] = &[
            (script(Act::Release, Scope::First), &["mine"], &["me"], ":1", 0),
            (script(Act::Release, Scope::First), &["other"], &["me"], ":0", 20_000),
            (script(Act::Release, Scope::First), &["free"], &["me"], ":-1", 20_000),
            (
                script(Act::Release, Scope::All),
                &["mine", "free"],
                &["me"],
                ":-1",
                20_000,
            ),
            (
                script(Act::Release, Scope::Each),
                &["mine", "other", "free"],
                &["me"],
                ":1",
                0,
            ),
            (renew(Renewal::Always), &["mine"], &["me", "500"], ":1", 500),
            (renew(Renewal::Always), &["mine"], &["me", "0"], ":1", 0),
            (renew(Renewal::Always), &["mine"], &["you", "500"], ":0", 20_000),
            (renew(Renewal::AlwaysSeconds), &["mine"], &["me", "5"], ":1", 5_000),
            (renew(Renewal::Positive), &["mine"], &["me", "0"], ":1", 20_000),
            (renew(Renewal::Prolong), &["mine"], &["me", "500", "0"], ":1", 20_500),
            (renew(Renewal::Prolong), &["mine"], &["me", "-500", "0"], ":1", 19_500),
            (
                renew(Renewal::ProlongPositive),
                &["mine"],
                &["me", "-500", "1"],
                ":1",
                20_000,
            ),
            (take(Leave::Given), &["mine"], &["me", "500"], ":1", 500),
            (take(Leave::Given), &["free"], &["me", "500"], ":1", 20_000),
            (take(Leave::Given), &["other"], &["me", "500"], ":0", 20_000),
            (take(Leave::IfAsked), &["free"], &["me", "500", "no"], ":-1", 20_000),
            (take(Leave::IfAsked), &["free"], &["me", "500", "yes"], ":1", 20_000),
            (take(Leave::ByPrefix), &["mine"], &["more", "1", "500"], ":1", 500),
            (take(Leave::ByPrefix), &["mine"], &["more", "2", "500"], ":0", 20_000),
            (free, &["free", "mine"], &["me", "5"], ":0", 20_000),
            (
                free,
                &["free"],
                &["me", "0"],
                "-ERR invalid expire time in 'setex' command",
                20_000,
            ),
            (
                script(Act::Show, Scope::First),
                &["mine"],
                &[],
                "*2 $2 me :20000",
                20_000,
            ),
            (
                renew(Renewal::Always),
                &["mine"],
                &["me"],
                "-ERR this script needs more keys or arguments",
                20_000,
            ),
        ];
        for (script, keys, arguments, reply, left) in table {
            assert_eq!(
                run(*script, keys, arguments),
                (reply.to_string(), *left),
                "{script:?} {keys:?} {arguments:?}"
            );
        }
    }

    #[test]
    fn the_time_that_is_left_has_the_form_that_a_library_expects() {
        for (done, reply) in [
            (Answer::Left, ":20000"),
            (Answer::LeftPositive, ":20000"),
            (Answer::LeftSeconds, ":20"),
            (Answer::Count, ":1"),
            (Answer::Ok, "+OK"),
            (Answer::Nothing, "$-1"),
            (Answer::Failure, "-ERR ERROR"),
        ] {
            let script = Script {
                done,
                ..script(Act::Look, Scope::First)
            };
            assert_eq!(run(script, &["mine"], &["me"]).0, reply);
        }
    }
}
