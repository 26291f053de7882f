//! The programs of this build, and those of the releases that a cluster is upgraded from.

use crate::support::SYNODD;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// A released commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) commit: &'static str,
    /// The highest version of the protocol that it knows.
    pub(crate) protocol: u64,
}

impl Release {
    /// The variable that names a directory with its programs, so that nothing is compiled.
    fn variable(self) -> String {
        format!("SYNOD_RELEASE_DIR_{}", self.commit)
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

    /// The release, compiled from its commit unless that was done before.
    pub(crate) fn release(release: Release) -> Build {
        let directory = env::var_os(release.variable()).map_or_else(|| compile(release), PathBuf::from);
        Build { synod: directory.join("synod"), synodd: directory.join("synodd") }
    }

    /// Runs `synod` with these arguments against the cluster at `endpoints`.
    pub(crate) fn synod(&self, endpoints: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.synod);
        command.args(["--endpoints", endpoints, "--timeout", "10s"]).args(arguments);
        command.output().expect("synod can be run")
    }
}

/// Exports the sources of the release into the target directory and compiles them with their own lock file. Returns the
/// directory of the programs.
fn compile(release: Release) -> PathBuf {
    let (commit, variable) = (release.commit, release.variable());
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join(commit);
    let (sources, programs) = (place.join("sources"), place.join("target/release"));
    if programs.join("synod").exists() && programs.join("synodd").exists() {
        return programs;
    }
    let repository = env!("CARGO_MANIFEST_DIR");
    let mut has_commit = Command::new("git");
    has_commit.args(["-C", repository, "cat-file", "-e", &format!("{commit}^{{commit}}")]);
    let is_there = has_commit.output().is_ok_and(|output| output.status.success());
    assert!(
        is_there,
        "this clone has no commit {commit}, which the test upgrades from: run `git fetch --unshallow`, or name a directory \
         with its programs in {variable}"
    );

    fs::create_dir_all(&sources).expect("the target directory can be written");
    let archive = place.join("sources.tar");
    let mut export = Command::new("git");
    export.args(["-C", repository, "archive", "--format=tar", "-o"]);
    run(export.arg(&archive).arg(commit));
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&sources));
    // Otherwise, cargo takes the package for a part of the workspace around it.
    let manifest = sources.join("Cargo.toml");
    let text = fs::read_to_string(&manifest).expect("the release has a manifest");
    if !text.lines().any(|line| line == "[workspace]") {
        fs::write(&manifest, text + "\n[workspace]\n").expect("the target directory can be written");
    }

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--release", "--locked", "--bins", "--manifest-path"]).arg(manifest);
    cargo.arg("--target-dir").arg(place.join("target"));
    // The release optimises for speed, which takes minutes.
    let quick = [("LTO", "off"), ("CODEGEN_UNITS", "16"), ("DEBUG", "false"), ("OPT_LEVEL", "0")];
    cargo.envs(quick.map(|(name, value)| (format!("CARGO_PROFILE_RELEASE_{name}"), value)));
    run(&mut cargo);
    programs
}

fn run(command: &mut Command) {
    let status = command.status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{command:?}: {status:?}");
}
