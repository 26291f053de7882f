//! A HyperLogLog is a string in the format of Redis, so that dumps, GET and SET move it between the two.
//!
//! ```text
//! header = "HYLL" | 0 (dense) or 1 (sparse) | 3 unused bytes | cached count, u64 little-endian; top bit: stale
//! dense  = 16,384 registers of 6 bits, lowest bits first
//! sparse = runs of equal registers, each one of
//!          00llllll            l + 1 zeros
//!          01llllll llllllll   l + 1 zeros
//!          1vvvvvll            l + 1 registers with the value v + 1
//! ```
//!
//! The same registers have many sparse forms. [`Sketch::raise`] splits and joins runs where Redis does, so that the bytes
//! are equal too, and a sketch becomes dense at the same element.

const INDEX_BITS: u32 = 14;
pub(crate) const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash that remain beside the index.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const ENCODING_AT: usize = 4;
/// The bit in the header's last byte that marks the cached count as stale.
const STALE: u8 = 0x80;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// A sparse string does not grow beyond this: Redis' default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
/// The limits of the three kinds of run.
const SHORT_ZEROS_MAX: u16 = 64;
const RUN_VALUE_MAX: u8 = 32;
const RUN_LENGTH_MAX: u16 = 4;
/// After a change, this many attempts are made to join a run with the next.
const JOIN_ATTEMPTS: usize = 5;
/// The steps that give each of eight packed registers a byte of its own: the bits that move up, and how far.
const SPREADS: [(u64, u32); 3] = [(0xffff_ff00_0000, 8), (0x00ff_f000_00ff_f000, 4), (0x0fc0_0fc0_0fc0_0fc0, 2)];

/// Why a string cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invalid {
    /// It has no header, or the wrong length.
    Foreign,
    /// Its runs do not add up.
    Corrupt,
}

/// A decoded HyperLogLog.
#[derive(Debug)]
pub(crate) struct Sketch {
    header: [u8; HEADER_BYTES],
    body: Body,
}

#[derive(Debug)]
enum Body {
    /// The runs in order, and their encoded size.
    Sparse(Vec<Run>, usize),
    /// The stored bytes.
    Dense(Vec<u8>),
}

#[derive(Clone, Copy, Debug)]
struct Run {
    start: u16,
    length: u16,
    value: u8,
    /// It takes two bytes.
    is_long: bool,
}

impl Run {
    fn new(start: u16, end: u16, value: u8) -> Run {
        Run { start, length: end - start, value, is_long: end - start > SHORT_ZEROS_MAX }
    }

    fn end(self) -> u16 {
        self.start + self.length
    }

    fn bytes(&self) -> usize {
        1 + usize::from(self.is_long)
    }

    fn encode(self, out: &mut Vec<u8>) {
        let length = self.length - 1;
        match self.value {
            0 if self.is_long => out.extend((0x4000 | length).to_be_bytes()),
            0 => out.push(length as u8),
            value => out.push(0x80 | (value - 1) << 2 | length as u8),
        }
    }
}

impl Default for Sketch {
    fn default() -> Sketch {
        let mut header = [0; HEADER_BYTES];
        header[..MAGIC.len()].copy_from_slice(MAGIC);
        Sketch { header, body: Body::Sparse(vec![Run::new(0, REGISTERS as u16, 0)], 2) }
    }
}

impl Sketch {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Sketch, Invalid> {
        let parts = bytes.split_first_chunk::<HEADER_BYTES>().filter(|(header, _)| header.starts_with(MAGIC));
        let (header, body) = parts.ok_or(Invalid::Foreign)?;
        let body = match header[ENCODING_AT] {
            0 if body.len() == DENSE_BYTES => Body::Dense(body.to_vec()),
            1 => Body::Sparse(decode_runs(body).ok_or(Invalid::Corrupt)?, body.len()),
            _ => return Err(Invalid::Foreign),
        };
        Ok(Sketch { header: *header, body })
    }

    /// The stored string, with its cached count marked as stale.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.header.to_vec();
        bytes[ENCODING_AT] = u8::from(!self.is_dense());
        bytes[HEADER_BYTES - 1] |= STALE;

