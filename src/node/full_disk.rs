//! A start on a full disk waits for space.
//!
//! On a copy-on-write file system even overwriting needs space, and a start must overwrite the end of its log before it
//! may vote. Between two attempts the process holds neither its ports nor its directory. So clients and peers are
//! refused at once, as by a node that is down.

use super::run::{Node, StartError};
use super::server::ServerError;
use super::signals;
use mio::{Events, Poll, Token};
use std::io;
use std::time::Duration;
use synod_engine::storage::{Disk, Files};
use synod_gateway::config::Config;
use synod_proto::units::round_size;

/// How often the free space is read.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The next attempt follows at once when the disk reports this much more free space.
const MORE_BYTES: u64 = 1 << 20;
/// Maximum number of checks between two attempts to start. The node retries even if it sees no more free space, because
/// a raised disk quota does not show there. It retries rarely, because each attempt may read the whole directory and
/// use up one of the starts that `IDENTITY` remembers.
const CHECKS_MAX: u32 = 30;

impl Node {
    /// Like [`Node::open`], but waits as long as the disk is full. `None`: the launcher has gone meanwhile.
    ///
    /// # Errors
    /// [`StartError`], except for a full disk.
    pub fn open_when_there_is_space(config: &Config) -> Result<Option<Node>, StartError> {
        let disk = Disk::new(&config.data_dir);
        let mut checks = 1;
        loop {
            match Node::open(config.clone()) {
                Err(StartError::Directory(error)) if error.is_no_space() => log::error!(
                    "{error}; waiting for disk space, and will then start automatically: free up to {} outside the data \
                     directory, or enlarge the disk or its quota",
                    round_size(2 * config.segment_bytes + MORE_BYTES)
                ),
                started => return started.map(Some),
            }

            // Try again as soon as more space is free, and otherwise after a wait that doubles, because a raised disk
            // quota does not show as free space.
            let wanted = disk.free_bytes().unwrap_or(0).saturating_add(MORE_BYTES);
            for _ in 0..checks {
                if !pause(config).map_err(StartError::Server)? {
                    log::info!("ended: the launcher is gone");
                    return Ok(None);
                }
                if disk.free_bytes().is_ok_and(|free| free >= wanted) {
                    break;
                }
            }
            checks = CHECKS_MAX.min(2 * checks);
        }
    }
}

/// Waits until the next check. False if the process must end with its launcher.
fn pause(config: &Config) -> Result<bool, ServerError> {
    let mut poll = Poll::new().map_err(ServerError::System)?;
    if config.exit_with_parent {
        signals::watch_parent(poll.registry(), Token(0)).map_err(ServerError::Parent)?;
    }

    let mut events = Events::with_capacity(1);
    if let Err(error) = poll.poll(&mut events, Some(CHECK_EVERY))
        && error.kind() != io::ErrorKind::Interrupted
    {
        return Err(ServerError::System(error));
    }

    if events.iter().any(|event| event.is_read_closed()) {
        return Ok(false);
    }
    if !events.is_empty() {
        std::thread::sleep(CHECK_EVERY); // data on stdin must not shorten the wait
    }
    Ok(true)
}
