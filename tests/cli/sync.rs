//! `synod sync`: a folder becomes the keys of a prefix.

use crate::support::far_link::Link;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, at_terminal, read_to};
use crate::support::{self, PATIENCE, TestCluster, start_cluster};
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_client::blocking::Client;
use synod_cluster::local::REDIS_ADDRESS;
use synod_proto::kv::{Action, Condition, Test, Txn};
use tempfile::TempDir;

struct Site {
    client: Client,
    cluster: TestCluster,
    folder: TempDir,
}

impl Site {
    fn with_files(names: &[&str]) -> Site {
        Site::with_flags(&["--redis-listen", REDIS_ADDRESS], names)
    }

    fn with_flags(flags: &[&str], names: &[&str]) -> Site {
        let cluster = start_cluster(1, flags);
        let client = support::client(&cluster.addresses(), PATIENCE);
        let site = Site { client, cluster, folder: support::directory() };
        for name in names {
            site.write(name, "file");
        }
        site
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a file has a folder")).expect("the folder is writable");
        fs::write(path, bytes).expect("the folder is writable");
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.folder.path().join(name)).expect("the file exists");
    }

    fn run(&self, line: &str) -> Ran {
        self.cluster.synod(line.split(' ')).current_dir(&self.folder).run()
    }

    fn run_without_git(&self, line: &str) -> Ran {
        self.cluster.synod(line.split(' ')).current_dir(&self.folder).env("PATH", "").run()
    }

    /// Runs `line` while a sync waits for its confirmation.
    fn answer_after(&self, flags: &str, line: &str, answer: &str) -> Ran {
        let mut terminal = at_terminal(&format!("synod sync . app/ {flags}"));
        terminal.envs(self.cluster.variables());
        let mut child = terminal.current_dir(&self.folder).stdin(Stdio::piped()).start();
        read_to("[y/N]", child.stdout.as_mut().unwrap());
        self.run(line).ok();
        let mut keyboard = child.stdin.take().unwrap();
        writeln!(keyboard, "{answer}").unwrap();
        Ran::end_of(child)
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

    site.remove("gone");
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
    let answer_after = |line: &str, answer: &str| site.answer_after("--delete", line, answer);
    answer_after("put app/extra 1", "n").shows(1, "did not confirm");
    for line in ["put app/a added", "put app/a changed", "put app/extra 2"] {
        answer_after(line, "y").shows(1, "has changed meanwhile");
    }
    assert_eq!(site.keys(), "app/a app/extra");

    // The plan does not write a key that equals its file, but relies on it.
    site.run("put app/a file").ok();
    answer_after("put app/a other", "y").shows(1, "has changed meanwhile");
    assert_eq!(site.keys(), "app/a app/extra");

    // No condition covers a new key, so the sync notices it afterwards. One with a TTL would have stayed anyway.
    answer_after("put app/late 1", "y").shows(1, "another writer has added one meanwhile");
    assert_eq!(site.keys(), "app/a app/b app/late");
    answer_after("put app/timed 1 --ttl 1h", "y").ok();
    assert_eq!(site.keys(), "app/a app/b app/timed");
}

#[test]
fn change_beyond_the_conditions_is_reported() {
    let site = Site::with_files(&[]);
    for number in 0..1_100 {
        site.write(&format!("{number:04}"), "file");
    }
    site.run("sync . app/ --split").ok();

    for (round, line) in ["put app/1099 other", "del app/1098", "put app/1024 other"].into_iter().enumerate() {
        site.write("0000", round.to_string());
        site.answer_after("", line, "y").shows(1, "another writer has changed one meanwhile");
        site.run("sync . app/").shows(0, "in revision");
    }
    site.write("0000", "last");
    site.answer_after("", "put app/without-a-file 1", "y").ok();
}

#[test]
fn change_to_a_key_that_a_split_has_written_is_reported() {
    let mut site = Site::with_files(&[]);
    for number in 0..1_100 {
        site.write(&format!("{number:04}"), "x".repeat(2_000));
    }

    // The upload takes six seconds.
    let mut link = Link::new(Duration::from_millis(10), 3_000_000);
    let far = link.lead_to(&site.cluster.addresses()[0]);
    let sync =
        site.cluster.synod(["sync", ".", "app/", "--split", "--endpoints", &far]).current_dir(&site.folder).start();
    support::wait_for("the first key", || site.client.get("app/0000").unwrap().is_some());
    site.client.put("app/0000", "other").unwrap();
    Ran::end_of(sync).reports(1, "another writer has changed one meanwhile");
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
    for name in &["jobs", "leased", "new"] {
        site.write(name, "file");
    }
    site.run("sync . app/").shows(1, "conflict\tapp/jobs\tit is a list\nconflict\tapp/leased\tit belongs to a lease");
    assert_eq!(site.keys(), "app/jobs app/leased app/timed");
}

