//! A search of full disks. A run fills the disks until refusals last, may renew a TTL for two disks' worth of log, and then
//! empties the store. Or it overfills a cache. Voters may be dead or paused, and another program may take space. Beside the
//! checker's rules, it checks:
//!
//! * `full-store-can-be-emptied`: No refusal of a write that adds nothing lasts, nor one of a consumer. Afterwards, puts succeed.
//!   If another program's file has taken the space of the next snapshot, deleting what `synod doctor` advises ends any refusal.
//!   Native writes that free nothing, such as renewals, always leave the space for a delete.
//! * `refusal-needs-full-disks`: No refusal lasts while a majority can hold two snapshots, three segments and the reserve.
//! * `eviction-needs-full-disks`: Nothing is evicted while a majority has the reserve and one snapshot free, beside the space
//!   for the next one.
//! * `fallback-stays`: A node that always had the reserve, 16 MiB and one snapshot free starts with its newest snapshot
//!   damaged, once it has taken two.
//!
//! `shape` draws the sizes, `site` has the cluster and its client, `flood` sends native writes, `drain` empties the
//! store, and `disks` checks the free space.
//!
//! `make test` runs a few seeds, and `SEEDS=2000 cargo test --profile suite --test all drawn_disks -- --ignored` more.

mod disks;
mod drain;
mod flood;
mod shape;
mod site;

pub use shape::{Flood, Shape, Workload};

use crate::report::Violation;
use fastrand::Rng;
use shape::SEGMENT_BYTES;
use site::Site;
use synod_engine::limits::FREE_SPACE_EVERY;
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::value::Value;

/// A run writes about this many keys or jobs of the drawn size at most. Large values, the *ballast*, take the rest of the space.
const ITEMS_MAX: u64 = 300;
const BALLAST_BYTES: u64 = SEGMENT_BYTES / 2;
/// About what a single `DEL` takes in the log beside its key.
const DELETE_OVERHEAD_BYTES: u64 = 200;
/// The most commands in a pipeline.
const PIPELINE_MAX: u64 = 24;
/// The most jobs in one list or stream. The checker copies a whole collection for each command.
const QUEUE_JOBS_MAX: u64 = PIPELINE_MAX;
/// The keys of the drawn size begin with this.
const PREFIX: &str = "k";
/// The TTL of keys that are written with one. It outlasts the filling of the disks.
const TTL_SECONDS: u64 = 30;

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
    /// The writes of producers that also delete, after the others were refused.
    pub reserve_writes: u64,
    /// The jobs that were popped.
    pub popped_jobs: u64,
    /// The jobs that were moved to another list.
    pub moved_jobs: u64,
    /// The lasting refusals of values that take far less space in the log than in a snapshot.
    pub sparse_refusals: u64,
    /// The lasting refusals by a leader with space, which has never heard from an absent voter.
    pub refusals_beside_unheard_voter: u64,
    /// The lasting refusals by a leader with space, to which a voter reported space before it died.
    pub refusals_beside_dead_voter: u64,
    /// The lasting refusals by a leader with space, to which a voter reported space before it was paused.
    pub refusals_beside_paused_voter: u64,
    /// Whether another program has written a file to the full disks.
    pub has_late_file: bool,
    /// The native writes that were sent beside another program's file until they were refused.
    pub refused_flood: Option<Flood>,
    /// Whether the workload was refused beside the late file, so that the operator had to delete data.
    pub has_followed_advice: bool,
    /// The turns after which a leader was short of space and led on, while it wrote a snapshot and a chain was open.
    pub shortages_in_chain: u64,
    /// The turns after which a leader was short of space and led on, with open entries and no snapshot under way.
    pub shortages_between_snapshots: u64,
}

struct Run {
    shape: Shape,
    site: Site,
    rng: Rng,
    /// The keys of the ballast that were written, or at least sent.
    ballast_keys: u64,
    /// The lists or streams that may have jobs.
    queues: u64,
    may_evict_until: Time,
    reached: Reached,
}

/// Runs the [`Shape`] of a seed.
pub fn run(seed: u64) -> Result<Reached, Violation> {
    let mut shape = Shape::of(seed);
    let is_cache = shape.workload == Workload::Cache;
    let site = Site::new(seed, &mut shape, is_cache.then_some(PREFIX));
    let mut run = Run {
        shape,
        site,
        rng: Rng::with_seed(seed),
        ballast_keys: 0,
        queues: 0,
        may_evict_until: Time::ZERO,
        reached: Reached::default(),
    };

    if let Err(Violation { rule, text }) = run.fill_and_empty() {
        return Err(Violation { rule, text: format!("{text}\n  {:?}{}", run.shape, run.site.describe()) });
    }
    Ok(run.summary())
}

impl Run {
    fn summary(&self) -> Reached {
        let shortages = || self.site.nodes().iter().map(|node| &node.shortages);
        Reached {
            shortages_in_chain: shortages().map(|turns| turns.in_chain).sum(),
            shortages_between_snapshots: shortages().map(|turns| turns.between_snapshots).sum(),
            ..self.reached
        }
    }

