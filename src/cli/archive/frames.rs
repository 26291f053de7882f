//! Plans the requests for a range of entries, so that several frames travel at once.
//!
//! A node ends a frame when it is full, so only its reply tells where the next one begins. To request further frames
//! before that, the range is divided into parts that will probably fit, by the size of the entries so far. The rest of a
//! part that does not fit is requested again.

use std::collections::BTreeMap;
use synod_paxos::Slot;
use synod_proto::wire::frame::CHOSEN_CHUNK_BYTES;

/// Maximum number of frames that are requested or held, apart from the next one. It bounds the archiver's memory.
const AHEAD_MAX: usize = 8;

/// The first and the last slot of a request.
pub(super) type Part = (Slot, Slot);

pub(super) struct Frames {
    /// The first slot of the next frame to take.
    next: Slot,
    /// The parts that were not requested yet.
    missing: BTreeMap<Slot, Slot>,
    /// Number of requests without a reply.
    open: usize,
    /// The frames that were not taken yet, by their first slots, each with the slot after it.
    arrived: BTreeMap<Slot, (Vec<u8>, Slot)>,
    /// Maximum number of entries in one request.
    part_slots: u64,
}

impl Frames {
    pub(super) fn new(first: Slot, last: Slot) -> Frames {
        let missing = BTreeMap::from_iter((first <= last).then_some((first, last)));
        Frames { next: first, missing, open: 0, arrived: BTreeMap::new(), part_slots: u64::MAX }
    }

    /// Whether all frames were taken.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.open == 0 && self.arrived.is_empty()
    }

    /// The next part to request, if there is one and space for its frame.
    pub(super) fn request(&mut self) -> Option<Part> {
        let (&first, &last) = self.missing.first_key_value()?;
        if first != self.next && self.open + self.arrived.len() >= AHEAD_MAX {
            return None;
        }

        self.missing.remove(&first);
        let end = last.min(Slot(first.0.saturating_add(self.part_slots - 1)));
        if end < last {
            self.missing.insert(end.next(), last);
        }
        self.open += 1;
        Some((first, end))
    }

    /// Handles the reply to a request: a frame with the entries before `after`, which are at least one.
    pub(super) fn receive(&mut self, (first, last): Part, frame: Vec<u8>, after: Slot) {
        if after <= last {
            self.missing.insert(after, last);
        }

        // Parts aim at three quarters of a frame, so that somewhat larger entries still fit.
        let entry_bytes = (frame.len() as u64).div_ceil(after.0 - first.0);
        self.part_slots = (CHOSEN_CHUNK_BYTES as u64 / 4 * 3 / entry_bytes).max(1);

        self.open -= 1;
        self.arrived.insert(first, (frame, after));
    }

    /// Takes the next frame in the order of the log, if it has arrived.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        let (frame, after) = self.arrived.remove(&self.next)?;
        self.next = after;
        Some(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Copies entries of these sizes, checks their order, and returns the number of round trips.
    fn round_trips(sizes: &[usize]) -> usize {
        let mut frames = Frames::new(Slot(0), Slot(sizes.len() as u64 - 1));
        let mut copied = Vec::new();
        let mut round_trips = 0;
        while let parts @ [_, ..] = &Vec::from_iter(std::iter::from_fn(|| frames.request()))[..] {
            round_trips += 1;
            for &(first, last) in parts {
                let mut frame = Vec::new();
                let mut slot = first;
                while slot <= last && (slot == first || frame.len() + sizes[slot.0 as usize] <= CHOSEN_CHUNK_BYTES) {
                    frame.extend(vec![slot.0 as u8; sizes[slot.0 as usize]]);
                    slot = slot.next();
                }
                frames.receive((first, last), frame, slot);
                assert!(frames.open + frames.arrived.len() <= AHEAD_MAX + 1);
                while let Some(frame) = frames.take() {
                    copied.extend(frame);
                }
            }
        }

        assert!(frames.is_complete());
        let entries = sizes.iter().enumerate().map(|(slot, size)| vec![slot as u8; *size]);
        assert!(copied == Vec::from_iter(entries).concat(), "the copy differs from the log");
        round_trips
    }

    #[test]
    fn small_range_takes_one_request() {
        assert_eq!(round_trips(&[100; 1000]), 1);
    }

    #[test]
    fn frames_of_a_large_range_travel_together() {
        assert_eq!(round_trips(&[CHOSEN_CHUNK_BYTES / 100; 1200]), 3);
    }

    #[test]
    fn entries_of_uneven_sizes_stay_in_order() {
        for seed in 0..10 {
            println!("seed {seed}");
            let mut rng = fastrand::Rng::with_seed(seed);
            round_trips(&Vec::from_iter((0..100).map(|_| 1 << rng.u32(4..=21))));
        }
    }
}
