//! PUBLISH, and the Redis front's commands that scripts may call or that change how the rest of a transaction runs.

use crate::context::CommandContext;
use crate::database;
use crate::error::Error;
use crate::info;
use crate::reply::{OK, Protocol, Reply};
use crate::spec::{NO_KEY, NO_SCRIPT, READ, Spec, WRITE, spec};
use crate::subscribers::Kind::{self, Channel, Shard};
use bytes::Bytes;
use synod_proto::kv::Effect;

/// The longest name of a channel, bytes. Every node matches it against the patterns of its subscribers.
const CHANNEL_BYTES_MAX: usize = 4096;
/// Steps for one channel of a listing, and for the text of INFO.
const CHANNEL_STEPS: u64 = 5;
const INFO_STEPS: u64 = 100;

#[rustfmt::skip]
pub(crate) static PUBSUB: &[Spec] = &[
    spec("publish channel message", 3, WRITE, NO_KEY, |cx, args| publish(cx, args, Channel), "Sends a message to the subscribers at all nodes"),
    spec("pubsub|channels [pattern]", -2, READ, NO_KEY, |cx, args| channels(cx, args, Channel), "Lists the channels that have subscribers"),
    spec("pubsub|numpat", 2, READ, NO_KEY, numpat, "Counts the patterns that have subscribers"),
    spec("pubsub|numsub [channel...]", -2, READ, NO_KEY, |cx, args| numsub(cx, args, Channel), "Counts the subscribers of channels"),
    spec("pubsub|shardchannels [pattern]", -2, READ, NO_KEY, |cx, args| channels(cx, args, Shard), "Lists the shard channels that have subscribers"),
    spec("pubsub|shardnumsub [channel...]", -2, READ, NO_KEY, |cx, args| numsub(cx, args, Shard), "Counts the subscribers of shard channels"),
    spec("spublish channel message", 3, WRITE, NO_KEY, |cx, args| publish(cx, args, Shard), "Sends a message to the subscribers of a shard channel"),
];

pub(crate) static SERVER: &[Spec] = &[spec("info [section...]", -1, READ, NO_KEY, describe, "Describes the server")];

pub(crate) static COMMANDS: &[Spec] = &[
    spec("echo message", 2, READ, NO_KEY, |cx, args| cx.bulk(&args[0]), "Returns its argument"),
    spec("hello version", 2, NO_SCRIPT, NO_KEY, hello, "Chooses the protocol version"),
    spec("ping [message]", -1, READ, NO_KEY, ping, "Returns PONG"),
    spec("select db", 2, READ, NO_KEY, select, "Selects a database"),
    spec("time", 1, READ, NO_KEY, time, "Returns the current time"),
];

fn publish(cx: &mut CommandContext<'_>, args: &[Bytes], kind: Kind) -> Result<Reply, Error> {
    let channel = &args[0];
    let message = &args[1];
    if channel.len() > CHANNEL_BYTES_MAX {
        return Err(Error::new(format!("ERR a channel name has at most {CHANNEL_BYTES_MAX} bytes")));
    }

    cx.spend(cx.options.subscribers.patterns() as u64 * (1 + channel.len() as u64 / 8))?;
    cx.emit(if kind == Shard {
        Effect::ShardPublish { channel, message }
    } else {
        Effect::Publish { channel, message }
    })?;
    Ok(Reply::count(cx.options.subscribers.receivers(kind, channel)))
}

/// Rights treat a channel as a key.
fn may_read(cx: &CommandContext<'_>, channel: &[u8]) -> Result<(), Error> {
    cx.program().user.as_ref().map_or(Ok(()), |user| user.may_read(channel))
}

fn channels(cx: &mut CommandContext<'_>, args: &[Bytes], kind: Kind) -> Result<Reply, Error> {
    if args.len() > 1 {
        return Err(Error::subcommand_syntax("PUBSUB", if kind == Shard { "shardchannels" } else { "channels" }));
    }
    cx.options.subscribers.check_complete()?;

    let pattern = args.first().map_or(&b"*"[..], |pattern| pattern);
    let mut names = Vec::new();
    for name in cx.options.subscribers.names(kind) {
        cx.spend(CHANNEL_STEPS)?;
        if cx.matches(pattern, &name)? && may_read(cx, &name).is_ok() {
            names.push(cx.bulk(&name)?);
        }
    }
    Ok(Reply::Array(names))
}

fn numpat(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    cx.options.subscribers.check_complete()?;
    Ok(Reply::count(cx.options.subscribers.patterns()))
}

fn numsub(cx: &mut CommandContext<'_>, args: &[Bytes], kind: Kind) -> Result<Reply, Error> {
    cx.options.subscribers.check_complete()?;
    let mut items = Vec::new();
    for name in args {
        may_read(cx, name)?;
        items.extend([cx.bulk(name)?, Reply::count(cx.options.subscribers.count(kind, name))]);
    }
    Ok(Reply::Array(items))
}

/// INFO, without the figures of a node: a script does not choose the node at which it runs.
fn describe(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let sections = [
        ("Server", info::server()),
        ("Memory", "maxmemory_policy:noeviction\n".into()),
        ("Replication", info::REPLICATION.into()),
        ("Cluster", info::CLUSTER.into()),
    ];
    cx.spend(INFO_STEPS + 4 * args.len() as u64)?;
    Ok(Reply::Text(info::chosen_sections(&sections, args)))
}

/// The Redis front has checked the version, and gives the real reply.
fn hello(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    cx.protocol = if args[0] == "3" { Protocol::Resp3 } else { Protocol::Resp2 };
    Ok(OK)
}

fn ping(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    match args {
        [] => Ok(Reply::Status("PONG")),
        [message] => cx.bulk(message),
        _ => Err(Error::arity("ping")),
    }
}

fn select(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    cx.db = database::parse(&args[0])?;
    Ok(OK)
}

fn time(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    let unix_us = cx.unix_us()?;
    let parts = [unix_us / 1_000_000, unix_us % 1_000_000];
    Ok(Reply::Array(parts.map(|part| Reply::text(part.to_string())).into()))
}
