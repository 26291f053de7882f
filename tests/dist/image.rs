//! `dist/Dockerfile`, built by buildah on two local images: a minimal base, and a builder whose `cargo` copies the
//! programs that are already built.

use crate::container::{Container, Names, PATH, Spec, volume};
use crate::hosts::Network;
use crate::procedure::documented;
use crate::server::redis;
use crate::tools::{
    REPOSITORY, attempt, make_root, poll, programs, released_programs, run, strings, text, wait_until, write,
};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use tempfile::TempDir;

const CARGO: &str = r#"#!/bin/sh -e
test "$*" = "build --release --locked --bins"
test -f Cargo.lock -a -f bin/synodd.rs -a ! -e target -a ! -e .git
install -d target/release
ln /programs/synod /programs/synodd /programs/synod-lab target/release
"#;

/// The tag of the image that has the programs of the last release.
pub(crate) const RELEASED_TAG: &str = "released";

pub(crate) struct Image {
    /// Its files.
    pub(crate) root: PathBuf,
    /// Its user, variables, command and health check.
    pub(crate) config: Value,
    /// The files of the image with [`RELEASED_TAG`].
    released_root: OnceLock<PathBuf>,
    directory: TempDir,
}

/// A buildah command without a network, and with all its files in `directory`. Wherever its storage is, buildah keeps
/// caches and locks in `/var/lib` and `/run`, so an empty tmpfs is mounted on each of them.
fn buildah(directory: &Path, arguments: &str) -> Command {
    let script = r#"mount -t tmpfs none /var/lib; mount -t tmpfs none /run; exec buildah "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "sh", "-ec", script, "sh", "--storage-driver=vfs"]);
    command.arg("--root").arg(directory.join("storage"));
    command.arg("--runroot").arg(directory.join("run"));
    command.args(arguments.split(' ')).current_dir(directory);
    command.env("TMPDIR", directory).env("HOME", directory);
    command
}

impl Image {
    /// Tests that run at the same time share one build.
    pub(crate) fn get() -> Arc<Image> {
        static SHARED: Mutex<Weak<Image>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let image = shared.upgrade().unwrap_or_else(|| Arc::new(Image::build()));
        *shared = Arc::downgrade(&image);
        image
    }

