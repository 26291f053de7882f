//! Golden scripts: one scenario per file, with the property it shows as the first comment.
//!
//! A line that begins with `>` has commands (see src/lab/stage/commands.rs). The lines after it are the recorded messages
//! and actions of the nodes. `make scripts` records them again: review the changes before you commit them.
//! `SCRIPT=watermark cargo test --test all scripts` runs only the files whose names contain that word.
//!
//! After `show answers`, a script records only outcomes, which suits long schedules. `make scripts` also records the
//! playground's scripts in `src/lab/playground/scripts`.
//!
//! A scenario runs the current protocol, and the test fails if one of its nodes has an older version. Scenarios about
//! upgrades and older builds belong in `tests/scripts/old_versions`.
//!
//! A real leader sends a heartbeat within a millisecond of a chosen entry, unless a proposal follows. The stage omits
//! it, because its timer would change what `wait` does in saved scripts. `wake_ups.rs` tests it instead.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use synod_lab::stage::Stage;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

#[test]
fn golden_scripts_match_their_recorded_output() {
    let records = std::env::var_os("RECORD").is_some();
    let wanted = std::env::var("SCRIPT").unwrap_or_default();
    let mut differing = 0;
    for path in scripts().into_iter().filter(|path| name(path).contains(&wanted)) {
        let recorded = std::fs::read_to_string(&path).expect("a script can be read");
        assert!(recorded.starts_with("# "), "{}: begins with its property, as a comment", name(&path));
        let played = play(&path, &recorded);
        if records {
            std::fs::write(&path, &played).expect("a script can be written");
        } else if played != recorded {
            differing += 1;
            eprintln!("{} plays otherwise than recorded (-: recorded, +: played now):\n", path.display());
            eprintln!("{}", diff(&recorded, &played));
        }
    }
    assert_eq!(differing, 0, "scripts differ; if that is meant, record them: make scripts");
}

#[test]
#[should_panic(expected = "a node runs an old protocol")]
fn script_on_previous_version_fails() {
    play(Path::new("tests/scripts/behind.script"), &format!("> cluster 3 version={}", PROTOCOL_VERSION_MAX - 1));
}

/// The scenarios, and the playground's story, exercises, solutions and lessons.
pub(crate) fn scripts() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<PathBuf> = [
        "tests/scripts",
        "tests/scripts/old_versions",
        "src/lab/playground/scripts",
        "src/lab/playground/scripts/story",
        "src/lab/playground/scripts/lessons",
    ]
    .iter()
    .flat_map(|folder| std::fs::read_dir(root.join(folder)).expect("the folder of scripts"))
    .map(|entry| entry.expect("an entry of the folder").path())
    .filter(|path| path.extension().is_some_and(|extension| extension == "script"))
    .collect();
    paths.sort();
    paths
}

fn name(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Runs a script. Returns it with the new output in place of the recorded one; comments and empty lines stay.
fn play(path: &Path, script: &str) -> String {
    let mut stage = Stage::default();
    let mut played = String::new();
    let is_current = path.parent().is_some_and(|folder| folder.ends_with("tests/scripts"));
    for (index, line) in script.lines().enumerate() {
        let Some(commands) = line.strip_prefix("> ") else {
            if line.is_empty() || line.starts_with('#') {
                played += &format!("{line}\n");
            }
            continue;
        };
        played += &format!("{line}\n");
        let lines = catch_unwind(AssertUnwindSafe(|| stage.play(commands)))
            .unwrap_or_else(|_| Err("a node panicked".into()))
            .unwrap_or_else(|error| panic!("{}:{}: {line}: {error}", path.display(), index + 1));
        assert!(
            !(is_current && stage.has_older_build()),
            "{}:{}: a node runs an old protocol: move the script to old_versions if that protocol is its subject",
            path.display(),
            index + 1
        );
        for line in lines {
            played += &format!("{line}\n");
        }
    }
    played
}

/// A line diff of `old` and `new` by their longest common subsequence, with some context.
fn diff(old: &str, new: &str) -> String {
    const AROUND: usize = 2;
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    let mut common = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i][j] = if old[i] == new[j] {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }
    let mut i = 0;
    let mut j = 0;
    let mut lines = Vec::new();
    while i < old.len() || j < new.len() {
        if i < old.len() && j < new.len() && old[i] == new[j] {
            lines.push((' ', old[i]));
            i += 1;
            j += 1;
        } else if j == new.len() || (i < old.len() && common[i + 1][j] >= common[i][j + 1]) {
            lines.push(('-', old[i]));
            i += 1;
        } else {
            lines.push(('+', new[j]));
            j += 1;
        }
    }
    let is_near = |at: usize| {
        let window = at.saturating_sub(AROUND)..(at + AROUND + 1).min(lines.len());
        lines[window].iter().any(|(mark, _)| *mark != ' ')
    };
    let shown = lines.iter().enumerate().filter(|(at, _)| is_near(*at));
    shown.map(|(_, (mark, line))| format!("{mark} {line}\n")).collect()
}
