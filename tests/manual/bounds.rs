//! The figures in `docs/internals/bounds.md` are those of the code.
//!
//! On that page, a figure is followed by a link to its constant: ``4 MiB ([`NAME`](../../src/file.rs))``. Most of these
//! constants are private, so their values are read from the source.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use synod_engine::memory_shares::Share;

static PAGE: LazyLock<String> = LazyLock::new(|| read(&linked("bounds.md")));

/// What stands between a figure and the name of its constant.
const BEFORE_NAME: &str = " ([`";

/// The path to which a link on the page leads.
fn linked(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/internals").join(target)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The figure with which `text` ends: a count, bytes or milliseconds.
fn last_figure(text: &str) -> Option<u64> {
    let mut words = text.split_whitespace().rev().peekable();
    let units = [("bytes", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("MB", 1_000_000), ("ms", 1), ("s", 1_000)];
    let unit = units.into_iter().find(|(name, _)| words.next_if_eq(name).is_some());
    let number: u64 = words.next()?.replace(',', "").parse().ok()?;
    Some(number * unit.map_or(1, |(_, factor)| factor))
}

/// The value of a constant in `file`, or of a field's default there. A duration is in milliseconds.
fn value_of(name: &str, file: &Path) -> Option<u64> {
    let source = read(file);
    if let Some((_, rest)) = source.split_once(&format!("const {name}: ")) {
        return evaluate(rest.split_once(" = ")?.1.split_once(';')?.0, file);
    }
    let mut fields = source.lines().filter_map(|line| line.trim().strip_prefix(name)?.strip_prefix(": "));
    fields.find_map(|field| evaluate(field.strip_suffix(',')?, file))
}

/// The value of an expression in `file`. It may shift and multiply numbers and other constants.
fn evaluate(expression: &str, file: &Path) -> Option<u64> {
    if let Some((left, right)) = expression.split_once(" << ") {
        return Some(evaluate(left, file)? << evaluate(right, file)?);
    }
    if let Some((left, right)) = expression.split_once(" * ") {
        return Some(evaluate(left, file)? * evaluate(right, file)?);
    }
    for (call, ms) in [("Duration::from_secs(", 1_000), ("Duration::from_millis(", 1)] {
        if let Some(argument) = expression.strip_prefix(call) {
            return Some(evaluate(argument.strip_suffix(')')?, file)? * ms);
        }
    }
    let term = expression.trim_end_matches(" as u64");
    let name = term.rsplit("::").next()?;
    term.replace('_', "").parse().ok().or_else(|| {
        if read(file).contains(&format!("const {name}: ")) {
            value_of(name, file)
        } else {
            // A constant of another file counts if the page links to it too.
            named_figures().find(|figure| figure.name == name).and_then(|figure| value_of(name, &figure.file))
        }
    })
}

/// A figure on the page, with its constant.
struct Figure {
    stated: Option<u64>,
    name: &'static str,
    file: PathBuf,
}

fn named_figures() -> impl Iterator<Item = Figure> {
    PAGE.match_indices(BEFORE_NAME).map(|(at, _)| {
        let (name, rest) = PAGE[at + BEFORE_NAME.len()..].split_once("`](").expect("the name is a link");
        let (target, _) = rest.split_once(')').expect("the link ends");
        Figure { stated: last_figure(&PAGE[..at]), name, file: linked(target) }
    })
}

/// The cells of each row of the tables that have this many columns.
fn rows(columns: usize) -> impl Iterator<Item = Vec<&'static str>> {
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    rows.map(|row| row.split(" | ").collect::<Vec<_>>())
        .filter(move |cells| cells.len() == columns && cells[0] != "what")
}

#[test]
fn every_figure_is_the_value_of_its_constant() {
    assert!(named_figures().count() > 50, "the figures are found");
    let wrong: Vec<String> = named_figures()
        .filter_map(|Figure { stated, name, file }| {
            let value = value_of(name, &file);
            (value.is_none() || value != stated).then(|| format!("{name}: the page has {stated:?}, the code {value:?}"))
        })
        .collect();
    assert!(wrong.is_empty(), "docs/internals/bounds.md is wrong: {wrong:#?}");
}

#[test]
fn every_figure_of_a_bound_names_its_constant() {
    assert!(rows(3).count() > 40, "the rows are found");
    for row in rows(3).map(|cells| cells.join(" | ")) {
        let figures = row.split(' ').filter(|word| word.starts_with(|first: char| first.is_ascii_digit()));
        let figures = figures.filter(|word| *word != "503"); // the status of a refused HTTP request
        assert_eq!(figures.count(), row.matches(BEFORE_NAME).count(), "a figure lacks its constant: {row}");
    }
}

#[test]
fn the_shares_of_the_memory_are_those_of_the_code() {
    use Share::*;
    let shares = [Buffers, Queues, LogCache, History, Changes, Notices, LargeReplies, OpenCopies, Watches, Scripts];
    let source = read(&linked("../../src/engine/memory_shares.rs"));
    let arms = source.lines().filter(|line| line.trim().starts_with("Share::") && line.contains(" => "));
    assert_eq!(arms.count(), shares.len(), "this test lists every share");
    for share in shares {
        let name = format!("`{share:?}`");
        let cells = rows(6).find(|cells| cells[1] == name).unwrap_or_else(|| panic!("no row for {name}"));
        let [divisor, least, most] = [cells[2].trim_start_matches("1/"), cells[3], cells[4]]
            .map(|cell| last_figure(cell).unwrap_or_else(|| panic!("{name}: {cell} is no figure")));
        let bytes = |memory| share.bytes(Some(memory)) as u64;
        assert_eq!([bytes(0), bytes((most - 1) * divisor), bytes(u64::MAX)], [least, most - 1, most], "{name}");
    }
}