    fn build() -> Image {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let step = |arguments: &str| run(&mut buildah(path, arguments));
        write(&path.join("policy.json"), r#"{"default": [{"type": "insecureAcceptAnything"}]}"#);
        let policy = "--signature-policy policy.json";

        make_root(&path.join("base"), "sh cat chmod chown cp date env find grep ls mv rm setpriv sleep sync tar");
        make_root(&path.join("builder"), "sh install ln");
        write(&path.join("builder/bin/cargo"), CARGO);
        fs::set_permissions(path.join("builder/bin/cargo"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(path.join("builder/programs")).unwrap();
        for name in ["synod", "synodd", "synod-lab"] {
            fs::copy(programs().join(name), path.join("builder/programs").join(name)).unwrap();
        }
        for name in ["base", "builder"] {
            step(&format!("from {policy} --name {name} scratch"));
            step(&format!("copy {name} {name} /"));
            step(&format!("config --env PATH={PATH} {name}"));
            step(&format!("commit {policy} --rm {name} localhost/{name}"));
        }

        let local = "--build-arg BASE=localhost/base --build-arg BUILDER=localhost/builder --pull-never";
        // buildah's default limits may be above those of the machine.
        let limits = "--ulimit nofile=1024 --ulimit nproc=1024";
        let build = format!("build {policy} {local} {limits} --isolation chroot --format docker -t localhost/synod -f");
        let dockerfile = Path::new(REPOSITORY).join("dist/Dockerfile");
        run(buildah(path, &build).arg(dockerfile).arg(REPOSITORY));
        step(&format!("from {policy} --pull-never --name synod localhost/synod"));
        let inspected: Value = serde_json::from_str(&step("inspect --type image localhost/synod")).unwrap();
        let config = inspected["Docker"]["config"].clone();
        Image { root: step("mount synod").into(), config, released_root: OnceLock::new(), directory }
    }

    /// Like [`Image::spec`], for the image with this name and tag.
    pub(crate) fn spec_of(&self, image: &str, host_name: &str) -> Spec {
        let mut spec = self.spec(host_name);
        if image.ends_with(RELEASED_TAG) {
            spec.root = self.released_root.get_or_init(|| self.copy_with_released_programs()).clone();
        }
        spec
    }

    fn copy_with_released_programs(&self) -> PathBuf {
        let root = self.directory.path().join("released");
        run(Command::new("cp").arg("-a").arg(&self.root).arg(&root));
        for name in ["synod", "synodd"] {
            fs::copy(released_programs().join(name), root.join("usr/local/bin").join(name)).unwrap();
        }
        root
    }

    /// What `docker run` would start without further options.
    pub(crate) fn spec(&self, host_name: &str) -> Spec {
        let variable = |line: &String| line.split_once('=').map(|(name, value)| (name.into(), value.into()));
        let (user, group) = text(&self.config["User"]).split_once(':').unwrap();
        assert_eq!(user, group);
        Spec {
            root: self.root.clone(),
            host_name: host_name.into(),
            user: user.parse().unwrap(),
            command: [strings(&self.config["Entrypoint"]), strings(&self.config["Cmd"])].concat(),
            env: strings(&self.config["Env"]).iter().filter_map(variable).collect(),
            mounts: Vec::new(),
        }
    }

    /// A new volume has the owner of its mount point in the image, or else belongs to root.
    pub(crate) fn owner(&self, path: &str) -> u32 {
        fs::metadata(self.root.join(&path[1..])).map_or(0, |found| found.uid())
    }
}

/// The exit code and output of a health check.
pub(crate) fn check_health(test: &Value, container: &Container) -> (i32, String) {
    let test = strings(test);
    match test[0].as_str() {
        "CMD" => attempt(&mut container.exec(&test[1..])),
        "CMD-SHELL" => attempt(&mut container.exec(&["sh", "-c", &test[1]])),
        other => panic!("{other} is no kind of health check"),
    }
}

#[test]
fn the_image_runs_a_node_without_root_and_adds_little_to_its_base() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let host = network.add_host(1);
    let directory = tempfile::tempdir().unwrap();
    let files =
        |root: &Path| run(Command::new("find").arg(root).args(["-type", "f", "-size", "+0", "-printf", "%P\n"]));
    let base = files(&image.directory.path().join("base"));
    let all = files(&image.root);
    let mut added: Vec<&str> = all.lines().filter(|file| !base.lines().any(|other| other == *file)).collect();
    added.sort_unstable();
    let expected = [
        "bin/synod",
        "bin/synod-lab",
        "bin/synodd",
        "share/doc/synod/LICENSE",
        "share/doc/synod/THIRD-PARTY-NOTICES",
        "share/synod/scheduled-backup",
    ];
    assert_eq!(added, expected.map(|file| format!("usr/local/{file}")));

    let mut spec = image.spec("db1");
    assert_ne!(spec.user, 0);
    assert_eq!(["/var/lib", "/usr/local/bin/synodd"].map(|path| image.owner(path)), [0, 0]);
    for path in image.config["Volumes"].as_object().unwrap().keys() {
        let source = volume(directory.path().join("volume"), image.owner(path));
        spec.mounts.push((source, path.clone(), "rw"));
    }
    spec.env.insert("SYNOD_ID".into(), "auto".into());
    spec.env.insert("SYNOD_CLUSTER".into(), "7=db1.example:7001".into());
    let mut closed = Container::start(&host, spec.clone());
    assert_eq!(closed.wait(), 2);
    assert!(closed.log().contains("SYNOD_INSECURE=true"));

    spec.env.insert("SYNOD_INSECURE".into(), "true".into());
    let mut node = Container::start(&host, spec.clone());
    wait_until("the node is ready", || attempt(&mut node.synod("ready")).0 == 0);
    run(&mut node.synod("put color blue"));
    node.stop();
    let ports = "listening on 0.0.0.0:7001 (binary), 127.0.0.1:7101 (debug), 0.0.0.0:7401 (HTTP); advertised as \
                 db1.example:7001; TLS off; users off";
    assert!(node.log().contains(ports) && node.log().contains(" node 7 "));

    // Under Swarm, nodes find each other only after they have become healthy.
    let mut lonely = spec.clone();
    lonely.mounts[0].0 = volume(directory.path().join("other"), spec.user);
    lonely.env.insert("SYNOD_CLUSTER".into(), "1=db1:7001,2=db2:7001".into());
    let mut lonely = Container::start(&host, lonely);
    wait_until("a node without peers is healthy", || {
        check_health(&image.config["Healthcheck"]["Test"], &lonely).0 == 0
    });
    assert_eq!(attempt(&mut lonely.synod("ready")).0, 1);
    lonely.stop();

    spec.host_name = "db2".into();
    let mut stranger = Container::start(&host, spec);
    assert_eq!(stranger.wait(), 2);
    assert!(stranger.log().contains("\"db2\" matches no entry"));
}

#[test]
fn single_container_needs_only_variables() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let host = network.add_host(1);
    let directory = tempfile::tempdir().unwrap();
    let mut spec = image.spec("0123456789ab");
    spec.mounts.push((volume(directory.path().join("volume"), spec.user), "/var/lib/synod".into(), "rw"));
    let mut names = Names::new(directory.path());
    names.set("localhost", Some(&host));
    spec.mounts.push(names.mount());
    let mut bare = Container::start(&host, spec.clone());
    assert_eq!(bare.wait(), 2);

    for option in documented("run a single container").split(" -e ").skip(1) {
        let (name, value) = option.split(' ').next().unwrap().split_once('=').unwrap();
        assert!(bare.log().contains(name), "the error does not name {name}");
        spec.env.insert(name.into(), value.into());
    }
    let node = Container::start(&host, spec);
    wait_until("the node is ready", || attempt(&mut node.synod("ready")).0 == 0);
    assert_eq!(redis(&network.add_host(2), &host, 6379, &[&["SET", "color", "blue"]]), ["+OK"]);
    assert_eq!(run(&mut node.synod("get color")), "blue");
    let (_, findings) = attempt(&mut node.synod("doctor"));
    assert!(findings.contains("all nodes answer") && !findings.contains("7002"), "{findings}");
}

#[test]
fn single_container_takes_a_password() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let host = network.add_host(1);
    let directory = tempfile::tempdir().unwrap();
    let mut spec = image.spec("0123456789ab");
    spec.mounts.push((volume(directory.path().join("volume"), spec.user), "/var/lib/synod".into(), "rw"));
    let mut names = Names::new(directory.path());
    names.set("localhost", Some(&host));
    spec.mounts.push(names.mount());
    let words = shlex::split(documented("run a single container with a password")).unwrap();
    let values = |flag| words.windows(2).filter(move |pair| pair[0] == flag).map(|pair| pair[1].as_str());
    for variable in values("-e") {
        let (name, value) = variable.split_once('=').unwrap_or((variable, "the-password-of-the-shell"));
        spec.env.insert(name.into(), value.into());
    }
    spec.command = vec!["env".into(), format!("--chdir={}", values("-w").next().unwrap())];
    spec.command.extend_from_slice(&words[words.len() - 3..]);
    for start in ["first", "second"] {
        let mut node = Container::start(&host, spec.clone());
        wait_until(&format!("the {start} start is healthy"), || {
            check_health(&image.config["Healthcheck"]["Test"], &node).0 == 0
        });
        let set = ["SET", "color", "blue"];
        let replies = redis(&host, &host, 6379, &[&set, &["AUTH", "the-password-of-the-shell"], &set]);
        assert!(replies[0].starts_with("-NOAUTH") && replies[1..] == ["+OK", "+OK"], "{replies:?}");
        let (code, said) = attempt(&mut node.exec(&["synod", "backup", "--force", "/var/lib/synod/backup"]));
        assert_eq!(code, 0, "{said}");
        node.stop();
    }
}

#[test]
fn a_signal_ends_a_scheduled_backup_that_is_process_1() {
    let Some(network) = Network::create() else { return };
    let image = Image::get();
    let host = network.add_host(1);
    let mut spec = image.spec("backup");
    spec.command = ["/usr/local/share/synod/scheduled-backup", "/backups", "3"].map(String::from).into();
    spec.env.insert("SYNOD_TIMEOUT".into(), "1h".into()); // no node runs, so it waits
    let mut backup = Container::start(&host, spec);
    poll("the backup has begun", || {
        let (_, programs) = attempt(&mut backup.exec(&["sh", "-c", "cat /proc/[0-9]*/comm"]));
        programs.lines().any(|name| name == "synod")
    });
    assert_eq!(backup.terminate(), 143);
}
