//! The options with which the blocking and the async client ask for a lock.

use super::claim::Claim;
use super::{HOLDERS_MAX, QUEUE_PREFIX, TTL_DEFAULT, TTL_MIN, key_of};
use crate::lease::ID_DIGITS;
use crate::outcome::{Cause, Failure, Reason};
use std::process;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::wire::Code;

/// The longest name of a lock with several holders, which leaves space for the keys and leases of its queue and seats.
const SHARED_NAME_BYTES_MAX: usize = KEY_BYTES_MAX - QUEUE_PREFIX.len() - 1 - ID_DIGITS;
/// After its wait, a claim has this many of the client's timeouts to take a free lock, which can need several requests.
const LATE_TIMEOUTS: u32 = 4;

/// How to get a lock, and for how long.
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// The lock ends this time after its last renewal: at least [`TTL_MIN`].
    pub ttl: Duration,
    /// Longest time to wait in the lock's queue. Zero: take the lock only if it is free at once. `Duration::MAX`: forever.
    pub wait: Duration,
    /// Describes the holder for people, in the value of the key.
    pub holder: String,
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

/// When the wait of a claim ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimit {
    /// After this time, the claim waits for nobody. It still sends the requests that take a free lock.
    pub(crate) waits_until: Time,
    /// After this time, it sends no further request. A claim can begin again and again without a wait, as when its place in
    /// the queue expires between any two requests.
    pub(crate) asks_until: Time,
}

impl WaitLimit {
    /// How a claim ends at `asks_until`. The lock may well be free, so a longer wait would not help.
    pub(crate) fn failure() -> Failure {
        let detail = "the place in the lock's queue kept expiring, or requests kept failing; raise the TTL (--ttl) or the timeout (--timeout)";
        Failure { reason: Some(Reason::ClaimUnfinished), ..Failure::new(Cause::Deadline, detail) }
    }
}

impl LockOptions {
    /// The limit of a wait that begins `now`, in a client whose requests have this timeout.
    pub(crate) fn wait_limit(&self, now: Time, timeout: Duration) -> WaitLimit {
        let waits_until = now + self.wait;
        WaitLimit { waits_until, asks_until: waits_until + timeout.saturating_mul(LATE_TIMEOUTS) }
    }

    /// The claim to the lock `name` that these options describe. `id` is random.
    pub(crate) fn claim(&self, name: &[u8], holders: u32, id: u64) -> Result<Claim, Failure> {
        self.check(name)?;
        check_holders(name, holders)?;
        let claim = Claim::with_holders(key_of(name), holders, &self.holder, id, self.ttl);
        Ok(if self.wait.is_zero() { claim } else { claim.queued() })
    }

    pub(crate) fn check(&self, name: &[u8]) -> Result<(), Failure> {
        if name.is_empty() {
            return wrong("a lock needs a name".into());
        }
        let longest = Duration::from_millis(TTL_MS_MAX);
        match self.ttl {
            ttl if ttl < TTL_MIN => wrong(format!("a lock's TTL must be at least {TTL_MIN:?}")),
            ttl if ttl > longest => wrong(format!("a lock's TTL must be at most {longest:?}")),
            _ => Ok(()),
        }
    }
}

fn check_holders(name: &[u8], holders: u32) -> Result<(), Failure> {
    if !(1..=HOLDERS_MAX).contains(&holders) {
        return wrong(format!("a lock admits 1 to {HOLDERS_MAX} holders, not {holders}"));
    }
    if holders > 1 && name.len() > SHARED_NAME_BYTES_MAX {
        return wrong(format!(
            "the name of a lock with several holders can have at most {SHARED_NAME_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

fn wrong(words: String) -> Result<(), Failure> {
    Err(Failure::new(Cause::Code(Code::BadRequest), words))
}