    /// Beside a large reserve, growing data would leave too little space for `fallback-stays` by the second snapshot. So one
    /// key is overwritten first.
    fn take_snapshots(&mut self) -> Result<(), Violation> {
        if self.shape.kept_bytes() <= 4 * SEGMENT_BYTES {
            return Ok(());
        }
        for _ in 0..2 * (self.shape.snapshot_bytes + SEGMENT_BYTES) / BALLAST_BYTES {
            self.add(vec![format!("SET draft {}", value(BALLAST_BYTES))])?;
        }
        self.must(vec!["DEL draft".into()]).map(drop)
    }

    fn fill(&mut self) -> Result<(), Violation> {
        self.must(vec![format!("SET {} 1 EX 9000", session_key())])?;
        self.add_ballast((self.shape.data_bytes() / 2).saturating_sub(ITEMS_MAX * self.shape.item_bytes()))?;
        for _ in 0..self.shape.crowdings {
            self.site.crowd();
        }

        while self.add_items()? {}
        if self.shape.has_deleting_producers {
            self.fill_reserve()?;
        }

        if self.shape.has_restart {
            // A node that starts beyond its limit keeps no space, so it would help to overfill the others.
            self.site.restart(self.shape.majority_bytes());
            while self.add_items()? {}
        }

        if self.shape.late_file_eighths > 0 && self.do_deletes_free_space() {
            self.site.add_late_file(&self.shape, self.shape.late_file_eighths, self.deletes_bytes());
            self.reached.has_late_file = true;
        }
        Ok(())
    }

    /// The log that the deletes of all keys would take.
    fn deletes_bytes(&self) -> u64 {
        self.site.state().keys() as u64 * (self.shape.key_bytes + DELETE_OVERHEAD_BYTES)
    }

    /// A delete logs its key. If that takes most of what it frees, only more space can make a snapshot fit again.
    fn do_deletes_free_space(&self) -> bool {
        self.deletes_bytes() < self.site.state().bytes() / 3 * 2
    }

    /// Runs the phases of the workload in order.
    fn fill_and_empty(&mut self) -> Result<(), Violation> {
        self.take_snapshots()?;
        self.prepare_flood()?;
        if self.shape.workload == Workload::Cache {
            self.overfill_cache()?;
        } else {
            self.fill()?;
        }
        self.flood()?;
        self.empty()
    }

    /// Adds data in transactions that also delete a key, and so may use a part of the reserve. Small values take the rest of that part.
    fn fill_reserve(&mut self) -> Result<(), Violation> {
        for bytes in [SEGMENT_BYTES / 8, SEGMENT_BYTES / 128] {
            loop {
                let set = self.next_ballast(bytes);
                if !self.add(vec![format!("MULTI; SET draft 1; DEL draft; {set}; EXEC")])? {
                    break;
                }
                self.reached.reserve_writes += 1;
            }
        }
        Ok(())
    }

    /// Renews a TTL until that has written the log of two disks.
    fn renew(&mut self) -> Result<(), Violation> {
        const PIPELINE: u64 = 6;
        let key = session_key();
        for round in 0..2 * self.shape.majority_bytes() / (PIPELINE * key.len() as u64) {
            self.must(Vec::from_iter((0..PIPELINE).map(|number| format!("EXPIRE {key} {}", 9_000 + round + number))))?;
        }
        Ok(())
    }

    /// The cache is still small when the other program comes, so that only its disk could be a reason to evict.
    fn overfill_cache(&mut self) -> Result<(), Violation> {
        let items_of = |bytes: u64| (bytes / self.shape.item_bytes()).min(ITEMS_MAX);
        let few = items_of(self.shape.data_bytes() / 8) / 2;
        let many = 2 * items_of(self.shape.data_bytes() / 2);
        while self.reached.items < few && self.add_items()? {}
        for _ in 0..self.shape.crowdings {
            self.site.crowd();
            self.add(vec![format!("SET {PREFIX} 1")])?;
        }
        self.add_ballast((self.shape.data_bytes() / 3).saturating_sub((few + ITEMS_MAX) * self.shape.item_bytes()))?;
        while self.reached.items <= few + many && self.add_items()? {}
        Ok(())
    }

    fn add_ballast(&mut self, bytes: u64) -> Result<(), Violation> {
        for _ in 0..bytes / BALLAST_BYTES {
            let set = self.next_ballast(BALLAST_BYTES - 50);
            self.add(vec![set])?;
        }
        Ok(())
    }

    /// The command that writes one more key of the ballast.
    fn next_ballast(&mut self, value_bytes: u64) -> String {
        self.ballast_keys += 1;
        self.set(&ballast_key(self.ballast_keys - 1), value_bytes)
    }

    /// The command that writes a new key.
    fn set(&self, key: &str, value_bytes: u64) -> String {
        if self.shape.has_sparse_values {
            format!("SETRANGE {key} {} v", value_bytes - 1)
        } else {
            format!("SET {key} {}", value(value_bytes))
        }
    }

