//! From a line to a command: splits the line into words, parses them, and rejects words that were not meant as keys.
//!
//! Not here: quoting ([`super::lexer`]).

use super::data::DataCommand;
use super::error::ParseError;
use super::lexer::{Lexer, Origin, Token};
use super::quote::quote;
use super::verb::Verb;
use clap::{CommandFactory, FromArgMatches, Parser};
use std::cell::RefCell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// What separates commands or redirects their output in other shells.
const OPERATORS: [&str; 8] = ["&&", "||", "|", "&", ">", ">>", "2>", "<"];

/// Splits a line from a program into words.
///
/// # Errors
/// A quote is not closed, or there are too many words.
pub fn split_line(line: &[u8]) -> Result<Vec<OsString>, ParseError> {
    Ok(arguments(&Lexer::new(Origin::Program).split(line)?))
}

/// Splits a line at its semicolons, except those in quotes or after a backslash, and each part into words. Empty parts
/// are left out.
pub(super) fn split_clauses(line: &[u8]) -> Result<Vec<Vec<OsString>>, ParseError> {
    let tokens = Lexer::new(Origin::Program).with_semicolons().split(line)?;
    Ok(tokens.chunk_by(|_, next| !next.begins_clause).map(arguments).collect())
}

/// The words as arguments for a parser.
pub fn arguments(tokens: &[Token]) -> Vec<OsString> {
    tokens.iter().map(Token::to_argument).collect()
}

/// Refuses a typed `del` or `get` that is followed by another command on its line, as in `del old; get precious`. Both
/// take any number of keys, so the other command would become keys.
pub fn check_one_command(tokens: &[Token]) -> Result<(), ParseError> {
    let [verb, keys @ .., _] = tokens else { return Ok(()) };
    let is_separator = |token: &&Token| {
        OPERATORS.iter().any(|operator| operator.as_bytes() == token.unquoted()) || ends_command(token.unquoted_end())
    };
    match keys.iter().find(is_separator) {
        Some(word) if Verb::parse(&verb.bytes).is_some_and(Verb::has_many_keys) => Err(ParseError::usage(format!(
            "a line has one command, without pipes or redirections; if {} is a key, put it in quotes",
            quote(&word.bytes)
        ))),
        _ => Ok(()),
    }
}

/// Whether a word ends with `;`, `&&` or `||`, alone or followed by the first word of a command.
fn ends_command(word: &[u8]) -> bool {
    let next_words = Verb::names().chain(["synod", ""]);
    let mut rests = next_words.filter_map(|next| word.strip_suffix(next.as_bytes()));
    rests.any(|rest| matches!(rest, [.., b';'] | [.., b'&', b'&'] | [.., b'|', b'|']))
}

/// A line of the debug port or of a script with one [`DataCommand`].
#[derive(Debug, Parser)]
#[command(name = "line", no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
#[command(disable_version_flag = true)]
struct Line {
    #[command(subcommand)]
    command: DataCommand,
}

thread_local! {
    /// Building the definition takes several times as long as parsing a line with it.
    static DEFINITION: RefCell<clap::Command> = RefCell::new(Line::command());
}

impl DataCommand {
    /// Parses words of the debug port, a script or a transaction as a command. Its arguments are checked by
    /// [`DataCommand::into_request`].
    pub fn parse(words: &[OsString]) -> Result<DataCommand, ParseError> {
        let verb = words.first().ok_or(ParseError::Empty)?;
        if Verb::parse(verb.as_bytes()).is_none() {
            return Err(ParseError::UnknownCommand { verb: verb.to_string_lossy().into_owned() });
        }
        let mut matches = DEFINITION.with_borrow_mut(|definition| definition.try_get_matches_from_mut(words))?;
        let command = Line::from_arg_matches_mut(&mut matches)?.command;
        command.check_flags(words)?;
        if let Some(flag) = command.flag_of_command_line() {
            return Err(ParseError::usage(format!("{} has {flag} only on the command line", command.verb())));
        }
        Ok(command)
    }

    /// Refuses a key that looks like a flag beside other keys, as in `del --dry-run KEY`. `words`: the arguments in which
    /// a flag can stand, that is, those before `--`.
    pub fn check_flags(&self, words: &[OsString]) -> Result<(), ParseError> {
        let (key, more) = self.keys();
        if more.is_empty() {
            return Ok(());
        }

        let Some(flag) = key.into_iter().chain(more).find(|key| looks_like_flag(key)) else {
            return Ok(());
        };

        // A key after `--` is meant as a key. Keys keep the order of the words, so if the first one that looks like a
        // flag follows `--`, all of them do.
        let mut words_before_dashes = words.iter().take_while(|word| *word != "--");
        if !words_before_dashes.any(|word| word.as_bytes() == flag) {
            return Ok(());
        }

        let verb = self.verb();
        Err(ParseError::usage(format!("{verb} has no flag {}; if it is a key, write `{verb} -- KEY…`", quote(flag))))
    }
}

