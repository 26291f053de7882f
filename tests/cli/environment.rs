//! Environment variables as env files may set them: with quotes, with carriage returns, or empty.

use crate::support::run::{self, Run};
use std::process::Command;

/// The data directory is a file, so the node fails there. The error shows that it has parsed all variables before it.
#[test]
fn a_node_reads_flags_from_variables_of_env_files() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("data"), "").expect("a file");
    let text = Command::new(crate::support::SYNODD)
        .current_dir(directory.path())
        .env("SYNOD_ID", "\"1\"\r")
        .env("SYNOD_CLUSTER", " 1=127.0.0.1:7001\r")
        .env("SYNOD_DATA_DIR", "'data'\r")
        .env("SYNOD_LISTEN", "")
        .env("SYNOD_HEARTBEAT", "\r")
        .env("SYNOD_ALLOW_FAULTS", "")
        .run()
        .shows(3, "")
        .stderr;
    assert!(text.contains("data") && !text.contains("data\\r") && !text.contains('\r'), "{text}");
    let files = std::fs::read_dir(directory.path()).expect("a directory").count();
    assert_eq!(files, 1, "no directory with a carriage return in its name is made");
}

/// `bench --show` opens no connection.
#[test]
fn a_client_reads_flags_from_variables_of_env_files() {
    for endpoints in ["", "\"127.0.0.1:7001,127.0.0.1:7002\"\r"] {
        run::synod(["bench", "get", "--show"])
            .env("SYNOD_ENDPOINTS", endpoints)
            .env("SYNOD_TIMEOUT", "'2s'\r")
            .run()
            .ok();
    }
}