    /// Sends one pipeline of new keys or jobs. Returns `false` if the disks are full.
    fn add_items(&mut self) -> Result<bool, Violation> {
        let first = self.reached.items;
        let queue = first / self.pipeline() / (QUEUE_JOBS_MAX / self.pipeline());
        let is_new_stream = self.shape.workload == Workload::Group && queue == self.queues;
        if is_new_stream && !self.add(vec![format!("XGROUP CREATE jobs{queue} workers 0 MKSTREAM")])? {
            return Ok(false);
        }

        self.queues = queue + 1;
        self.reached.items += self.pipeline();
        let commands = Vec::from_iter((first..self.reached.items).map(|number| {
            let bytes = self.rng.u64(self.shape.value_bytes.clone());
            match self.shape.workload {
                Workload::Pops | Workload::Moves => format!("RPUSH jobs{queue} {}", value(bytes)),
                Workload::Group => format!("XADD jobs{queue} * job {}", value(bytes)),
                Workload::Expiry => format!("SET {} {} EX {TTL_SECONDS}", self.key(number), value(bytes)),
                _ => self.set(&self.key(number), bytes),
            }
        }));
        self.add(commands)
    }

    /// Sends commands that add data. Returns `false` if the disks are full.
    fn add(&mut self, commands: Vec<String>) -> Result<bool, Violation> {
        let sent_bytes = commands.iter().map(|command| added_bytes(command)).sum();
        let asked = self.site.ask(commands);
        self.check_fallbacks()?;
        self.check_evictions(sent_bytes)?;

        match asked {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.is_for_disk() => {
                let is_sparse = added_bytes(&refusal.command) > 4 * refusal.command.len() as u64;
                self.reached.sparse_refusals += u64::from(is_sparse);
                match self.site.stand_in(&self.shape) {
                    Some(true) if self.shape.are_absent_paused => self.reached.refusals_beside_paused_voter += 1,
                    Some(true) => self.reached.refusals_beside_dead_voter += 1,
                    Some(false) => self.reached.refusals_beside_unheard_voter += 1,
                    None => {}
                }

                let snapshot_bytes = disks::snapshot_bytes(self.site.state()) + added_bytes(&refusal.command);
                disks::check_refusal(&self.shape, snapshot_bytes)?;
                Ok(false)
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Sends commands whose refusal must not last.
    fn must(&mut self, commands: Vec<String>) -> Result<Vec<Value>, Violation> {
        let replies = self.site.ask(commands)?;
        self.check_fallbacks()?;
        Ok(replies)
    }

    fn check_fallbacks(&mut self) -> Result<(), Violation> {
        for (node, record) in self.site.disks() {
            self.reached.fallbacks += u64::from(record.check_fallback(node, &self.shape)?);
        }
        Ok(())
    }

    /// Checks the evictions since the last call. The commands that were just sent may have caused them.
    fn check_evictions(&mut self, sent_bytes: u64) -> Result<(), Violation> {
        let machines = self.site.nodes().iter().filter_map(|node| node.machine());
        let evicted_keys: u64 = machines.map(|machine| machine.evictor().evicted_keys()).sum();
        let newly_evicted = evicted_keys - std::mem::replace(&mut self.reached.evicted_keys, evicted_keys);
        if newly_evicted == 0 {
            return Ok(());
        }

        let missing_bytes = newly_evicted * self.item_bytes_max() + sent_bytes;
        let check = |bytes: u64| disks::check_eviction(&self.shape, &self.site.records, bytes + missing_bytes);
        // Mostly the keys and values alone are reason enough, which saves encoding them.
        let checked = check(self.site.state().bytes()).or_else(|_| check(disks::snapshot_bytes(self.site.state())));

        // A leader learns only from the next reports that its evictions have made enough space.
        if checked.is_ok() {
            self.may_evict_until = self.site.now() + FREE_SPACE_EVERY;
        }
        if self.site.now() < self.may_evict_until { Ok(()) } else { checked }
    }

    /// The number of items in a pipeline.
    fn pipeline(&self) -> u64 {
        (SEGMENT_BYTES / 8 / self.item_bytes_max()).clamp(1, PIPELINE_MAX)
    }

    fn item_bytes_max(&self) -> u64 {
        self.shape.key_bytes + self.shape.value_bytes.end() + 50
    }

    fn key(&self, number: u64) -> String {
        let number = number.to_string();
        let padding = (self.shape.key_bytes as usize).saturating_sub(PREFIX.len() + number.len());
        [PREFIX, &number, &"-".repeat(padding)].concat()
    }
}

/// The key whose TTL is renewed. It is long, so that few renewals fill the log.
fn session_key() -> String {
    "s".repeat(KEY_BYTES_MAX)
}

fn ballast_key(number: u64) -> String {
    format!("ballast{number}")
}

fn value(bytes: u64) -> String {
    "v".repeat(bytes as usize)
}

/// About the data that a command adds.
fn added_bytes(command: &str) -> u64 {
    let offset = command.split(' ').skip_while(|word| *word != "SETRANGE").nth(2);
    command.len() as u64 + offset.map_or(0, |offset| offset.parse().expect("the offset is a number"))
}
