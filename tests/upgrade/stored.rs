//! This build opens the data directories, backups and archives of each release, with the same keys, values and TTLs.
//!
//! To keep such files as a fixture of `tests/released`, after the first release of a new disk format:
//! `FIXTURE_OF=COMMIT cargo test --test upgrade record_fixture -- --ignored`, with the programs in `target/releases/COMMIT`.

use crate::builds::{Build, Release};
use crate::support::archiver::Archiver;
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::stored::{ARCHIVE, BACKUP, EARLY, FACTS, LATE, SAMPLES, Stored, unix_ms};
use crate::support::{LONG_ELECTION_TIMEOUT, TestCluster, directory, start_cluster_of, write_hex};
use serde_json::json;
use std::path::Path;
use std::process::Command;
use std::sync::PoisonError;
use std::{env, fs};
use synod_cluster::local::REDIS_ADDRESS;

/// From protocol version 7 on, a string of this length has a digest for each page.
const PAGED_BYTES: usize = 20 << 10;
/// From protocol version 4 on, a string may have this length, which takes several entries.
const CHAINED_BYTES: usize = 5 << 20;

#[test]
fn stored_data_of_each_release_opens_whole() {
    let _turn = crate::TURN.lock().unwrap_or_else(PoisonError::into_inner);
    for release in Release::selected() {
        println!("opening the files of {}", release.version);
        let place = directory();
        let long_bytes = if release.protocol >= 4 { CHAINED_BYTES } else { PAGED_BYTES };
        Writer::start(release, 3, long_bytes).leave_files(place.path());
        Stored::at(place.path()).assert_opens_whole();
    }
}

#[test]
#[ignore = "it writes into the repository"]
fn record_fixture() {
    let commit = env::var("FIXTURE_OF").expect("FIXTURE_OF names a commit").leak();
    // Disk formats 1 and 2 are older than the first release.
    let unreleased = Release { commit, version: "unreleased", protocol: 1 };
    let release = Release::all().find(|release| release.commit == unreleased.commit).unwrap_or(unreleased);
    let place = directory();
    Writer::start(release, 1, PAGED_BYTES).leave_files(place.path());

    let identity = fs::read(place.path().join("1/IDENTITY")).unwrap();
    let format = u32::from_be_bytes(identity[8..12].try_into().unwrap());
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/fixtures/disk-{format}"));
    copy_as_hex(place.path(), &fixture);
}

/// Leaves out the files that only reserve space or lock the directory.
fn copy_as_hex(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap_or_else(|error| panic!("{}: {error}", to.display()));
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name == "LOCK" || name.ends_with(".tmp") || name.ends_with(".spare") {
            continue;
        }

        if path.is_dir() {
            copy_as_hex(&path, &to.join(name));
        } else if name == FACTS {
            fs::copy(&path, to.join(name)).unwrap();
        } else {
            write_hex(&to.join(format!("{name}.hex")), &fs::read(&path).unwrap());
        }
    }
}

/// A cluster of a release, with the release's own command line.
struct Writer {
    release: Release,
    build: Build,
    cluster: TestCluster,
    long_bytes: usize,
}

impl Writer {
    fn start(release: Release, nodes: u16, long_bytes: usize) -> Writer {
        let mut flags = Vec::from(LONG_ELECTION_TIMEOUT);
        if release.protocol >= 3 {
            flags.extend(["--redis-listen", REDIS_ADDRESS]);
        }
        if release.protocol >= 4 {
            flags.extend(["--redis-timeout", "20s"]);
        }

        let build = Build::release(release);
        let mut cluster = start_cluster_of(&build.synodd, nodes, &flags);
        for id in cluster.ids() {
            let is_in_force = |version: Option<u64>| version.unwrap_or(1) == release.protocol;
            cluster.wait_for_status(id, |status| {
                status["voter"] == true && is_in_force(status["protocol_version"].as_u64())
            });
        }
        Writer { release, build, cluster, long_bytes }
    }

    /// Writes the samples, kills the nodes, and moves all files into `place`.
    fn leave_files(mut self, place: &Path) {
        let written_unix_ms = unix_ms();
        self.write_samples(EARLY);
        self.take_snapshots();
        if self.has_command("backup") {
            self.synod().arg("backup").arg(place.join(BACKUP)).run().ok();
        }
        let mut archiver = None;
        if self.has_command("archive") {
            archiver = Some(Archiver::start_with(self.synod(), &mut self.cluster, &place.join(ARCHIVE), &[]));
        }

        self.write_samples(LATE);
        if let Some(archiver) = archiver {
            archiver.stop();
        }
        let leader = self.cluster.wait_for_leader();
        let status = self.cluster.status(leader).unwrap();
        self.cluster.kill_all();

        for id in self.cluster.ids() {
            fs::rename(self.cluster.data_dir(id), place.join(id.to_string())).unwrap();
        }
        let facts = json!({
            "commit": self.release.commit,
            "nodes": self.cluster.ids().len(),
            "protocol": self.release.protocol,
            "written_unix_ms": written_unix_ms,
            "long_bytes": self.long_bytes,
            "slot": status["applied"],
            "digest": status["digest"],
        });
        fs::write(place.join(FACTS), format!("{facts:#}\n")).unwrap();
    }

    fn write_samples(&mut self, folder: &str) {
        let leader = self.cluster.wait_for_leader();
        let mut redis = None;
        let samples = SAMPLES.iter().filter(|sample| sample.since <= self.release.protocol);
        for line in samples.flat_map(|sample| sample.writes) {
            let words = shlex::split(&line.replace("{}", folder)).unwrap();
            if line.starts_with(char::is_lowercase) {
                self.synod().args(words).run().ok();
            } else {
                let redis = redis.get_or_insert_with(|| Redis::connect(self.cluster.redis_address(leader)));
                redis.must_call(&Vec::from_iter(words.iter().map(String::as_str)));
            }
        }
        self.synod().args(["put", &format!("{folder}long"), "-"]).run_with(vec![0; self.long_bytes]).ok();
    }

    fn take_snapshots(&mut self) {
        let leader = self.cluster.wait_for_leader();
        let status = self.cluster.status(leader).unwrap();
        if status.get("snapshot_slot").is_none() {
            return; // disk format 1
        }

        let written = status["applied"].as_u64();
        for id in self.cluster.ids() {
            self.cluster.wait_for_status(id, |status| status["applied"].as_u64() >= written);
            self.cluster.ask(id, "snapshot").unwrap();
            self.cluster.wait_for_status(id, |status| status["snapshot_slot"].as_u64() >= written);
        }
    }

    fn has_command(&self, name: &str) -> bool {
        self.synod().args([name, "--help"]).run().code == Some(0)
    }

    fn synod(&self) -> Command {
        let mut command = Command::new(&self.build.synod);
        command.args(["--endpoints", &self.cluster.endpoints(), "--timeout", "30s"]);
        command
    }
}
