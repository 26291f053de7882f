//! The files of `make release`. `make test-release` makes them, and then runs these tests.

use crate::container::{Container, PATH, Spec, volume};
use crate::deb::lintian_finds_nothing;
use crate::hosts::Network;
use crate::tools::{REPOSITORY, attempt, run, wait_until};
use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The oldest glibc that the manual promises.
const GLIBC: &str = "2.17";

fn directory() -> PathBuf {
    Path::new(REPOSITORY).join(env::var_os("RELEASE_DIR").expect("`make test-release` sets RELEASE_DIR"))
}

/// The one file of the release with this ending. The checksums must list it.
fn file(ending: &str) -> PathBuf {
    let sums = fs::read_to_string(directory().join(format!("SHA256SUMS-{ARCH}"))).unwrap();
    let names = Vec::from_iter(sums.split_whitespace().filter(|word| word.ends_with(ending)));
    assert_eq!(names.len(), 1, "{ending} in:\n{sums}");
    directory().join(names[0])
}

#[test]
#[ignore = "needs `make release`"]
fn the_checksums_match_and_the_package_and_chart_are_valid() {
    run(Command::new("sha256sum")
        .args(["--check", "--strict", &format!("SHA256SUMS-{ARCH}")])
        .current_dir(directory()));
    for ending in [".whl", &format!("synod-client-{VERSION}.tgz"), &format!("synod-go-{VERSION}.tar.gz")] {
        file(ending);
    }
    lintian_finds_nothing(&file(".deb"));
    let depends = run(Command::new("dpkg-deb").arg("--field").arg(file(".deb")).arg("Depends"));
    assert_eq!(depends, format!("libc6 (>= {GLIBC})"));
    let rendered = run(Command::new("helm")
        .args(["template", "--set", "image=synod:test,insecure=true"])
        .arg(file(&format!("synod-{VERSION}.tgz"))));
    assert!(rendered.contains("kind: StatefulSet"), "{rendered}");
}

/// The system has nothing but the archive and the libraries of the oldest glibc: no shell, compiler or C++ library.
#[test]
#[ignore = "needs `make release`"]
fn the_archive_runs_a_cluster_in_a_bare_system() {
    let Some(network) = Network::create() else { return };
    let place = tempfile::tempdir().unwrap();
    let root = place.path().join("root");
    let user = 1000;
    let libraries = root.join("lib64");
    let prefix = root.join("usr/local");
    for path in [&libraries, &prefix] {
        fs::create_dir_all(path).unwrap();
    }
    std::os::unix::fs::symlink("lib64", root.join("lib")).unwrap();
    let sysroot = Path::new(REPOSITORY).join(format!("target/portable/toolchain/{ARCH}-conda-linux-gnu/sysroot/lib64"));
    assert!(sysroot.join(format!("libc-{GLIBC}.so")).exists());
    let copy = r#"cp -L ld-linux*.so.? libc.so.6 libdl.so.2 libm.so.6 libpthread.so.0 librt.so.1 "$0""#;
    run(Command::new("sh").args(["-c", copy]).arg(&libraries).current_dir(sysroot));

    let archive = file(&format!("synod-{VERSION}-linux-{ARCH}.tar.gz"));
    run(Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .args(["--strip-components=1", "--no-overwrite-dir", "-C"])
        .arg(&prefix));
    for name in [
        "share/man/man1/synodd.1",
        "share/bash-completion/completions/synod",
        "share/doc/synod/LICENSE",
        "share/doc/synod/THIRD-PARTY-NOTICES",
        "share/synod/synodd.env",
        "lib/systemd/system/synodd@.service",
    ] {
        assert!(prefix.join(name).is_file(), "the archive lacks {name}");
    }

    let data = (volume(place.path().join("data"), user), "/data".into(), "rw");
    let [random, urandom] = ["/dev/random", "/dev/urandom"].map(|path| (path.into(), path.into(), "ro"));
    let spec = Spec {
        root,
        host_name: "bare".into(),
        user,
        command: "synod cluster --data-dir /data/cluster".split(' ').map(String::from).collect(),
        env: [("PATH".into(), PATH.into())].into(),
        mounts: vec![data, random, urandom],
    };
    let host = network.add_host(1);
    let mut system = Container::start(&host, spec);
    wait_until("a key is stored", || attempt(&mut system.synod("put color blue")).0 == 0);
    assert_eq!(run(&mut system.synod("get color")), "blue");

    // Lua reports an error by a C++ exception, which needs the unwinder that was linked in.
    let script = "import socket; s = socket.create_connection(('127.0.0.1', 7201), 60)\n\
        s.sendall(b'EVAL \"return pcall(error) or 42\" 0\\r\\n'); print(s.makefile().readline())";
    assert_eq!(run(host.command("python3").args(["-c", script])), ":42");
    system.stop();
}
