//! The time, author and cause of a change, in one word. Each key has that of its last change. Invariants:
//! * `times-never-fall`: The time of a change is the date of its entry, or that of the change before it if that is later.
//! * `changes-name-their-author`: The user of a change is the author that the log has for its write.
//!
//! The mark of a stored key also says which digest its string has (`content`).
//!
//! Not here: the form that clients get (`synod_proto::kv::details`), and the names of users (`clients::users`).

use synod_proto::kv::{ChangeCause, UserNumber};

const CAUSE_BITS: u32 = 2;
const CAUSE_MASK: u64 = (1 << CAUSE_BITS) - 1;
/// In place of the cause: a write of a large string, from version 7 of the protocol on.
const SUMMED_WRITE: u64 = 3;
const TIME_SHIFT: u32 = CAUSE_BITS + u16::BITS;
/// In the year 4199.
const UNIX_MS_MAX: u64 = u64::MAX >> TIME_SHIFT;

/// From the highest bits down: the Unix time in milliseconds, the user's number, and the cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark(u64);

impl Mark {
    /// The mark of a change made before version 5 of the protocol.
    pub(crate) const NONE: Mark = Mark(0);

    /// [`Mark::NONE`] if the time is 0.
    #[inline]
    pub(in crate::kv) fn new(unix_ms: u64, user: UserNumber, cause: ChangeCause) -> Mark {
        let cause = match cause {
            ChangeCause::Write => 0,
            ChangeCause::Expiry => 1,
            ChangeCause::LeaseEnd => 2,
        };
        match unix_ms {
            0 => Mark::NONE,
            _ => Mark(unix_ms.min(UNIX_MS_MAX) << TIME_SHIFT | u64::from(user.0) << CAUSE_BITS | cause),
        }
    }

    /// The mark with this encoded value.
    pub(crate) fn from_word(word: u64) -> Mark {
        Mark(word)
    }

    /// The encoded value.
    pub(crate) fn word(self) -> u64 {
        self.0
    }

    /// The Unix time in milliseconds; 0: it is not known.
    pub fn unix_ms(self) -> u64 {
        self.0 >> TIME_SHIFT
    }

    /// The author.
    pub fn user(self) -> UserNumber {
        UserNumber((self.0 >> CAUSE_BITS) as u16)
    }

    pub(in crate::kv) fn cause(self) -> ChangeCause {
        match self.0 & CAUSE_MASK {
            0 | SUMMED_WRITE => ChangeCause::Write,
            1 => ChangeCause::Expiry,
            _ => ChangeCause::LeaseEnd,
        }
    }

    /// The mark of this write for a string whose digest is a sum over its pages.
    pub(in crate::kv) fn summing_pages(self) -> Mark {
        Mark(self.0 | SUMMED_WRITE)
    }

    /// Whether the digest of the key's string is a sum over its pages.
    #[inline]
    pub(in crate::kv) fn sums_pages(self) -> bool {
        self.0 & CAUSE_MASK == SUMMED_WRITE
    }
}
