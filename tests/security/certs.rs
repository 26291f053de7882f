//! `synod certs`, and every command of `synod` with the certificate of a user.

use crate::support::ports::Ports;
use crate::support::run::{self, Ran, Run};
use crate::support::{TLS, TestCluster, start_cluster};
use std::ffi::OsString;
use std::fs;
use std::path::Path;

/// Runs `synod` with only these variables.
fn synod(variables: &[(&str, OsString)], words: &[&str], input: &str) -> Ran {
    run::synod(words).env_clear().envs(variables.iter().cloned()).run_with(input)
}

#[track_caller]
fn check(variables: &[(&str, OsString)], words: &[&str], input: &str, (code, part): (i32, &str)) {
    synod(variables, words, input).shows(code, part);
}

#[test]
fn a_folder_of_certificates_is_made_extended_and_renewed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("my certs");
    let dir = path.to_str().expect("a name in UTF-8");
    let check = |words: &[&str], expected| check(&[], &[&["certs"], words].concat(), "", expected);
    check(&["renew", dir], (2, "create them with `synod certs init`"));
    check(&["init", dir, "--nodes", "1=db1.example"], (2, "is not HOST:PORT"));
    let nodes = "1=db1.example:7001,2=db2.example:7001";
    check(&["init", dir, "--nodes", nodes], (0, "node-2       copy it to db2.example"));
    check(&["init", dir, "--nodes", nodes], (2, "is not empty"));
    check(&["user", "alice", "--dir", dir], (0, "/my certs/user-alice/tls.crt'\n"));
    check(&["user", "alice", "--dir", dir], (2, "has a certificate"));
    check(&["user", "a/b", "--dir", dir], (2, "is not a valid user name"));
    check(&["node", "4=db4:7001", "--dir", dir], (0, "/my certs/node-4 to db4"));
    check(&["node", "4=db4:7001", "--dir", dir], (2, "node 4 already has a certificate"));
    check(&["node", "4=db4", "--dir", dir], (2, "is not HOST:PORT"));
    check(&["renew", dir, "--host", "kv.example:6379"], (2, "leave out any scheme and port"));
    check(&["renew", dir, "--host", "kv.example"], (0, "also valid for kv.example"));
    check(&["node", "5=db5:7001", "--dir", dir], (0, "also valid for kv.example"));
    check(&["renew", dir], (0, "node-1, node-2, node-4, node-5, user-admin, user-alice"));
    fs::remove_file(path.join("ca/ca.key")).expect("it is there");
    check(&["renew", dir], (2, "--new-ca"));
    check(&["renew", dir, "--new-ca"], (0, "synod certs renew '"));
    check(&["renew", dir, "--drop-old-ca"], (2, "is signed by the old CA"));
    check(&["renew", dir], (0, "All certificates were renewed"));
    check(&["renew", dir, "--drop-old-ca"], (0, "the old CA will no longer be trusted"));
}

#[test]
fn every_command_connects_with_the_certificate_of_a_user_and_mistakes_are_named() {
    let cluster = start_cluster(3, &[TLS, "--allow-faults"]);
    let admin = cluster.variables();
    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup");
    let backup = backup.to_str().expect("a name in UTF-8");
    let bundle = directory.path().join("bundle");
    let bundle = bundle.to_str().expect("a name in UTF-8");
    let synod = env!("CARGO_BIN_EXE_synod");
    let get = format!("{synod} get color && exit 7");
    // The words, standard input, and a part of the output. All end with 0, except for `watch`, which ends with its hook.
    let commands: &[(&[&str], &str, &str)] = &[
        (&["put", "color", "blue"], "", "OK"),
        (&["shell"], "get color\nstatus\n", "blue"),
        (&["lock", "job", "--", synod, "get", "color"], "", "blue"),
        (&["watch", "color", "--initial", "--", "/bin/sh", "-c", &get], "", "blue"),
        (&["import", "-"], "{\"key\":\"a\",\"value\":\"b\"}\n", "1"),
        (&["export"], "", "{\"key\":\"a\",\"value\":\"b\"}"),
        (&["backup", backup], "", "2 keys"),
        (&["verify"], "", "agree"),
        (&["debug", "2", "status"], "", "role"),
        (&["top", "--interval", "50ms"], "", "requests/s"),
        // A node remembers only the messages of the last seconds.
        (&["put", "color", "red"], "", "OK"),
        (&["trace", "color"], "", "ACCEPTED"),
        (&["explain", "color"], "", "of 3 nodes"),
        (&["bundle", bundle], "", "3 reports"),
        (&["bench", "put", "--clients", "4", "--duration", "200ms", "--warmup", "0s", "--seed", "1"], "", "put"),
        (&["run", "-"], "fault 2 slow-sync 1ms 10ms\n", ""),
    ];
    for (words, input, part) in commands {
        let code = if words[0] == "watch" { 7 } else { 0 };
        check(&admin, words, input, (code, part));
    }
    check_mistakes(&cluster, directory.path());
    check_key_usage(&admin, directory.path());
}

