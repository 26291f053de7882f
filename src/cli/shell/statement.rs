//! Joins lines to statements. A statement is one line, unless a quote, a backslash or a here-document continues it.
//!
//! Not here: quoting ([`synod_command::lexer`]).

use std::io::{self, BufRead};
use synod_command::lexer::{Lexer, Origin, Token, WordError};
use synod_command::text::stream::{Line, Lines};

/// Size limit for a statement with its input; the same as for a transaction file.
const BYTES_MAX: usize = 5 * synod_proto::kv::command::VALUE_BYTES_MAX;

/// Where the lines come from.
pub(super) trait Source {
    /// The next line; `None` at the end of the input. `is_continuation`: a statement has begun.
    fn line(&mut self, is_continuation: bool) -> io::Result<Option<Line<'_>>>;
}

impl<R: BufRead> Source for Lines<R> {
    fn line(&mut self, _: bool) -> io::Result<Option<Line<'_>>> {
        self.next_line()
    }
}

/// A command with all of its lines.
#[derive(Debug, Default)]
pub(super) struct Statement {
    /// The number of its first line.
    pub(super) line: u64,
    /// The statement's words, without `<<END`. Empty for a blank line or a comment.
    pub(super) tokens: Vec<Token>,
    /// The lines of its here-document.
    pub(super) input: Option<Vec<u8>>,
    /// The statement's lines as they were typed.
    pub(super) text: Vec<u8>,
}

/// Why there is no statement. Where the next one begins is unknown.
#[derive(Debug)]
pub(super) enum ReadError {
    Io(io::Error),
    Syntax { line: u64, why: String },
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> ReadError {
        ReadError::Io(error)
    }
}

/// The `<<END` of a statement.
struct HereDocument {
    end: Vec<u8>,
    /// `<<-END`: tabs at the beginning of its lines are removed.
    strips_tabs: bool,
}

impl Statement {
    /// Reads the next statement. Returns false at the end of the input. After an error, `text` has what was read.
    pub(super) fn read(&mut self, source: &mut dyn Source) -> Result<bool, ReadError> {
        let mut lexer = Lexer::new(Origin::Person);
        let mut is_continuation = false;
        let mut has_cr_line_ends = false;
        self.tokens = loop {
            let Some(line) = source.line(is_continuation)? else {
                lexer.finish().map_err(|error| self.word_error(error))?;
                return Ok(false);
            };
            if !is_continuation {
                self.line = line.number;
                has_cr_line_ends = line.follows == b'\r';
            }
            self.keep(line.bytes)?;

            // A CR within quotes belongs to the value, unless it is how the lines of this file end.
            let line_end = if has_cr_line_ends { b'\n' } else { line.follows };
            match lexer.feed_after(line_end, line.bytes) {
                Ok(Some(tokens)) => break tokens,
                Ok(None) => is_continuation = true,
                Err(error) => return Err(self.word_error(error)),
            }
        };

        if let Some(document) = take_here_document(&mut self.tokens) {
            self.input = Some(self.read_here_document(source, &document)?);
        }
        Ok(true)
    }

    fn read_here_document(&mut self, source: &mut dyn Source, document: &HereDocument) -> Result<Vec<u8>, ReadError> {
        let mut input = Vec::new();
        while let Some(Line { mut bytes, .. }) = source.line(true)? {
            self.keep(bytes)?;
            while document.strips_tabs
                && let [b'\t', rest @ ..] = bytes
            {
                bytes = rest;
            }
            if bytes.trim_ascii_end() == document.end {
                return Ok(input);
            }
            input.extend([bytes, b"\n"].concat());
        }

        let end = String::from_utf8_lossy(&document.end);
        Err(self.error(format!("missing the closing line {end} for <<{end}")))
    }

    fn keep(&mut self, line: &[u8]) -> Result<(), ReadError> {
        self.text.extend([line, b"\n"].concat());
        if self.text.len() <= BYTES_MAX {
            Ok(())
        } else {
            Err(self.error(format!("the command has more than {BYTES_MAX} bytes; is a quote open?")))
        }
    }

    fn error(&self, why: String) -> ReadError {
        ReadError::Syntax { line: self.line, why }
    }

    fn word_error(&self, error: WordError) -> ReadError {
        ReadError::Syntax { line: self.line + u64::from(error.line) - 1, why: error.fault.to_string() }
    }
}

