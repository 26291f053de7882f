//! Locks for programs: a guard that is renewed by calls, or by a thread during [`Lock::run`].

use super::{Client, Error, Watch};
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::{Hold, held};
use crate::lock::{TTL_DEFAULT, TTL_MIN, key_of};
use crate::{Cause, End, Failure};
use bytes::Bytes;
use std::ops::Deref;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, process, thread};
use synod_paxos::time::Time;
use synod_platform as platform;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::{Condition, Range};
use synod_proto::wire::Code;

/// Longest wait for another holder between two looks at the clock and at the flag that interrupts the client.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// Longest wait for the next renewal without a look at the clock. Waits do not count while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// How to get a lock, and for how long.
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// The lock ends this time after its last renewal: at least [`TTL_MIN`].
    pub ttl: Duration,
    /// Longest time to wait for another holder. Zero: do not wait.
    pub wait: Duration,
    /// Describes the holder for people, in the value of the key.
    pub holder: String,
}

/// A lock that this process holds: [`Client::lock`]. Dropping it releases the lock.
///
/// It has a connection of its own, so the client can be used meanwhile. [`Held`] has its token and its time.
#[derive(Debug)]
pub struct Lock {
    client: Client,
    held: Held,
    is_released: bool,
}

/// What a holder knows of its lock. Other threads may ask, too.
#[derive(Debug)]
pub struct Held {
    hold: Mutex<Hold>,
    /// The process that has the lock. Its forks do not have it.
    process: u32,
}

impl Default for LockOptions {
    /// 10 s to live, 30 s to wait, and the host name and process id as the holder.
    fn default() -> LockOptions {
        let host = rustix::system::uname();
        let host = host.nodename().to_string_lossy();
        LockOptions {
            ttl: TTL_DEFAULT,
            wait: Duration::from_secs(30),
            holder: format!("host={host},pid={}", process::id()),
        }
    }
}

impl LockOptions {
    fn check(&self, name: &[u8]) -> Result<(), Failure> {
        let wrong = |words: String| Err(Failure::new(Cause::Code(Code::BadRequest), words));
        if name.is_empty() {
            return wrong("a lock needs a name".into());
        }
        let longest = Duration::from_millis(TTL_MS_MAX);
        match self.ttl {
            ttl if ttl < TTL_MIN => wrong(format!("the time to live of a lock is at least {TTL_MIN:?}")),
            ttl if ttl > longest => wrong(format!("the time to live of a lock is at most {longest:?}")),
            _ => Ok(()),
        }
    }
}

impl Client {
    /// Gets the lock `name`, which is the key `lock/NAME`, and waits for it if need be. `None`: another has it.
    ///
    /// The lock ends if it is not renewed: [`Lock::renew`], [`Lock::run`]. [`Client::interrupt_by`] ends the waiting, and
    /// not the lock.
    ///
    /// # Errors
    /// [`Error::NotDone`] also for wrong options. After [`Error::Unknown`] and [`Error::Io`] the lock may exist without a
    /// holder until it expires.
    pub fn lock(&self, name: impl AsRef<[u8]>, options: &LockOptions) -> Result<Option<Lock>, Error> {
        options.check(name.as_ref()).map_err(Error::NotDone)?;
        let mut client = self.client_for_lock().map_err(Error::Io)?;
        // Each client has a random seed of its own.
        let claim = Claim::new(key_of(name), &options.holder, client.options.seed, options.ttl);
        let hold = client.wait_for_lock(claim, now() + options.wait)?;
        client.interrupt = None;
        Ok(hold.map(|hold| Lock {
            client,
            held: Held {
                hold: Mutex::new(hold),
                process: process::id(),
            },
            is_released: false,
        }))
    }

    fn wait_for_lock(&mut self, mut claim: Claim, until: Time) -> Result<Option<Hold>, Error> {
        let mut watch = None;
        let mut tried_at = Time::ZERO;
        loop {
            match claim.next(now()) {
                Step::Run(op) => {
                    let sent = now();
                    let end = self.run(op).map_err(Error::Io)?;
                    tried_at = now();
                    if let Err(end) = claim.receive(sent, tried_at, end) {
                        self.result(Ok(end))?;
                    }
                }
                Step::Done(hold) => return Ok(Some(hold)),
                Step::Wait { .. } if self.is_interrupted() => return Err(Error::Io(io::ErrorKind::Interrupted.into())),
                Step::Wait { .. } if tried_at >= until => return Ok(None),
                // A silent watch does not prove that the lock is still held: its node may be cut off.
                Step::Wait { .. } if now() >= until => claim.retry(),
                Step::Wait { after, until: at } => {
                    let timeout = until.min(at).since(now()).min(WAIT_MAX);
                    self.wait_for_change(&mut claim, &mut watch, after, timeout)?;
                }
            }
        }
    }