/// Whether a word begins with `--`, or with a dash and a letter. Word processors turn `--` into a long dash.
fn looks_like_flag(word: &[u8]) -> bool {
    let rest = ["-", "–", "—"].iter().find_map(|dash| word.strip_prefix(dash.as_bytes()));
    matches!(rest, Some([b'-', _, ..] | [b'a'..=b'z' | b'A'..=b'Z', ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_have_the_names_of_the_commands() {
        let line = Line::command();
        let commands = line.get_subcommands();
        let names = commands.flat_map(|command| [command.get_name()].into_iter().chain(command.get_all_aliases()));
        assert_eq!(names.collect::<Vec<_>>(), Verb::names().collect::<Vec<_>>());
        for verb in Verb::all() {
            assert_eq!(verb.help().0.split(' ').next(), Some(verb.name()));
        }
    }

    #[test]
    fn the_result_of_a_line_does_not_depend_on_earlier_lines() {
        let lines = ["put k v --prev", "put k", "put k v", "lease", "lease grant 1s", "lease grnt", "cas k v", "get k"];
        for line in lines.iter().chain(lines.iter().rev()) {
            let words = split_line(line.as_bytes()).unwrap();
            let first = Line::try_parse_from(&words).map(|line| line.command).map_err(ParseError::from);
            assert_eq!(format!("{:?}", DataCommand::parse(&words)), format!("{first:?}"), "{line}");
        }
    }

    #[test]
    fn flags_of_the_command_line_are_refused_elsewhere() {
        for line in [
            "get k --at 1",
            "get k --elements",
            "list --at 1m",
            "list --delimiter /",
            "watch k --prev",
            "watch k --long",
        ] {
            let error = DataCommand::parse(&split_line(line.as_bytes()).unwrap()).expect_err(line);
            assert!(error.to_string().contains("only on the command line"), "{line}: {error}");
        }
    }

    #[test]
    fn semicolons_separate_clauses_unless_they_are_quoted() {
        let clauses = |line: &str| -> Vec<String> {
            let clauses = split_clauses(line.as_bytes()).unwrap();
            let joined = clauses.iter().map(|words| words.join(std::ffi::OsStr::new("|")));
            joined.map(|text| text.into_string().unwrap()).collect()
        };
        for (line, expected) in [
            ("if a absent; put a 1;get a", vec!["if|a|absent", "put|a|1", "get|a"]),
            ("put a ';' ; put b \"x;\\\"y\"", vec!["put|a|;", "put|b|x;\"y"]),
            (r"put a \;b; ; get a;", vec!["put|a|;b", "get|a"]),
            (r"put a 'b\'; get c", vec![r"put|a|b\", "get|c"]),
            ("get a#b; get c # d; get e", vec!["get|a#b", "get|c"]),
            ("get a;# b; get c", vec!["get|a"]),
        ] {
            assert_eq!(clauses(line), expected, "{line}");
        }
        assert_eq!(split_clauses(b"get 'a; get b"), Err(ParseError::Quotes));
    }

    #[test]
    fn a_second_command_on_a_line_does_not_become_keys() {
        let check = |line: &str| check_one_command(&Lexer::new(Origin::Person).split(line.as_bytes()).unwrap());
        for line in [
            "del a; get b",
            "del a;get b",
            "del a ; get b",
            "del a && get b",
            "del \"a\"; get b",
            "del 'a b';get b",
            "del a\\ b; get b",
            "del a&&get b",
            "del a|| get b",
            "del a;synod get b",
            "get a > file",
        ] {
            assert!(check(line).unwrap_err().to_string().contains("one command"), "{line}");
        }
        for line in
            ["del a;", "del a;b c", "del 'a;' get b", "del a\\; b", "del a;'b c' d", "del a \\| b", "put a; b", "del >"]
        {
            assert_eq!(check(line), Ok(()), "{line}");
        }
    }

    #[test]
    fn an_unknown_flag_beside_other_keys_is_refused() {
        let parse = |line: &str| DataCommand::parse(&split_line(line.as_bytes()).unwrap());
        for (line, cause) in [
            ("del --dry-run k", "del has no flag \"--dry-run\"; if it is a key"),
            ("del --dry-run -- k", "no flag"),
            ("del k --dry-run", "--dry-run"),
            ("del k —dry-run", "no flag"),
            ("del -recurse app/", "no flag"),
            ("get --prefix app/", "no flag"),
        ] {
            let error = parse(line).expect_err(line).to_string();
            assert!(error.contains(cause), "{line}: {error}");
        }
        for line in ["del --odd", "get --odd --stale", "del -- --odd k", "del k -- --odd", "del -1 k", "get - k"] {
            assert!(parse(line).is_ok(), "{line}");
        }
    }
}
