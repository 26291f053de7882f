//! The client for async programs. It works with any runtime, because a thread of its own does the I/O and wakes the
//! futures.
//!
//! ```no_run
//! # use synod_client::{Options, asynchronous::Client};
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(&["127.0.0.1:7001", "127.0.0.1:7002"], Options::random()?)?;
//! client.put("color", "blue").await?;
//! let color = client.get("color").await?.expect("just put");
//! # Ok(())
//! # }
//! ```
//!
//! The calls, retries and [`Error`]s are those of the [blocking client](crate::blocking). Only `updates`,
//! `change_members` and `finish_upgrade` are missing. A client can have 4,096 watches.
//!
//! # Concurrent calls
//!
//! Clones of a [`Client`] share its thread and connections. Calls that are open at the same time may take effect in any
//! order. Up to [`CALLS_MAX`] are in flight, and further ones wait in line. A call that has waited for
//! [`Options::timeout`] is refused with [`Cause::TooManyOperations`]; otherwise its timeout starts when it leaves the line.
//!
//! # Dropping a future
//!
//! A call starts when its future is first polled, and dropping the future withdraws it only while it waits in line. After
//! that, the client retries it until its timeout, and it runs at most once. So **a dropped write has an unknown
//! outcome**: it may even take effect after a later write of the same task. To learn the outcome, set
//! [`Options::timeout`] instead of wrapping the call in a timeout of the runtime.
//!
//! Everything else is safe to drop, and dropping never blocks. The client cancels a watch, releases a lock and revokes
//! a lease in the background, even if you drop the call that still waits for one.
//!
//! `mailbox`: what handles pass to the thread. `driver`: the thread. `signal`: how it wakes futures. `jobs`, `guard`:
//! locks and leases on that thread.

use crate::calls::{self, Call};
use crate::options::endpoint_list;
use crate::tasks::lookup::Lookup;
use crate::{Cause, ClusterId, Failure, Options, Security, WriteId};
use bytes::Bytes;
use mailbox::{Mailbox, Request};
use std::io;
use std::sync::Arc;
use synod_proto::kv::command::IN_FLIGHT_MAX;
use synod_proto::kv::{Expect, KeyWrites, Ttl, Txn, Versioned};
use synod_proto::wire::{Code, MembersRequest, RequestOp, Served};

mod driver;
mod guard;
mod jobs;
mod lease;
mod lock;
mod mailbox;
mod ranges;
mod signal;
mod watch;

pub use crate::lock::options::LockOptions;
pub use crate::results::{Cas, Error, Settled, TxnDone};
pub use crate::tasks::level::Child;
pub use crate::tasks::sorted::Snapshot;
pub use lease::Lease;
pub use lock::{Lock, Once};
pub use ranges::Entries;
pub use synod_proto::wire::members::MembersView;
pub use watch::{Watch, WriteWatch};

/// Maximum number of calls in flight. A cluster accepts no more open writes from one client.
pub const CALLS_MAX: usize = IN_FLIGHT_MAX as usize;
/// A watch pauses when its unread changes take this much memory. The reply that reaches the limit is kept whole.
pub const BACKLOG_BYTES_MAX: usize = 1 << 20;

/// A handle to a cluster. Clones are cheap, and can be used from any task or thread.
///
/// The thread ends in the background once all clones, streams and guards are dropped. It does not survive a fork.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
}

/// Closes the client when the program no longer uses it.
#[derive(Debug)]
struct Handle(Arc<Mailbox>, Security);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Client {
    /// A client of the cluster whose nodes answer at `endpoints`, each `host:port`. This does not block: the first call
    /// connects.
    ///
    /// # Errors
    /// There is no endpoint, or the system cannot create a poll or a thread.
    pub fn connect<E: AsRef<str>>(endpoints: &[E], options: Options) -> io::Result<Client> {
        Client::connect_with(endpoints, options, Security::default())
    }

    /// As [`Client::connect`], with TLS, a user or a pinned cluster.
    pub fn connect_with<E: AsRef<str>>(endpoints: &[E], options: Options, security: Security) -> io::Result<Client> {
        // Calls, watches and locks have connections of their own.
        let security = security.with_environment()?.with_shared_cluster();
        let mailbox = driver::spawn(&endpoint_list(endpoints)?, &options, security.clone())?;
        let handle = Arc::new(Handle(mailbox, security));
        Ok(Client { handle })
    }

