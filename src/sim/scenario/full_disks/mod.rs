//! A search of full disks. A run fills the disks until refusals last, may renew a TTL for two disks' worth of log, and then
//! empties the store. Or it overfills a cache. It checks:
//!
//! * `full-store-can-be-emptied`: No refusal of a write that adds nothing lasts, nor one of a consumer. Afterwards, puts succeed.
//! * `refusal-needs-full-disks`: No refusal lasts while a majority can hold two snapshots, three segments and the reserve.
//! * `eviction-needs-full-disks`: Nothing is evicted while a majority has always had the reserve and one snapshot free.
//! * `fallback-stays`: A node that always had the reserve, four segments and one snapshot free starts with its newest snapshot
//!   damaged, once it has taken two.
//!
//! `shape` draws the sizes, `site` has the cluster and its client, and `disks` checks the free space.
//!
//! `make test` runs a few seeds, and `SEEDS=2000 cargo test --profile suite --test all drawn_disks -- --ignored` more.

mod disks;
mod shape;
mod site;

pub use shape::{Shape, Workload};

use crate::report::Violation;
use fastrand::Rng;
use shape::SEGMENT_BYTES;
use site::Site;
use std::time::Duration;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::testing::Value;

/// A run writes about this many keys or jobs of the drawn size at most. Large values, the *ballast*, take the rest of the space.
const ITEMS_MAX: u64 = 1_000;
const BALLAST_BYTES: u64 = SEGMENT_BYTES / 4;
/// The most commands in a pipeline.
const PIPELINE_MAX: u64 = 24;
/// The keys of the drawn size begin with this.
const PREFIX: &str = "k";

/// What a run has reached.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Reached {
    /// The keys or jobs that were written, or at least sent.
    pub items: u64,
    /// The keys that were evicted.
    pub evicted_keys: u64,
    /// The starts with a damaged snapshot.
    pub fallbacks: u64,
}

struct Run {
    shape: Shape,
    site: Site,
    rng: Rng,
    reached: Reached,
}

/// Runs the [`Shape`] of a seed.
pub fn run(seed: u64) -> Result<Reached, Violation> {
    let shape = Shape::of(seed);
    let is_cache = shape.workload == Workload::Cache;
    let site = Site::new(seed, &shape, is_cache.then_some(PREFIX));
    let mut run = Run { shape, site, rng: Rng::with_seed(seed), reached: Reached::default() };
    let ran = if is_cache { run.overfill_cache() } else { run.fill_and_empty() };
    ran.map(|()| run.reached).map_err(|Violation { rule, text }| Violation {
        rule,
        text: format!("{text}\n  {:?}{}", run.shape, run.site.describe()),
    })
}

impl Run {
    fn fill_and_empty(&mut self) -> Result<(), Violation> {
        let session = "s".repeat(KEY_BYTES_MAX);
        self.must(vec![format!("SET {session} 1 EX 9000")])?;
        if self.shape.workload == Workload::Group {
            self.must(vec!["XGROUP CREATE jobs workers 0 MKSTREAM".into()])?;
        }
        let ballast = self.add_ballast(2)?;
        (0..2).for_each(|_| self.site.crowd());
        while self.add_items()? {}
        if self.shape.has_restart {
            // A node that starts beyond its limit keeps no space, so it would help to overfill the others.
            self.site.restart(self.shape.majority_bytes());
            while self.add_items()? {}
        }
        let renewed_bytes = if self.shape.has_renewals { 2 * self.shape.majority_bytes() } else { 0 };
        for round in 0..renewed_bytes / (6 * KEY_BYTES_MAX as u64) {
            self.must(Vec::from_iter((0..6).map(|number| format!("EXPIRE {session} {}", 9_000 + round + number))))?;
        }
        self.drain()?;
        self.for_each(ballast, |_, number| format!("DEL ballast{number}"))?;
        self.must(vec![format!("DEL {session} jobs")])?;
        let left = self.must(vec!["DBSIZE".into()])?;
        if left[0].integer() != Some(0) {
            return Err(wedge(format!("DBSIZE is {left:?} in the end")));
        }
        self.must(vec![format!("SET report {}", "v".repeat(BALLAST_BYTES as usize))]).map(drop)
    }

    fn overfill_cache(&mut self) -> Result<(), Violation> {
        self.add_ballast(4)?;
        let items = (self.shape.majority_bytes() / self.shape.item_bytes()).min(3 * ITEMS_MAX);
        for round in 0..8 {
            let mut is_checked = false;
            while self.reached.items <= items * (round + 1) / 8 {
                if !self.add_items()? {
                    return Ok(());
                }
                let machines = self.site.nodes().iter().filter_map(|node| node.machine());
                let evicted: u64 = machines.map(|machine| machine.evictor().evicted_keys()).sum();
                let newly_evicted = evicted - std::mem::replace(&mut self.reached.evicted_keys, evicted);
                if newly_evicted > 0 && !std::mem::replace(&mut is_checked, true) {
                    let bytes = self.snapshot_bytes_with(newly_evicted + self.pipeline());
                    disks::check_eviction(&self.shape, &self.site.records, bytes)?;
                }
            }
            self.site.crowd();
        }
        Ok(())
    }

    /// Adds so much ballast that [`ITEMS_MAX`] items bring the data to this fraction of the disk. Returns the number of keys.
    fn add_ballast(&mut self, fraction: u64) -> Result<u64, Violation> {
        let share = (self.shape.majority_bytes() - self.shape.kept_bytes() - 3 * SEGMENT_BYTES) / fraction;
        let keys = share.saturating_sub(ITEMS_MAX * self.shape.item_bytes()) / BALLAST_BYTES;
        let value = "v".repeat(BALLAST_BYTES as usize - 50);
        for number in 0..keys {
            self.add(vec![format!("SET ballast{number} {value}")])?;
        }
        Ok(keys)
    }

