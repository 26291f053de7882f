//! The plan of a run: which faults are injected, and when. It is drawn from the seed before the run starts.
//!
//! Each fault has a number, so that it can be left out without a change to the others. Its time is in the plan, and its
//! effect is drawn from a random stream of its own.

use super::{Fault, FaultSet};
use crate::options::Options;
use crate::prng::{Prng, Stream};
use std::time::Duration;
use synod_paxos::time::Time;

/// Longest time before the first fault, microseconds.
const FIRST_US: u64 = 2_000_000;
/// Longest pause after the network was healed, microseconds.
const CALM_US: u64 = 8_000_000;

/// One step of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Inject a fault.
    Inject(Fault),
    /// Heal the network, and pause for a while.
    HealNetwork,
}

/// A step of the plan with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct PlannedFault {
    pub number: u32,
    pub at: Time,
    pub action: Action,
}

/// The plan of one seed.
#[derive(Debug)]
pub struct Plan {
    /// The kinds that the seed drew.
    pub kinds: FaultSet,
    /// Longest downtime of a node, microseconds.
    pub down_us: u64,
    /// All steps, in the order of time. A longer plan begins with the same steps.
    pub faults: Vec<PlannedFault>,
}

impl Plan {
    /// Draws the plan. It includes the steps that the options leave out.
    pub fn draw(options: &Options, prng: Prng) -> Plan {
        let mut rng = prng.stream(Stream::Plan, 0, 0);
        let kinds = options.faults.draw(&mut rng);
        let pace_us = 1 << rng.u32(16..22);
        let down_us = 1 << rng.u32(14..23);

        let choice: Vec<Fault> = kinds.iter().collect();
        let ends_at = Time::ZERO + options.fault_duration;
        let mut faults = Vec::new();
        let mut at = after(Time::ZERO, rng.u64(0..=FIRST_US));
        while at < ends_at && !choice.is_empty() {
            let number = faults.len() as u32;
            let (action, pause_us) = if rng.u8(0..12) == 0 {
                (Action::HealNetwork, CALM_US)
            } else {
                (Action::Inject(choice[rng.usize(0..choice.len())]), pace_us)
            };
            faults.push(PlannedFault { number, at, action });
            at = after(at, rng.u64(0..=pause_us));
        }

        Plan { kinds, down_us, faults }
    }
}

fn after(at: Time, us: u64) -> Time {
    at + Duration::from_micros(us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_plan_is_a_prefix_of_a_longer_one() {
        let whole = Options::new(11);
        let short = Options { fault_duration: whole.fault_duration / 3, ..whole.clone() };
        let whole = Plan::draw(&whole, Prng::new(11));
        let short = Plan::draw(&short, Prng::new(11));
        assert!(!short.faults.is_empty() && short.faults.len() < whole.faults.len());
        assert_eq!(short.faults[..], whole.faults[..short.faults.len()]);
    }
}
