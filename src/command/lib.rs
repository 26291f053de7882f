//! The data and fault commands that the command line, the debug port and workload scripts share.
//!
//! Each command is defined once, as a clap type. The command line includes it among its own commands. The debug port
//! and scripts split a line into words as a shell does, and parse them with the same definition. Arguments are checked
//! here, so that a key that is too long is reported before anything is sent.
//!
//! A data command passes through these modules, each of which imports only earlier ones:
//!
//! 1. [`Verb`], [`LeaseCommand`] and [`data`] define the commands: [`DataCommand`], with its arguments as words.
//! 2. [`lexer`] splits a line, and `words` parses it. `txn` parses the clauses of a transaction.
//! 3. [`request`] checks the arguments and builds the request.
//! 4. [`reply`] interprets the answer. [`AnswerKind`] names it, and [`Class`] determines the exit code.
//! 5. [`render`] formats it as text or JSON.
//!
//! [`fault`] has the fault injection commands, and [`text`] decodes files and escapes output.
//! [`console`] prints the output of every command and tool, and handles the signals that end them.
//!
//! # Adding a data command
//!
//! Add a variant to `DataCommand` in `data.rs`, and one with the same name and position to `Verb` in `verb.rs`. The
//! compiler then lists everything that is left to decide, in these files under `src/`:
//!
//! | file | decision |
//! |---|---|
//! | `command/data.rs` | which arguments are keys, values, numbers or times |
//! | `command/verb.rs` | whether it writes, whether `txn` accepts it, and its line in `help` |
//! | `command/request.rs`, `txn.rs` | its request, alone and in a transaction |
//! | `workload/script/expect.rs` | whether it counts in a workload's results |
//! | `cli/help.txt`, `habits.rs` | its examples, and its names in other tools |
//! | `cli/shell/mod.rs` | whether the shell runs it in its own process |
//!
//! A flag that only the command line implements also goes into `flag_of_command_line`. A new kind of answer is a
//! variant of `AnswerKind` in `outcome.rs`, whose `class` determines the exit code of `synod debug`.

#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))] // these macros panic if the reader is gone

pub mod console;
pub mod data;
pub mod diagram;
mod error;
pub mod fault;
mod lease;
#[cfg(test)]
mod lease_tests;
pub mod lexer;
mod numbers;
mod outcome;
mod part;
mod quote;
pub mod render;
pub mod reply;
pub mod request;
#[cfg(test)]
mod tests;
pub mod text;
mod txn;
mod verb;
mod words;

pub use data::{DataCommand, TxnLines};
pub use error::ParseError;
pub use fault::{AcceptorFailures, FaultCommand, parse_node};
pub use lease::{LeaseCommand, SINGLE_CHILD_HELP};
pub use numbers::lease_ttl;
pub use outcome::{AnswerKind, Class};
pub use part::Part;
pub use reply::{LeaseReply, Reply, Shape};
pub use request::Form;
pub use txn::ReadFile;
pub use verb::Verb;
pub use words::{arguments, check_one_command, split_line};

/// Parses a line as a [`DataCommand`]. A `txn` has its clauses on the line, separated by semicolons.
pub fn parse_line(line: impl AsRef<[u8]>) -> Result<DataCommand, ParseError> {
    let line = line.as_ref();
    let words = split_line(line)?;
    if words.first().is_none_or(|verb| verb != "txn") {
        return DataCommand::from_words(&words);
    }
    let clauses = line.trim_ascii_start();
    let lines = TxnLines::parse_line(clauses.strip_prefix(b"txn").unwrap_or(clauses))?;
    let command = DataCommand::Txn { file: bytes::Bytes::new(), lines };
    command.check()?;
    Ok(command)
}