    /// The cluster that this client stays with. `None`: it has no pin, and no answer yet.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.handle.1.cluster_id()
    }

    /// The value of `key`. It is never older than the newest write that was acknowledged before the call.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Versioned>, Error> {
        self.send(calls::get(key.into())).await
    }

    /// The values of several keys, in the order of the keys. Up to 1,024 keys whose values have less than 1 MiB together
    /// are read at one moment. Of more, the later ones may be newer.
    pub async fn get_many<K: Into<Bytes>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Versioned>>, Error> {
        let mut lookup = Lookup::new(keys.into_iter().map(Into::into).collect());
        self.run_task(&mut lookup).await?;
        Ok(lookup.into_values())
    }

    /// Sets `key` to `value` and returns the key's new version.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, Error> {
        self.send(calls::put(key.into(), value.into())).await
    }

    /// Sets `key` to `value` if it is absent. Returns whether it was absent.
    pub async fn put_if_absent(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<bool, Error> {
        self.send(calls::put_if_absent(key.into(), value.into())).await
    }

    /// Removes `key`. Returns whether it existed.
    pub async fn del(&self, key: impl Into<Bytes>) -> Result<bool, Error> {
        self.send(calls::del(key.into())).await
    }

    /// Sets `key` to `new` if the current value is as expected.
    pub async fn cas(&self, key: impl Into<Bytes>, expect: Expect, new: impl Into<Bytes>) -> Result<Cas, Error> {
        self.send(calls::cas(key.into(), expect, new.into())).await
    }

    /// Runs a transaction: conditions, and one of two lists of actions. If an action fails, that is an error, as
    /// in [`blocking::Client::txn`](crate::blocking::Client::txn).
    pub async fn txn(&self, txn: Txn) -> Result<TxnDone, Error> {
        let writes = KeyWrites::of(&txn);
        calls::check_writes(&writes, self.send(calls::txn(txn)).await?)
    }

    /// Adds `by` to the integer in `key`, and returns the sum. An absent key counts as 0.
    ///
    /// # Errors
    /// If the value is not an integer, or the sum is out of range, the cause is [`Cause::Rejected`].
    pub async fn incr(&self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        self.send(calls::incr(key.into(), by)).await
    }

    /// Sets `key` to `value` until it expires, and returns the key's new version.
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<u64, Error> {
        self.send(calls::put_with_ttl(key.into(), value.into(), ttl.into())).await
    }

    /// Sets `key` to `value` until it expires, if it is absent. Returns whether it was absent.
    pub async fn put_if_absent_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<bool, Error> {
        let call = calls::put_if_absent_with_ttl(key.into(), value.into(), ttl.into());
        self.send(call).await
    }

    /// Sets `key` to `new` until it expires, if the current value is as expected.
    pub async fn cas_with_ttl(
        &self,
        key: impl Into<Bytes>,
        expect: Expect,
        new: impl Into<Bytes>,
        ttl: impl Into<Ttl>,
    ) -> Result<Cas, Error> {
        let call = calls::cas_with_ttl(key.into(), expect, new.into(), ttl.into());
        self.send(call).await
    }

    /// Sets when `key` expires: after a [`Duration`](std::time::Duration), or [`Ttl::Never`]. Returns whether the key
    /// exists.
    pub async fn expire(&self, key: impl Into<Bytes>, ttl: impl Into<Ttl>) -> Result<bool, Error> {
        self.send(calls::expire(key.into(), ttl.into())).await
    }

    /// When `key` expires: [`Ttl::Never`], or [`Ttl::After`] with the remaining milliseconds. `None`: the key is absent.
    pub async fn ttl(&self, key: impl Into<Bytes>) -> Result<Option<Ttl>, Error> {
        self.send(calls::ttl(key.into())).await
    }

    /// The revision of the last change in the store.
    pub async fn revision(&self) -> Result<u64, Error> {
        self.send(calls::revision()).await
    }

    /// The members, and the state of a change in progress. Without a leader, this is the view of another node, and its
    /// `leader` is `None`.
    pub async fn members(&self) -> Result<MembersView, Error> {
        match self.call(RequestOp::Members(Box::new(MembersRequest::LIST))).await? {
            Served::Members(view) => Ok(*view),
            _ => Err(Error::NotDone(Failure::new(Cause::Protocol, "unexpected reply to a members request"))),
        }
    }

    /// Decides a write whose outcome was unknown: [`Error::unknown_write`]. The cluster remembers a write for about 15
    /// seconds after its deadline, or until this client has made [`CALLS_MAX`] further writes.
    /// It may forget the write sooner if those have large replies.
    ///
    /// # Errors
    /// [`Error::NotDone`]: `settle` may be called again. [`Error::Unknown`]: the cluster may have forgotten the write.
    pub async fn settle(&self, write: WriteId) -> Result<Settled, Error> {
        calls::settled(self.mailbox().submit(Request::Settle(write)).await)
    }

    /// Runs any operation but a watch.
    pub async fn call(&self, op: RequestOp) -> Result<Served, Error> {
        if matches!(op, RequestOp::Watch { .. }) {
            let failure = Failure::new(Cause::Code(Code::BadRequest), "use Client::watch for a watch");
            return Err(Error::NotDone(failure));
        }
        self.mailbox().submit(Request::Run(op)).await
    }

    /// Closes the client with all its clones, and waits for the calls that have started and for the release of dropped
    /// locks and leases. Later calls and all watches end with [`Cause::Closed`]. A lock or lease that is still held is
    /// reported as lost, and expires.
    pub async fn close(&self) {
        let mailbox = self.mailbox();
        if mailbox.is_own() {
            mailbox.close();
            mailbox.has_ended.wait(|has_ended| has_ended.then_some(())).await;
        }
    }

    async fn send<T>(&self, call: Call<T>) -> Result<T, Error> {
        (call.decode)(self.call(call.op).await?)
    }

    fn mailbox(&self) -> &Arc<Mailbox> {
        &self.handle.0
    }
}
