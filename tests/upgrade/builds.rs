//! The programs of this build, and those of the releases that a cluster is upgraded from.

use crate::support::SYNODD;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

/// A released commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) commit: &'static str,
    pub(crate) version: &'static str,
    /// The highest version of the protocol that it knows.
    pub(crate) protocol: u64,
}

impl Release {
    /// The lines of the file `releases`, the newest last.
    pub(crate) fn all() -> impl Iterator<Item = Release> {
        include_str!("releases").lines().map(|line| match Vec::from_iter(line.split(' '))[..] {
            [commit, version, "protocol", number] => Release { commit, version, protocol: number.parse().expect(line) },
            _ => panic!("not COMMIT VERSION protocol NUMBER: {line}"),
        })
    }

    /// All releases, or the one that `UPGRADE_FROM=0.13.0` names.
    pub(crate) fn selected() -> Vec<Release> {
        match std::env::var("UPGRADE_FROM") {
            Ok(version) => vec![Release::named(&version)],
            Err(_) => Release::all().collect(),
        }
    }

    /// Whether its nodes can talk to those of this build.
    pub(crate) fn has_floor(self) -> bool {
        self.protocol >= PROTOCOL_VERSION_MIN.into()
    }

    pub(crate) fn named(version: &str) -> Release {
        Release::all().find(|release| release.version == version).expect("the file `releases` has this version")
    }
}

/// Both programs of a build.
#[derive(Clone, Debug)]
pub(crate) struct Build {
    pub(crate) synod: PathBuf,
    pub(crate) synodd: PathBuf,
}

impl Build {
    pub(crate) fn present() -> Build {
        Build { synod: env!("CARGO_BIN_EXE_synod").into(), synodd: SYNODD.into() }
    }

    /// What `tests/upgrade/build-releases` has compiled.
    pub(crate) fn release(release: Release) -> Build {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/releases").join(release.commit);
        assert!(directory.exists(), "{} is missing: run `make test-upgrade`", directory.display());
        Build { synod: directory.join("synod"), synodd: directory.join("synodd") }
    }

    /// Runs `synod` with these arguments against the cluster at `endpoints`.
    pub(crate) fn synod(&self, endpoints: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.synod);
        command.args(["--endpoints", endpoints, "--timeout", "10s"]).args(arguments);
        command.output().expect("synod can be run")
    }
}
