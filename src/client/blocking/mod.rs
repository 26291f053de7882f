//! The blocking client, for programs and one-shot commands: one call, one answer. It has no threads, except for looking
//! up host names, and for renewing each lock or lease that it holds.
//!
//! `keys`: transactions, times to live and counters. `ranges`: pages, scans, counting and deleting. `watch`:
//! changes as they happen. `lease`: one TTL for many keys. `lock`: one holder at a time. `keeper`: the I/O of both.
//! `members`: the nodes of the cluster. `pipeline`, `window`: bulk transfers.
//!
#![doc = include_str!("../example.md")]

use crate::calls::{self, Call, protocol_error};
use crate::cluster_id::ClusterId;
use crate::machine::ClientMachine;
use crate::options::{CLOSE_TIMEOUT, Options, endpoint_list, with_own_ids};
use crate::outcome::End;
use crate::pool::Pool;
use crate::security::Security;
use crate::write_id::WriteId;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, process};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::{Expect, Versioned};
use synod_proto::wire::{RequestOp, Served};

mod cluster_config;
mod keeper;
mod keys;
mod lease;
mod lock;
mod members;
mod pipeline;
mod ranges;
mod watch;
mod window;

pub use lease::{HeldLease, Lease};
pub use lock::{Held, Lock, Once};
#[doc(hidden)]
pub use pipeline::{Ended, Pipeline};
pub use ranges::{Entries, Updates};
pub use watch::{Watch, WriteWatch};
#[doc(hidden)]
pub use window::Window;

pub use crate::lock::options::LockOptions;
pub use crate::results::{Cas, Error, Settled, TxnDone};
pub use crate::tasks::level::Child;
pub use crate::tasks::scan::Update;
pub use crate::tasks::sorted::Snapshot;
pub use synod_paxos::MemberRole;
pub use synod_proto::wire::members::{MemberView, MembersOp, MembersView, NewMember};

/// Longest wait between two looks at the flag that interrupts an operation.
const INTERRUPT_WAIT_MAX: Duration = Duration::from_millis(100);

/// One client of a cluster, which runs one operation at a time.
#[derive(Debug)]
pub struct Client {
    pool: Pool,
    endpoints: Vec<String>,
    options: Options,
    security: Security,
    /// The process that the connections belong to.
    process: u32,
    token: u64,
    /// What has arrived for the watch of a lock's holder, until its `Keeper` reads it.
    watch_replies: VecDeque<End>,
    /// Ends a running operation.
    interrupt: Option<Arc<AtomicBool>>,
}

impl Client {
    /// A client of the cluster whose nodes answer at `endpoints`, each `host:port`. It connects at the first operation.
    ///
    /// # Errors
    /// There is no endpoint, `SYNOD_CLUSTER_ID` is malformed, or the system cannot create a poll.
    pub fn connect<E: AsRef<str>>(endpoints: &[E], options: Options) -> io::Result<Client> {
        Client::connect_with(endpoints, options, Security::default())
    }

    /// As [`Client::connect`], with TLS, a user or a pinned cluster.
    pub fn connect_with<E: AsRef<str>>(endpoints: &[E], options: Options, security: Security) -> io::Result<Client> {
        let endpoints = endpoint_list(endpoints)?;
        let options = with_own_ids(options)?;

        // Watches, locks and forks have connections of their own.
        let security = security.with_environment()?.with_shared_cluster();
        Ok(Client {
            pool: pool(ClientMachine::new(endpoints.clone(), options.clone()), &security)?,
            endpoints,
            options,
            security,
            process: process::id(),
            token: 0,
            watch_replies: VecDeque::new(),
            interrupt: None,
        })
    }

