//! The counted load that deletes keys in no order from a large store, on three nodes.

use crate::lockstep::{Batch, Lockstep};
use crate::redis_server::connect;
use crate::scaled_loads::Commands;
use crate::support::redis::resp;
use std::time::Duration;

pub(crate) const KEYS: usize = 200_000;
/// The commands in one batch.
pub(crate) const COMMANDS: usize = 50;
/// The keys that one batch writes while the store is filled.
const FILL_KEYS: usize = 2_000;
/// A node keeps the notices of a write for 64 turns. Freeing those of the fill must not fall into the load.
const SETTLING_WRITES: usize = 64;
/// The distance between two deleted keys. It is prime, so no key comes twice.
const STRIDE: usize = 7_919;

/// One Redis client, which deletes other keys in each batch.
pub(crate) struct Deletes {
    commands: Commands,
    sent: usize,
}

impl Deletes {
    /// Fills the store.
    pub(crate) fn prepare(cluster: &mut Lockstep) -> Deletes {
        let client =
            |cluster: &Lockstep, lines| Commands::new(vec![connect(cluster.api_address())], String::new(), lines);
        let mut writer = client(cluster, 1);
        for first in (0..KEYS).step_by(FILL_KEYS) {
            let pairs = (first..first + FILL_KEYS).map(|number| format!(" key:{number} x"));
            writer.request = format!("MSET{}\n", String::from_iter(pairs));
            cluster.repeat(&mut writer, 1, Duration::ZERO);
        }
        writer.request = "SET last x\n".into();
        cluster.repeat(&mut writer, SETTLING_WRITES, Duration::ZERO);
        Deletes { commands: client(cluster, COMMANDS), sent: 0 }
    }
}

impl Batch for Deletes {
    fn is_single(&self) -> bool {
        false
    }

    fn send(&mut self) {
        let delete = |index| resp(&["DEL", &format!("key:{}", index * STRIDE % KEYS)]);
        self.commands.request = (self.sent..self.sent + COMMANDS).map(delete).collect();
        self.sent += COMMANDS;
        self.commands.send();
    }

    fn is_answered(&mut self) -> bool {
        let is_answered = self.commands.is_answered();
        assert!(!self.commands.input.contains(&b'0'), "a key was absent");
        is_answered
    }
}
