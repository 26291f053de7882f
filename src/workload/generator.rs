//! Generators of keys and values. They are pure, and the same seed gives the same sequence.
//!
//! Zipfian draws follow Gray et al., "Quickly Generating Billion-Record Synthetic Databases" (SIGMOD 1994), section 3,
//! as YCSB does. Key number 0 is the most frequent one; with `latest`, the key that was added last.

use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;

/// Most keys in one set. The zipfian constant is a sum over all of them.
pub const KEYS_MAX: u64 = 100_000_000;
/// Default skew of zipfian draws, as in YCSB.
pub(crate) const THETA_DEFAULT: f64 = 0.99;
/// Length of a generated key with the run's prefix, in bytes. Keys are longer only if the prefix and number need it.
pub const KEY_BYTES: usize = 16;
/// Keys and values are slices of shared blocks of about this size, so that most need no allocation.
const BLOCK_BYTES: usize = 16 << 10;
/// Digits for any base up to 36.
const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
/// Length of the longest number in base ten.
const DIGITS_MAX: usize = 20;
const _: () = assert!(KEY_BYTES <= DIGITS_MAX, "a number is padded to at most a whole key");

/// A set of keys, as declared in a script.
#[derive(Clone, Debug, PartialEq)]
pub struct KeySpec {
    /// Text before the number.
    pub prefix: String,
    /// Number of keys at the start.
    pub count: u64,
    #[expect(missing_docs, reason = "the type says it")]
    pub distribution: Distribution,
}

/// How keys are drawn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// The first key is the most frequent.
    Zipf {
        /// The skew, from 0 to less than 1.
        theta: f64,
    },
    /// The last key is the most frequent, and the script can append new ones.
    Latest {
        /// The skew, from 0 to less than 1.
        theta: f64,
    },
    /// One after the other, shared by all clients, and then again from the first.
    InOrder,
}

/// A set of values, as declared in a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueSpec {
    /// Length in bytes. Values are longer if uniqueness requires it.
    pub bytes: usize,
}

/// The state of a set of keys during a run.
#[derive(Clone, Debug)]
pub struct KeySpace {
    prefix: String,
    /// Minimum number of digits.
    width: usize,
    distribution: Distribution,
    zipf: Zipf,
    /// Keys that may be drawn: the initial ones, and the new ones up to the first that is not acknowledged.
    count: u64,
    /// Number of keys that exist or were returned by [`KeySpace::grow`].
    handed_out: u64,
    /// Acknowledged keys after the first unacknowledged one.
    ahead: BTreeSet<u64>,
    in_order: u64,
    /// Memory for the next keys.
    block: BytesMut,
}

impl KeySpace {
    /// Creates the keys of `spec`. `before` is the length of the prefix that the caller adds to each key, which counts
    /// towards [`KEY_BYTES`].
    pub fn new(spec: &KeySpec, before: usize) -> KeySpace {
        let theta = match spec.distribution {
            Distribution::Zipf { theta } | Distribution::Latest { theta } => Some(theta),
            Distribution::Uniform | Distribution::InOrder => None,
        };

        KeySpace {
            width: KEY_BYTES.saturating_sub(before + spec.prefix.len()),
            prefix: spec.prefix.clone(),
            distribution: spec.distribution,
            zipf: theta.map_or(Zipf::new(1, 0.0), |theta| Zipf::new(spec.count, theta)),
            count: spec.count,
            handed_out: spec.count,
            ahead: BTreeSet::new(),
            in_order: 0,
            block: BytesMut::with_capacity(BLOCK_BYTES),
        }
    }

    /// Draws the number of a key.
    pub fn draw(&mut self, rng: &mut fastrand::Rng) -> u64 {
        match self.distribution {
            Distribution::Uniform => rng.u64(0..self.count),
            Distribution::Zipf { .. } => self.zipf.draw(rng),
            Distribution::Latest { .. } => self.count - 1 - self.zipf.draw(rng),
            Distribution::InOrder => {
                let number = self.in_order % self.count;
                self.in_order += 1;
                number
            }
        }
    }

    /// Reserves the number of a new key. The key can be drawn after it is acknowledged.
    pub fn grow(&mut self) -> u64 {
        self.handed_out += 1;
        self.handed_out - 1
    }

