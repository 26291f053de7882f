//! What the tests of all Redis clients share.

use super::{PATIENCE, TestCluster};
use std::time::Duration;
use synod_lab::cluster::local::{REDIS_ADDRESS, SENTINEL_ADDRESS};

/// The flags that open the Redis and Sentinel ports.
pub const REDIS_FLAGS: [&str; 4] = ["--redis-listen", REDIS_ADDRESS, "--sentinel-listen", SENTINEL_ADDRESS];

/// A client makes more than this number of increments between [`Restarts`], also on a busy machine with a slow disk.
pub const INCREMENTS_MIN: u32 = 20;

/// Kills every node of a cluster, one after the other, and starts it again.
pub struct Restarts {
    /// Time with all nodes, before each kill.
    pub with_all: Duration,
    /// Time without the killed node.
    pub with_one_less: Duration,
}

impl Default for Restarts {
    fn default() -> Restarts {
        Restarts { with_all: Duration::from_millis(2500), with_one_less: Duration::from_millis(2000) }
    }
}

impl Restarts {
    pub fn run(&self, cluster: &mut TestCluster) {
        for id in cluster.ids() {
            cluster.rest(self.with_all);
            cluster.kill_node(id);
            cluster.rest(self.with_one_less);
            cluster.start_node(id).expect("it starts again");
            let is_back = cluster
                .wait_until(PATIENCE, |nodes| nodes.status(id).is_some_and(|status| status["has_quorum"] == true));
            assert!(is_back, "node {id} finds no leader");
        }
    }
}
