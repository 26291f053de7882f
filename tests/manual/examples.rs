//! The examples of the client library do what they say, and `docs/rust.md` shows them as they are.

use crate::support::{client, start_cluster};
use std::time::Duration;

#[path = "../../examples/library.rs"]
mod library;

const SOURCE: &str = include_str!("../../examples/library.rs");
const DOCUMENT: &str = include_str!("../../docs/rust.md");

#[test]
fn every_example_of_the_library_runs_and_leaves_nothing() {
    let cluster = start_cluster(3, &[]);
    let mut client = client(&cluster.addresses(), Duration::from_secs(15));
    for (name, example) in library::EXAMPLES {
        example(&mut client).unwrap_or_else(|error| panic!("{name}: {error}"));
        let left = client.count(synod::kv::Range::default()).expect("it counts");
        assert_eq!(left, 0, "{name}");
    }
}

/// The body of a function, without its indentation and its last line, `Ok(())`.
fn body(name: &str) -> String {
    let (_, rest) = SOURCE.split_once(&format!("\nfn {name}(")).expect("a function");
    let (_, rest) = rest.split_once("{\n").expect("a body");
    let (body, _) = rest.split_once("\n    Ok(())\n}").expect("an end");
    let lines = body.lines().map(|line| line.strip_prefix("    ").unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn the_document_shows_the_examples_as_they_are() {
    let shown: Vec<(&str, &str)> = DOCUMENT
        .split("```rust example=")
        .skip(1)
        .map(|block| {
            let (name, rest) = block.split_once('\n').expect("a fence ends its line");
            (name, rest.split_once("\n```").expect("every block is closed").0)
        })
        .collect();
    let names: Vec<&str> = shown.iter().map(|(name, _)| *name).collect();
    let is_only_named = |name: &&str| DOCUMENT.contains(&format!("the example `{name}`"));
    let expected = Vec::from_iter(library::EXAMPLES.iter().map(|(name, _)| *name).filter(|name| !is_only_named(name)));
    assert_eq!(names, expected, "the page shows or names each example");
    for (name, text) in shown {
        assert_eq!(text, body(name), "docs/rust.md, example={name}");
    }
}