    /// Reports that the write of a new key has ended, successfully or not.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        self.ahead.insert(number);
        while self.ahead.remove(&self.count) {
            self.count += 1;
            if matches!(self.distribution, Distribution::Latest { .. } | Distribution::Zipf { .. }) {
                self.zipf.grow();
            }
        }
    }

    /// The key with the given number.
    pub fn key(&mut self, number: u64) -> Bytes {
        let key = &mut self.block;
        key.reserve(self.prefix.len() + DIGITS_MAX);
        key.extend_from_slice(self.prefix.as_bytes());
        push_number(number, 10, self.width, key);
        key.split().freeze()
    }

    /// Number of keys that can be drawn.
    pub fn count(&self) -> u64 {
        self.count
    }
}

/// Draws numbers from 0 to n - 1, with 0 as the most frequent.
#[derive(Clone, Debug)]
struct Zipf {
    n: u64,
    theta: f64,
    alpha: f64,
    zeta_2: f64,
    zeta_n: f64,
    eta: f64,
}

impl Zipf {
    fn new(n: u64, theta: f64) -> Zipf {
        let zeta_n = (1..=n).map(|i| (i as f64).powf(-theta)).sum();
        let mut zipf =
            Zipf { n, theta, alpha: 1.0 / (1.0 - theta), zeta_2: 1.0 + 0.5f64.powf(theta), zeta_n, eta: 0.0 };
        zipf.set_eta();
        zipf
    }

    fn set_eta(&mut self) {
        self.eta = (1.0 - (2.0 / self.n as f64).powf(1.0 - self.theta)) / (1.0 - self.zeta_2 / self.zeta_n);
    }

    fn grow(&mut self) {
        self.n += 1;
        self.zeta_n += (self.n as f64).powf(-self.theta);
        self.set_eta();
    }

    fn draw(&self, rng: &mut fastrand::Rng) -> u64 {
        let u = rng.f64();
        let scaled = u * self.zeta_n;
        if scaled < 1.0 || self.n == 1 {
            return 0;
        }
        if scaled < self.zeta_2 || self.n == 2 {
            return 1;
        }
        let drawn = self.n as f64 * (self.eta * u - self.eta + 1.0).powf(self.alpha);
        (drawn as u64).min(self.n - 1)
    }
}

/// Generates values that are unique in a run: the writer's number, a counter, and padding.
#[derive(Clone, Debug)]
pub struct Values {
    bytes: usize,
    filling: Bytes,
    /// Memory for the next values.
    block: BytesMut,
}

impl Values {
    /// The padding is drawn once and shared by all values, so that making a value is only a copy.
    pub fn new(spec: ValueSpec, rng: &mut fastrand::Rng) -> Values {
        let filling: Vec<u8> = (0..spec.bytes).map(|_| rng.alphanumeric() as u8).collect();
        Values { bytes: spec.bytes, filling: Bytes::from(filling), block: BytesMut::with_capacity(BLOCK_BYTES) }
    }

    /// The value for a writer and its counter. Different pairs give different values.
    pub fn value(&mut self, writer: u64, number: u64) -> Bytes {
        let value = &mut self.block;
        value.reserve(self.bytes.max(2 * DIGITS_MAX));
        push_number(writer, 36, 1, value);
        value.extend_from_slice(b".");
        push_number(number, 36, 1, value);

        if value.len() < self.bytes {
            // The dot separates the number from the padding, which may begin with digits.
            value.extend_from_slice(b".");
            let left = self.bytes - value.len();
            value.extend_from_slice(&self.filling[..left]);
        }
        value.split().freeze()
    }
}

/// Appends `number` to `out` in the given base, padded with zeros to `width` digits.
fn push_number(mut number: u64, base: u64, width: usize, out: &mut BytesMut) {
    let mut digits = [b'0'; DIGITS_MAX];
    let mut first = DIGITS_MAX;
    while number > 0 {
        first -= 1;
        digits[first] = DIGITS[(number % base) as usize];
        number /= base;
    }
    out.extend_from_slice(&digits[first.min(DIGITS_MAX - width)..]);
}

