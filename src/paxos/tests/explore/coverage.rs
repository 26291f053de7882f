//! Counts the events that a search must reach. Without them, its checks have nothing to check.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Step,
    AppliedEntry,
    CrashBeforeSync,
    Recovery,
    /// A node crashes after its recovery.
    CrashAfterRecovery,
    Switch,
    LogRead,
    InstalledSnapshot,
    AcceptorRestart,
    LeaderRead,
    FollowerRead,
    LeaseRead,
    StaleRead,
    Healing,
}

const EVENTS: [Event; 14] = [
    Event::Step,
    Event::AppliedEntry,
    Event::CrashBeforeSync,
    Event::Recovery,
    Event::CrashAfterRecovery,
    Event::Switch,
    Event::LogRead,
    Event::InstalledSnapshot,
    Event::AcceptorRestart,
    Event::LeaderRead,
    Event::FollowerRead,
    Event::LeaseRead,
    Event::StaleRead,
    Event::Healing,
];

#[derive(Default)]
pub(crate) struct Coverage([u64; EVENTS.len()]);

impl Coverage {
    pub(crate) fn count(&mut self, event: Event) {
        self.0[event as usize] += 1;
    }

    pub(crate) fn merge(&mut self, other: &Coverage) {
        for (total, count) in self.0.iter_mut().zip(other.0) {
            *total += count;
        }
    }

    pub(crate) fn missing(&self) -> Vec<Event> {
        EVENTS.into_iter().filter(|event| self.0[*event as usize] == 0).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(EVENTS.map(|event| (event, self.0[event as usize]))).finish()
    }
}
