//! `docs/internals/invariants.md` and the code name the same invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use synod::rules::Rules;
use synod_sim::lessons::LESSONS;
use synod_sim::narrate;

/// Words in the code that are written like the names of invariants.
const OTHER_NAMES: [&str; 12] = [
    "buffer-redux",
    "cas-register",
    "finish-upgrade",
    "hll-sparse-max-bytes",
    "in-order",
    "keep-alive",
    "lease-run",
    "ms-sequence",
    "no-op",
    "notify-keyspace-events",
    "redis-server",
    "scheduled-backup",
];

/// One row of the register.
struct Row {
    name: String,
    /// Whether the row says what holds. Otherwise its first module does.
    has_statement: bool,
    /// The files that the row links to.
    kept_in: Vec<String>,
    noticed_by: String,
}

fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn exists(path: &str) -> bool {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path).exists()
}

/// The Rust files below these directories.
fn sources(directories: &[&str]) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut open: Vec<PathBuf> = directories.iter().map(|directory| root.join(directory)).collect();
    let mut files = Vec::new();
    while let Some(path) = open.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(&path).expect("the directory can be read");
            open.extend(entries.map(|entry| entry.expect("the directory can be read").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// The texts between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn register() -> Vec<Row> {
    let page = read("docs/internals/invariants.md");
    let (tables, _) = page.split_once("\n## Mistakes").expect("the list of mistakes ends the tables");
    let rows = tables.lines().filter(|line| line.starts_with("| `"));
    rows.map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let (["", name, kept_in, noticed_by, ""] | ["", name, _, kept_in, noticed_by, ""]) = cells[..] else {
            panic!("three or four columns: {line}");
        };
        let links = kept_in.split("](../../").skip(1).filter_map(|rest| rest.split_once(')'));
        Row {
            name: name.trim_matches('`').into(),
            has_statement: cells.len() == 6,
            kept_in: links.map(|(file, _)| file.into()).collect(),
            noticed_by: noticed_by.into(),
        }
    })
    .collect()
}

/// Whether `text` is written like the name of an invariant: words joined by hyphens, but not the name of a package or a setting.
fn is_name(text: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    text.contains('-')
        && text.split('-').all(is_word)
        && !text.starts_with("synod-")
        && !synod_gateway::settings::NAMES.contains(&text)
}

/// The names in a line of code: in backquotes in a comment, or before the colon that follows them in a message.
fn names_in(line: &str) -> Vec<&str> {
    let comment = line.find("//").map_or("", |at| &line[at..]);
    let messages = line.split('"').skip(1).step_by(2);
    let in_messages = messages.filter_map(|message| Some(message.split_once(": ")?.0));
    quoted(comment).chain(in_messages).filter(|text| is_name(text)).collect()
}

/// Whether a line of code states an invariant: a module's header names it, or a comment has it before a colon.
fn states(line: &str, name: &str) -> bool {
    let in_header = line.starts_with("//!") && line.contains(&format!("`{name}`"));
    in_header || line.contains(&format!("`{name}`:"))
}

/// The names in all packages, each with a file that has it.
fn names_in_code() -> BTreeMap<String, PathBuf> {
    let mut names = BTreeMap::new();
    for path in sources(&["src"]) {
        for line in read(&path).lines() {
            let found = names_in(line).into_iter().filter(|name| !OTHER_NAMES.contains(name));
            names.extend(found.map(|name| (name.to_string(), path.clone())));
        }
    }
    names
}

/// The names that the checker of the simulator reports. Its last two are about the simulator itself.
fn checks() -> BTreeSet<&'static str> {
    let names = narrate::rules().map(|(name, _)| *name);
    names.filter(|name| !["panic", "history"].contains(name)).collect()
}

/// The names with which the messages of the server's assertions begin, without those in tests.
fn asserted() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in sources(&["src/paxos", "src/engine", "src/redis", "src/gateway", "src/redis-front", "src/node"]) {
        let own_path = path.strip_prefix(env!("CARGO_MANIFEST_DIR")).expect("it is in the repository");
        if own_path.to_string_lossy().contains("test") {
            continue;
        }
        let text = read(&path);
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let calls = ["assert!(", "assert_eq!(", "panic!(", ".expect("].map(|call| product.split(call).skip(1));
        let messages = calls.into_iter().flatten().filter_map(|rest| rest.split(";\n").next()?.split('"').nth(1));
        names.extend(messages.filter_map(|message| Some(message.split_once(": ")?.0.to_string())));
    }
    names
}

#[test]
fn the_register_says_which_invariants_are_asserted() {
    let asserted = asserted();
    let is_wrong = |row: &Row| row.noticed_by.starts_with("assertion") != asserted.contains(&row.name);
    let wrong: Vec<String> = register().into_iter().filter(is_wrong).map(|row| row.name).collect();
    assert!(wrong.is_empty(), "docs/internals/invariants.md is wrong about the assertions of {wrong:?}");
}

