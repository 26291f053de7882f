//! Generates the tables of the debug port's fields from the descriptions in the code, and checks that they are current.
//!
//! Each stands between `<!-- generated: NAME -->` and `<!-- end -->`. The source is read as rustfmt lays it out.
//!
//! Not here: the comparison of the pages with a node's replies (`monitoring::debug_port::fields`).

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

const PAGES: [&str; 2] = ["docs/reference/debug-port.md", "docs/internals/debug-fields.md"];
const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

#[test]
fn generated_tables_are_current() {
    for name in PAGES {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
        let recorded = fs::read_to_string(&path).expect("the page can be read");
        let page = with_current_tables(&recorded);
        if env::var_os("RECORD").is_some() {
            fs::write(&path, page).expect("the page can be written");
        } else {
            assert!(
                page == recorded,
                "{name} differs from the comments in the code: edit those, and run `make debug-fields`"
            );
        }
    }
}

fn with_current_tables(recorded: &str) -> String {
    let (introduction, rest) = recorded.split_once(BEGIN).expect("the page has generated tables");
    let mut page = introduction.to_owned();
    for part in rest.split(BEGIN) {
        let (name, _) = part.split_once(" -->").expect("the comment is closed");
        let (_, after) = part.split_once(END).expect("the table has an end");
        page += &format!("{BEGIN}{name} -->\n\n{}\n{END}{after}", table(name));
    }
    page
}

fn table(name: &str) -> String {
    let source = match name {
        "voter codes" => return voter_codes(),
        "metrics" => return metrics(),
        "StatusView" => {
            concat!(include_str!("../../src/client/status/mod.rs"), include_str!("../../src/client/status/rows.rs"))
        }
        "SizesView" => include_str!("../../src/gateway/views/sizes.rs"),
        "TopView" => include_str!("../../src/gateway/views/top.rs"),
        "Says" => include_str!("../../src/gateway/trace/event.rs"),
        "Report" => include_str!("../../src/gateway/trace/report.rs"),
        "Trace" => include_str!("../../src/gateway/trace/joined.rs"),
        _ => panic!("no source for the table {name}"),
    };
    format!("| field | meaning |\n|---|---|\n{}", field_rows(source, name, "", &mut BTreeMap::new()))
}

/// A field or variant, with the comment and attributes above it.
#[derive(Default)]
struct Item {
    meaning: String,
    attributes: String,
    declaration: &'static str,
}

/// The items of the block that begins with the line `opening`; `None` if the source has no such line.
fn items(source: &'static str, opening: &str) -> Option<Vec<Item>> {
    let (_, block) = source.split_once(&format!("\n{opening} {{\n"))?;
    let mut items = Vec::new();
    let mut item = Item::default();
    for line in block.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            item.meaning += comment;
        } else if line.starts_with("#[") {
            item.attributes += line;
        } else if !line.is_empty() {
            assert!(!item.meaning.is_empty(), "`{line}` needs a comment for the manual");
            let missing = if item.attributes.contains("skip_serializing_if") {
                "Absent"
            } else {
                "`null`"
            };
            item.meaning = item.meaning.trim().replace("`None`", missing);
            item.declaration = line;
            items.push(std::mem::take(&mut item));
        }
    }
    Some(items)
}

/// The rows for a struct's fields, each followed by those of its own fields. `listed` has the structs that are in the table
/// already, with the field under which they stand.
fn field_rows(source: &'static str, name: &str, prefix: &str, listed: &mut BTreeMap<&'static str, String>) -> String {
    let fields_of = |name: &str| items(source, &format!("pub struct {name}"));
    let mut rows = String::new();
    for Item { meaning, attributes, declaration } in fields_of(name).unwrap_or_else(|| panic!("no struct {name}")) {
        let (field, rust_type) = declaration.trim_start_matches("pub ").split_once(": ").expect("a field has a type");
        let renamed = attributes.split_once("rename = ").and_then(|(_, rest)| literals(rest).next());
        let path = format!("{prefix}{}", renamed.unwrap_or(field));
        match rust_type.split(['<', '>', ',']).find(|word| fields_of(word).is_some()) {
            None => rows += &format!("| `{path}` | {meaning} |\n"),
            Some(inner) if attributes.contains("flatten") => rows += &field_rows(source, inner, prefix, listed),
            Some(inner) if listed.contains_key(inner) => {
                rows += &format!("| `{path}` | {meaning} The fields are those of `{}`. |\n", listed[inner]);
            }
            Some(inner) => {
                let separator = if rust_type.contains("Vec<") { "[]." } else { "." };
                rows += &format!("| `{path}` | {meaning} |\n");
                rows += &field_rows(source, inner, &format!("{path}{separator}"), listed);
                listed.insert(inner, path);
            }
        }
    }
    rows
}

fn voter_codes() -> String {
    let mut table = String::from("| `voter_code` | meaning |\n|---|---|\n");
    for code in items(include_str!("../../src/proto/voter_code.rs"), "codes!").expect("the list of codes") {
        let name = literals(code.declaration).next().expect("a code has a name");
        table += &format!("| `{name}` | {} |\n", code.meaning);
    }
    table
}

/// The metrics that `/metrics` has too, with their help texts.
fn metrics() -> String {
    let mut table = String::from("| field | in `/metrics` | meaning |\n|---|---|---|\n");
    let source = include_str!("../../src/gateway/monitor/metrics/table.rs");
    let (_, list) = source.split_once("const METRICS").expect("the list of metrics");
    // A group has its label before its help text.
    for (start, suffix, help_at) in [("\n    Both(", "", 2), ("\n    Group(", "_…", 3)] {
        for row in list.split(start).skip(1) {
            let texts = Vec::from_iter(literals(row));
            table += &format!("| `{}{suffix}` | `{}` | {} |\n", texts[0], texts[1], texts[help_at]);
        }
    }
    table
}

/// The contents of the string literals in `code`.
fn literals(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}
