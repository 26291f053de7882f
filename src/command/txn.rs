//! The language of transactions: `if` conditions, then commands, then `else` and further commands.
//!
//! In a file, each line is one clause. On a line of the debug port, semicolons separate them.

use super::data::{DataCommand, If, IfTest, TxnLines};
use super::error::ParseError;
use super::lease::LeaseCommand;
use super::lexer::{self, Token};
use super::numbers::{lease_ttl, signed_number, time_to_live, whole_number};
use super::verb::Verb;
use super::words::{arguments, check_one_command, split_clauses};
use bytes::Bytes;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Comparison, Condition, Test, Ttl, Txn};

const IF_FORMS: &str = "`if KEY absent`, `if KEY exists`, `if KEY = VALUE`, `if KEY version N`, \
                        `if KEY > N` (also <, <=, >=, !=) or `if ID alive`";

/// Returns the content of the file with this name, or a message.
pub type ReadFile<'a> = &'a mut dyn FnMut(&[u8]) -> Result<Vec<u8>, String>;

impl TxnLines {
    /// Parses a text with one clause a line. With `read_file`, a value that begins with an unquoted `@` names a file.
    pub fn parse_text(text: &str, mut read_file: Option<ReadFile<'_>>) -> Result<TxnLines, ParseError> {
        let at_line = |line, error: ParseError| ParseError::usage(format!("line {line}: {error}"));
        let mut lines = TxnLines::default();
        for statement in lexer::statements(text.as_bytes()) {
            let tokens = statement.map_err(|error| at_line(error.line, error.into()))?;
            let added = lines.add_typed(&tokens, &mut read_file);
            added.map_err(|error| at_line(tokens[0].line, error))?;
        }
        lines.clone().into_txn()?;
        Ok(lines)
    }

    /// Parses a line whose clauses are separated by semicolons.
    pub fn parse_line(line: &[u8]) -> Result<TxnLines, ParseError> {
        let mut lines = TxnLines::default();
        for clause in split_clauses(line)? {
            lines.add(&clause)?;
        }
        lines.clone().into_txn()?;
        Ok(lines)
    }

    /// Adds a clause of a text, and checks its arguments.
    fn add_typed(&mut self, tokens: &[Token], read_file: &mut Option<ReadFile<'_>>) -> Result<(), ParseError> {
        check_one_command(tokens)?;
        self.add(&arguments(tokens))?;
        if let (Some(read_file), Some(value)) = (read_file, self.last_value(&tokens[0].bytes))
            // The key may have the same bytes, and comes first.
            && let Some(token) = tokens.iter().rfind(|token| token.bytes == *value)
            && token.unquoted().starts_with(b"@")
            && token.bytes.len() > 1
        {
            *value = read_file(&token.bytes[1..]).map_err(ParseError::usage)?.into();
        }
        self.check_last()
    }

    /// The value in the clause that was added last, which has this verb.
    fn last_value(&mut self, verb: &[u8]) -> Option<&mut Bytes> {
        match verb {
            b"if" => match &mut self.conditions.last_mut()?.test {
                IfTest::Value(value) => Some(value),
                _ => None,
            },
            b"else" => None,
            _ => {
                let commands = self.otherwise.as_mut().unwrap_or(&mut self.then);
                commands.last_mut()?.values_mut().pop()
            }
        }
    }

    /// Adds a clause. Its arguments are not checked.
    pub fn add(&mut self, words: &[OsString]) -> Result<(), ParseError> {
        let verb = words.first().ok_or(ParseError::Empty)?;
        if verb == "if" {
            return self.add_condition(&words[1..]);
        }
        if verb == "else" {
            return match (&self.otherwise, words.len()) {
                (None, 1) => {
                    self.otherwise = Some(Vec::new());
                    Ok(())
                }
                (None, _) => Err(ParseError::usage("`else` must be on its own, with its commands after it")),
                (Some(_), _) => Err(ParseError::usage("a transaction can have only one `else`")),
            };
        }

        let command = DataCommand::parse(words).map_err(|error| match error {
            ParseError::UnknownCommand { .. } => {
                let actions: Vec<_> = Verb::all().filter(|verb| verb.is_action()).map(Verb::name).collect();
                let actions = actions.join(", ");
                ParseError::usage(format!("{error}; a transaction has conditions (if), {actions}, and else"))
            }
            error => error,
        })?;
        check_form(&command)?;

        // A command becomes one action for its first key, and one for each further key.
        self.actions += 1 + command.keys().1.len();
        check_count("actions", self.actions)?;
        self.otherwise.as_mut().unwrap_or(&mut self.then).push(command);
        Ok(())
    }

