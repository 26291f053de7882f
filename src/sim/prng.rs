//! Independent random streams from one seed.
//!
//! A failing run is reduced by leaving things out ([`shrink`](super::shrink)). The rest must then behave as before. So
//! every link, client, operation, fault and start draws from a random stream of its own, and no other draw can shift
//! it. The stream of an event at some moment (such as a start) is named by that moment.

use fastrand::Rng;

/// The source of all random streams of a run.
#[derive(Clone, Copy, Debug)]
pub struct Prng(u64);

/// The purpose of a stream.
#[derive(Clone, Copy, Debug)]
pub enum Stream {
    /// Sizes: number of nodes and clients, and the workload.
    Shape,
    /// Settings that all nodes share.
    Settings,
    /// Disk and clocks of a node.
    Node,
    /// One start of a node.
    Start,
    /// Downtime of a node.
    Restart,
    /// Initial conditions of the network.
    Conditions,
    /// Deliveries on one direction of a link.
    Link,
    /// State machine of a client, for each replacement.
    Client,
    /// One operation of a client.
    Operation,
    /// The plan of the faults.
    Plan,
    /// The effect of one fault.
    Fault,
    /// The liveness phase.
    LivenessPhase,
    /// The changes of members.
    Operator,
    /// The lists of `--join`, and `synod init`.
    Joining,
    /// `--evict`, and the commands on the cache.
    Cache,
    /// The illnesses of nodes that are sick but not dead.
    Sickness,
    /// The commands on a large string.
    LargeStrings,
}

impl Prng {
    /// The source of a seed.
    pub fn new(seed: u64) -> Prng {
        Prng(scatter(seed))
    }

    /// The random stream for one purpose. `of` and `which` tell apart streams with the same purpose.
    pub fn stream(self, stream: Stream, of: u64, which: u64) -> Rng {
        Rng::with_seed(scatter(scatter(scatter(self.0 ^ (stream as u64 + 1)) ^ of).wrapping_add(which)))
    }
}

/// Makes neighbouring numbers unrelated: the finaliser of SplitMix64 (Steele, Lea, Flood, 2014).
fn scatter(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn neighbouring_streams_differ_and_each_is_reproducible() {
        let prng = Prng::new(7);
        let firsts = |seed: u64| -> BTreeSet<u64> {
            let streams = [Stream::Shape, Stream::Link, Stream::Fault];
            let named = streams
                .into_iter()
                .flat_map(|stream| (0..8).flat_map(move |of| (0..8).map(move |which| (stream, of, which))));
            named.map(|(stream, of, which)| Prng::new(seed).stream(stream, of, which).u64(..)).collect()
        };
        assert_eq!(firsts(7).len(), 3 * 64);
        assert!(firsts(7).is_disjoint(&firsts(8)));
        let draw = || prng.stream(Stream::Start, 1, 2).u64(..);
        assert_eq!(draw(), draw());
    }
}