    fn wait_for_change(
        &mut self,
        claim: &mut Claim,
        watch: &mut Option<Watch>,
        after: Option<u64>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let Some(after) = after else {
            thread::sleep(timeout);
            return Ok(());
        };
        let mut changes = match watch.take() {
            Some(changes) => changes,
            None => self.watch(Range::of_key(claim.key().clone()), Some(after))?,
        };
        match changes.next_within(timeout) {
            Ok(change) => {
                change.iter().for_each(|change| claim.on_change(change));
                *watch = Some(changes);
            }
            Err(_) => claim.on_watch_ended(now()),
        }
        Ok(())
    }
}

impl Held {
    /// The fencing token: each holder of a lock has a higher one than all holders before it.
    pub fn token(&self) -> u64 {
        self.hold().token()
    }

    /// The value of the lock's key, which no other holder ever has.
    pub fn value(&self) -> Bytes {
        self.hold().value().clone()
    }

    /// The condition that this holder has the lock. A transaction with it takes effect only then, however late it runs.
    pub fn condition(&self) -> Condition {
        self.hold().condition()
    }

    /// How long the lock is certain to be held without another renewal. Zero: another may have it.
    pub fn time_left(&self) -> Duration {
        match self.is_own() {
            true => self.hold().time_left(now()),
            false => Duration::ZERO,
        }
    }

    /// Whether the lock is certain to be held at this moment.
    pub fn is_held(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// Within which time the work under the lock must end, because the lock is lost or could not be renewed. `None`: it
    /// can go on. After the first answer with a time, the lock is not renewed any more.
    pub fn must_end_within(&self) -> Option<Duration> {
        self.hold().must_end_within(now())
    }

    /// Why the lock is not certain to be held any more.
    pub fn loss(&self) -> Failure {
        self.hold().loss()
    }

    fn is_own(&self) -> bool {
        self.process == process::id()
    }

    fn hold(&self) -> MutexGuard<'_, Hold> {
        self.hold.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renews the lock if that is due.
    fn renew_with(&self, client: &mut Client) {
        let hold = self.hold().clone();
        let sent = now();
        if !self.is_own() || hold.is_over() || sent < hold.renew_at() {
            return;
        }
        // Without any time left, the lock may still be there: log time stops while there is no leader.
        let timeout = match hold.time_left(sent) {
            Duration::ZERO => Duration::MAX,
            left => left,
        };
        let end = client.run_within(hold.renewal(), timeout);
        let end = end.unwrap_or_else(|error| End::Unknown(Failure::new(Cause::ConnectionLost, error.to_string())));
        self.hold().on_renewal(sent, now(), end);
    }

    /// Renews the lock until the other end of the channel is dropped.
    fn keep_renewed(&self, client: &mut Client, is_ended: &Receiver<()>) {
        while !self.hold().is_over() {
            let wait = self.hold().renew_at().since(now()).min(SLEEP_MAX);
            if is_ended.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            self.renew_with(client);
        }
    }
}

impl Lock {
    /// Renews the lock if a third of its time to live has passed; else does nothing. A program calls it between the
    /// steps of its work, as often as it likes.
    ///
    /// # Errors
    /// The lock is not certain to be held any more: [`Cause::LockLost`]. If there is no answer, but some time left, the
    /// next call tries again.
    pub fn renew(&mut self) -> Result<(), Error> {
        self.held.renew_with(&mut self.client);
        match self.is_held() {
            true => Ok(()),
            false => Err(Error::NotDone(self.loss())),
        }
    }

    /// Runs `work` while a thread renews the lock.
    ///
    /// # Errors
    /// The system gives no thread, and `work` did not run.
    pub fn run<T>(&mut self, work: impl FnOnce(&Held) -> T) -> io::Result<T> {
        let (client, held) = (&mut self.client, &self.held);
        let (end, is_ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let _end = end; // dropped after the work, also if that panics
            let renewals = move || held.keep_renewed(client, &is_ended);
            thread::Builder::new()
                .name("lock".into())
                .spawn_scoped(scope, renewals)?;
            Ok(work(held))
        })
    }

    /// Releases the lock. Returns whether it was held until then.
    ///
    /// # Errors
    /// [`Error`] says whether it may have been released. If not, it expires.
    pub fn release(mut self) -> Result<bool, Error> {
        match self.end().map_err(Error::Io)? {
            None => Ok(false),
            Some(end) => {
                let was_held = held(&end).unwrap_or(false);
                self.client.result(Ok(end)).map(|_| was_held)
            }
        }
    }

    /// Sends the release. `None`: the key has gone, or belongs to the parent process.
    fn end(&mut self) -> io::Result<Option<End>> {
        let hold = self.hold().clone();
        let time_left = hold.expires_at().since(now());
        if self.is_released || hold.is_gone() || time_left.is_zero() || !self.is_own() {
            return Ok(None);
        }
        self.is_released = true;
        self.client.run_within(hold.release(), time_left).map(Some)
    }
}

impl Deref for Lock {
    type Target = Held;
    fn deref(&self) -> &Held {
        &self.held
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Without an answer, the key expires.
        let _ = self.end();
    }
}

/// The clock of locks. It also counts while the machine is suspended, as the clocks of the others do.
fn now() -> Time {
    Time::ZERO + platform::boottime()
}
