//! PUBLISH, and the connection commands that scripts may call or that change how the rest of a transaction runs.

use crate::context::Context;
use crate::database;
use crate::error::Error;
use crate::reply::{OK, Protocol, Reply};
use crate::spec::{NO_KEY, NO_SCRIPT, READ, Spec, WRITE, spec};
use bytes::Bytes;
use synod_proto::kv::Effect;

/// The longest name of a channel, bytes. Every node matches it against the patterns of its subscribers.
const CHANNEL_BYTES_MAX: usize = 4096;

pub(crate) static PUBSUB: &[Spec] =
    &[spec("publish", 3, WRITE, NO_KEY, publish, "Sends a message to the subscribers at all nodes")];

pub(crate) static COMMANDS: &[Spec] = &[
    spec("echo", 2, READ, NO_KEY, |cx, args| cx.bulk(&args[0]), "Returns its argument"),
    spec("hello", 2, NO_SCRIPT, NO_KEY, hello, "Chooses the protocol version"),
    spec("ping", -1, READ, NO_KEY, ping, "Returns PONG"),
    spec("select", 2, READ, NO_KEY, select, "Selects a database"),
    spec("time", 1, READ, NO_KEY, time, "Returns the current time"),
];

fn publish(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (channel, message) = (&args[0], &args[1]);
    if channel.len() > CHANNEL_BYTES_MAX {
        return Err(Error::new(format!("ERR a channel name has at most {CHANNEL_BYTES_MAX} bytes")));
    }
    cx.spend(cx.options.subscribers.patterns() as u64 * (1 + channel.len() as u64 / 8))?;
    cx.emit(Effect::Publish { channel, message })?;
    Ok(Reply::count(cx.options.subscribers.receivers(channel)))
}

/// The gateway has checked the version, and gives the real reply.
fn hello(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    cx.protocol = if args[0] == "3" { Protocol::Resp3 } else { Protocol::Resp2 };
    Ok(OK)
}

fn ping(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    match args {
        [] => Ok(Reply::Status("PONG")),
        [message] => cx.bulk(message),
        _ => Err(Error::arity("ping")),
    }
}

fn select(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    cx.db = database::parse(&args[0])?;
    Ok(OK)
}

fn time(cx: &mut Context<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    let unix_us = cx.unix_us()?;
    let parts = [unix_us / 1_000_000, unix_us % 1_000_000];
    Ok(Reply::Array(parts.map(|part| Reply::text(part.to_string())).into()))
}
