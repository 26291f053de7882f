//! The executor with which a gateway runs commands itself.

use synod_engine::program::UNIT_STEPS;
use synod_redis::Executor;

/// Runs the trials of blocked commands and, before `synod finish-upgrade`, commands on a copy of their keys.
#[derive(Debug)]
pub struct Runner {
    /// Runs the programs.
    pub executor: Executor,
    /// The budget of a unit.
    pub unit_steps: u64,
}

impl Default for Runner {
    fn default() -> Runner {
        Runner { executor: Executor::default(), unit_steps: UNIT_STEPS }
    }
}
