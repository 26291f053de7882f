//! The lists that earlier releases exported as arrays. The length is part of an array's type, so they never grow.
//!
//! The project itself uses only the slices from which they derive.

use crate::faults::Fault;
use crate::lessons::{self, Lesson};
use crate::report::narrate;

impl Fault {
    /// The kinds of release 0.4.0. [`Fault::KINDS`] has all.
    pub const ALL: [Fault; 46] = *Fault::KINDS.first_chunk().expect("no kind is removed");
}

/// The checker's rules of release 0.7.0. [`narrate::rules`] has all.
pub const RULES: [(&str, &str); 89] = *narrate::RULES.last_chunk().expect("no rule is removed");

/// The lessons of release 0.9.0. [`lessons::LESSONS`] has all, and may have new ones between these.
pub const LESSONS: [Lesson; 29] = [
    lesson("majority"),
    lesson("count-votes-once"),
    lesson("more-than-majority"),
    lesson("highest-ballot-wins"),
    lesson("use-ballots-once"),
    lesson("promise-survives-restart"),
    lesson("compare-ballots"),
    lesson("apply-without-holes"),
    lesson("backoff"),
    lesson("pre-vote"),
    lesson("sync-before-promise"),
    lesson("sync-before-own-vote"),
    lesson("sync-covers-its-unit"),
    lesson("recover-before-votes"),
    lesson("recover-from-the-whole"),
    lesson("drop-forgotten-votes"),
    lesson("match-data-to-cluster"),
    lesson("confirm-reads"),
    lesson("recover-before-reads"),
    lesson("ask-for-position"),
    lesson("wait-for-leases"),
    lesson("run-writes-once"),
    lesson("keep-client-records"),
    lesson("expire-by-log-time"),
    lesson("watch-without-gaps"),
    lesson("lock-from-sending"),
    lesson("permit-by-present-file"),
    lesson("alpha-window"),
    lesson("upgrade-with-all"),
];

/// [`Lesson::named`] for constants, which can use neither iterators nor `==` on strings.
const fn lesson(name: &str) -> Lesson {
    let mut place = 0;
    while !lessons::LESSONS[place].name.eq_ignore_ascii_case(name) {
        place += 1;
    }
    lessons::LESSONS[place]
}
