//! Channels at a [`Bench`], whose machine is never founded and so refuses every upgrade.

use super::channel::ChannelSession;
use super::routes::ROUTES;
use crate::port::Port;
use crate::testing::Bench;
use bytes::{Bytes, BytesMut};
use synod_proto::wire::channel::{AnswerHead, Call};

/// Connects a client with the certificate of `user`.
pub(in crate::protocols) fn open_channel(bench: &mut Bench, user: &str) -> u64 {
    let id = bench.connect(Port::Api, user);
    bench.gateway.set_session(id, Box::new(ChannelSession::new(bench.now)), bench.now);
    id
}

pub(in crate::protocols) fn call(method: &'static str, target: &str, subject: &str, body: &str) -> Call {
    let [target, subject, body] = [target, subject, body].map(|text| Bytes::copy_from_slice(text.as_bytes()));
    Call { method, target, subject, body, ..Call::default() }
}

/// Takes the output of a channel.
pub(in crate::protocols) fn answers(bench: &mut Bench, id: u64) -> Vec<(AnswerHead, Bytes)> {
    let mut output = BytesMut::from(&bench.output(id)[..]);
    std::iter::from_fn(|| AnswerHead::next(&mut output).unwrap()).collect()
}

/// The method and the path of each route.
pub(in crate::protocols) fn routes() -> impl Iterator<Item = (&'static str, &'static str)> {
    ROUTES.iter().map(|route| (route.method, route.path))
}
