//! The options with which the blocking and the async client ask for a lock.

use super::claim::Claim;
use super::{TTL_DEFAULT, TTL_MIN, key_of};
use crate::outcome::{Cause, Failure};
use std::process;
use std::time::Duration;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::wire::Code;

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

impl LockOptions {
    /// The claim to the lock `name` that these options describe. `id` is random.
    pub(crate) fn claim(&self, name: &[u8], id: u64) -> Result<Claim, Failure> {
        self.check(name)?;
        let claim = Claim::new(key_of(name), &self.holder, id, self.ttl);
        Ok(if self.wait.is_zero() { claim } else { claim.queued() })
    }

    pub(crate) fn check(&self, name: &[u8]) -> Result<(), Failure> {
        let wrong = |words: String| Err(Failure::new(Cause::Code(Code::BadRequest), words));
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