        match &self.body {
            Body::Sparse(runs, _) => {
                for run in runs {
                    run.encode(&mut bytes);
                }
            }
            Body::Dense(packed) => bytes.extend_from_slice(packed),
        }
        bytes
    }

    /// The count that Redis has left in the header, unless it is stale.
    pub(crate) fn cached_count(&self) -> Option<i64> {
        self.header.last_chunk().map(|count| i64::from_le_bytes(*count)).filter(|count| *count >= 0)
    }

    pub(crate) fn is_dense(&self) -> bool {
        matches!(self.body, Body::Dense(_))
    }

    /// The number of runs, which the time of a change depends on.
    pub(crate) fn runs(&self) -> usize {
        if let Body::Sparse(runs, _) = &self.body { runs.len() } else { 0 }
    }

    /// Replaces all registers, and makes the sketch dense.
    pub(crate) fn set_dense(&mut self, registers: &[u8; REGISTERS]) {
        let pack = |eight: &[u8; 8]| {
            let word = u64::from_le_bytes(*eight);
            let word = SPREADS.iter().rfold(word, |word, (mask, shift)| word & !(mask << shift) | word >> shift & mask);
            let [packed @ .., _, _] = word.to_le_bytes();
            packed
        };
        self.body = Body::Dense(Vec::from_iter(registers.as_chunks().0.iter().map(pack)).into_flattened());
    }

    /// Returns whether the element has changed a register.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let (index, value) = register_of(element);
        self.raise(index, value)
    }

    /// Makes a register at least `value`. Returns whether it was lower.
    pub(crate) fn raise(&mut self, index: usize, value: u8) -> bool {
        match &mut self.body {
            Body::Dense(packed) => {
                let Some((at, group)) = raised(packed, index, value) else { return false };
                packed[at..at + 3].copy_from_slice(&group);
                true
            }
            Body::Sparse(runs, bytes) => raise_run(runs, bytes, index as u16, value).unwrap_or_else(|| {
                // The change does not fit into the sparse form, so the sketch becomes dense.
                let mut registers = [0; REGISTERS];
                self.merge_into(&mut registers);
                self.set_dense(&registers);
                self.raise(index, value)
            }),
        }
    }

    /// Raises each of `registers` to the value of the same register in this sketch, if that is higher.
    pub(crate) fn merge_into(&self, registers: &mut [u8; REGISTERS]) {
        let mut raise = |index: usize, value: u8| registers[index] = registers[index].max(value);
        match &self.body {
            Body::Sparse(runs, _) => {
                for run in runs.iter().filter(|run| run.value > 0) {
                    for index in run.start..run.end() {
                        raise(index.into(), run.value);
                    }
                }
            }
            Body::Dense(packed) => {
                // Registers are packed in six bits each, so six bytes are first spread into eight. Comparing them in a
                // separate loop lets the compiler vectorize it.
                let mut own = [[0; 8]; REGISTERS / 8];
                for (eight, &[a, b, c, d, e, f]) in own.iter_mut().zip(packed.as_chunks().0) {
                    let word = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
                    let spread = SPREADS.iter().fold(word, |word, (mask, shift)| word & !mask | (word & mask) << shift);
                    *eight = spread.to_le_bytes();
                }
                for (index, value) in own.as_flattened().iter().enumerate() {
                    raise(index, *value);
                }
            }
        }
    }
}

/// The register that an element raises, and the value that it gets.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element);
    let zeros = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros();
    (hash as usize % REGISTERS, zeros as u8 + 1)
}

/// Whether a string is a dense sketch without a cached count. Adding an element to it takes only a [`patch`].
pub(crate) fn is_patchable(bytes: &[u8]) -> bool {
    let is_dense = bytes.len() == HEADER_BYTES + DENSE_BYTES && bytes.starts_with(MAGIC) && bytes[ENCODING_AT] == 0;
    is_dense && bytes[HEADER_BYTES - 1] & STALE != 0
}

/// The offset and the new bytes that add an element to a dense sketch; `None`: the element changes nothing.
pub(crate) fn patch(bytes: &[u8], element: &[u8]) -> Option<(usize, [u8; 3])> {
    let (index, value) = register_of(element);
    raised(&bytes[HEADER_BYTES..], index, value).map(|(at, group)| (HEADER_BYTES + at, group))
}

/// Decodes the runs of a sparse sketch. Returns `None` if they do not cover exactly all registers.
fn decode_runs(bytes: &[u8]) -> Option<Vec<Run>> {
    let mut runs = Vec::with_capacity(bytes.len().min(REGISTERS));
    let mut bytes = bytes.iter().copied();
    let mut start = 0;
    while usize::from(start) < REGISTERS {
        let first = bytes.next()?;
        // The first two bits tell the three kinds of run apart: a short run of zeros, a long one, and a run of another
        // value.
        let (length, value) = match first >> 6 {
            0 => (first.into(), 0),
            1 => (u16::from_be_bytes([first & 0x3f, bytes.next()?]), 0),
            _ => ((first & 3).into(), (first >> 2 & 0x1f) + 1),
        };
        runs.push(Run { start, length: length + 1, value, is_long: first >> 6 == 1 });
        start += length + 1;
    }

    (usize::from(start) == REGISTERS && bytes.next().is_none()).then_some(runs)
}

