//! `synod sync`: a folder becomes the keys of a prefix.

use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, at_terminal, read_to};
use crate::support::{self, PATIENCE, TestCluster, start_cluster};
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::process::Stdio;
use synod_client::blocking::Client;
use synod_lab::cluster::local::REDIS_ADDRESS;
use tempfile::TempDir;

struct Site {
    client: Client,
    cluster: TestCluster,
    folder: TempDir,
}

impl Site {
    fn with_files(names: &[&str]) -> Site {
        let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
        let client = support::client(&cluster.addresses(), PATIENCE);
        let site = Site { client, cluster, folder: support::directory() };
        names.iter().for_each(|name| site.write(name, "file"));
        site
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a file has a folder")).expect("the folder is writable");
        fs::write(path, bytes).expect("the folder is writable");
    }

    fn run(&self, line: &str) -> Ran {
        self.cluster.synod(line.split(' ')).current_dir(&self.folder).run()
    }

    fn keys(&self) -> String {
        self.run("list").stdout.trim_end().replace('\n', " ")
    }
}

#[test]
fn differences_take_one_revision() {
    let mut site = Site::with_files(&["same", "gone"]);
    site.write("db/url", "a\nb\nc\n");
    site.run("sync . app/").shows(0, "in revision 1");
    site.run("sync . app/").shows(0, "nothing to change");
    site.run("sync . app/ --delete --dry-run").ok();
    let before = site.run("export").stdout;

    fs::remove_file(site.folder.path().join("gone")).unwrap();
    site.run("sync . app/").shows(0, "keep\tapp/gone\t");
    site.write("db/url", "a\nx\nc\n");
    site.write("new", "");
    let plan = "change\tapp/db/url\t6 -> 6 bytes\ndelete\tapp/gone\t4 bytes\nadd\tapp/new\t0 bytes\n";
    assert_eq!(site.run("sync . app/ --delete --dry-run").shows(1, "").stdout, plan);
    site.run("sync . app/ --dry-run --diff").shows(1, "bytes\n  - b\n  + x\nkeep");
    let ran = site.run("sync . app/ --delete --output json").shows(0, r#""add":1,"change":1,"delete":1,"revision":2"#);
    assert_eq!(site.keys(), "app/db/url app/new app/same");
    assert_eq!(site.client.get("app/same").unwrap().unwrap().version, 1);

    site.run(ran.stderr.split_once("to take it back: synod ").unwrap().1.trim_end()).ok();
    assert_eq!(site.run("export").stdout, before);
}

#[test]
fn bytes_are_unchanged() {
    let mut site = Site::with_files(&[]);
    let bytes = b"\xef\xbb\xbfa = 1\r\n\0\xff\x1b[2J\n";
    site.write("a\x1b\nb", bytes);
    assert!(!site.run("sync . app/ --diff").ok().text().contains('\x1b'));
    assert_eq!(site.client.get("app/a\x1b\nb").unwrap().unwrap().value, &bytes[..]);
}

#[test]
fn change_after_the_plan_stops_all_writes() {
    let site = Site::with_files(&["a", "b"]);
    let answer_after = |line: &str, answer: &str| {
        let mut terminal = at_terminal("synod sync . app/ --delete");
        terminal.envs(site.cluster.variables());
        let mut child = terminal.current_dir(&site.folder).stdin(Stdio::piped()).start();
        read_to("[y/N]", child.stdout.as_mut().unwrap());
        site.run(line).ok();
        let mut keyboard = child.stdin.take().unwrap();
        writeln!(keyboard, "{answer}").unwrap();
        Ran::end_of(child)
    };
    answer_after("put app/extra 1", "n").shows(1, "did not confirm");
    for line in ["put app/a added", "put app/a changed", "put app/extra 2"] {
        answer_after(line, "y").shows(1, "has changed meanwhile");
    }
    assert_eq!(site.keys(), "app/a app/extra");
}

#[test]
fn leased_keys_and_collections_stay() {
    let site = Site::with_files(&["timed"]);
    let lease = site.run("lease grant 1h").ok().stdout;
    site.run(&format!("put app/leased up --lease {}", lease.trim())).ok();
    site.run("put app/timed file --ttl 1h").ok();
    assert_eq!(Redis::connect(site.cluster.redis_address(1)).ask("RPUSH app/jobs 1"), ":1");
    site.run("sync . app/ --delete").shows(0, "its TTL is removed");
    site.run("ttl app/timed").shows(0, "never");
    ["jobs", "leased", "new"].iter().for_each(|name| site.write(name, "file"));
    site.run("sync . app/").shows(1, "conflict\tapp/jobs\tit is a list\nconflict\tapp/leased\tit belongs to a lease");
    assert_eq!(site.keys(), "app/jobs app/leased app/timed");
}

#[test]
fn leftovers_are_ignored() {
    let site = Site::with_files(&[".git/config", "sub/.gitkeep", "a~", ".a.swp", "#a#"]);
    symlink("ann@host.1", site.folder.path().join(".#a")).unwrap();
    site.run("put app/old.bak 1").ok();
    site.run("sync . app/ --delete").shows(2, "has no files");
    site.write(".env", "1");
    site.run("sync . app/ --delete").shows(0, "ignore\tapp/.git\t");
    assert_eq!(site.keys(), "app/.env app/old.bak");
}

#[test]
fn links_stay_inside_the_folder() {
    let site = Site::with_files(&["secret", "in/sub/a", "in/.git/config"]);
    let link = site.folder.path().join("in/link");
    for (target, code, words) in [
        ("../secret", 2, "out of the folder"),
        ("..", 2, "out of the folder"),
        (".git/config", 2, "an ignored file"),
        (".", 2, "that contains it"),
        ("link", 2, "is broken"),
        ("sub", 0, "revision 1"),
    ] {
        symlink(target, &link).unwrap();
        site.run("sync in app/").shows(code, words);
        fs::remove_file(&link).unwrap();
    }
    assert_eq!(site.keys(), "app/link/a app/sub/a");
}

#[test]
fn bad_input_writes_nothing() {
    let site = Site::with_files(&["ok/a", "odd/a"]);
    site.run("sync ok app").shows(2, "must end with a separator");
    site.run("sync ok ").shows(2, "must end with a separator");
    site.run("sync absent app/").shows(2, "No such file");
    site.run("sync ok/a app/").shows(2, "Not a directory");
    site.run(&format!("sync ok {}", "/".repeat(1024))).shows(2, "more than 1024 bytes");
    UnixListener::bind(site.folder.path().join("odd/s")).unwrap();
    site.run("sync odd app/").shows(2, "not a regular file");
    assert_eq!(site.keys(), "");
}

#[test]
fn change_must_fit_one_revision() {
    let site = Site::with_files(&["large/a"]);
    let large = fs::File::create(site.folder.path().join("large/b")).unwrap();
    for (bytes, words) in [(16 << 20, "too large for one revision"), (17 << 20, "at most 16 MiB")] {
        large.set_len(bytes).unwrap();
        site.run("sync large app/").shows(2, words);
    }
    (0..1024).for_each(|number| site.write(&format!("many/{number}"), ""));
    site.run("sync many app/").shows(0, "in revision 1");
    site.write("many/last", "");
    site.run("sync many other/").shows(2, "too large for one revision");
    site.run("sync many app/").shows(0, "added 1, changed 0 and deleted 0 in revision 2");
}
