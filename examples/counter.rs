//! A counter that counts exactly once, whatever fails: several of these programs at the same time produce the exact
//! sum.
//!
//! The value is a line such as `alice=5 bob=7`. Each writer has its own number in it, and the counter is their sum. An
//! increment is a compare-and-swap by version. If the cluster cannot reply in time, the outcome is unknown. Then the
//! writer reads the value again, and its own number shows whether the increment took effect. A late increment cannot
//! take effect in addition to a repeated one: both expect the same version, and versions are never reused.
//!
//!     cargo run --example counter -- [NAME [TIMES [ENDPOINTS]]]

use std::collections::BTreeMap;
use std::error::Error;
use synod::client::blocking::{Cas, Client};
use synod::client::{Options, options::ENDPOINTS_DEFAULT};
use synod::kv::Expect;

const KEY: &str = "counter";
/// An increment gives up after this many failed writes, as in a cluster that is full.
const FAILURES_MAX: u32 = 10;

/// The numbers of all writers.
type Counts = BTreeMap<String, u64>;

fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let name = words.next().unwrap_or_else(|| "example".into());
    let times: u64 = words.next().map_or(Ok(10), |times| times.parse())?;
    let endpoints = words.next().unwrap_or_else(|| ENDPOINTS_DEFAULT.into());
    let endpoints: Vec<&str> = endpoints.split(',').collect();

    let mut client = Client::connect(&endpoints, Options::random()?)?;
    let (_, counts) = read(&mut client)?;
    let begin = counts.get(&name).copied().unwrap_or(0);
    for target in begin + 1..=begin + times {
        count_to(&mut client, &name, target)?;
    }
    let (_, counts) = read(&mut client)?;
    println!("{KEY} = {} ({})", counts.values().sum::<u64>(), line(&counts));
    client.close()?;
    Ok(())
}

/// Increments this writer's number to `target`, which is one more than before.
fn count_to(client: &mut Client, name: &str, target: u64) -> Result<(), Box<dyn Error>> {
    let mut failures = 0;
    loop {
        let (version, mut counts) = read(client)?;
        if counts.get(name).copied().unwrap_or(0) >= target {
            return Ok(()); // an earlier attempt took effect, although its reply was lost
        }
        counts.insert(name.to_string(), target);
        let tried = match version {
            Some(version) => {
                client.cas(KEY, Expect::Version(version), line(&counts)).map(|cas| matches!(cas, Cas::Swapped { .. }))
            }
            None => client.put_if_absent(KEY, line(&counts)),
        };
        match tried {
            Ok(true) => return Ok(()),
            Ok(false) => {} // another writer was faster
            // If the outcome is unknown, the next read shows whether to continue.
            Err(error) if (error.is_retryable() || error.is_maybe_done()) && failures < FAILURES_MAX => {
                failures += 1;
                eprintln!("{name} tries again: {error}");
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The version of the counter, and the numbers of all writers.
fn read(client: &mut Client) -> Result<(Option<u64>, Counts), Box<dyn Error>> {
    let Some(found) = client.get(KEY)? else {
        return Ok((None, Counts::new()));
    };
    let mut counts = Counts::new();
    for part in std::str::from_utf8(&found.value)?.split_whitespace() {
        let (name, number) = part.split_once('=').ok_or("the key holds something else")?;
        counts.insert(name.to_string(), number.parse()?);
    }
    Ok((Some(found.version), counts))
}

fn line(counts: &Counts) -> String {
    let parts: Vec<String> = counts.iter().map(|(name, number)| format!("{name}={number}")).collect();
    parts.join(" ")
}
