//! The settings of a node that commands and scripts depend on.

use crate::slow_log::SlowLog;
use crate::subscribers::SubscriberCounts;
use synod_engine::program::Clocks;

/// What an executor knows of its node.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// If there are clocks, a script is also charged for the time that it takes. A real node needs that; the simulator
    /// does not.
    pub clocks: Option<Clocks>,
    /// Whether every script fails (`--redis-scripts off`).
    pub refuses_scripts: bool,
    /// Whether FLUSHALL and FLUSHDB fail (`--redis-flush off`).
    pub refuses_flush: bool,
    /// The subscribers of all nodes, for the replies of PUBLISH and PUBSUB.
    pub subscribers: SubscriberCounts,
    /// Where slow units are recorded.
    pub slow_log: SlowLog,
}
