//! Every relative link in the documents leads to a file that exists, and to a heading in it. The code that
//! `docs/internals/put.md` shows is the real code. Pages for users do not link to Rust files, and describe this release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Folders without documents of this repository.
const SKIPPED: [&str; 3] = [".git", "data", "target"];
const PUT: &str = "docs/internals/put.md";

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let documents = documents(root);
    assert!(documents.len() > 5, "the documents are found");
    let mut broken = Vec::new();
    for (path, text) in &documents {
        for link in links(text).filter(|link| !link.contains("://") && !link.starts_with("mailto:")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let target = target.canonicalize().ok().filter(|target| target.starts_with(root));
            let is_there = target.is_some_and(|target| {
                anchor.is_empty() || documents.get(&target).is_some_and(|text| anchors(text).contains(anchor))
            });
            if !is_there {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// An installation has the manual, but not the source.
#[test]
fn user_pages_do_not_link_to_rust_files() {
    let about_code = ["internals", "paxos.md", "rust.md", "reference/performance.md"];
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let mut pages = documents(&manual);
    pages.retain(|path, _| !about_code.iter().any(|name| path.starts_with(manual.join(name))));
    assert!(pages.len() > 5, "the pages are found");
    let mut found = Vec::new();
    for (path, text) in &pages {
        for link in links(text) {
            let (file, _) = link.split_once('#').unwrap_or((link, ""));
            if Path::new(file).extension().is_some_and(|extension| extension == "rs") {
                found.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "move what users need from these files into the manual:\n{}", found.join("\n"));
}

/// A reader who is not upgrading has no use for the rules of another release.
#[test]
fn only_the_pages_on_upgrades_name_old_releases() {
    let about_versions = ["internals", "upgrading.md", "reference/versions.md"];
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let mut pages = documents(&manual);
    pages.retain(|path, _| !about_versions.iter().any(|name| path.starts_with(manual.join(name))));
    assert!(pages.len() > 5, "the pages are found");
    let mut found = Vec::new();
    for (path, text) in &pages {
        found.extend(named_versions(text).iter().map(|name| format!("{}: {name}", path.display())));
    }
    assert!(found.is_empty(), "move these to upgrading.md, versions.md or the changelog:\n{}", found.join("\n"));
}

#[test]
fn named_versions_are_those_of_synod() {
    let text = "Since 0.14.0. [Protocol\nversion 5](x.md), version 9 of the protocol, and protocol 3";
    assert_eq!(named_versions(text), ["0.14.0", "protocol version 5", "version 9 of the protocol", "protocol 3"]);
    let others =
        format!("{} at 10.0.1.0 has Redis 8.0.0, the protocol version, and version 12", env!("CARGO_PKG_VERSION"));
    assert!(named_versions(&others).is_empty());
}

/// The earlier releases and the protocol versions that `text` names by their numbers.
fn named_versions(text: &str) -> Vec<String> {
    let releases = read("tests/upgrade/releases");
    let releases = Vec::from_iter(releases.lines().filter_map(|line| line.split(' ').nth(1)));
    let is_old_release = |word: &str| releases.contains(&word) && word != env!("CARGO_PKG_VERSION");
    let is_number = |word: &str| word.parse::<u32>().is_ok();

    let text = text.to_lowercase();
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '.').map(|word| word.trim_matches('.'));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let mut found = Vec::new();
    for at in 0..words.len() {
        let length = match words[at..] {
            [word, ..] if is_old_release(word) => 1,
            ["protocol", number, ..] if is_number(number) => 2,
            ["protocol", "version" | "versions", number, ..] if is_number(number) => 3,
            ["version", number, "of", "the", "protocol", ..] if is_number(number) => 5,
            _ => continue,
        };
        found.push(words[at..at + length].join(" "));
    }
    found
}

/// An excerpt begins with a comment that names its file. A line `// …` stands for omitted lines.
#[test]
fn every_excerpt_of_the_put_stands_in_the_file_that_it_names() {
    let page = read(PUT);
    let excerpts = Vec::from_iter(page.split("```rust\n").skip(1));
    assert!(excerpts.len() > 5, "the excerpts are found");
    for excerpt in excerpts {
        let mut lines = excerpt.lines().map(str::trim).take_while(|line| *line != "```");
        let file = lines.next().and_then(|line| line.strip_prefix("// ")).expect("an excerpt names its file");
        let source = read(file);
        let source = Vec::from_iter(source.lines().map(str::trim));
        let mut rest = &source[..];
        for part in Vec::from_iter(lines).split(|line| *line == "// …") {
            let at = rest.windows(part.len()).position(|lines| lines == part);
            let at = at.unwrap_or_else(|| panic!("{PUT} is out of date: {file} has no\n{}", part.join("\n")));
            rest = &rest[at + part.len()..];
        }
    }
}

/// A link of the form ``[`name`](file.rs)`` names a function.
#[test]
fn every_function_of_the_put_is_in_the_file_that_it_links_to() {
    let page = read(PUT);
    let links = page.split("[`").skip(1).filter_map(|rest| rest.split_once(')')?.0.split_once("`](../../"));
    assert!(links.clone().count() > 5, "the links are found");
    for (name, file) in links {
        let source = read(file);
        let is_defined = ["(", "<"].iter().any(|next| source.contains(&format!("fn {name}{next}")));
        assert!(is_defined, "{PUT} is out of date: {file} has no `{name}`");
    }
}

fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Every Markdown file below `folder`, with its text.
fn documents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("the folder can be read") {
        let path = entry.expect("an entry of the folder").path();
        let is_skipped = SKIPPED.iter().any(|name| path.ends_with(name));
        if path.is_dir() && !is_skipped {
            found.append(&mut documents(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let text = fs::read_to_string(&path).expect("a document is text");
            found.insert(path, text);
        }
    }
    found
}

/// The lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The targets of all links: `[text](target)`.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let after = prose(text).flat_map(|line| line.split("](").skip(1));
    after.filter_map(|rest| rest.split_once(')')).map(|(target, _)| target)
}

/// The anchors of all headings, as GitHub makes them.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let heading = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars().filter(|&c| c.is_alphanumeric() || " -_".contains(c));
        let anchor: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
        let repeated = (1..).map(|count| format!("{anchor}-{count}"));
        let mut names = std::iter::once(anchor.clone()).chain(repeated);
        anchors.extend(names.find(|name| !anchors.contains(name)));
    }
    anchors
}
