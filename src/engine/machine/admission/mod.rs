//! Admission: every reason for which a request is refused before it runs, in the order in which a write meets them.
//!
//! A refused write has no effect (`never-deny-proposed-write`). The owners of queues and tables hand in their figures, and
//! this folder decides. No other part of the machine answers `busy`.
//!
//! **The gateway of the client's node**, which is another package
//!
//! 1. A Redis request is too large for the buffers (`redis::request_memory`), its client has too many unread replies, or an
//!    earlier command of its pipeline has failed (`redis::session`). At the other ports, a long request is dropped unread if
//!    the node cannot spare the memory: `no_space` (`memory`).
//! 2. The user lacks a right: `forbidden` (`context`).
//! 3. A binary request has waited too long in its socket: `busy` (`context`).
//! 4. The buffers have no space for a large reply or a large request: `busy` (`budget`).
//!
//! **The leader, for a write that a follower forwards**
//!
//! 5. It arrives in parts, and a member cannot spare its memory: `no_space` (`memory`). Or other such writes fill their memory:
//!    `busy` (`queues`).
//! 6. It was delayed on its way: `busy` (`delays`).
//!
//! **Each machine that it reaches.** A follower makes these checks before it forwards the write, and so before 5
//!
//! 7. It is malformed or too large (`validity`).
//! 8. The node is shutting down, removed, diverged or not founded (`availability`).
//! 9. At the leader, the protocol version in force lacks what it needs: `not_supported` (`machine::upgrade`), or `busy` while
//!    that version may be changing (`availability`).
//! 10. The queues are full, or their part for large requests is: `busy` (`queues`).
//! 11. A follower knows no leader, or the leader's build does not know the request (`machine::clients`).
//!
//! **The leader, on arrival**
//!
//! 12. It opens one session too many: `busy` (`places`).
//! 13. The first write in the queue has waited too long: `busy` (`delays`). A write that needs a chain meets 17 instead.
//!
//! **The leader, when the write's turn in a batch has come**
//!
//! 14. Its deadline has passed, or it was queued for so long that its client may have given up (`delays`).
//! 15. Its client's reading of log time is wrong: `too_early` (`validity`).
//! 16. For a program, there are too many client records: `busy` (`places`).
//! 17. It needs the slow queue, which has no place (`queues`) or no time (`delays`) for it: `busy`.
//! 18. A unit exceeds its time, `--redis-bytes` or the memory that `capacity` gives it, and is stopped where it runs (`kv::programs::run`).
//!     Or its reply is longer than its node has reserved; it then begins again at 4, with the real size. Any other write needs
//!     more memory than a member can spare: `no_space` (`memory`).
//! 19. Its whole cost does not fit (`cost`). The disks of a quorum come first, then the quota (`quota`): both `no_space`. Last is
//!     the space for its reply (`reply_room`): `busy`.
//! 20. Other nodes could not decode it (`entries-decode`).
//!
//! The state machine can still refuse a chosen write, such as one with a reused number; `chosen` has the messages for
//! that.
//!
//! **Other requests** get `busy` at 10, and a program that only reads at 17. So does
//!
//! * a large read, or one with a large reply, at a node that is too far behind to serve it (`queues`);
//! * one watch, read at an old revision, or waiter for a change of version or members too many (`places`);
//! * such a change, or a founding, that the cluster is not ready for (`availability`).
//!
//! `capacity` decides which quota counts, and `memory` lowers it when real memory is short.

pub(super) mod availability;
pub(super) mod capacity;
mod chosen;
mod cost;
pub(super) mod delays;
pub(super) mod memory;
pub(super) mod places;
pub(super) mod queues;
pub(super) mod quota;
pub(super) mod reply_room;
pub(super) mod reply_shares;
mod validity;

pub(super) use chosen::refused;
pub(super) use cost::{Admission, Disks};
pub(super) use queues::QueueLimits;
pub(super) use validity::{check, check_valid_until};
