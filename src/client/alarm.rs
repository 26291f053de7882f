//! Waits with a precision of microseconds. The system's poll waits in whole milliseconds, rounded up. It wakes half a
//! millisecond late on average, which is longer than an operation takes. A load generator with a fixed rate would
//! measure this delay.
//!
//! On Linux, a timer descriptor ends the last milliseconds of a wait, and wakes the poll like a socket does. Elsewhere
//! the timeout of the poll is used.

use mio::{Registry, Token};
use std::io;
use std::time::Duration;
use synod_platform::Timer;

/// Longer waits use the poll's own timeout, which then ends a little early, and the rest is waited for again.
const FINE_BELOW: Duration = Duration::from_millis(5);

/// The timer of one poll.
#[derive(Debug)]
pub(super) struct Alarm {
    timer: Timer,
}

impl Alarm {
    /// Creates a timer that wakes the poll of `registry` with `token`.
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Alarm> {
        Timer::new(registry, token).map(|timer| Alarm { timer })
    }

    /// The timeout for a poll that must wake in `wait` or earlier.
    pub(super) fn timeout(&self, wait: Duration) -> Option<Duration> {
        if wait >= FINE_BELOW {
            return Some(wait - Duration::from_millis(1));
        }
        if wait.is_zero() || self.timer.set(wait).is_err() {
            return Some(wait);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Pool;

    #[test]
    fn a_short_wait_ends_by_the_timer_and_not_before() {
        let mut pool = Pool::new().unwrap();
        let mut poll = mio::Poll::new().unwrap();
        let mut events = mio::Events::with_capacity(1);
        let alarm = Alarm::new(poll.registry(), Token(7)).unwrap();
        for wait in [200, 700, 1_300, 4_900].map(Duration::from_micros) {
            let until = pool.now() + wait;
            pool.turn(Some(until), &mut Vec::new()).unwrap();
            assert!(pool.now() >= until, "{wait:?}");

            let until = pool.now() + wait;
            poll.poll(&mut events, alarm.timeout(wait)).unwrap();
            assert!(pool.now() >= until, "{wait:?}");
            let is_timer = events.iter().any(|event| event.token() == Token(7));
            assert_eq!(is_timer, cfg!(target_os = "linux"), "{wait:?}");
        }
    }

    #[test]
    fn long_waits_are_the_polls_and_short_ones_the_timers() {
        let poll = mio::Poll::new().unwrap();
        let alarm = Alarm::new(poll.registry(), Token(7)).unwrap();
        assert_eq!(alarm.timeout(Duration::from_millis(100)), Some(Duration::from_millis(99)));
        assert_eq!(alarm.timeout(Duration::ZERO), Some(Duration::ZERO));
        if cfg!(target_os = "linux") {
            assert_eq!(alarm.timeout(Duration::from_micros(300)), None);
        }
    }
}
