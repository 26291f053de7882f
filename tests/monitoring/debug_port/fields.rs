//! The manual explains every field that a node sends on its debug port.

use super::at_leader_with_a_key;
use crate::support::wait_for;
use serde_json::Value;

const PAGE: &str = concat!(
    include_str!("../../../docs/internals/debug-fields.md"),
    include_str!("../../../docs/reference/debug-port.md")
);

/// The text between this heading and the next one.
fn section(heading: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(&format!("# {heading}\n")).unwrap_or_else(|| panic!("no section {heading}"));
    rest.split("\n#").next().unwrap()
}

/// The names in a command's first table: `name`, or `list[].name` for fields of rows. Such a list itself is left out.
fn documented_names(command: &str) -> Vec<String> {
    let text = section(&format!("`{}`", command.split(' ').next().unwrap()));
    let rows = text.lines().skip_while(|line| !line.starts_with('|')).map_while(|line| line.split('|').nth(1));
    rows.flat_map(code_words).filter(|name| !text.contains(&format!("`{name}[]."))).collect()
}

/// The words between backticks.
fn code_words(text: &str) -> Vec<String> {
    text.split('`').skip(1).step_by(2).map(String::from).collect()
}

/// The names in the JSON output of a command.
fn names_in(view: &Value) -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in view.as_object().unwrap() {
        match value.as_array().and_then(|rows| rows.first()?.as_object()) {
            Some(row) => names.extend(row.keys().map(|field| format!("{name}[].{field}"))),
            None => names.push(name.clone()),
        }
    }
    names
}

/// Replaces the documented fields of rows by the name of their list if it is empty.
fn without_rows(documented: &[String], view: &Value) -> Vec<String> {
    let is_empty = |list: &str| view[list].as_array().is_some_and(Vec::is_empty);
    let names = documented.iter().map(|name| match name.split_once("[].") {
        Some((list, _)) if is_empty(list) => list.to_owned(),
        _ => name.clone(),
    });
    let mut names: Vec<String> = names.collect();
    names.dedup();
    names
}

/// Asserts that `text` names each field of `view`, at any depth. In the text, `group_…` stands for a group of names.
fn assert_explained(view: &Value, text: &str) {
    for row in view.as_array().into_iter().flatten() {
        assert_explained(row, text);
    }
    for (name, value) in view.as_object().into_iter().flatten() {
        let groups = name.match_indices('_').map(|(at, _)| format!("`{}_…`", &name[..at]));
        let mut forms = [format!("`{name}`"), format!(".{name}`")].into_iter().chain(groups);
        assert!(forms.any(|form| text.contains(&form)), "the manual lacks `{name}` of {view}");
        assert_explained(value, text);
    }
}

#[test]
fn documented_names_match_the_json_output() {
    let (_cluster, _, mut nc) = at_leader_with_a_key();
    wait_for("followers have answered", || nc.json("status")["followers"].as_array().map(Vec::len) == Some(2));
    for command in [
        "status",
        "ready",
        "peers",
        "slots",
        "digests",
        "entries 1",
        "sessions",
        "timers",
        "config",
        "ballots",
        "scrub",
    ] {
        let view = nc.json(command);
        assert_eq!(names_in(&view), without_rows(&documented_names(command), &view), "{command}");
    }

    // The other replies have optional or nested fields.
    for command in [
        "put a/b 1 --prev --ttl 1min",
        "get color --stale",
        "list --values",
        "txn incr n; get color",
        "lease grant 1min",
        "lease list",
    ] {
        assert_explained(&nc.json(command), section("Data commands"));
    }
    for command in ["du", "top", "metrics", "tail"] {
        assert_explained(&nc.json(command), section(&format!("`{command}`")));
    }
    for command in ["snapshot", "archived", "fault clear", "ping", "help"] {
        assert_explained(&nc.json(command), section("Other commands"));
    }
    assert_explained(&nc.json("trace 20"), &["`report`", "`status`", "`metrics`", "`tail`"].map(section).concat());
}