#[test]
fn leftovers_are_ignored() {
    let site = Site::with_files(&[".git/config", "sub/.gitkeep", "a~", ".a.swp", "#a#"]);
    symlink("ann@host.1", site.folder.path().join(".#a")).unwrap();
    site.run("put app/old.bak 1").ok();
    site.run_without_git("sync . app/ --delete").shows(2, "has no files");
    site.write(".env", "1");
    site.run_without_git("sync . app/ --delete").shows(0, "ignore\tapp/.git\t");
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
        site.run_without_git("sync in app/").shows(code, words);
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
    for number in 0..1024 {
        site.write(&format!("many/{number}"), "");
    }
    site.run("sync many app/").shows(0, "in revision 1");
    site.write("many/last", "");
    site.run("sync many other/").shows(2, "too large for one revision");
    site.run("sync many app/").shows(0, "added 1, changed 0 and deleted 0 in revision 2");
    site.run("sync many other/ --split").shows(0, "added 1025, changed 0 and deleted 0 in 2 revisions");
    site.run("sync many other/ --dry-run").ok();
}

#[test]
fn redis_lock_stays() {
    let site = Site::with_files(&["a"]);
    assert_eq!(Redis::connect(site.cluster.redis_address(1)).ask("SET app:lock me NX PX 600000"), "+OK");
    site.run("sync . app: --delete").shows(0, "keep\tapp:lock\tit has a TTL");
    assert_eq!(site.keys(), "app:a app:lock");
}

#[test]
fn keys_of_an_empty_folder_stay() {
    let site = Site::with_files(&["in/a", "in/common/tax", "in/plain/last"]);
    site.run("sync in app/").ok();
    site.remove("in/common/tax");
    site.run("sync in app/ --delete").shows(2, "common\" is empty, so its 1 key would be deleted");
    site.run("sync in app/").shows(0, "keep\tapp/common/tax");
    site.run("sync in app/ --delete --allow-incomplete").shows(0, "deleted 1");

    fs::remove_dir_all(site.folder.path().join("in/plain")).unwrap();
    site.run("sync in app/ --delete").shows(0, "deleted 1");
    assert_eq!(site.keys(), "app/a");
}

#[test]
fn ignore_rules_are_not_passed_over_without_git() {
    let site = Site::with_files(&[".git/HEAD", "in/a", "in/.env"]);
    for file in [".gitignore", ".git/info/exclude"] {
        site.write(file, "# secrets\n.env\n");
        site.run_without_git("sync in app/").shows(2, &format!("{file}\" may exclude it"));
        site.run_without_git("sync in app/ --include-ignored --dry-run").shows(1, "app/.env");
        site.write(file, "# no rule\n\n");
    }
    assert_eq!(site.keys(), "");
    site.run_without_git("sync in app/").shows(0, "added 2");
}

#[test]
fn max_delete_stops_all_writes() {
    let site = Site::with_files(&["old/a", "old/b", "new/c"]);
    site.run("sync old app/ --delete --max-delete 0").ok();
    site.run("sync new app/ --delete --max-delete 1").shows(2, "would delete 2 keys");
    assert_eq!(site.keys(), "app/a app/b");
    site.run("sync new app/ --delete --max-delete 2").shows(0, "deleted 2");
}

#[test]
fn kubernetes_volume_gives_one_key_per_file() {
    let site = Site::with_files(&["..notes", "volume/..2026/db/password"]);
    symlink("..2026", site.folder.path().join("volume/..data")).unwrap();
    symlink("..data/db", site.folder.path().join("volume/db")).unwrap();
    site.run("put app/volume/..2025/db/password old").ok();
    site.run("sync . app/ --delete").ok();
    assert_eq!(site.keys(), "app/..notes app/volume/db/password");
}

#[test]
fn shrinking_works_at_a_full_quota() {
    let site = Site::with_flags(&["--quota", "64KiB"], &[]);
    site.write("a", [0; 60_000]);
    site.run("sync . app/").ok();
    site.write("a", [0; 55_000]);
    site.run("sync . app/").shows(0, "in revision 2");
    site.remove("a");
    site.write("b", [0; 50_000]);
    site.run("sync . app/ --delete").shows(0, "in revision 3");
}