/// `doctor` names a CA without a key usage, and has no complaint about that of `synod certs`.
fn check_key_usage(admin: &[(&str, OsString)], directory: &Path) {
    let (_, own) = admin.iter().find(|(name, _)| *name == "SYNOD_TLS_CA").expect("the cluster has TLS");
    let both = directory.join("both.crt");
    fs::write(&both, fs::read_to_string(own).expect("a CA") + include_str!("plain-ca.crt")).expect("a file");

    let said = synod(admin, &["doctor", "--tls-ca", both.to_str().expect("a name in UTF-8")], "").stdout;
    let complaints = Vec::from_iter(said.lines().filter(|line| line.contains("Python refuses")));
    let [complaint] = complaints[..] else { panic!("{said}") };
    assert!(
        complaint.starts_with("hint    CA 2") && complaint.contains("lacks the key usage keyCertSign, so"),
        "{said}"
    );
}

/// What a user has to change is in the message.
fn check_mistakes(cluster: &TestCluster, directory: &Path) {
    let admin = cluster.variables();
    let only = |names: &[&str]| -> Vec<_> {
        let wanted = |(name, _): &&(&str, OsString)| names.iter().any(|part| name.ends_with(part));
        admin.iter().filter(wanted).cloned().collect()
    };
    check(&only(&["ENDPOINTS"]), &["get", "a"], "", (6, "give --tls-ca"));
    check(&only(&["ENDPOINTS", "CA"]), &["get", "a"], "", (6, "give --tls-cert"));

    // Beside a single node, two of the default endpoints are unused.
    let unused = Ports::reserve();
    let endpoints = format!("{},127.0.0.1:{}", cluster.addresses()[0], unused.base);
    let said = synod(&[], &["backup", "-", "--endpoints", &endpoints], "").shows(5, "give --tls-ca").stderr;
    assert!(!said.contains("salvage"), "{said}");

    check(&only(&["ENDPOINTS", "CERT", "KEY"]), &["get", "a"], "", (2, "--tls-cert needs --tls-ca"));
    check(&only(&["ENDPOINTS", "CA", "KEY"]), &["status"], "", (2, "--tls-key needs --tls-cert"));
    let other = directory.join("other");
    let dir = other.to_str().expect("a name in UTF-8");
    check(&[], &["certs", "init", dir, "--nodes", "1=a:1"], "", (0, ""));
    let ca = format!("{dir}/ca/ca.crt");
    let stranger = only(&["ENDPOINTS"]);
    check(&stranger, &["get", "a", "--tls-ca", &ca], "", (6, "was not signed by any CA in"));
    check(&stranger, &["--tls-ca", &ca, "debug", "1", "status"], "", (5, "was not signed by any CA in"));
}

#[test]
fn a_cluster_name_that_go_cannot_parse_gets_a_warning() {
    for (name, is_warned) in [("my prod", true), ("prod/eu", true), ("prod.", true), ("prod-1.eu", false)] {
        let directory = tempfile::tempdir().expect("a directory");
        let dir = directory.path().to_str().expect("a name in UTF-8");
        let words = ["certs", "init", dir, "--nodes", "1=db1.example:7001", "--cluster-name", name];
        let text = synod(&[], &words, "").ok().text();
        assert_eq!(text.contains("programs in Go"), is_warned, "{name}: {text}");
    }
}
