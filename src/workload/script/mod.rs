//! The language of workload scripts.
//!
//! There is one statement on a line, and `#` begins a comment. Lines are split into words as in a shell. Data commands
//! are those of the debug port and the command line ([`synod_command`]). The script itself is a client that executes
//! its lines in order. The blocks `client` and `clients` start further clients, which run concurrently.
//!
//! ```text
//! param NAME DEFAULT                 a parameter: replaces $NAME before the script is parsed; `--set NAME=VALUE`
//! keys NAME uniform|zipf|latest|in-order COUNT [theta 0.99] [prefix TEXT]     $NAME draws a key of 16 bytes
//! values NAME unique SIZE            $NAME is a unique value; $NAME.next of keys appends a new key
//! load KEYS VALUES                   writes all keys, and waits for it; not counted in the figures
//! warmup 1s                          operations that begin within this time are not counted in the figures
//!
//! put|get|del|cas|list|incr|… …      sets $value (the value found in the key), $version and $revision
//! txn … end                          a transaction: lines `if …`, commands, `else`, commands
//! expect done|unknown|ok|no|absent|found|cas_failed|no_quorum|… | value [<] TEXT      checks the last result
//! let NAME = WORD [+|-|*|/|% WORD]   a variable of this client
//! print WORD…        sleep 20ms      fault 2 acceptor down 5s        kill 2        start 2
//!
//! client NAME [pipeline N] [rate N/s] … end          starts a client, which executes the body
//! clients COUNT NAME [pipeline N] [rate N/s] … end   starts several; $client is the client's name, $copy its number
//! wait [NAME]                        waits until these clients, or all, have ended
//! barrier NAME                       waits until all clients whose body has this barrier have reached it
//!
//! repeat COUNT … end                 a loop; $round is the number of the round
//! for 10s … end                      a loop that begins no round after this time
//! attempt … end                      a loop that ends when the last answer is not a no, or the outcome is unknown
//! mix … end                          draws one of its lines `WEIGHT COMMAND` or blocks `WEIGHT do … end`
//!
//! expect [get] unknown < 20, p99 < 50ms, ops_per_s > 100, …     checks the whole run at its end
//! ```
//!
//! A cas whose `--old` is a variable without a value, as after a get of an absent key, expects the key to be absent.
//! With a `rate` the load is open: operations have intended starts that do not depend on replies, and latency is
//! measured from them. A `do` block in a mix ends early after a command that is not done, because later commands may
//! depend on it.

mod arguments;
mod error;
pub(crate) mod expect;
mod lexer;
mod parser;
pub mod program;
pub(crate) mod template;
#[cfg(test)]
mod tests;
mod verbs;

pub use error::{Position, ScriptError, ScriptErrorKind};
pub use program::Program;
pub use verbs::verbs;

use std::collections::BTreeMap;

/// Parses a script. `parameters` replace the defaults of its `param` lines.
///
/// # Errors
/// [`ScriptError`], with line and column.
pub fn parse(text: &[u8], parameters: &BTreeMap<String, String>) -> Result<Program, ScriptError> {
    parser::Parser::new(parameters).parse(text)
}
