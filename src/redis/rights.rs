//! The rights of the user for whom a program runs. They travel with the program, because scripts use undeclared keys.

use crate::error::Error;
use bytes::Bytes;

/// The longest part of a key in an error, bytes.
const SHOWN_BYTES: usize = 64;

/// A user with limited rights. Each grant is a key prefix, and the empty prefix covers all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The name, for errors.
    pub name: String,
    /// The prefixes that the user may only read.
    pub readable: Vec<Bytes>,
    /// The prefixes that the user may read and write.
    pub writable: Vec<Bytes>,
}

impl User {
    /// Checks the right to read a key.
    pub fn may_read(&self, key: &[u8]) -> Result<(), Error> {
        if covers(&self.writable, key) || covers(&self.readable, key) {
            return Ok(());
        }
        Err(self.refusal("read", key))
    }

    /// Checks the right to write a key, or all keys that begin with it.
    pub fn may_write(&self, key: &[u8]) -> Result<(), Error> {
        if covers(&self.writable, key) {
            Ok(())
        } else {
            Err(self.refusal("write", key))
        }
    }

    /// Checks the right to publish, which is that to write a key of the channel's name. The locks of Spring Integration
    /// announce their release on `NAME-channel:NAME:LOCK`, for which the right to write `NAME:LOCK` is enough.
    pub(crate) fn may_publish(&self, channel: &[u8]) -> Result<(), Error> {
        const RELEASES: &[u8] = b"-channel:";
        let name_length = channel.windows(RELEASES.len()).position(|part| part == RELEASES);
        let lock = name_length.and_then(|length| {
            let name = &channel[..length];
            let lock = &channel[length + RELEASES.len()..];
            lock.strip_prefix(name)?.starts_with(b":").then_some(lock)
        });
        match lock {
            Some(lock) if covers(&self.writable, lock) => Ok(()),
            _ => self.may_write(channel),
        }
    }

    /// Checks the right to read all keys with a prefix.
    pub(crate) fn may_scan(&self, prefix: &[u8]) -> Result<(), Error> {
        self.may_read(prefix).map_err(|_| match prefix {
            [] => Error::new(format!("NOPERM {} may not read all keys", self.name)),
            _ => self.refusal("read all keys that begin with", prefix),
        })
    }

    fn refusal(&self, action: &str, key: &[u8]) -> Error {
        let shown = String::from_utf8_lossy(&key[..key.len().min(SHOWN_BYTES)]);
        let rest = if key.len() > SHOWN_BYTES { "…" } else { "" };
        Error::new(format!("NOPERM {} may not {action} {shown:?}{rest}", self.name))
    }
}

fn covers(prefixes: &[Bytes], key: &[u8]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}
