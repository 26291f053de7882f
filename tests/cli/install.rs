//! `make install` puts every file where shells, `man`, systemd and people look for it.

use crate::support::directory;
use crate::support::run::{Run, SYNOD};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

#[test]
fn programs_pages_completions_and_the_unit_are_installed_below_the_prefix() {
    let built = Path::new(env!("CARGO_BIN_EXE_synod")).parent().expect("a directory");
    let directory = tempfile::tempdir().expect("a directory");
    // The `install` of macOS lacks these flags of GNU's, or gives them another meaning.
    let install = directory.path().join("install");
    let path = env::var("PATH").expect("a PATH");
    let script = r#"case " $* " in *" -D "* | *" -t "*) exit 64 ;; esac; PATH=${PATH#*:} exec install "$@""#;
    fs::write(directory.path().join("install.sh"), format!("#!/bin/sh\n{script}\n")).expect("written");
    // Another process creates the program: a file that a forked test still has open for writing cannot be executed.
    let copied = Command::new("install").arg(install.with_extension("sh")).arg(&install).status();
    assert!(copied.expect("install runs").success());
    let edited = directory.path().join("etc/synod/backup.env");
    fs::create_dir_all(directory.path().join("etc/synod")).expect("a directory");
    fs::write(&edited, "KEEP=3\n").expect("written");
    let make = Command::new("make")
        .env("PATH", format!("{}:{path}", directory.path().display()))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["install-files", "PREFIX=/usr"])
        .arg(format!("BUILT={}", built.display()))
        .arg(format!("DESTDIR={}", directory.path().display()))
        .output()
        .expect("make runs");
    assert!(make.status.success(), "{}", String::from_utf8_lossy(&make.stderr));

    let read = |path: &str| fs::read_to_string(directory.path().join("usr").join(path)).expect(path);
    for (path, part) in [
        ("share/bash-completion/completions/synod", "complete -F _synod"),
        ("share/zsh/site-functions/_synod", "#compdef synod"),
        ("share/fish/vendor_completions.d/synod.fish", "complete -c synod"),
        ("share/man/man1/synod.1", ".SH SYNOPSIS"),
        ("share/man/man1/synod-put.1", ".SH SYNOPSIS"),
        ("lib/systemd/system/synodd@.service", "\nExecStart=/usr/bin/synodd\n"),
        ("lib/systemd/system/synod-backup.service", "\nExecStart=/usr/share/synod/scheduled-backup "),
        ("lib/systemd/system/synod-archive.service", "\nExecStart=/usr/bin/synod archive "),
        ("lib/systemd/system/synod-backup.timer", "\nOnCalendar="),
        ("share/synod/scheduled-backup", "synod backup"),
        ("share/synod/restart-node", "synod ready --all"),
        ("share/man/man1/synodd.1", "share/doc/synod/docs"),
        ("share/doc/synod/docs/troubleshooting.md", "\n## "),
        ("share/doc/synod/docs/reference/node.md", "--data-dir"),
        ("share/doc/synod/CHANGELOG.md", "### Upgrading from"),
        ("share/doc/synod/THIRD-PARTY-NOTICES", "Roblox Corporation"),
        ("../etc/needrestart/conf.d/synod.conf", "override_rc"),
        ("share/synod/synodd-tls.conf", "\nLoadCredential="),
        ("../etc/synod/synodd.env", "SYNOD_JOIN="),
        ("../etc/synod/backup.env", "KEEP=3"),
        ("share/synod/grafana-dashboard.json", "\"title\": \"Synod\""),
        ("share/synod/synod-rules.yml", "- alert: SynodNodeDown"),
    ] {
        assert!(read(path).contains(part), "{path}");
    }
    for program in ["synod", "synodd", "synod-lab"] {
        let program = directory.path().join("usr/bin").join(program);
        let version = Command::new(&program).arg("--version").output().expect("it runs");
        assert!(version.status.success(), "{}", program.display());
    }

    let unit = ["lib/systemd/system/synodd@.service", "share/synod/synodd-tls.conf", "../etc/synod/synodd.env"]
        .map(read)
        .concat();
    let flags = read("share/man/man1/synodd.1");
    let variables: Vec<&str> =
        unit.split(|c: char| !c.is_ascii_uppercase() && c != '_').filter(|word| word.starts_with("SYNOD_")).collect();
    assert!(variables.len() >= 3, "{variables:?}");
    for variable in variables {
        assert!(flags.contains(&variable.replace('_', "\\_")) || flags.contains(variable), "{variable}");
    }
}

