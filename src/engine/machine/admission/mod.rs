//! Admission: every reason for which a write is refused before it is proposed, in the order in which it meets them.
//!
//! A refused write has no effect (`never-deny-proposed-write`). The limits that writes share are in this folder. The other checks
//! stay with the state that they read, and the list names their modules.
//!
//! **The gateway of the client's node**
//!
//! 1. A Redis request is too large for the buffers (`redis::request_memory`), its client has too many unread replies, or an
//!    earlier command of its pipeline has failed (`redis::session`).
//! 2. The user lacks a right: `forbidden` (`context`).
//! 3. A binary request has waited too long in its socket: `busy` (`context`).
//! 4. The buffers have no space for a large reply or a large request: `busy` (`budget`).
//!
//! **Each machine that it reaches**
//!
//! 5. It is malformed or too large (`validity`).
//! 6. The node is shutting down, removed, diverged or not founded (`availability`).
//! 7. The queues are full, or their part for large requests is: `busy` (`queues`).
//!
//! **A follower that forwards it**
//!
//! 8. It knows no leader, or the leader's build does not know the request (`clients`).
//!
//! **The leader, on arrival.** It checks 9 and 10 before 5, and 11 before 7.
//!
//! 9. Other writes that arrive in parts fill their memory: `busy` (`clients::uploads`).
//! 10. It was delayed on its way from the follower: `busy` (`requests`).
//! 11. The protocol version in force lacks what it needs: `not_supported` (`upgrade`).
//! 12. It opens one session too many, or the first write in the queue has waited too long: `busy` (`clients`).
//!
//! **The leader, when the write's turn in a batch has come**
//!
//! 13. Its deadline has passed, or it was queued for so long that its client may have given up (`clients::writes`).
//! 14. Its client's reading of log time is wrong: `too_early` (`validity`).
//! 15. For a program, large replies fill their memory, there are too many client records, or the slow queue has no place or
//!     time for it: `busy` (`clients::programs`, `clients::slow_queue`).
//! 16. A unit exceeds its time, `--redis-bytes` or a member's memory (`kv::run`, `kv::room`). Or its reply is longer than
//!     its node has reserved; it then begins again at 4, with the real size.
//! 17. Its whole cost does not fit (`cost`). The disks of a quorum come first, then the quota (`quota`): both `no_space`. Last is
//!     the space for kept replies, and its user's share of that (`reply_room`, `reply_shares`): `busy`.
//! 18. Other nodes could not decode it (`entries-decode`).
//!
//! `capacity` decides which quota counts, and `memory` lowers it when real memory is short.
//!
//! Not here: what the state machine refuses after a write is chosen, such as a reused number (`kv::clients`).

pub(super) mod availability;
mod capacity;
mod cost;
pub(super) mod memory;
mod queues;
pub(super) mod quota;
pub(super) mod reply_room;
pub(super) mod reply_shares;
mod validity;

pub(super) use cost::{Admission, Disks};
pub(super) use queues::QueueLimits;
pub(super) use validity::{check, check_valid_until};
