//! The hex blocks of the protocol's pages, `docs/internals/file-formats.md` and `disk_examples.txt`, for the test that
//! compares them and as fuzzer seeds.
//!
//! A block is fenced as ```` ```text example=NAME ````. Its first line is a caption. In every other line, the hex ends
//! at two spaces.

use std::collections::BTreeMap;

/// All pages of the wire protocol.
pub(crate) const DOCUMENT: &str = concat!(
    include_str!("../../protocol.md"),
    include_str!("../../docs/internals/protocol-cluster.md"),
    include_str!("../../docs/internals/protocol-appendix.md")
);

/// The files of a data directory.
pub(crate) const FILE_FORMATS: &str = include_str!("../../docs/internals/file-formats.md");

/// The further examples to which that page links.
const DISK_EXAMPLES: &str = include_str!("disk_examples.txt");

/// A hex block of one of these documents.
pub(crate) struct Example {
    #[allow(dead_code, reason = "the fuzzer reads bytes only")]
    pub(crate) caption: &'static str,
    pub(crate) bytes: Vec<u8>,
}

/// All hex blocks, by name.
pub(crate) fn examples() -> BTreeMap<&'static str, Example> {
    let mut examples = BTreeMap::new();
    let blocks = |document: &'static str| document.split("```text example=").skip(1);
    for block in [DOCUMENT, FILE_FORMATS, DISK_EXAMPLES].into_iter().flat_map(blocks) {
        let (name, rest) = block.split_once('\n').expect("a fence ends its line");
        let (content, _) = rest.split_once("\n```").expect("every block is closed");
        let (caption, lines) = content.split_once('\n').expect("a caption, then hex");
        let bytes = lines.lines().flat_map(|line| hex_of(name, line)).collect();
        let before = examples.insert(name, Example { caption, bytes });
        assert!(before.is_none(), "two examples are called {name}");
    }
    examples
}

pub(crate) fn hex_of(name: &str, line: &str) -> Vec<u8> {
    let hex: String = line.split("  ").next().unwrap_or_default().split_whitespace().collect();
    assert!(hex.len().is_multiple_of(2), "{name}: half a byte in {line:?}");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap_or_else(|_| panic!("{name}: no hex in {line:?}"));
    (0..hex.len()).step_by(2).map(byte).collect()
}