    /// Sends one pipeline of new keys or jobs. Returns `false` if the disks are full.
    fn add_items(&mut self) -> Result<bool, Violation> {
        let first = self.reached.items;
        self.reached.items += self.pipeline();
        let commands = Vec::from_iter((first..self.reached.items).map(|number| {
            let value = "v".repeat(self.rng.u64(self.shape.value_bytes.clone()) as usize);
            match self.shape.workload {
                Workload::Pops | Workload::Moves => format!("RPUSH jobs {value}"),
                Workload::Group => format!("XADD jobs * job {value}"),
                _ => format!("SET {} {value}", self.key(number)),
            }
        }));
        self.add(commands)
    }

    fn add(&mut self, commands: Vec<String>) -> Result<bool, Violation> {
        if let Err(error) = self.site.ask(commands) {
            if !error.contains("MISCONF") {
                return Err(wedge(error));
            }
            return disks::check_refusal(&self.shape, self.snapshot_bytes_with(1)).map(|()| false);
        }
        for (node, record) in self.site.disks() {
            self.reached.fallbacks += u64::from(record.check_fallback(node, &self.shape)?);
        }
        Ok(true)
    }

    fn drain(&mut self) -> Result<(), Violation> {
        let items = self.reached.items;
        match self.shape.workload {
            Workload::Deletes => self.for_each(items, |run, number| format!("DEL {}", run.key(number)))?,
            Workload::Flush | Workload::Cache => drop(self.must(vec!["FLUSHALL".into()])?),
            Workload::Expiry => {
                self.for_each(items, |run, number| format!("EXPIRE {} 2", run.key(number)))?;
                self.site.pause(Duration::from_secs(3));
            }
            Workload::Pops | Workload::Moves | Workload::Group => while self.consume()? {},
        }
        Ok(())
    }

    /// Takes some jobs, and acknowledges them. Returns `false` if none was left.
    fn consume(&mut self) -> Result<bool, Violation> {
        let workload = self.shape.workload;
        let length = self.must(vec![if workload == Workload::Group { "XLEN jobs" } else { "LLEN jobs" }.into()])?;
        let count = self.pipeline().min(length[0].integer().expect("a length").cast_unsigned()) as usize;
        if count == 0 {
            return Ok(false);
        }
        // The manual promises this only for jobs up to an eighth of the reserve. Larger ones must be removed unread.
        let is_promised = *self.shape.value_bytes.end() <= self.shape.kept_bytes() / 8;
        let taken = self.site.ask(match workload {
            Workload::Pops => vec!["LPOP jobs".into(); count],
            Workload::Moves => vec!["BLMOVE jobs running LEFT RIGHT 0.01".into(); count],
            _ => vec![format!("XREADGROUP GROUP workers one COUNT {count} STREAMS jobs >")],
        });
        let acknowledgements = match (taken, workload) {
            (Err(error), _) if is_promised => return Err(wedge(error)),
            (_, Workload::Group) => {
                let oldest = self.must(vec![format!("XRANGE jobs - + COUNT {count}")])?;
                let ids = oldest[0].items().iter().map(|entry| text_of(&entry.items()[0]));
                let ids = Vec::from_iter(ids).join(" ");
                vec![format!("XACK jobs workers {ids}"), format!("XDEL jobs {ids}")]
            }
            (Err(_), _) => vec!["LTRIM jobs 1 -1".into()],
            (Ok(_), Workload::Moves) => vec!["LTRIM running 1 0".into()],
            (Ok(_), _) => return Ok(true),
        };
        self.must(acknowledgements).map(|_| true)
    }

    /// Sends a command for each number below `count`.
    fn for_each(&mut self, count: u64, command: impl Fn(&Run, u64) -> String) -> Result<(), Violation> {
        for numbers in Vec::from_iter(0..count).chunks(PIPELINE_MAX as usize) {
            self.must(numbers.iter().map(|number| command(self, *number)).collect())?;
        }
        Ok(())
    }

    /// Sends commands whose refusal must not last.
    fn must(&mut self, commands: Vec<String>) -> Result<Vec<Value>, Violation> {
        self.site.ask(commands).map_err(wedge)
    }

    /// The number of items in a pipeline.
    fn pipeline(&self) -> u64 {
        (SEGMENT_BYTES / 8 / self.item_bytes_max()).clamp(1, PIPELINE_MAX)
    }

    fn item_bytes_max(&self) -> u64 {
        self.shape.key_bytes + self.shape.value_bytes.end() + 50
    }

    fn snapshot_bytes_with(&self, more_items: u64) -> u64 {
        disks::snapshot_bytes(self.site.state()) + more_items * self.item_bytes_max()
    }

    fn key(&self, number: u64) -> String {
        let number = number.to_string();
        let padding = (self.shape.key_bytes as usize).saturating_sub(PREFIX.len() + number.len());
        [PREFIX, &number, &"-".repeat(padding)].concat()
    }
}

fn text_of(value: &Value) -> String {
    let Value::Bulk(_, bytes) = value else { panic!("{value:?} is no string") };
    String::from_utf8_lossy(bytes).into_owned()
}

fn wedge(text: String) -> Violation {
    Violation { rule: "full-store-can-be-emptied", text }
}
