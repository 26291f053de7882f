//! A node is closed unless it is told otherwise: beyond loopback, on its debug port, and after a restart with fewer flags.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{Run, lines_of, synod};
use crate::support::{self, PATIENCE, SMALL, SYNODD, TLS, exchange, http_get, http_post, start_cluster};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const CERTIFICATES: &str =
    "--tls-ca=certs/node-1/ca.crt --tls-cert=certs/node-1/tls.crt --tls-key=certs/node-1/tls.key";

/// A directory with the certificates, the users file and the data of a single node.
struct Place {
    directory: TempDir,
    ports: Ports,
}

impl Place {
    fn new() -> Place {
        let place = Place { directory: support::directory(), ports: Ports::reserve() };
        synod(["certs", "init", "--nodes", &place.ports.members(1)]).current_dir(&place.directory).run().ok();
        fs::write(place.directory.path().join("users"), "admin no-secret admin\n").expect("it can be written");
        place
    }

    /// The node ends with its standard input. `TLS` among the flags stands for its certificates.
    fn node(&self, flags: &str) -> Command {
        let mut node = Command::new(SYNODD);
        node.current_dir(&self.directory).env_remove("SYNOD_INSECURE").args(SMALL);
        node.args(["--id=1", "--data-dir=data", "--exit-with-parent", "--cluster", &self.ports.members(1)]);
        node.args(flags.replace("TLS", CERTIFICATES).split_whitespace());
        node
    }

    /// Starts the node, and kills it as soon as it listens.
    #[track_caller]
    fn assert_starts(&self, flags: &str, security: &str) {
        let mut node = Process(self.node(flags).stdin(Stdio::piped()).start());
        let lines = lines_of(node.0.stderr.take().expect("it is piped"));
        let mut log = String::new();
        while !log.contains("listening on") {
            log += &lines.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("`{flags}` does not start: {log}"));
        }
        assert!(log.contains(security), "{flags}: {log}");
    }

    /// The refusal must name all these ways on, and change no file.
    #[track_caller]
    fn assert_refuses(&self, flags: &str, ways: &[&str]) {
        let before = self.files();
        let refusal = self.node(flags).run_with("").shows(2, "").stderr;
        assert!(ways.iter().all(|way| refusal.contains(way)), "{flags}: {refusal}");
        assert!(self.files() == before, "`{flags}` has changed the data directory");
    }

    /// `None`: there is no data directory.
    fn files(&self) -> Option<BTreeMap<PathBuf, Vec<u8>>> {
        let paths = fs::read_dir(self.directory.path().join("data")).ok()?.map(|entry| entry.expect("an entry").path());
        Some(paths.map(|path| (path.clone(), fs::read(path).expect("it can be read"))).collect())
    }
}

#[test]
fn open_port_beyond_loopback_is_refused() {
    let place = Place::new();
    let port = place.ports.base + 1;
    let debug = "--debug-allow-remote --debug-listen";
    for flag in ["--listen", "--api-listen", "--redis-listen", "--sentinel-listen", debug] {
        place.assert_refuses(&format!("{flag}=0.0.0.0:{port}"), &["--tls-cert", "--insecure", "SYNOD_INSECURE=true"]);
    }
    place.assert_refuses(
        &format!("TLS --tls-mode=allow --listen=0.0.0.0:{port}"),
        &["--tls-mode require", "--insecure"],
    );
    place.assert_refuses(&format!("--tls-mode=off --listen=0.0.0.0:{port}"), &["--insecure"]);
    place.assert_starts("", "TLS off; users off");
}

#[test]
fn new_cluster_refuses_a_name_with_quotes_or_a_comment() {
    let place = Place::new();
    for name in ["\"prod\"", "prod # the live one"] {
        place.node("").env("SYNOD_CLUSTER_NAME", name).run_with("").shows(2, "--cluster-name");
        assert!(place.files().is_none(), "{name}");
    }

    // A cluster that has such a name keeps it.
    place.assert_starts("--cluster-name=\"prod\"", "TLS off");
    place.node("").env("SYNOD_CLUSTER_NAME", "\"prod\"").run_with("").reports(0, "listening on");
}

