//! The data and fault commands that the command line, the debug port and workload scripts share.
//!
//! Each command is defined once, as a clap type. The command line includes it among its own commands. The debug port
//! and scripts split a line into words as a shell does, and parse them with the same definition. Arguments are checked
//! here, so that a key that is too long is reported before anything is sent.
//!
//! * [`data`]: `put`, `get`, `list` and the other [`DataCommand`]s, with their arguments as words. `txn`: the language
//!   of transactions. [`lexer`]: the tokenizer. `words`: words that must not be taken for keys. `numbers`: numbers and
//!   times.
//! * [`request`]: the request that each command becomes. [`reply`]: what its answer means.
//! * [`render`]: answers as text and as JSON.
//! * [`fault`]: fault injection.

pub mod data;
mod error;
pub mod fault;
pub mod lexer;
mod numbers;
pub mod render;
pub mod reply;
pub mod request;
#[cfg(test)]
mod tests;
mod txn;
mod words;

pub use data::{DATA_VERBS, DataCommand, Part};
pub use error::ParseError;
pub use fault::{AcceptorFailures, FaultCommand};
pub use reply::{Reply, Shape};
pub use request::Form;
pub use txn::{ReadFile, TxnLines};
pub use words::{arguments, check_one_command, split_line};

use synod_paxos::NodeId;

/// Parses a line as a [`DataCommand`]. A `txn` has its clauses on the line, separated by semicolons.
///
/// # Errors
/// [`ParseError`], which is a single line.
pub fn parse_line(line: impl AsRef<[u8]>) -> Result<DataCommand, ParseError> {
    let line = line.as_ref();
    let words = split_line(line)?;
    if words.first().is_none_or(|verb| verb != "txn") {
        return DataCommand::from_words(&words);
    }
    let clauses = line.trim_ascii_start();
    let lines = TxnLines::parse_line(clauses.strip_prefix(b"txn").unwrap_or(clauses))?;
    let command = DataCommand::Txn {
        file: bytes::Bytes::new(),
        lines,
    };
    command.check()?;
    Ok(command)
}

/// Parses `2` or `n2` as the id of a node.
pub fn parse_node(text: &str) -> Option<NodeId> {
    match text.strip_prefix('n').unwrap_or(text).parse() {
        Ok(0) | Err(_) => None,
        Ok(id) => Some(NodeId(id)),
    }
}
