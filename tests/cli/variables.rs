//! `synodd` warns about unknown `SYNOD_` variables, and about none that the project itself uses.

use crate::support::ports::Ports;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use synod_node::flags::unknown_variables;

/// Adds every name such as `SYNOD_ID` in the files at or below `path`.
fn collect_names(path: &Path, names: &mut BTreeSet<String>) {
    if let Ok(entries) = fs::read_dir(path) {
        for entry in entries {
            collect_names(&entry.expect("an entry").path(), names);
        }
        return;
    }

    let text = String::from_utf8_lossy(&fs::read(path).expect("a file")).into_owned();
    for (at, _) in text.match_indices("SYNOD_") {
        let name = text[at..].split(|letter: char| !letter.is_ascii_uppercase() && letter != '_').next();
        names.extend(name.filter(|name| !name.ends_with('_')).map(str::to_owned));
    }
}

#[test]
fn no_variable_of_the_commands_or_the_distribution_gets_a_warning() {
    let mut names = BTreeSet::new();
    for path in ["src/cli", "src/command", "src/cluster", "dist", "examples", "Makefile"] {
        collect_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path), &mut names);
    }
    assert!(names.contains("SYNOD_ENDPOINTS") && names.contains("SYNOD_IMAGE"), "{names:?}");
    let warnings = unknown_variables(names.iter().map(|name| (name.as_str(), "")));
    assert_eq!(warnings, [""; 0], "add them to src/node/flags/variables.rs");
}

#[test]
fn a_node_names_a_misspelled_variable_whether_it_starts_or_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = Ports::reserve();
    let run = |data_variable: &str| {
        let mut node = Command::new(env!("CARGO_BIN_EXE_synodd"));
        node.args(["--id", "1", "--cluster", &ports.members(1)]);
        node.args(["--debug-listen", "off", "--segment-bytes", "4MiB", "--exit-with-parent"]);
        node.env_clear().env(data_variable, directory.path().join("data"));
        node.envs([("SYNOD_USER", "hunter2"), ("SYNOD_QUOTA", ""), ("SYNOD_HEARTBEAT", "'50ms'")]);
        // Its input is closed at once, so it ends after its start.
        let output = node.stdin(Stdio::piped()).output().expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, log) = run("SYNOD_DATA_DIR");
    assert!(code == Some(0) && log.contains("did you mean SYNOD_USERS?") && !log.contains("hunter2"), "{log}");
    assert_eq!(log.matches("is not a setting").count(), 1, "{log}");
    let (code, log) = run("SYNOD_DATADIR");
    assert!(code == Some(2) && log.contains("did you mean SYNOD_DATA_DIR?"), "{log}");
}