    fn add_condition(&mut self, words: &[OsString]) -> Result<(), ParseError> {
        if !self.then.is_empty() || self.otherwise.is_some() {
            return Err(ParseError::usage("conditions come before all commands"));
        }

        let bytes = |word: &OsStr| Bytes::copy_from_slice(word.as_bytes());
        let unknown = || ParseError::usage(format!("unknown condition: write {IF_FORMS}"));
        let [key, test, rest @ ..] = words else {
            return Err(unknown());
        };

        let test = match (test.to_str(), rest) {
            (Some("absent"), []) => IfTest::Absent,
            (Some("exists"), []) => IfTest::Exists,
            (Some("=" | "=="), [value]) => IfTest::Value(bytes(value)),
            (Some("version"), [version]) => IfTest::Version(bytes(version)),
            (Some("alive"), []) => IfTest::Alive,
            (Some(symbol), [number]) => {
                IfTest::Number(Comparison::of_symbol(symbol).ok_or_else(unknown)?, bytes(number))
            }
            _ => return Err(unknown()),
        };

        self.conditions.push(If { key: bytes(key), test });
        check_count("conditions", self.conditions.len())
    }

    /// Checks the arguments of the clause that was added last.
    fn check_last(&self) -> Result<(), ParseError> {
        match (self.otherwise.as_ref().unwrap_or(&self.then).last(), self.conditions.last()) {
            (Some(command), _) => actions_of(command.clone()).map(drop),
            (None, Some(condition)) => condition.clone().into_condition().map(drop),
            (None, None) => Ok(()),
        }
    }

    /// The transaction.
    ///
    /// # Errors
    /// An argument is not valid, or the transaction is empty or above its bounds.
    pub fn into_txn(self) -> Result<Txn, ParseError> {
        if self.conditions.is_empty() && self.otherwise.is_some() {
            return Err(ParseError::usage("`else` needs a condition: add an `if` line"));
        }

        let conditions: Result<_, _> = self.conditions.into_iter().map(If::into_condition).collect();
        let actions = |commands: Vec<DataCommand>| -> Result<Vec<Action>, ParseError> {
            let actions: Result<Vec<_>, _> = commands.into_iter().map(actions_of).collect();
            Ok(actions?.into_iter().flatten().collect())
        };
        let txn = Txn {
            conditions: conditions?,
            then: actions(self.then)?,
            otherwise: actions(self.otherwise.unwrap_or_default())?,
            is_divisible: false,
        };

        if txn.conditions.is_empty() && txn.then.is_empty() {
            return Err(ParseError::usage("the transaction is empty"));
        }
        Ok(txn)
    }
}

impl If {
    fn into_condition(mut self) -> Result<Condition, ParseError> {
        self.each_word(&mut |part, word| part.check(word))?;
        let test = match self.test {
            IfTest::Absent => Test::Absent,
            IfTest::Exists => Test::Exists,
            IfTest::Value(value) => Test::Value(value),
            IfTest::Alive => Test::Lease,
            IfTest::Number(comparison, number) => {
                let value = signed_number(&number).map_err(|error| {
                    ParseError::usage(format!("{} compares numbers, and {error}", comparison.symbol()))
                })?;
                Test::Number { comparison, value }
            }
            IfTest::Version(version) => Test::of_version(whole_number(&version)?),
        };
        Ok(Condition { key: self.key, test })
    }
}

/// Checked with each clause, so that the rest of a long input is not parsed.
fn check_count(what: &str, count: usize) -> Result<(), ParseError> {
    if count <= ACTIONS_MAX {
        Ok(())
    } else {
        Err(ParseError::TooLarge { message: format!("{count} {what}, at most {ACTIONS_MAX}") })
    }
}