/// Raises one register of a sparse sketch to `value`, and updates `bytes`, the encoded size of the runs. Returns
/// whether the register was lower, or `None` if the change needs the dense form.
fn raise_run(runs: &mut Vec<Run>, bytes: &mut usize, index: u16, value: u8) -> Option<bool> {
    let at = runs.partition_point(|run| run.end() <= index);
    let old = runs[at];
    if value <= old.value {
        return Some(false);
    }

    // The register splits its run into as many as three.
    let parts = [(old.start, index, old.value), (index, index + 1, value), (index + 1, old.end(), old.value)];
    let parts = parts.into_iter().map(|(start, end, value)| Run::new(start, end, value)).filter(|run| run.length > 0);
    let after = *bytes - old.bytes() + parts.clone().map(|run| run.bytes()).sum::<usize>();
    if value > RUN_VALUE_MAX || after > *bytes && HEADER_BYTES + after > SPARSE_BYTES_MAX {
        return None;
    }

    runs.splice(at..=at, parts);
    *bytes = after;

    // Join neighbouring runs that now have the same value.
    let mut at = at.saturating_sub(1);
    for _ in 0..JOIN_ATTEMPTS {
        match runs.get(at..at + 2) {
            Some([one, next])
                if one.value > 0 && one.value == next.value && one.length + next.length <= RUN_LENGTH_MAX =>
            {
                runs[at].length += runs.remove(at + 1).length;
                *bytes -= 1;
            }
            _ => at += 1,
        }
    }
    Some(true)
}

/// Four registers fill three bytes. Returns their offset and their new content, if the register is below `value`.
fn raised(packed: &[u8], index: usize, value: u8) -> Option<(usize, [u8; 3])> {
    let at = index / 4 * 3;
    let shift = index % 4 * 6;
    let group = u32::from_le_bytes([packed[at], packed[at + 1], packed[at + 2], 0]);
    let rise = u32::from(value).saturating_sub(group >> shift & 0x3f);
    let [bytes @ .., _] = (group + (rise << shift)).to_le_bytes();
    (rise > 0).then_some((at, bytes))
}

/// MurmurHash64A, with the seed that Redis uses.
fn murmur64a(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks::<8>();

    let mut hash = 0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte))).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// Shows `visit` the index and value of each register in order, but skips most of those that are 0.
pub(crate) fn for_each_used(registers: &[u8; REGISTERS], mut visit: impl FnMut(usize, u8)) {
    for (group, eight) in registers.as_chunks::<8>().0.iter().enumerate() {
        if *eight != [0; 8] {
            for (index, value) in eight.iter().enumerate() {
                visit(8 * group + index, *value);
            }
        }
    }
}

/// The number of distinct elements, by the improved estimator in Otmar Ertl, "New cardinality estimation algorithms for
/// HyperLogLog sketches" (2017).
pub(crate) fn estimate(registers: &[u8; REGISTERS]) -> i64 {
    let mut histogram = [0_u32; 64];
    for_each_used(registers, |_, value| histogram[usize::from(value % 64)] += 1);
    histogram[0] = REGISTERS as u32 - histogram[1..].iter().sum::<u32>();
    let m = REGISTERS as f64;
    let saturated = m * tau(1.0 - f64::from(histogram[RANK_BITS + 1]) / m);
    let sum = histogram[1..=RANK_BITS].iter().rfold(saturated, |sum, count| (sum + f64::from(*count)) / 2.0);
    let alpha = std::f64::consts::LOG2_E / 2.0;
    (alpha * m * m / (sum + m * sigma(f64::from(histogram[0]) / m))).round() as i64
}

/// The paper's correction for empty registers.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut weight = 0.5;
    converge(x, || {
        x = x * x;
        weight *= 2.0;
        x * weight
    })
}

/// The paper's correction for saturated registers.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 {
        return 0.0;
    }
    let mut weight = 1.0;
    let sum = converge(1.0 - x, || {
        x = x.sqrt();
        weight /= 2.0;
        -(1.0 - x) * (1.0 - x) * weight
    });
    sum / 3.0
}

/// Adds terms until one no longer changes the sum.
fn converge(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next == sum {
            return sum;
        }
        sum = next;
    }
}