/// A random generator for one of several users of a seed. Different users get unrelated sequences.
pub fn seeded(seed: u64, user: u64) -> fastrand::Rng {
    // Golden-ratio steps, as in SplitMix64, separate neighbouring users, and the generator mixes them once more.
    let mut rng = fastrand::Rng::with_seed(seed ^ user.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    fastrand::Rng::with_seed(rng.u64(..))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(distribution: Distribution, count: u64) -> KeySpace {
        let spec = KeySpec { prefix: "k".into(), count, distribution };
        KeySpace::new(&spec, 0)
    }

    fn frequencies(space: &mut KeySpace, draws: usize) -> Vec<usize> {
        let mut rng = seeded(7, 0);
        let mut seen = vec![0; usize::try_from(space.count()).unwrap()];
        for _ in 0..draws {
            seen[usize::try_from(space.draw(&mut rng)).unwrap()] += 1;
        }
        seen
    }

    #[test]
    fn uniform_keys_are_drawn_alike() {
        let seen = frequencies(&mut space(Distribution::Uniform, 100), 100_000);
        assert!(seen.iter().all(|n| (800..1200).contains(n)), "{seen:?}");
    }

    #[test]
    fn zipfian_keys_are_as_frequent_as_their_law_says() {
        let theta = THETA_DEFAULT;
        let seen = frequencies(&mut space(Distribution::Zipf { theta }, 1000), 1_000_000);
        let zeta: f64 = (1..=1000).map(|i| f64::from(i).powf(-theta)).sum();
        // The method of Gray et al. is exact for the first two ranks, and an approximation for the rest.
        for (rank, tolerance) in [(0, 0.02), (1, 0.02), (9, 0.25), (99, 0.25)] {
            let expected = 1e6 * f64::from(rank + 1).powf(-theta) / zeta;
            let found = seen[rank as usize] as f64;
            assert!((found / expected - 1.0).abs() < tolerance, "rank {rank}: {found} for {expected}");
        }
    }

    #[test]
    fn small_sets_and_no_skew_are_drawn_in_bounds() {
        for count in 1..=5 {
            for theta in [0.0, 0.5, 0.99] {
                let seen = frequencies(&mut space(Distribution::Zipf { theta }, count), 10_000);
                assert!(seen.iter().all(|n| *n > 0), "{count} keys, theta {theta}: {seen:?}");
            }
        }
    }

    #[test]
    fn keys_in_order_come_round_again() {
        let mut space = space(Distribution::InOrder, 3);
        let mut rng = seeded(1, 0);
        let drawn: Vec<_> = (0..7).map(|_| space.draw(&mut rng)).collect();
        assert_eq!(drawn, [0, 1, 2, 0, 1, 2, 0]);
    }

    #[test]
    fn a_new_key_is_drawn_once_it_and_all_before_it_are_acknowledged() {
        let mut space = space(Distribution::Latest { theta: 0.99 }, 10);
        assert_eq!([space.grow(), space.grow(), space.grow()], [10, 11, 12]);
        space.acknowledge(11);
        assert_eq!(space.count(), 10);
        space.acknowledge(10);
        assert_eq!(space.count(), 12);
        let seen = frequencies(&mut space, 10_000);
        let most = seen.iter().max();
        assert_eq!(seen.last(), most, "the newest is the hottest: {seen:?}");
    }

    #[test]
    fn keys_have_sixteen_bytes() {
        let spec = KeySpec { prefix: "user".into(), count: 10, distribution: Distribution::Uniform };
        assert_eq!(KeySpace::new(&spec, 0).key(7), "user000000000007");
        assert_eq!(KeySpace::new(&spec, "x7k2m9.".len()).key(7), "user00007");
        assert_eq!(KeySpace::new(&spec, "x7k2m9.".len()).key(7_000_000), "user7000000");
    }

    #[test]
    fn values_are_unique_and_as_long_as_asked() {
        let mut values = Values::new(ValueSpec { bytes: 12 }, &mut seeded(1, 1));
        let mut seen = BTreeSet::new();
        for writer in [0, 1, 35, 36, 1_000] {
            for number in 0..2_000 {
                let value = values.value(writer, number);
                assert_eq!(value.len(), 12);
                assert!(seen.insert(value));
            }
        }
        let mut short = Values::new(ValueSpec { bytes: 0 }, &mut seeded(1, 1));
        assert_eq!(short.value(36, 71), "10.1z");
    }

    #[test]
    fn a_seed_repeats_its_draws() {
        let draw = |seed, user| seeded(seed, user).u64(..);
        assert_eq!(draw(1, 1), draw(1, 1));
        assert_ne!(draw(1, 1), draw(1, 2));
        assert_ne!(draw(1, 1), draw(2, 1));
    }
}