#[test]
fn every_invariant_that_the_code_names_is_in_the_register() {
    let rows = register();
    let known: BTreeSet<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(known.len(), rows.len(), "each invariant has one row");
    let in_code = names_in_code().into_iter();
    let steps_of_the_story = ["ballots", "promises", "adoption"];
    let elsewhere = checks().into_iter().chain(Rules::names().filter(|name| !steps_of_the_story.contains(name)));
    let named = in_code.chain(elsewhere.map(|name| (name.to_string(), "synod sim".into())));
    let safety = read("docs/internals/safety.md");
    let in_arguments = quoted(&safety).filter(|text| is_name(text));
    let named = named.chain(in_arguments.map(|name| (name.to_string(), "safety.md".into())));
    let unknown: Vec<_> = named.filter(|(name, _)| !known.contains(name.as_str())).collect();
    assert!(unknown.is_empty(), "docs/internals/invariants.md lacks {unknown:#?}");
}

#[test]
fn every_invariant_of_the_register_is_named_where_it_is_kept() {
    let in_code = names_in_code();
    let mut wrong = Vec::new();
    for Row { name, has_statement, kept_in, .. } in register() {
        assert!(!kept_in.is_empty(), "{name}: which module keeps it?");
        let elsewhere = kept_in.iter().filter(|file| !exists(file) || !read(file).contains(&format!("`{name}`")));
        wrong.extend(elsewhere.map(|file| format!("{name}: not in {file}, but in {:?}", in_code.get(&name))));
        if !has_statement && exists(&kept_in[0]) && !read(&kept_in[0]).lines().any(|line| states(line, &name)) {
            wrong.push(format!("{name}: neither the page nor {} says what holds", kept_in[0]));
        }
    }
    assert!(wrong.is_empty(), "docs/internals/invariants.md is wrong: {wrong:#?}");
}

#[test]
fn every_test_script_check_and_lesson_of_the_register_exists() {
    let code: String = sources(&["src", "tests"]).iter().map(read).collect();
    let after_fn = code.split("#[test]").skip(1).filter_map(|rest| Some(rest.split_once("fn ")?.1));
    let tests: BTreeSet<&str> = after_fn.filter_map(|rest| Some(rest.split_once('(')?.0)).collect();
    let is_test = |name: &str| tests.contains(name);
    let folders = ["tests/scripts", "tests/scripts/old_versions"];
    let is_script = |name: &str| folders.iter().any(|folder| exists(&format!("{folder}/{name}.script")));
    let explorer: String = sources(&["src/paxos/tests/explore"]).iter().map(read).collect();
    let rows = register();
    for Row { name, noticed_by, .. } in &rows {
        assert!(!noticed_by.is_empty(), "{name}: what notices that it is broken?");
        for test in quoted(noticed_by) {
            assert!(is_test(test) || is_script(test), "{name}: there is no test or script {test}");
        }
        let has_check = noticed_by.contains("simulator");
        let has_lesson = noticed_by.contains("lesson");
        assert_eq!(has_check, checks().contains(name.as_str()), "{name}: the simulator");
        assert_eq!(has_lesson, LESSONS.iter().any(|lesson| lesson.name == *name), "{name}: the lesson");
        assert_eq!(noticed_by.contains("explorer"), explorer.contains(&format!("\"{name}: ")), "{name}: the explorer");
    }
    // Shorter names with an underscore are fields and modules.
    for test in quoted(&read("docs/internals/safety.md")).filter(|text| text.matches('_').count() > 1) {
        assert!(is_test(test) || is_script(test), "safety.md: there is no test or script {test}");
    }
    let page = read("docs/internals/invariants.md");
    let (_, mistakes) = page.split_once("\n## Mistakes").expect("a list of mistakes");
    for line in mistakes.lines().filter(|line| line.starts_with("| ") && line.contains('`')) {
        let (_, prevented_by) = line.trim_end_matches(" |").rsplit_once(" | ").expect("two columns");
        for name in quoted(prevented_by) {
            let is_known = rows.iter().any(|row| row.name == name) || is_test(name) || is_script(name);
            assert!(is_known, "{name}: neither an invariant nor a test");
        }
    }
}

/// The proofs in module headers name their guards as `safety.md` does: alone in parentheses.
#[test]
fn guards_in_module_headers_exist() {
    let code: String = sources(&["src", "tests"]).iter().map(read).collect();
    let is_defined = |name: &str| {
        let scripts = ["", "old_versions/"].map(|folder| format!("tests/scripts/{folder}{name}.script"));
        code.contains(&format!("fn {name}(")) || scripts.iter().any(|script| exists(script))
    };
    let is_guard = |text: &&str| {
        text.matches('_').count() > 1 && text.bytes().all(|byte| byte == b'_' || byte.is_ascii_lowercase())
    };
    let headers = code.lines().filter(|line| line.starts_with("//!"));
    let named = headers.flat_map(|line| line.split("(`").skip(1)).filter_map(|rest| Some(rest.split_once("`)")?.0));
    let is_module = |name: &str| code.contains(&format!("mod {name};"));
    let missing: Vec<&str> = named.filter(is_guard).filter(|name| !is_defined(name) && !is_module(name)).collect();
    assert!(missing.is_empty(), "there is no test or script {missing:?}");
}
