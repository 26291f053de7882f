//! Admission: the reasons for which a request is refused before it runs, in the order in which a write meets them.
//!
//! A refused write has no effect (`never-deny-proposed-write`). The owners of queues and tables hand in their figures, and
//! this folder decides. No other part of the machine answers `busy`.
//!
//! | where | the write is refused if | decided in |
//! |---|---|---|
//! | the gateway | its user lacks a right, it has waited too long in its socket, or the buffers lack space | `synod_gateway` |
//! | each node | it is malformed or too large | `validity` |
//! | | the node is shutting down, removed, diverged or not founded | `availability` |
//! | | the queues are full | `queues` |
//! | the leader, on arrival | it was delayed on its way, or the queue has stalled | `delays` |
//! | | the protocol version in force lacks what it needs | `machine::upgrade` |
//! | the leader, in a batch | its client may have given up, or its reading of log time is wrong | `delays`, `validity` |
//! | | it revokes a lease with a key that its user may not write | `revokes` |
//! | | it is a program, and there are too many client records | `places` |
//! | | it needs the slow queue, which has no place or no time for it | `queues`, `delays` |
//! | | a voter cannot spare the memory to apply it | `memory`, `capacity` |
//! | | it would grow a prefix beyond its limit | `limits` |
//! | | the disks, the quota or the space for its reply cannot take its cost | `cost`, `quota`, `reply_room` |
//!
//! With a cache, a write that exceeds the quota first waits for space (`machine::eviction`).
//! A write that arrives in parts meets `memory` and `queues` with its first part. A program is stopped while it runs
//! (`kv::programs::room`). `chosen` has the messages for writes that the state machine refuses after they were chosen.
//! Reads, watches and changes of members meet only `validity`, `availability`, `queues`, `delays` and `places`.
//!
//! # What the rules cannot do
//!
//! `docs/reference/limits.md` lists the overloads that reach other clients. These cases remain as well:
//! * If a large write has waited at a follower behind another, the follower may have to send it to the leader again.
//! * If a read replica's backlog exceeds three seconds, its connection may be replaced, and parts are sent several times.
//! * Another process can fill the disk while a large write is being stored.

pub(super) mod availability;
pub(super) mod capacity;
mod chosen;
pub(super) mod cost;
pub(super) mod delays;
pub(super) mod limits;
pub(super) mod memory;
pub(super) mod places;
pub(super) mod queues;
pub(super) mod quota;
pub(super) mod reply_room;
pub(super) mod revokes;
mod validity;

pub(super) use chosen::refused;
pub(super) use cost::{Admission, Disks, Relief, Shortage};
pub(super) use queues::QueueLimits;
pub(super) use validity::{check, check_valid_until};
