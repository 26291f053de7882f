//! Reads the collections of an export from a cluster.
//!
//! A listing names a collection without its elements. They are read afterwards, in pages of one version that the node
//! keeps, so each collection is consistent in itself. It may be newer than the listing.

use crate::cli::Global;
use crate::cli::collection_lines::Lines;
use bytes::Bytes;
use std::io;
use std::time::Duration;
use synod_client::options::CLOSE_TIMEOUT;
use synod_client::{Cause, ClientMachine, End, Failure, Pool};
use synod_proto::kv::Answer;
use synod_proto::kv::elements::ElementPage;
use synod_proto::wire::{Code, RequestOp, Served};

/// Maximum number of collections whose first pages are read at once.
pub(super) const WINDOW: usize = 32;
/// How often a collection is read again because a node no longer has its version, as after a failover.
const RESTARTS_MAX: usize = 10;

/// A collection as the listing saw it.
pub(super) struct Listed {
    pub(super) key: Bytes,
    pub(super) version: u64,
}

pub(super) struct Reader {
    pool: Pool,
    client: usize,
    timeout: Duration,
    /// Collections that have changed or gone since the listing.
    pub(super) changed: u64,
}

/// `None`: the key is gone or holds a string, or the node no longer has this version.
type Fetched = Result<Option<Box<ElementPage>>, End>;

impl Reader {
    pub(super) fn new(global: &Global) -> io::Result<Reader> {
        let mut pool = Pool::with_security(global.security()?.clone())?;
        let client = pool.add(ClientMachine::new(global.endpoints.clone(), global.options()?));
        Ok(Reader { pool, client, timeout: global.timeout, changed: 0 })
    }

    /// The lines of each collection; none if it is gone.
    pub(super) fn read(&mut self, listed: &[Listed]) -> io::Result<Result<Vec<Vec<u8>>, End>> {
        let first_pages = self.fetch(listed.iter().map(|listed| (&listed.key, 0, 0)).collect())?;
        let mut texts = Vec::new();
        for (listed, first) in listed.iter().zip(first_pages) {
            match self.read_on(listed, first)? {
                Ok(text) => texts.push(text),
                Err(end) => return Ok(Err(end)),
            }
        }
        Ok(Ok(texts))
    }

    /// Returns the lines of a collection whose first page is `fetched`, and reads its further pages. If the node drops
    /// that version meanwhile, it starts again with the current one.
    fn read_on(&mut self, listed: &Listed, mut fetched: Fetched) -> io::Result<Result<Vec<u8>, End>> {
        for _ in 0..=RESTARTS_MAX {
            let mut page = match fetched {
                Ok(Some(page)) => page,
                Ok(None) => {
                    // The collection was deleted or replaced since the listing, so it has no lines.
                    self.changed += 1;
                    return Ok(Ok(Vec::new()));
                }
                Err(end) => return Ok(Err(end)),
            };

            let mut lines = Lines::new(&listed.key, page.kind, page.ttl_ms).map_err(io::Error::other)?;
            let mut text = Vec::new();
            let mut rank = 0;
            loop {
                for (subkey, value) in &page.elements {
                    lines.push(subkey, value, &mut text);
                }
                rank += page.elements.len() as u64;
                if rank >= page.total {
                    lines.finish(&mut text);
                    self.changed += u64::from(page.version != listed.version);
                    return Ok(Ok(text));
                }

                match self.fetch(vec![(&listed.key, page.version, rank)])?.remove(0) {
                    Ok(Some(next)) if !next.elements.is_empty() => page = next,
                    Ok(_) => break,
                    Err(end) => return Ok(Err(end)),
                }
            }
            // Version 0 asks for the current version, from its first element.
            fetched = self.fetch(vec![(&listed.key, 0, 0)])?.remove(0);
        }

        let why = format!("the key \"{}\" changes faster than it can be read", listed.key.escape_ascii());
        Ok(Err(End::NotDone(Failure { cause: Cause::Code(Code::Busy), tries: 1, detail: why })))
    }

    /// Reads a page for each key, version and rank. A page is `None` if that version of the collection is gone.
    fn fetch(&mut self, wanted: Vec<(&Bytes, u64, u64)>) -> io::Result<Vec<Fetched>> {
        for (token, &(key, version, rank)) in (1..).zip(&wanted) {
            let op = RequestOp::Elements { key: key.clone(), version, rank };
            self.pool.submit(self.pool.now(), self.client, token, op, self.timeout);
        }

        let mut completions = Vec::new();
        while completions.len() < wanted.len() {
            self.pool.turn(None, &mut completions)?;
        }

        completions.sort_by_key(|completion| completion.token);
        let fetched = completions.into_iter().map(|completion| match completion.end {
            End::Done(Served::Done(done)) => {
                Ok(if let Answer::Elements(page) = done.answer { Some(page) } else { None })
            }
            End::NotDone(failure) if failure.cause == Cause::Code(Code::WrongType) => Ok(None),
            end => Err(end),
        });
        Ok(fetched.collect())
    }

    pub(super) fn close(mut self) {
        // Reads leave nothing behind, so failures do not matter.
        let _ = self.pool.close(CLOSE_TIMEOUT, &mut Vec::new());
    }
}
