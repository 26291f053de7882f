//! What a node makes of the directory of a restore that failed, or that root has run.

use super::backup::golden_backup;
use crate::support::ports::Ports;
use crate::support::run::{Run, SYNOD};
use crate::support::{SYNODD, wait_for};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

const NOBODY: u32 = 65534;

fn restore(file: &Path, directories: &[&Path]) -> Command {
    let mut command = Command::new(SYNOD);
    command.arg("restore").arg(file).stdout(Stdio::null());
    for directory in directories {
        command.arg("--data-dir").arg(directory);
    }
    command
}

/// Starts a node, with `--cluster` or `--join` as `flag`, and ends it once it has read its directory. Returns its exit
/// code if it refused to start, and its log.
fn start(mut synodd: Command, flag: &str, directory: &Path) -> (Option<i32>, String) {
    let ports = Ports::reserve();
    let log = tempfile::NamedTempFile::new().expect("a file");
    synodd.args(["--id", "1", flag, &ports.members(1), "--data-dir"]);
    synodd.arg(directory).stderr(File::create(&log).expect("a file"));
    let mut node = synodd.spawn().expect("synodd runs");
    let read_log = || fs::read_to_string(&log).expect("text");
    wait_for("the node starts or ends", || {
        node.try_wait().expect("it is our child").is_some() || read_log().contains("read back from")
    });
    node.kill().expect("it is our child");
    (node.wait().expect("it ends").code(), read_log())
}

fn assert_refused(directory: &Path) {
    for flag in ["--cluster", "--join"] {
        let (code, log) = start(Command::new(SYNODD), flag, directory);
        assert!(code == Some(3) && log.contains("did not finish"), "{flag}: {log}");
    }
}

#[test]
fn nodes_refuse_the_directories_of_a_failed_restore_until_it_is_repeated() {
    let place = tempfile::tempdir().expect("a directory");
    let [file, a, b, c] = ["backup", "a", "b", "c"].map(|name| place.path().join(name));
    let backup = golden_backup();
    fs::write(&file, &backup).expect("it can be written");

    let mut killed = restore(Path::new("-"), &[&a]);
    let mut killed = killed.stdin(Stdio::piped()).spawn().expect("synod runs");
    let pipe = killed.stdin.as_mut().expect("it is piped");
    pipe.write_all(&backup[..100]).expect("the pipe has room");
    wait_for("the restore begins", || fs::read_dir(&a).is_ok_and(|mut entries| entries.next().is_some()));
    killed.kill().expect("it is our child");
    killed.wait().expect("it ends");
    assert_refused(&a);
    restore(&file, &[&a]).run().ok();

    let (code, _, errors) = restore(&place.path().join("mistyped"), &[&a, &b, &c]).run().parts();
    assert!(code == Some(3) && errors.matches("no node starts on").count() == 2, "{errors}");
    assert_refused(&c);

    restore(&file, &[&a, &b, &c, &c]).run().ok();
    for directory in [a, b, c] {
        let (code, log) = start(Command::new(SYNODD), "--cluster", &directory);
        assert!(code.is_none() && log.contains("4 keys up to slot"), "{log}");
    }
}

#[test]
fn a_directory_that_cannot_be_marked_leaves_no_other_unmarked() {
    let place = tempfile::tempdir().expect("a directory");
    let [file, link, a, b] = ["backup", "link", "a", "b"].map(|name| place.path().join(name));
    fs::write(&file, golden_backup()).expect("it can be written");
    symlink("unmounted/data", &link).expect("a link");
    // The first cannot be created, and the second cannot even be listed.
    for (bad, good) in [(link, a), (file.join("data"), b)] {
        let (code, _, errors) = restore(&file, &[&bad, &good]).run().parts();
        assert!(code == Some(3) && errors.contains(&*bad.to_string_lossy()), "{errors}");
        assert_refused(&good);
    }
}

