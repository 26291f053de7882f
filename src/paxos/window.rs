//! How many requests for bulk data are open at once, for missing entries and for the pieces of a snapshot.
//!
//! With one request at a time, a node gets one answer in each round trip, however fast its link is. With too many,
//! answers only queue up, and heartbeats wait behind them. So the window counts the answers that arrive within one
//! round trip, and keeps twice as many requests open. It doubles until the link is full, and then stays there.
//!
//! An answer's time does not show whether the link is long or thin. One request nearly fills a thin link, and a second
//! would double the wait of every other message. So the caller reports an answer that was slow in transmission.
//!
//! Requests are spread over the round trip, because a peer queues only a few of them and drops the rest.
//!
//! Not here: what to request, and when to give up on a peer (`replica::catch_up`, and the engine's snapshot transfer).

use crate::time::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// With a shorter round trip the smallest window is enough, because it moves 200 MB a second.
const NEARBY: Duration = Duration::from_millis(5);

/// After a sign of a thin link, the window stays small for this many further answers. One delay at either node makes a
/// link look long, and the queue of a window that has grown would hide that mistake.
const THIN_ANSWERS: u64 = 2;

/// The open requests to one peer. `R` says what a request asks for.
#[derive(Clone, Debug)]
pub struct Window<R> {
    /// Oldest first.
    open: VecDeque<Open<R>>,
    /// How many requests may be open, from `size_min` to `size_max`.
    size: u32,
    size_min: u32,
    size_max: u32,
    /// The time of an answer that does not queue behind others.
    round_trip: Duration,
    /// The numbers of requests and of answers so far.
    requests: u64,
    answers: u64,
    /// The window stays at its smallest size up to the answer with this number.
    thin_upto: u64,
    /// The end of the pause that spreads the requests.
    paused_until: Option<Time>,
}

#[derive(Clone, Debug)]
struct Open<R> {
    request: R,
    sent_at: Time,
    answers_before: u64,
}

impl<R> Window<R> {
    /// An empty window. Its first `size_min` requests are sent at once; that must be at least 1.
    pub fn new(size_min: u32, size_max: u32) -> Window<R> {
        Window {
            open: VecDeque::new(),
            size: size_min,
            size_min,
            size_max,
            round_trip: Duration::ZERO,
            requests: 0,
            answers: 0,
            thin_upto: 0,
            paused_until: None,
        }
    }

    /// The open requests, oldest first.
    pub fn open(&self) -> impl Iterator<Item = &R> {
        self.open.iter().map(|open| &open.request)
    }

    /// Whether the window is above its smallest size.
    pub(crate) fn has_grown(&self) -> bool {
        self.size > self.size_min
    }

    /// When [`Window::has_room`] must be asked again, although no answer has arrived.
    pub fn deadline(&self) -> Option<Time> {
        self.paused_until
    }

    /// Whether another request may be sent now.
    pub fn has_room(&mut self, now: Time) -> bool {
        self.paused_until.take_if(|until| *until <= now);
        let size = if self.paused_until.is_some() { self.size_min } else { self.size };
        self.open.len() < size as usize
    }

    /// Records a request that is sent now.
    pub fn on_request(&mut self, now: Time, request: R) {
        self.open.push_back(Open { request, sent_at: now, answers_before: self.answers });
        self.requests += 1;
        if self.has_grown() && self.requests.is_multiple_of(self.size_min.into()) {
            self.paused_until = Some(now + self.round_trip * self.size_min / self.size);
        }
    }

    /// Closes the request that `is_answered` selects, and returns how long it took. `None`: no such request is open.
    ///
    /// A peer answers in order, so older requests were dropped. They are closed too, for the caller to send again.
    pub fn on_answer(&mut self, now: Time, is_answered: impl Fn(&R) -> bool) -> Option<Duration> {
        let dropped = self.open().position(is_answered)?;
        let answered = self.open.drain(..=dropped).next_back()?;
        self.answers += 1;

        // Only an answer that was alone on the link can show that the round trip has become longer.
        let took = now.since(answered.sent_at);
        let arrived = self.answers - answered.answers_before;
        if arrived == 1 || took < self.round_trip {
            self.round_trip = took;
        }

        self.size = self.size_min;
        if dropped == 0 && self.round_trip >= NEARBY && self.answers > self.thin_upto {
            let per_round_trip = arrived as f64 * self.round_trip.div_duration_f64(took);
            self.size = ((2.0 * per_round_trip).round() as u32).clamp(self.size_min, self.size_max);
        }
        Some(took)
    }

