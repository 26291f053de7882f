//! The seed of the tests that draw their input. It is fixed, so that `make test` gives the same result every time.

/// The seed unless `SEED` chooses another.
const FIXED: u64 = 1;

/// The seed of a test. It is also printed, so that the output of a failure shows it.
pub fn seed() -> u64 {
    seed_or(FIXED)
}

/// The seed in `SEED`, or else `default`.
pub fn seed_or(default: u64) -> u64 {
    let given = std::env::var("SEED").ok().filter(|text| !text.is_empty());
    let seed = given.map_or(default, |text| text.parse().expect("SEED is a whole number"));
    println!("SEED={seed}");
    seed
}