#[test]
fn missing_flag_turns_no_security_off() {
    let place = Place::new();
    place.assert_starts("", "TLS off; users off");
    place.assert_starts("TLS --users=users", "TLS required; users from");

    for flags in ["", "--insecure", "--users=off", &format!("--listen=0.0.0.0:{}", place.ports.base)] {
        place.assert_refuses(flags, &["--tls-cert", "--tls-mode off"]);
    }
    for flags in ["TLS", "TLS --insecure", "TLS --tls-mode=require"] {
        place.assert_refuses(flags, &["--users FILE", "--users off"]);
    }
    place.node("TLS").env("SYNOD_USERS", "").run_with("").reports(2, "--users off");
    place.node("TLS").env("SYNOD_USER", "users").run_with("").reports(2, "did you mean SYNOD_USERS?");
    place.assert_starts("TLS --users=users --insecure", "TLS required; users from");
}

#[test]
fn security_is_turned_off_by_one_explicit_start() {
    let place = Place::new();
    place.assert_starts("TLS --users=users", "users from");
    place.assert_starts("TLS --users=off", "TLS required; users off");
    place.assert_starts("TLS", "TLS required; users off");
    place.assert_refuses("", &["--tls-mode off"]);

    for (flags, security) in [("TLS --tls-mode=allow", "TLS optional; users off"), ("--tls-mode=off", "TLS off")] {
        place.assert_starts("TLS --users=users", "users from");
        place.assert_starts(flags, security);
        place.assert_starts("", "TLS off; users off");
    }
}

#[test]
fn local_cluster_drops_tls_only_when_told_to() {
    let directory = support::directory();
    let ports = Ports::reserve();
    let run = |flags: &[&str], line: &str| {
        let mut cluster = support::run::with_path("synod");
        cluster.args([
            "cluster",
            "--nodes=1",
            "--data-dir=data",
            &format!("--base-port={}", ports.base),
            "--exec",
            line,
        ]);
        cluster.args(flags).current_dir(&directory).run()
    };
    run(&["--tls"], "synod put color blue").ok();
    run(&[], "synod get color").reports(2, "-- --tls-mode off");
    run(&["--", "--tls-mode", "off"], "synod get color").shows(0, "blue");
    run(&[], "synod get color").shows(0, "blue");
}

#[test]
fn debug_port_needs_a_certificate_except_for_probes() {
    let mut cluster = start_cluster(1, &[TLS, "--allow-faults"]);
    cluster.synod(["put", "password", "hunter2"]).run().ok();
    let port = cluster.debug_address(1);

    let commands =
        ["get password", "put password mine", "watch p", "slots", "status", "on 1 get password", "fault crash"];
    for command in commands {
        let reply = exchange(port, &format!("{command}\nquit\n"));
        assert!(reply.starts_with("ERR not_allowed clients need TLS"), "{command}: {reply}");
    }
    let pages = ["/", "/trace.json"].map(|page| http_get(port, page, "localhost"));
    for (code, text) in pages.into_iter().chain([http_post(port, "/do", "1 put password mine")]) {
        assert!(code == 403 && text.contains("need TLS"), "{code} {text}");
    }

    cluster.wait_for("the node is ready", |_| exchange(port, "ready\nping\nquit\n").ends_with("OK\nOK pong\nOK bye\n"));
    for page in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(http_get(port, page, "localhost").0, 200, "{page}");
    }
    assert!(cluster.ask(1, "get password").expect("the admin's certificate works").contains("hunter2"));
    cluster.synod(["debug", "1", "get", "password"]).run().shows(0, "hunter2");
}

#[test]
fn name_of_a_removed_user_is_not_reused_by_accident() {
    let place = Place::new();
    let user = |line: &str| synod(format!("user {line} --users users").split(' ')).current_dir(&place.directory).run();
    let text = || fs::read_to_string(place.directory.path().join("users")).expect("it can be read");
    user("add ann read --no-secret").ok();
    user("remove ann").ok();

    let before = text();
    let refusal = user("add ann read").reports(2, "--reuse-name").reports(2, "Rotating the CA");
    assert_eq!((refusal.stdout.as_str(), text()), ("", before));

    user("add anna read").ok();
    user("add ann read --reuse-name").ok();
    assert!(!text().contains("removed"));
}