    /// Sets `key` to `value` and returns the key's new version.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, Error> {
        self.send(calls::put(key.into(), value.into()))
    }

    /// Sets `key` to `value` if it is absent. Returns whether it was absent.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn put_if_absent(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<bool, Error> {
        self.send(calls::put_if_absent(key.into(), value.into()))
    }

    /// The value of `key`. It is never older than the newest write that was acknowledged before the call.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn get(&mut self, key: impl Into<Bytes>) -> Result<Option<Versioned>, Error> {
        self.send(calls::get(key.into()))
    }

    /// Removes `key`. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn del(&mut self, key: impl Into<Bytes>) -> Result<bool, Error> {
        self.send(calls::del(key.into()))
    }

    /// Sets `key` to `new` if the present value is as expected.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn cas(&mut self, key: impl Into<Bytes>, expect: Expect, new: impl Into<Bytes>) -> Result<Cas, Error> {
        self.send(calls::cas(key.into(), expect, new.into()))
    }

    /// Runs any operation, with the timeout of the options.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been done.
    pub fn call(&mut self, op: RequestOp) -> Result<Served, Error> {
        let end = self.run(op);
        self.result(end)
    }

    /// Runs any operation to its end.
    pub fn run(&mut self, op: RequestOp) -> io::Result<End> {
        let payload_bytes = op.payload_bytes();
        let end = self.run_to_end(|pool, now, token, timeout| pool.submit(now, 0, token, op, timeout))?;
        Ok(end.with_transit_note(payload_bytes))
    }

    /// As [`Client::run`], but a write that exceeds the memory quota or the disks is not retried.
    #[doc(hidden)]
    pub fn run_if_within_quota(&mut self, op: RequestOp) -> io::Result<End> {
        self.pool.set_waits_for_quota(0, false);
        let end = self.run(op);
        self.pool.set_waits_for_quota(0, true);
        end
    }

    /// Whether the timeout counts from the last progress of a long request or reply, so that a thin link can carry it.
    #[doc(hidden)]
    pub fn set_waits_for_transfers(&mut self, waits: bool) {
        self.pool.set_waits_for_transfers(0, waits);
    }

    /// Lets a signal handler or another thread end a running operation. When `flag` is set, the operation ends within a
    /// tenth of a second with an error of the kind [`io::ErrorKind::Interrupted`]. The outcome of a write is unknown then.
    /// The client can be used again once the flag is cleared.
    pub fn interrupt_by(&mut self, flag: Arc<AtomicBool>) {
        self.interrupt = Some(flag);
    }

    /// Whether the flag of [`Client::interrupt_by`] is set.
    pub fn is_interrupted(&self) -> bool {
        let flag = self.interrupt.as_ref();
        flag.is_some_and(|flag| flag.load(Ordering::SeqCst))
    }

    /// The last operation, if it was a write whose outcome is unknown and can be decided with [`Client::settle`].
    pub fn unknown_write(&self) -> Option<WriteId> {
        self.pool.unknown_write(0, self.token)
    }

    /// Runs an operation that times out after `time_left`.
    fn run_within(&mut self, op: RequestOp, time_left: Duration) -> io::Result<End> {
        self.run_to_end(|pool, now, token, timeout| pool.submit(now, 0, token, op, timeout.min(time_left)))
    }

    /// Submits one operation by calling `begin`, and blocks until it has ended or the client is interrupted.
    fn run_to_end(&mut self, begin: impl FnOnce(&mut Pool, Time, u64, Duration)) -> io::Result<End> {
        // After a fork, the connections and write numbers still belong to the parent process.
        if self.process != process::id() {
            self.start_again()?;
        }

        let mut completions = Vec::with_capacity(1);
        // Handles everything that happened to the connections since the last call, such as their end, before the
        // operation begins.
        let now = self.pool.now();
        self.pool.turn(Some(now), &mut completions)?;

        self.token += 1;
        let now = self.pool.now();
        begin(&mut self.pool, now, self.token, self.options.timeout);

        loop {
            let until = self.interrupt.as_ref().map(|_| self.pool.now() + INTERRUPT_WAIT_MAX);
            self.pool.turn(until, &mut completions)?;
            let of_watch = completions.extract_if(.., |completion| completion.token == keeper::WATCH_TOKEN);
            self.watch_replies.extend(of_watch.map(|completion| completion.end));
            if let Some(completion) = completions.pop() {
                return Ok(completion.end);
            }
            if self.is_interrupted() {
                // The old connections would keep retrying the operation, for which nobody waits any more.
                self.start_again()?;
                return Err(io::ErrorKind::Interrupted.into());
            }
        }
    }

    /// Takes new connections and new numbers of writes. After a fork, the present ones still belong to the parent process.
    /// After an interruption, they would repeat an operation that nobody waits for.
    fn start_again(&mut self) -> io::Result<()> {
        self.options = with_own_ids(self.options.clone())?;
        let mut machine = self.new_machine(self.options.clone());
        machine.waits_for_transfers = self.pool.machine(0).waits_for_transfers;
        self.pool = pool(machine, &self.security)?;
        self.process = process::id();
        Ok(())
    }

    /// Another client of the same cluster, with connections of its own.
    fn client_for_lock(&self) -> io::Result<Client> {
        let options = with_own_ids(self.options.clone())?;
        Ok(Client {
            pool: pool(self.new_machine(options.clone()).eager_for_members(), &self.security)?,
            endpoints: self.endpoints.clone(),
            options,
            security: self.security.clone(),
            process: process::id(),
            token: 0,
            watch_replies: VecDeque::new(),
            interrupt: self.interrupt.clone(),
        })
    }

    /// A machine that knows the members that this client has learned: the configured ones may all be gone.
    fn new_machine(&self, options: Options) -> ClientMachine {
        ClientMachine::new(self.endpoints.clone(), options).with_members_of(self.pool.machine(0))
    }

    #[cfg(test)]
    pub(super) fn pretend_to_be_forked(&mut self) {
        self.process = 0;
    }

    fn result(&self, end: io::Result<End>) -> Result<Served, Error> {
        calls::result(end.map_err(Error::Io)?, self.unknown_write())
    }

    /// The cluster that this client stays with. `None`: it has no pin, and no answer yet.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.security.cluster_id()
    }

    /// The version of the protocol in force, as far as the client knows.
    #[doc(hidden)]
    pub fn protocol_version(&self) -> u16 {
        self.pool.protocol_version(0)
    }

    /// The nodes that the client has met, with the addresses of their debug ports.
    pub fn nodes(&self) -> Vec<(NodeId, String)> {
        self.pool.nodes(0)
    }

    /// Closes the connections.
    pub fn close(mut self) -> io::Result<()> {
        if self.process != process::id() {
            return Ok(()); // the connections belong to the parent process
        }
        self.pool.close(CLOSE_TIMEOUT, &mut Vec::new())
    }

    fn send<T>(&mut self, call: Call<T>) -> Result<T, Error> {
        (call.decode)(self.call(call.op)?)
    }
}

fn pool(machine: ClientMachine, security: &Security) -> io::Result<Pool> {
    let mut pool = Pool::with_security(security.clone())?;
    pool.add(machine);
    Ok(pool)
}

impl Drop for Client {
    fn drop(&mut self) {
        // In a fork, the connections belong to the parent process.
        if !self.pool.is_closed() && self.process == process::id() {
            let _ = self.pool.close(CLOSE_TIMEOUT, &mut Vec::new());
        }
    }
}