    /// The last answer has occupied the link for `transmission`. If that is at least four fifths of the round trip, the
    /// link is thin and not long, and the window does not grow. The first answer alone is not enough to rule that out.
    pub(crate) fn on_slow_transmission(&mut self, transmission: Duration) {
        if 5 * transmission >= 4 * self.round_trip || self.answers == 1 {
            self.thin_upto = self.answers + THIN_ANSWERS;
            self.size = self.size_min;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fetches for 20 s over a link with this round trip, which carries one answer in `answer_ms`. Returns the number of
    /// answers, the most requests that were open in the second half, and the most that were sent at once.
    fn fetch(round_trip_ms: u64, answer_ms: u64) -> (u64, usize, usize) {
        let mut window = Window::new(1, 16);
        let mut arrival_ms = 0;
        let mut open_max = 0;
        let mut burst_max = 0;
        for ms in 0..20_000 {
            let now = Time::from_millis(ms);
            window.on_answer(now, |arrival_ms| *arrival_ms == ms);

            let mut burst = 0;
            while window.has_room(now) {
                arrival_ms = arrival_ms.max(ms + round_trip_ms) + answer_ms;
                window.on_request(now, arrival_ms);
                burst += 1;
            }
            if ms > 10_000 {
                open_max = open_max.max(window.open().count());
            }
            burst_max = burst_max.max(burst);
        }
        (window.answers, open_max, burst_max)
    }

    #[test]
    fn window_fills_the_link_without_a_long_queue() {
        for (round_trip_ms, answer_ms, size) in [(1, 2, 1), (20, 1_400, 2), (150, 80, 6), (300, 25, 16)] {
            let (answers, open_max, burst_max) = fetch(round_trip_ms, answer_ms);
            assert_eq!((open_max, burst_max), (size, 1), "{round_trip_ms} ms");
            assert!(size == 1 || answers * answer_ms > 18_000, "{round_trip_ms} ms: {answers} answers");
        }
    }

    /// A window for 2 to 16 requests, whose first two requests have been answered after `round_trip_ms`.
    fn answered_after(round_trip_ms: u64) -> Window<u32> {
        let mut window = Window::new(2, 16);
        window.on_request(Time::ZERO, 1);
        window.on_request(Time::ZERO, 2);
        assert_eq!(window.deadline(), None, "the smallest window makes no pause");

        for answered in [1, 2] {
            window.on_answer(Time::from_millis(round_trip_ms), |request| *request == answered);
        }
        window
    }

    #[test]
    fn window_grows_only_on_a_long_link() {
        assert_eq!([4, 5].map(|round_trip_ms| answered_after(round_trip_ms).size), [2, 4]);
    }

    /// The window's size after each of these answers. Each takes 1,000 ms, and this much of it is transmission.
    fn sizes_after(transmissions_ms: &[u64]) -> Vec<u32> {
        let mut window = Window::new(1, 16);
        let mut now = Time::ZERO;
        let mut sizes = Vec::new();
        for transmission_ms in transmissions_ms {
            window.on_request(now, ());
            now = now + Duration::from_secs(1);
            window.on_answer(now, |()| true);
            window.on_slow_transmission(Duration::from_millis(*transmission_ms));
            sizes.push(window.size);
        }
        sizes
    }

    #[test]
    fn slow_link_must_be_long_for_several_answers() {
        assert_eq!(sizes_after(&[800; 5]), [1; 5]);
        assert_eq!(sizes_after(&[799; 5]), [1, 1, 1, 2, 2]);
        assert_eq!(sizes_after(&[990, 990, 990, 500, 500, 990]), [1; 6], "a node was held up twice");
    }

    #[test]
    fn requests_are_spread_in_groups_of_the_smallest_window() {
        let mut window = answered_after(100);
        let now = Time::from_millis(100);
        window.on_request(now, 3);
        assert_eq!((window.deadline(), window.has_room(now)), (None, true));

        window.on_request(now, 4);
        assert_eq!((window.deadline(), window.has_room(now)), (Some(Time::from_millis(150)), false));
        assert!(window.has_room(Time::from_millis(150)));
    }

    #[test]
    fn queued_answer_can_only_shorten_the_round_trip() {
        for (took_ms, round_trip_ms) in [(60, 60), (140, 100)] {
            let mut window = Window::new(2, 16);
            window.on_request(Time::ZERO, 1);
            window.on_request(Time::from_millis(50), 2);
            window.on_answer(Time::from_millis(100), |request| *request == 1);
            window.on_answer(Time::from_millis(50 + took_ms), |request| *request == 2);
            assert_eq!(window.round_trip, Duration::from_millis(round_trip_ms));
        }
    }

    #[test]
    fn answer_closes_the_dropped_requests_before_it() {
        let mut window = Window::new(1, 16);
        for request in 1..=3 {
            window.on_request(Time::ZERO, request);
        }
        let now = Time::from_millis(100);
        assert_eq!(window.on_answer(now, |request| *request == 2), Some(Duration::from_millis(100)));
        assert_eq!(Vec::from_iter(window.open()), [&3]);
        assert!(!window.has_grown());
        assert_eq!(window.on_answer(now, |request| *request == 2), None, "a second copy");
    }
}