/// Reads all lines up to the end of the input, which at a terminal is Ctrl-D.
pub(super) fn read_input(source: &mut dyn Source) -> io::Result<Vec<u8>> {
    let mut input = Vec::new();
    while let Some(line) = source.line(true)? {
        input.extend([line.bytes, b"\n"].concat());
        if input.len() > BYTES_MAX {
            let words = format!("the input has more than {BYTES_MAX} bytes; name a file");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, words));
        }
    }
    Ok(input)
}

/// Removes `<<END`, `<< END` or `<<-END` from the words. Other words with `<<`, such as `<<name>>`, are values.
fn take_here_document(tokens: &mut Vec<Token>) -> Option<HereDocument> {
    let is_name = |word: &[u8]| {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
        !word.starts_with(b"-") && word.iter().all(is_part)
    };

    // Find the word with `<<`. `dash` is 1 if a `-` precedes it, which stays as an argument. `words` is 2 if the end
    // marker is a word of its own.
    let (place, dash, words, document) = tokens.iter().enumerate().find_map(|(place, token)| {
        // `txn -<<END` needs no blank.
        let dash = usize::from(token.unquoted().starts_with(b"-<<"));
        let rest = token.unquoted()[dash..].strip_prefix(b"<<")?;
        let strips_tabs = rest.starts_with(b"-");
        let (end, start, words) = match dash + 2 + usize::from(strips_tabs) {
            start if start < token.bytes.len() => (token, start, 1),
            _ => (tokens.get(place + 1)?, 0, 2),
        };
        let document = HereDocument { end: end.bytes[start..].to_vec(), strips_tabs };
        is_name(&end.unquoted()[start..]).then_some((place, dash, words, document))
    })?;

    tokens[place].truncate(dash);
    tokens.drain(place + dash..place + words);
    Some(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The statements of a script as `line: word|word <input`, and its error.
    fn shown(script: &str) -> Vec<String> {
        let mut source = Lines::new(script.as_bytes());
        let mut shown = Vec::new();
        loop {
            let mut statement = Statement::default();
            match statement.read(&mut source) {
                Ok(true) => {}
                Ok(false) => return shown,
                Err(ReadError::Syntax { line, .. }) => return [shown, vec![format!("error in {line}")]].concat(),
                Err(ReadError::Io(error)) => panic!("{error}"),
            }
            let words: Vec<_> = statement.tokens.iter().map(|token| token.bytes.clone()).collect();
            let input = statement.input.map(|input| [b" <", &input[..]].concat());
            let bytes = [words.join(&b'|'), input.unwrap_or_default()].concat();
            shown.push(format!("{}: {}", statement.line, String::from_utf8(bytes).unwrap()));
        }
    }

    #[test]
    fn the_inner_lines_of_a_statement_are_no_commands() {
        for (script, expected) in [
            ("#\rput k 'a\rb'\r", &["1: ", "2: put|k|a\nb"][..]),
            ("del a\rget b", &["1: del|a", "2: get|b"]),
            ("put k \"a\r\ndel b\rc\"\nget k", &["1: put|k|a\ndel b\rc", "4: get|k"]),
            ("txn - <<END\nput a 'x\n\nEND\nget a", &["1: txn|- <put a 'x\n\n", "5: get|a"]),
            ("txn -<<'THE END' --raw\nget a\nTHE END ", &["1: txn|-|--raw <get a\n"]),
            ("txn - << \"E\"\n E\nE", &["1: txn|- < E\n"]),
            ("txn - <<-E\n\tget a\n\tE", &["1: txn|- <get a\n"]),
            ("get a\ntxn - <<END\ndel a\n", &["1: get|a", "error in 2"]),
            ("get a\nput k 'a\ndel a\n", &["1: get|a", "error in 2"]),
            ("get a\nput k 'a\n' “b\ndel a\n", &["1: get|a", "error in 3"]),
        ] {
            assert_eq!(shown(script), expected, "{script}");
        }
    }

    #[test]
    fn other_words_with_angle_brackets_are_values() {
        for value in ["<<", "<<name>>", "<<<a", "<<|--prev", "a<<b"] {
            let line = format!("put k {}", value.replace('|', " "));
            assert_eq!(shown(&line), [format!("1: put|k|{value}")]);
        }
        assert_eq!(shown("put k '<<END'"), ["1: put|k|<<END"]);
    }
}
