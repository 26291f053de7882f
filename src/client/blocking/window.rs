//! How much a bulk transfer asks of the cluster at a time.
//!
//! Too little leaves a long link idle. Too much waits in the queue of a thin one until it times out, and delays the other
//! traffic there. So the window holds what the link and the cluster have lately got done in twice the fastest answer's time.
//! It doubles with each round trip while answers come that early, and shrinks as soon as they come late. On a long link,
//! a caller can also limit the time that work waits in queues.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A window holds work for at most this part of the timeout, which leaves time for a link that slows down, or a failover.
const TIMEOUT_PART: u32 = 4;

/// The amount of work that may be unanswered. The caller chooses the unit, such as bytes or keys.
#[derive(Clone, Debug)]
pub struct Window {
    size: usize,
    sizes: RangeInclusive<usize>,
    /// The time of the fastest answer so far.
    fastest: Duration,
    /// How long work may wait in queues, beyond twice `fastest`.
    slack: Duration,
    /// No answer should be later than `fastest` by more than this.
    queueing_max: Duration,
    /// No answer should take longer.
    latency_max: Duration,
}

impl Window {
    /// A window that begins with the smallest of `sizes`, for requests with this timeout.
    pub fn new(sizes: RangeInclusive<usize>, timeout: Duration) -> Window {
        Window {
            size: *sizes.start(),
            sizes,
            fastest: Duration::MAX,
            slack: Duration::ZERO,
            queueing_max: Duration::MAX,
            latency_max: timeout / TIMEOUT_PART,
        }
    }

    /// Lets the window hold work for this much more time.
    pub fn with_slack(self, slack: Duration) -> Window {
        Window { slack, ..self }
    }

    /// Keeps the time that work waits in queues below this, however long the link is.
    pub(super) fn with_queueing_max(self, queueing_max: Duration) -> Window {
        Window { queueing_max, ..self }
    }

    /// The current size.
    pub fn size(&self) -> usize {
        self.size
    }

    /// A request was answered after `latency`. In that time, `amount` of work got done, including its own.
    pub fn on_answer(&mut self, amount: usize, latency: Duration) {
        let latency = latency.max(Duration::from_micros(1));
        self.fastest = self.fastest.min(latency);
        let queueing = (self.fastest + self.slack).min(self.queueing_max);
        let target = (self.fastest + queueing).min(self.latency_max);
        let fitting = (amount as f64 * target.div_duration_f64(latency)) as usize;

        // An early answer is no reason to shrink: the sender may have had little to send.
        let size = if latency <= target { fitting.max(self.size) } else { fitting };
        self.size = size.clamp(*self.sizes.start(), *self.sizes.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: RangeInclusive<usize> = 10_000..=10_000_000;
    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Sends a full window in each round, and returns the latency of the last one in milliseconds.
    fn run(window: &mut Window, rounds: usize, round_trip_ms: usize, bytes_per_ms: usize) -> usize {
        let mut latency_ms = 0;
        for _ in 0..rounds {
            latency_ms = round_trip_ms.max(window.size() / bytes_per_ms);
            window.on_answer(window.size(), Duration::from_millis(latency_ms as u64));
        }
        latency_ms
    }

    #[test]
    fn window_fills_a_long_link() {
        let mut window = Window::new(SIZES, TIMEOUT);
        run(&mut window, 8, 150, 12_500);
        assert!(window.size() >= 150 * 12_500, "{window:?}");
        assert!(run(&mut window, 20, 150, 12_500) <= 300);
    }

    #[test]
    fn window_shrinks_after_one_late_answer() {
        let mut window = Window::new(SIZES, TIMEOUT);
        run(&mut window, 20, 150, 12_500);
        assert!(run(&mut window, 2, 150, 750) <= 300);
    }

    #[test]
    fn window_leaves_most_of_the_timeout() {
        let mut window = Window::new(SIZES, TIMEOUT);
        assert!((1_200..=1_250).contains(&run(&mut window, 50, 1_000, 100)));
    }

    #[test]
    fn queueing_is_limited_only_on_a_long_link() {
        let window = Window::new(SIZES, TIMEOUT).with_queueing_max(Duration::from_millis(100));
        assert!((290..=300).contains(&run(&mut window.clone(), 30, 200, 4_000)));
        assert!((35..=40).contains(&run(&mut window.clone(), 30, 20, 4_000)));
    }

    #[test]
    fn idle_sender_keeps_its_window() {
        let mut window = Window::new(SIZES, TIMEOUT);
        run(&mut window, 20, 10, 1_000_000);
        window.on_answer(1, Duration::from_millis(10));
        assert_eq!(window.size(), *SIZES.end());
    }
}