#[test]
fn sparse_checkout_is_refused_without_git() {
    let site = Site::with_files(&["main/in/a", "linked/in/a"]);
    site.write("linked/.git", "gitdir: ../main/.git/worktrees/linked\n");
    site.write("main/.git/worktrees/linked/commondir", "../..\n");
    let sync = |folder| {
        site.cluster.synod(["sync", folder, "app/", "--delete"]).current_dir(&site.folder).env("PATH", "").run()
    };
    for (file, setting, codes) in [
        ("config", "sparseCheckoutCone = true", [0, 0]),
        ("config.worktree", "sparseCheckout = true", [2, 0]),
        ("config", "sparsecheckout\r", [2, 2]),
        ("worktrees/linked/config.worktree", "sparseCheckout = False # disabled", [2, 0]),
    ] {
        site.write(&format!("main/.git/{file}"), format!("[core]\n\t{setting}\n"));
        for (folder, code) in ["main/in", "linked/in"].into_iter().zip(codes) {
            site.run("put app/left-out 1").ok();
            sync(folder).shows(code, if code == 0 { "app/left-out" } else { "this checkout is sparse" });
        }
    }
    sync("main/in").ok(); // it has nothing to delete
}

mod slow {
    use super::*;

    fn git(site: &Site, line: &str) {
        let mut git = Command::new("git");
        git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        git.args("-c user.name=test -c user.email=test@example.invalid -c protocol.file.allow=always".split(' '));
        git.args(line.split(' ')).current_dir(&site.folder).run().ok();
    }

