//! Questions to other nodes, for traces, relayed commands and the web UI.
//!
//! A question is a command of the debug port. It goes to each other node as a DEBUG frame, on the connection that this
//! node has dialled, and the reply returns there. This node answers its own part by the same code. All limits are small,
//! and anything beyond them is refused or dropped: agreement must not notice.
//!
//! * [`collector`]: which nodes have answered. [`joiner`]: joins their reports, one step a turn. [`trace`]: the result.

pub(crate) mod collector;
pub(crate) mod joiner;
pub(crate) mod trace;

use bytes::Bytes;

/// Why a node does not ask others now.
pub(crate) const TOO_MANY_QUESTIONS: &str = "too many traces and commands for other nodes are under way";

/// The questions of this node, and the commands that it runs for others.
#[derive(Debug, Default)]
pub(crate) struct Queries {
    pub(crate) collector: collector::Collector,
    pub(crate) joiner: joiner::Joiner,
    /// Questions to this node itself, by their numbers, until the step that asked them has ended.
    pub(crate) own_commands: Vec<(u64, Bytes)>,
    /// Commands that were begun since the start, in this turn, and that are still running.
    pub(crate) commands_begun: u64,
    pub(crate) commands_in_turn: usize,
    pub(crate) commands_running: usize,
}