/// The commands that `make` would run for a target, with these variables and no Cargo configuration.
fn planned(target: &str, variables: &[(&str, &str)]) -> String {
    let home = directory();
    let mut make = Command::new("make");
    make.args(["--dry-run", target]).current_dir(env!("CARGO_MANIFEST_DIR")).env("CARGO_HOME", home.path());
    make.env_remove("MAKEFLAGS").envs(variables.iter().copied()).run().ok().stdout
}

#[test]
fn make_follows_cargo_target_dir() {
    let folder = directory();
    let moved = folder.path().join("all builds").display().to_string();
    for (target, profile) in [("build", "suite"), ("install", "release"), ("deb", "release")] {
        let commands = planned(target, &[("CARGO_TARGET_DIR", &moved)]);
        assert!(commands.contains(&format!("\"{moved}/{profile}")), "{commands}");
    }
}

#[test]
fn clean_spares_the_data_of_other_nodes() {
    let clone = directory();
    let files = ["data/3-nodes/1/IDENTITY", "data/IDENTITY", "data/1/IDENTITY"].map(|file| clone.path().join(file));
    for file in &files {
        fs::create_dir_all(file.parent().expect("a folder")).expect("created");
        fs::write(file, "").expect("written");
    }
    let makefile = concat!(env!("CARGO_MANIFEST_DIR"), "/Makefile");
    Command::new("make").args(["-f", makefile, "clean", "CARGO=true"]).current_dir(clone.path()).run().ok();
    assert_eq!(files.map(|file| file.exists()), [false, true, true]);
}

#[test]
fn missing_cxx_compiler_is_named() {
    for target in ["build", "test", "install", "scripts", "test-upgrade"] {
        let mut make = Command::new("make");
        make.args(["--dry-run", target, "CXX=no-such-compiler"]).env_remove("MAKEFLAGS");
        make.current_dir(env!("CARGO_MANIFEST_DIR")).run().reports(2, "Synod needs a C++ compiler: install g++");
    }
}

#[test]
fn missing_lab_program_is_named() {
    let folder = directory();
    let synod = folder.path().join("synod");
    Command::new("cp").arg(SYNOD).arg(&synod).run().ok();
    let lesson = |path: &Path| Command::new(&synod).args(["lesson", "--help"]).env("PATH", path).run();

    lesson(folder.path()).reports(127, "`make lab` builds it");
    let help = lesson(Path::new(SYNOD).parent().expect("a directory")).ok().stdout;
    assert!(help.contains("Usage: synod lesson") && help.contains("--whole"), "{help}");
}

/// The packages that this Cargo command would compile, each with its features.
fn compiled(arguments: &[&str]) -> String {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--offline", "--locked", "--prefix=none", "--format={p} {f}"]).args(arguments);
    tree.current_dir(env!("CARGO_MANIFEST_DIR")).run().ok().stdout.replace(" (*)", "")
}

fn compiled_by_run_cluster() -> String {
    let commands = planned("run-cluster", &[]);
    let build = commands.lines().find_map(|line| line.split_once("--profile suite ")).expect("a Cargo command").1;
    compiled(&Vec::from_iter(build.split(' ').filter(|word| *word != "--bins").chain(["--edges=normal"])))
}

#[test]
fn run_cluster_compiles_no_simulator() {
    let packages = compiled_by_run_cluster();
    assert!(packages.contains("synod-node") && !packages.contains("synod-sim"), "{packages}");
}

/// Cargo compiles a package again if the tests turn on another of its features.
#[test]
fn the_cluster_and_the_tests_share_their_features() {
    let tested = compiled(&["--workspace", "--exclude=synod-external-tests", "--edges=normal,dev"]);
    let built = compiled_by_run_cluster();
    let packages = Vec::from_iter(built.lines().filter(|line| line.starts_with("synod-")));
    assert!(!packages.is_empty(), "{built}");
    for package in packages {
        assert!(tested.lines().any(|line| line == package), "the tests need other features than {package}");
    }
}

#[test]
fn release_build_has_no_test_support() {
    let packages = compiled(&["--edges=normal"]);
    let has_support = |line: &&str| line.split([' ', ',']).any(|word| word == "testing");
    assert!(packages.contains("synod-sim"), "{packages}");
    assert_eq!(packages.lines().find(has_support), None);
}
