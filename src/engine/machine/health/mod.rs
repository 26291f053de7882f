//! The health of the members, and of this node itself.
//!
//! Paxos needs no more than a majority that answers. But a node can answer and still be of little use: its disk is slow
//! or full, its link loses packets, or it is far behind. Such a node should not lead, and a change of members should
//! not rely on it. This module collects the signs of that, and its callers decide what follows. A wrong judgement can
//! cost availability, but it cannot change what is chosen.
//!
//! What this node knows about the members comes together in three steps:
//!
//! 1. It observes them. `reports` sends this node's PROGRESS report, and keeps the last one of each peer. `peer_delays`
//!    measures how late each voter answers a PING, unless this node's own data explains the wait (`own_load`).
//! 2. `evidence` joins these observations and the answers to heartbeats into one `Health` record for each
//!    member. Start reading there.
//! 3. `fitness` judges by these records whether a node is fit to vote or to lead, and says why if it is not.
//!
//! A node also observes itself. `sync_times` keeps the durations of its last syncs, whose median goes into its report.
//! `standing` says whether it votes, has caught up since its start, and keeps up (`lag`). Its status and its readiness
//! show that.
//!
//! Not here: when a leader hands over, and to whom (`leadership`); which changes of members are proposed (`members`);
//! and the limits that follow from the members' memory and disks (`admission::capacity`).

pub(super) mod evidence;
pub(super) mod fitness;
mod lag;
mod own_load;
pub(super) mod peer_delays;
pub(super) mod reports;
pub(super) mod standing;
pub(super) mod sync_times;