/// Checks that a transaction can contain a command with these flags.
fn check_form(command: &DataCommand) -> Result<(), ParseError> {
    let refused = match command {
        DataCommand::Put { if_absent: true, .. } => "--if-absent: write a line `if KEY absent`",
        DataCommand::Put { prev: true, .. } | DataCommand::Del { prev: true, .. } => {
            "--prev: write a line `get KEY` before it"
        }
        DataCommand::Get { stale: true, .. } => "--stale",
        DataCommand::Del { prefix: Some(_), .. } => "del --prefix: name the keys",
        DataCommand::Cas { .. } => "cas: write a line `if KEY = VALUE`, and put",
        DataCommand::Txn { .. } => "another one",
        DataCommand::Lease { command } => match command {
            LeaseCommand::Grant { id: None, .. } => "lease grant without --id ID, by which other lines name the lease",
            LeaseCommand::Show { .. } => "lease show: write a line `if ID alive`",
            LeaseCommand::Keys { .. } => "lease keys",
            LeaseCommand::List { .. } => "lease list",
            LeaseCommand::Run { .. } => "lease run",
            LeaseCommand::Grant { .. }
            | LeaseCommand::KeepAlive { .. }
            | LeaseCommand::Revoke { .. }
            | LeaseCommand::Attach { .. } => return Ok(()),
        },
        command if command.verb().is_action() => return Ok(()),
        command => command.verb().name(),
    };
    Err(ParseError::usage(format!("a transaction cannot contain {refused}")))
}

/// The actions of a command in a transaction: one for each key.
pub(super) fn actions_of(mut command: DataCommand) -> Result<Vec<Action>, ParseError> {
    command.each_word(&mut |part, word| part.check(word))?;
    Ok(match command {
        DataCommand::Put { key, value, ttl, lease, keep_ttl, .. } => {
            vec![put_action(key, value, ttl, lease, keep_ttl)?]
        }
        DataCommand::Lease { command: LeaseCommand::Grant { ttl, id: Some(id), .. } } => {
            vec![Action::grant(id, lease_ttl(&ttl)?)]
        }
        DataCommand::Lease { command: LeaseCommand::KeepAlive { id, .. } } => vec![Action::keep_alive(id)],
        DataCommand::Lease { command: LeaseCommand::Revoke { id } } => vec![Action::revoke(id)],
        DataCommand::Lease { command: LeaseCommand::Attach { id, key } } => vec![Action::attach(key, id)],
        DataCommand::Get { key, more, .. } => {
            let keys = [key].into_iter().chain(more);
            keys.map(|key| Action::Get { key }).collect()
        }
        DataCommand::Del { key, more, .. } => {
            let keys = key.into_iter().chain(more);
            keys.map(|key| Action::Del { key }).collect()
        }
        DataCommand::Incr { key, by } => vec![Action::Add { key, by: signed_number(&by)? }],
        DataCommand::Expire { key, ttl } => vec![Action::Expire {
            key,
            ttl: match ttl.as_ref() {
                b"never" => Ttl::Never,
                _ => time_to_live(&ttl)?,
            },
        }],
        DataCommand::List { .. }
        | DataCommand::Cas { .. }
        | DataCommand::Ttl { .. }
        | DataCommand::Lease { .. }
        | DataCommand::Watch { .. }
        | DataCommand::Txn { .. }
        | DataCommand::Settle { .. }
        | DataCommand::FinishUpgrade => {
            // None of these can be an action, so this returns the error that says why.
            check_form(&command)?;
            Vec::new()
        }
    })
}

/// The action of a `put` with these flags. Clap allows only one of them.
pub(super) fn put_action(
    key: Bytes,
    value: Bytes,
    ttl: Option<Bytes>,
    lease: Option<Bytes>,
    keep_ttl: bool,
) -> Result<Action, ParseError> {
    Ok(match (ttl, lease) {
        (_, Some(lease)) => Action::put_with_lease(key, value, lease),
        (Some(ttl), None) => Action::put_with_ttl(key, value, time_to_live(&ttl)?),
        (None, None) if keep_ttl => Action::put_with_ttl(key, value, Ttl::Keep),
        (None, None) => Action::put(key, value),
    })
}
