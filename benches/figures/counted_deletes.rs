//! The counted load that deletes keys in no order from a large store, on three nodes.

use crate::lockstep::{Batch, Lockstep};
use crate::redis_server::connect;
use crate::scaled_loads::Commands;
use crate::support::redis::resp;
use std::time::Duration;

pub(crate) const KEYS: usize = 200_000;
pub(crate) const CLIENTS: usize = 50;
/// The commands that each client has in flight.
pub(crate) const DEPTH: usize = 16;
/// The keys that one batch writes while the store is filled.
const FILL_KEYS: usize = 2_000;
/// A node keeps the notices of a write for 64 turns. Freeing those of the fill must not fall into the load.
const SETTLING_WRITES: usize = 64;
/// The distance between two deleted keys. It is prime, so no key comes twice.
const STRIDE: usize = 7_919;

/// Redis clients that delete other keys in each batch.
pub(crate) struct Deletes {
    clients: Vec<Commands>,
    /// Sends one small write.
    writer: Commands,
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
        Deletes { clients: (0..CLIENTS).map(|_| client(cluster, DEPTH)).collect(), writer, sent: 0 }
    }
}

impl Batch for Deletes {
    fn is_single(&self) -> bool {
        false
    }

    fn send(&mut self) {
        let delete = |index| resp(&["DEL", &format!("key:{}", index * STRIDE % KEYS)]);
        for client in &mut self.clients {
            client.request = (self.sent..self.sent + DEPTH).map(delete).collect();
            client.send();
            self.sent += DEPTH;
        }
    }

    fn is_answered(&mut self) -> bool {
        self.clients.iter_mut().all(|client| {
            let is_answered = client.is_answered();
            assert!(!client.input.contains(&b'0'), "a key was absent");
            is_answered
        })
    }

    fn flush(&mut self, cluster: &mut Lockstep) {
        cluster.repeat(&mut self.writer, 1, Duration::ZERO);
    }
}