    #[test]
    #[ignore = "make test-slow"]
    fn files_that_git_ignores_are_left_out() {
        let site = Site::with_files(&["in/db", "in/public.key", "build/tax", "in/inner/a", "keys/only.key"]);
        site.write(".gitignore", ".env\n*.key\nbuild/\ncache/\n");
        site.write("in/inner/.gitignore", "token");
        for line in ["init", "add in/db .gitignore", "add --force in/public.key", "init in/inner"] {
            git(&site, line);
        }
        for name in ["in/.env", "in/signing.key", "in/cache/page", "in/new", "in/inner/token", "build/.env"] {
            site.write(name, "untracked");
        }

        site.run("sync in app/").shows(0, "ignore\tapp/.env\tgit ignores it");
        assert_eq!(site.keys(), "app/db app/inner/a app/new app/public.key");
        site.run("sync build built/").shows(0, "added 2");
        site.run("sync keys keys/").shows(2, "git ignores all files");

        symlink("cache/page", site.folder.path().join("in/link")).unwrap();
        site.run("sync in app/").shows(2, "to a file that git ignores");
        site.remove("in/link");

        // A key that an earlier sync has published is neither left stale nor deleted.
        site.run("sync in app/ --include-ignored").shows(0, "added 4");
        let ran = site.run("sync in app/ --delete").shows(1, "conflict\tapp/cache/page\tgit ignores its file");
        assert_eq!(ran.stdout.matches("conflict\t").count(), 4, "{ran:?}");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn checkout_of_another_owner_needs_safe_directory() {
        let site = Site::with_files(&["in/a", "in/.env"]);
        git(&site, "init");
        site.write(".git/info/exclude", ".env\n");
        site.write("gitconfig", "");
        let sync = || {
            let mut command = site.cluster.synod(["sync", "in", "app/"]);
            command.env("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1").env("GIT_CONFIG_NOSYSTEM", "1");
            command.env("GIT_CONFIG_GLOBAL", site.folder.path().join("gitconfig")).current_dir(&site.folder).run()
        };

        let refused = sync().reports(2, "safe.directory");
        assert!(!refused.stderr.contains("--include-ignored"), "{refused:?}");
        site.write("gitconfig", "[safe]\n\tdirectory = *\n");
        sync().ok();
        assert_eq!(site.keys(), "app/a");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn pattern_for_the_contents_of_a_folder_applies() {
        let site = Site::with_files(&["in/public", "in/secret"]);
        site.write(".gitignore", "in/*\n!in/public\n");
        git(&site, "init");
        site.run("sync in app/").shows(0, "ignore\tapp/secret\tgit ignores it");
        assert_eq!(site.keys(), "app/public");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn sparse_checkout_keeps_submodules_and_linked_folders() {
        let site = Site::with_files(&["rates/eu/tax", "rates/us/tax", "shop/web/port", "shop/live/.gitkeep"]);
        let git = |lines: &str| {
            for line in lines.split("; ") {
                git(&site, line);
            }
        };
        symlink("../web", site.folder.path().join("shop/live/web")).expect("the folder is writable");
        git("init rates; -C rates add .; -C rates commit -m first");
        git("init shop; -C shop submodule add ../rates shared/rates; -C shop add .; -C shop commit -m first");
        site.run("sync shop app/").ok();
        for (lines, folder, missing) in [
            ("clone --sparse shop a; -C a sparse-checkout set web live", "a", "shared/rates"),
            ("clone --recursive shop b; -C b sparse-checkout set web shared", "b", "live/web"),
            ("clone --recursive shop c; -C c/shared/rates sparse-checkout set eu", "c", "shared/rates/us/tax"),
        ] {
            git(lines);
            site.run(&format!("sync {folder} app/ --delete")).shows(2, &format!("{missing}\" is in git but not"));
        }
        fs::remove_dir_all(site.folder.path().join("shop/shared/rates/us")).unwrap();
        site.run("sync shop app/ --delete").shows(0, "delete\tapp/shared/rates/us/tax");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn sparse_checkout_is_refused() {
        let site = Site::with_files(&["in/eu/a", "in/eu/b", "in/us/a"]);
        let git = |line| git(&site, line);
        site.run("sync in app/").ok();
        git("init");
        git("add .");
        git("commit -m first");
        git("sparse-checkout set in/eu");
        site.run("sync in app/ --delete").shows(2, "not in this sparse checkout");
        site.remove("in/eu/b");
        site.run("sync in/eu app/eu/ --delete").ok();
        assert_eq!(site.keys(), "app/eu/a app/us/a");

        // Git leaves its sparse-checkout file behind.
        git("sparse-checkout disable");
        fs::remove_dir_all(site.folder.path().join("in/us")).unwrap();
        site.run_without_git("sync in app/ --delete").shows(0, "delete\tapp/us/a");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn split_deletes_first_only_to_free_space() {
        let site = Site::with_flags(&["--quota", "592KiB"], &[]);
        site.write("old/0", vec![0; 300_000]);
        site.run("sync old app/").ok();
        for number in 1..2100 {
            site.write(&format!("new/{number}"), [0; 80]);
        }
        let line = "sync new app/ --delete --split --timeout 2s";
        let ran = site.run(line).shows(3, "1024 of 2100 keys were already written");
        site.run(ran.stderr.split_once("to take it back: synod ").unwrap().1.trim_end()).ok();
        assert_eq!(site.keys(), "app/0");

        site.run(&format!("put other {}", "x".repeat(100_000))).ok();
        for number in 1501..2100 {
            site.remove(&format!("new/{number}"));
        }
        site.run(line).shows(0, "added 1500, changed 0 and deleted 1 in 2 revisions");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn renamed_files_keep_a_key_at_a_full_quota() {
        let site = Site::with_flags(&["--quota", "1MiB", "--redis-listen", REDIS_ADDRESS], &[]);
        for (folder, bytes) in [("first/old", 300), ("second/new", 290)] {
            for number in 0..1500 {
                site.write(&format!("{folder}/{number}"), vec![0; bytes]);
            }
        }
        site.run("sync first app/ --split").ok();
        // This goes past the quota, into its reserve.
        let fill = "#!lua flags=allow-oom\nreturn redis.call('setrange', 'other', 490000, 'x')";
        assert_eq!(Redis::connect(site.cluster.redis_address(1)).call(&["EVAL", fill, "0"]), ":490001");
        site.run("sync second app/ --split --delete --timeout 3s").shows(0, "added 1500, changed 0 and deleted 1500");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn quota_counts_only_certain_savings() {
        let site = Site::with_flags(&["--quota", "64KiB"], &[]);
        site.write("a", [0; 60_000]);
        site.run("sync . app/").ok();
        let put = |bytes| Action::put("b", vec![0_u8; bytes]);
        let del = || Action::del("app/a");
        let cases = [
            (vec![Test::Exists], vec![del(), put(9_000)], vec![]),
            (vec![Test::Version(2)], vec![del(), put(9_000)], vec![]),
            (vec![Test::Version(1)], vec![put(9_000)], vec![]),
            (vec![Test::Version(1); 2], vec![del(), del(), put(90_000)], vec![]),
            (vec![Test::Version(1), Test::Absent], vec![del()], vec![put(9_000)]),
        ];
        // A client retries `no_space` until its timeout, so the cases run side by side.
        std::thread::scope(|scope| {
            for (tests, then, otherwise) in cases {
                let addresses = site.cluster.addresses();
                let conditions = tests.into_iter().map(|test| Condition { key: "app/a".into(), test }).collect();
                scope.spawn(move || {
                    let mut client = support::client(&addresses, Duration::from_secs(2));
                    client.txn(Txn { conditions, then, otherwise, is_divisible: false }).unwrap_err();
                });
            }
        });
        assert_eq!(site.keys(), "app/a");
    }
}