#[test]
fn root_gives_away_only_what_the_restore_has_written() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: only root can give files away");
    }
    let place = tempfile::tempdir().expect("a directory");
    let [file, volume] = ["backup", "volume"].map(|name| place.path().join(name));
    let other = volume.join("snap-00000000000000000001.snap");
    let found = volume.join("lost+found");
    fs::write(&file, golden_backup()).expect("it can be written");
    fs::create_dir_all(&found).expect("a directory");
    fs::write(&other, "another snapshot").expect("it can be written");
    chown(&volume, Some(NOBODY), Some(NOBODY)).expect("root may");
    let owner = |path: &Path| path.metadata().expect("it exists").uid();

    restore(&file, &[&volume]).run().shows(3, "");
    let of_other = owner(&other);
    fs::remove_file(other).expect("it is ours");
    restore(&file, &[&volume]).run().ok();
    restore(&file, &[&volume.join("new/../../data")]).run().ok();
    assert_eq!([of_other, owner(&found), owner(place.path())], [0; 3]);
}

#[test]
fn root_restores_for_the_owner_of_the_volume_or_the_node_says_what_to_run() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: only root can act as another user");
    }
    let place = tempfile::tempdir().expect("a directory");
    fs::set_permissions(&place, fs::Permissions::from_mode(0o755)).expect("it is ours");
    let [file, volume, of_root, synodd] = ["backup", "volume", "of root", "synodd"].map(|name| place.path().join(name));
    fs::write(&file, golden_backup()).expect("it can be written");
    fs::create_dir(&volume).expect("a directory");
    chown(&volume, Some(NOBODY), Some(NOBODY)).expect("root may");
    // The program is copied, because the build directory may be closed to other users. A child process makes the copy:
    // if this one did, another test's fork could inherit the open file, and running it would fail with ETXTBSY.
    let copied = Command::new("install").arg(SYNODD).arg(&synodd).status();
    assert!(copied.expect("install runs").success());
    let start_as_nobody = |directory: &Path| {
        let mut command = Command::new(&synodd);
        command.uid(NOBODY).gid(NOBODY);
        start(command, "--cluster", directory)
    };

    let inside = volume.join("1/data");
    restore(&place.path().join("mistyped"), &[&inside]).run().shows(3, "");
    assert!(start_as_nobody(&inside).1.contains("did not finish"));
    restore(&file, &[&inside, &of_root]).run().ok();
    assert!(start_as_nobody(&inside).1.contains("4 keys up to slot"));
    assert_eq!(of_root.metadata().expect("it exists").uid(), 0);

    let advice_for = |directory: &Path| {
        let (code, log) = start_as_nobody(directory);
        assert!(code == Some(3) && log.contains("belongs to user 0"), "{log}");
        log
    };
    // The node must not advise `chown` for these directories: the first holds unrelated files, and it cannot list the
    // second.
    for directory in [place.path(), &of_root] {
        let log = advice_for(directory);
        assert!(log.contains("check --data-dir") && !log.contains("chown"), "{log}");
    }

    // First the directory is root's, then only its snapshot.
    fs::set_permissions(&of_root, fs::Permissions::from_mode(0o755)).expect("it is ours");
    let path = of_root.canonicalize().expect("it exists");
    let advice = format!("`chown -R {NOBODY}:{NOBODY} '{}'`", path.display());
    for _ in 0..2 {
        let log = advice_for(&of_root);
        assert!(log.contains(&advice), "{log}");
        chown(&of_root, Some(NOBODY), None).expect("root may");
    }
    let followed = Command::new("sh").args(["-c", advice.trim_matches('`')]).status();
    assert!(followed.expect("sh runs").success());
    assert!(start_as_nobody(&of_root).1.contains("4 keys up to slot"));

    // Behind an id-mapped mount, only the parent directory shows which owner is right on the disk.
    if cfg!(target_os = "linux") {
        let path = inside.canonicalize().expect("it exists");
        let advice = format!("chown -R --reference={} {}", path.parent().expect("a parent").display(), path.display());
        chown(&inside, Some(0), Some(0)).expect("root may");
        for mode in [0o755, 0o700] {
            fs::set_permissions(&inside, fs::Permissions::from_mode(mode)).expect("it is ours");
            let log = advice_for(&inside);
            assert!(log.contains(&format!("`{advice}`")), "{log}");
        }
    }
}
