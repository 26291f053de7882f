//! A pipeline that settles each write whose outcome is unknown, so that its command can say exactly what it has done.

use std::io;
use synod_client::blocking::{Client, Ended, Pipeline};
use synod_client::{End, Failure, WriteId};
use synod_proto::kv::{Answer, Done};
use synod_proto::wire::{RequestOp, Served};

/// A write ends as unknown only if settling it has failed too. No write is sent again, so each takes two timeouts at most.
pub(super) struct SettlingPipeline<T> {
    pipeline: Pipeline<Request<T>>,
}

struct Request<T> {
    tag: T,
    /// The write that this request settles. `None`: it is the caller's own request.
    settles: Option<UnknownWrite>,
}

struct UnknownWrite {
    id: WriteId,
    /// Why its outcome is unknown.
    failure: Failure,
}

impl<T> SettlingPipeline<T> {
    pub(super) fn new(client: &Client) -> SettlingPipeline<T> {
        SettlingPipeline { pipeline: Pipeline::new(client) }
    }

    /// Whether another request should begin now. None does while a write is being settled.
    pub(super) fn has_space(&self) -> bool {
        self.pipeline.has_space() && self.pipeline.tags().all(|request| request.settles.is_none())
    }

    pub(super) fn write_bytes_max(&self) -> usize {
        self.pipeline.write_bytes_max()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pipeline.is_empty()
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &T> {
        self.pipeline.tags().map(|request| &request.tag)
    }

    pub(super) fn submit(&mut self, client: &mut Client, op: RequestOp, tag: T) {
        self.pipeline.submit(client, op, Request { tag, settles: None });
    }

    /// As [`Pipeline::wait`]. A write that turns out never to have run is not done, for the reason that made it unknown.
    pub(super) fn wait(&mut self, client: &mut Client) -> io::Result<Option<Ended<T>>> {
        while let Some(Ended { tag: Request { tag, settles }, end, write }) = self.pipeline.wait(client)? {
            match (settles, end, write) {
                (None, End::Unknown(failure), Some(id)) => {
                    self.pipeline.settle(client, id, Request { tag, settles: Some(UnknownWrite { id, failure }) });
                }
                (None, end, write) => return Ok(Some(Ended { tag, end, write })),
                (Some(unknown), end, _) => return Ok(Some(unknown.decide(tag, end))),
            }
        }
        Ok(None)
    }
}

impl UnknownWrite {
    /// The end of the write, if the request to settle it has ended as `settled`.
    fn decide<T>(self, tag: T, settled: End) -> Ended<T> {
        match settled {
            End::Done(Served::Done(Done { answer: Answer::Never, .. })) => {
                Ended { tag, end: End::NotDone(self.failure), write: None }
            }
            End::Done(_) => Ended { tag, end: settled, write: None },
            End::NotDone(_) | End::Unknown(_) => Ended { tag, end: End::Unknown(self.failure), write: Some(self.id) },
        }
    }
}
