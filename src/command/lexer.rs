//! The tokenizer of the shell, transactions, workload scripts, the debug port and the users file.
//!
//! Quoting is that of a POSIX shell, without expansions: `'…'`, `"…"`, `\` before a character, and `#` for a comment.
//! In addition, `\xNN` within double quotes is a byte. So whatever [`super::render::quote`] prints is read back as one
//! word with the same bytes.
//!
//! Not here: what the words of a command mean (`data`, `txn`).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// Limit for the words in a statement, several times what the largest transaction needs. It is checked before parsing,
/// which takes much more memory per word.
pub const WORDS_MAX: usize = 1 << 16;

/// Where the input comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A program. Only space, tab and line feed separate words, and any other byte may be part of one.
    Program,
    /// A person, who may have copied it from a word processor or a web page. Unicode blanks separate words. Typographic
    /// quotes and invisible characters are errors outside of quotes.
    Person,
}

/// A word of a statement, without its quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The word.
    pub bytes: Vec<u8>,
    /// Line of its first character, from 1.
    pub line: u32,
    /// Column of its first character, from 1.
    pub column: u32,
    /// Number of bytes before its first quote or backslash. `None`: it has neither.
    quoted_from: Option<usize>,
    /// Number of bytes up to the end of its last quote or escaped character.
    quoted_until: usize,
    /// Whether it contains `\xNN`.
    pub has_byte_escape: bool,
    /// Whether an unquoted semicolon precedes it; see `Lexer::with_semicolons`.
    pub begins_clause: bool,
}

impl Token {
    /// The beginning of the word, up to its first quote or backslash. Quoted text has no special meaning.
    pub fn unquoted(&self) -> &[u8] {
        &self.bytes[..self.quoted_from.unwrap_or(self.bytes.len())]
    }

    /// The end of the word, after its last quote or escaped character.
    pub(crate) fn unquoted_end(&self) -> &[u8] {
        &self.bytes[self.quoted_until.min(self.bytes.len())..]
    }

    /// Keeps only the first bytes of the word.
    pub fn truncate(&mut self, length: usize) {
        self.bytes.truncate(length);
        self.quoted_from = self.quoted_from.filter(|from| *from < length);
    }

    /// The word as an argument for a parser.
    pub(crate) fn to_argument(&self) -> OsString {
        OsString::from_vec(self.bytes.clone())
    }

    /// A quote may span lines if it opens the word or the value of a flag. Any other is more likely an apostrophe, which
    /// would swallow the commands up to the next one.
    fn may_span_lines(&self) -> bool {
        matches!(self.unquoted(), [] | [b'-', b'-', .., b'='])
    }
}

/// A word that is text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The text.
    pub text: String,
    /// Column of its first character, from 1.
    pub column: u32,
}

/// Why input cannot be split into words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WordError {
    /// Line of the character, from 1.
    pub line: u32,
    /// Column of the character, from 1.
    pub column: u32,
    /// What is wrong with it.
    pub fault: WordFault,
}

/// What is wrong with a character.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum WordFault {
    /// A quote is not closed, or the line ends in a backslash.
    #[error("a quote is not closed, or the line ends in a backslash")]
    Quotes,
    /// A word begins with a typographic quote.
    #[error("{character} is a typographic quote: type ' or \", or \\{character} if it belongs to the word")]
    TypographicQuote { character: char },
    /// An invisible character outside of quotes.
    #[error("an invisible character, U+{:04X}: delete it, or put it in quotes", u32::from(*character))]
    Invisible { character: char },
    /// The statement has more than [`WORDS_MAX`] words.
    #[error("more than {WORDS_MAX} words, which no command accepts")]
    TooManyWords,
    /// A word that must be text has other bytes.
    #[error("this word must be text, and its bytes are not UTF-8")]
    NotText,
}

/// Splits lines into statements. A statement is one line, unless a quote or a final backslash continues it.
///
/// After an error the end of the statement is unknown, so the lines that follow must not be run.
#[derive(Clone, Debug)]
pub struct Lexer {
    origin: Origin,
    has_semicolons: bool,
    /// The position of the last character that was read.
    line: u32,
    column: u32,
    tokens: Vec<Token>,
    /// The word that has begun.
    word: Option<Token>,
    /// The open quote, and the error if it stays open.
    quote: Option<(u8, WordError)>,
    /// The line ended in a backslash: the error if no line follows.
    backslash: Option<WordError>,
    is_after_semicolon: bool,
    is_in_comment: bool,
}

impl Lexer {
    /// A tokenizer at the beginning of its input.
    pub fn new(origin: Origin) -> Lexer {
        Lexer {
            origin,
            has_semicolons: false,
            line: 0,
            column: 0,
            tokens: Vec::new(),
            word: None,
            quote: None,
            backslash: None,
            is_after_semicolon: false,
            is_in_comment: false,
        }
    }

    /// Lets unquoted semicolons separate words, and marks the word after them.
    pub(crate) fn with_semicolons(self) -> Lexer {
        Lexer { has_semicolons: true, ..self }
    }

    /// Reads the next line, which has no line end. Returns the words of the statement that it completes, which are none
    /// for a blank line or a comment. `None`: the statement continues.
    ///
    /// # Errors
    /// [`WordError`] for the first character that is wrong.
    pub fn feed(&mut self, line: &[u8]) -> Result<Option<Vec<Token>>, WordError> {
        self.feed_after(b'\n', line)
    }

    /// Reads the next line, like `feed`, and returns the tokens if it completes a statement. `line_end` is the byte
    /// that ended the line before. If a quote is still open, that byte becomes part of the word.
    pub fn feed_after(&mut self, line_end: u8, line: &[u8]) -> Result<Option<Vec<Token>>, WordError> {
        // A word that is still open contains the line end, unless a backslash escaped it.
        if self.backslash.take().is_none()
            && let Some(word) = &mut self.word
        {
            word.bytes.push(line_end);
        }

        self.scan(line)?;
        let Some(error) = self.open_error() else {
            self.end_word();
            return Ok(Some(std::mem::take(&mut self.tokens)));
        };

        // The line has ended within a quote or after a backslash. A backslash continues the statement only between
        // words: at the end of a word, as in `C:\`, it would join that word with the next command.
        let may_continue = |word: &Token| self.quote.is_some() && word.may_span_lines();
        if self.word.as_ref().is_none_or(may_continue) {
            return Ok(None);
        }
        Err(error)
    }

    /// Checks that the input may end here.
    ///
    /// # Errors
    /// The last statement is not complete.
    pub fn finish(&self) -> Result<(), WordError> {
        self.open_error().map_or(Ok(()), Err)
    }

    /// The words of a statement that is one line.
    ///
    /// # Errors
    /// [`WordError`] for the first character that is wrong.
    pub fn split(mut self, line: &[u8]) -> Result<Vec<Token>, WordError> {
        let tokens = self.feed(line)?;
        self.finish()?;
        Ok(tokens.unwrap_or_default())
    }

    /// For completion: the complete words of a line that is being typed, and the word that has begun. `None`: the line
    /// ends in a comment, or has an error.
    pub fn split_partial(mut self, line: &[u8]) -> Option<(Vec<Token>, Option<Token>)> {
        self.scan(line).ok()?;
        (!self.is_in_comment).then_some((self.tokens, self.word))
    }

    fn open_error(&self) -> Option<WordError> {
        self.quote.map(|(_, error)| error).or(self.backslash)
    }

    fn scan(&mut self, mut rest: &[u8]) -> Result<(), WordError> {
        self.line = self.line.saturating_add(1);
        self.column = 0;
        self.is_in_comment = false;

        while !rest.is_empty() && !self.is_in_comment {
            let character = self.take(&mut rest);
            match self.quote {
                None => self.unquoted(character, &mut rest)?,
                Some((quote, _)) if character == [quote] => self.end_quoted_part()?,
                Some((b'"', _)) if character == b"\\" => self.escape_in_quotes(&mut rest)?,
                Some(_) => self.word()?.bytes.extend_from_slice(character),
            }
            self.take_plain(&mut rest);
        }
        Ok(())
    }

    /// Appends a run of ordinary bytes in one step, because splitting a long value blocks the event loop.
    fn take_plain(&mut self, rest: &mut &[u8]) {
        let Some(word) = &mut self.word else { return };
        let is_special = |byte: &u8| !byte.is_ascii_graphic() || matches!(byte, b'"' | b'\'' | b'\\' | b';');
        let (plain, after) = rest.split_at(rest.iter().position(is_special).unwrap_or(rest.len()));
        word.bytes.extend_from_slice(plain);
        self.column = self.column.saturating_add(u32::try_from(plain.len()).unwrap_or(u32::MAX));
        *rest = after;
    }

    /// Takes a character, or one byte if the input is not UTF-8 here.
    fn take<'a>(&mut self, rest: &mut &'a [u8]) -> &'a [u8] {
        let length = if rest[0].is_ascii() { 1 } else { first_char(rest).map_or(1, char::len_utf8) };
        self.column = self.column.saturating_add(1);
        let (character, after) = rest.split_at(length);
        *rest = after;
        character
    }

    fn unquoted(&mut self, character: &[u8], rest: &mut &[u8]) -> Result<(), WordError> {
        match character {
            b" " | b"\t" | b"\n" => self.end_word(),
            b";" if self.has_semicolons => {
                self.end_word();
                self.is_after_semicolon = true;
            }
            b"#" if self.word.is_none() => self.is_in_comment = true,
            [quote @ (b'\'' | b'"')] => {
                self.quoted_word()?;
                self.quote = Some((*quote, self.error(WordFault::Quotes)));
            }
            b"\\" if rest.is_empty() => self.backslash = Some(self.error(WordFault::Quotes)),
            // A backslash with only blanks after it was probably meant to continue the line. It is refused, because it
            // would turn a blank into a word, and the next line into a command of its own.
            b"\\" if self.origin == Origin::Person && self.word.is_none() && rest.trim_ascii().is_empty() => {
                return Err(self.error(WordFault::Quotes));
            }
            b"\\" => {
                self.quoted_word()?;
                let escaped = self.take(rest);
                self.word()?.bytes.extend_from_slice(escaped);
                self.end_quoted_part()?;
            }
            _ if self.origin == Origin::Person && self.is_typed_blank(character, rest)? => self.end_word(),
            _ => self.word()?.bytes.extend_from_slice(character),
        }
        Ok(())
    }

    /// Checks a character that a person has typed outside quotes, and returns whether it is a blank. Fails for a
    /// character that would become part of a word unintentionally, or that looks like a line break between two
    /// commands.
    fn is_typed_blank(&self, character: &[u8], rest: &[u8]) -> Result<bool, WordError> {
        let Some(character) = first_char(character) else {
            return Ok(false);
        };

        if character.is_whitespace() {
            let is_line_break = matches!(character, '\u{b}' | '\u{c}' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}');
            let follows_a_word = self.word.is_some() || !self.tokens.is_empty();
            if is_line_break && follows_a_word && !rest.trim_ascii().is_empty() {
                return Err(self.error(WordFault::Invisible { character }));
            }
            return Ok(true);
        }

        if matches!(character, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}') || character.is_control() {
            return Err(self.error(WordFault::Invisible { character }));
        }

        // A typographic quote at the start of a word or a value was probably meant as a plain one.
        let is_typographic_quote = matches!(character, '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '‛' | '«' | '»');
        let is_at_start = |word: &Token| word.bytes.is_empty() || word.bytes.ends_with(b"=");
        if is_typographic_quote && self.word.as_ref().is_none_or(is_at_start) {
            return Err(self.error(WordFault::TypographicQuote { character }));
        }
        Ok(false)
    }

    /// Reads what follows a backslash within double quotes: the end of the line, a character that a shell would escape,
    /// or `xHH` for a byte. Before anything else, the backslash stands for itself.
    fn escape_in_quotes(&mut self, rest: &mut &[u8]) -> Result<(), WordError> {
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (byte, length): (u8, u8) = match **rest {
            [] => {
                self.backslash = Some(self.error(WordFault::Quotes));
                return Ok(());
            }
            [escaped @ (b'$' | b'`' | b'"' | b'\\'), ..] => (escaped, 1),
            [b'x', high, low, ..] => match digit(high).zip(digit(low)) {
                Some((high, low)) => ((high << 4) | low, 3),
                None => (b'\\', 0),
            },
            _ => (b'\\', 0),
        };

        *rest = &rest[usize::from(length)..];
        self.column = self.column.saturating_add(u32::from(length));
        let word = self.word()?;
        word.bytes.push(byte);
        word.has_byte_escape |= length == 3; // only `\xHH` has this length
        Ok(())
    }

    /// The word that has begun, or a new one at the last character.
    fn word(&mut self) -> Result<&mut Token, WordError> {
        if self.tokens.len() == WORDS_MAX {
            return Err(self.error(WordFault::TooManyWords));
        }

        Ok(self.word.get_or_insert_with(|| Token {
            bytes: Vec::new(),
            line: self.line,
            column: self.column,
            quoted_from: None,
            quoted_until: 0,
            has_byte_escape: false,
            begins_clause: std::mem::take(&mut self.is_after_semicolon),
        }))
    }

    fn quoted_word(&mut self) -> Result<(), WordError> {
        let word = self.word()?;
        word.quoted_from.get_or_insert(word.bytes.len());
        Ok(())
    }

    fn end_quoted_part(&mut self) -> Result<(), WordError> {
        self.quote = None;
        let word = self.word()?;
        word.quoted_until = word.bytes.len();
        Ok(())
    }

    fn end_word(&mut self) {
        self.tokens.extend(self.word.take());
    }

    fn error(&self, fault: WordFault) -> WordError {
        WordError { line: self.line, column: self.column, fault }
    }
}

fn first_char(bytes: &[u8]) -> Option<char> {
    let longest = &bytes[..bytes.len().min(4)];
    longest.utf8_chunks().next()?.valid().chars().next()
}

/// The statements of a text that a person wrote, without blank lines and comments. An error is the last item.
pub fn statements(text: &[u8]) -> impl Iterator<Item = Result<Vec<Token>, WordError>> {
    let mut lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    let mut lexer = Some(Lexer::new(Origin::Person));
    std::iter::from_fn(move || {
        loop {
            let Some(line) = lines.next() else {
                return lexer.take()?.finish().err().map(Err);
            };
            match lexer.as_mut()?.feed(line.strip_suffix(b"\r").unwrap_or(line)) {
                Ok(Some(tokens)) if !tokens.is_empty() => return Some(Ok(tokens)),
                Ok(_) => {}
                Err(error) => {
                    lexer = None;
                    return Some(Err(error));
                }
            }
        }
    })
}

/// The words of one line that a person wrote, as text. A blank line or a comment has none.
///
/// # Errors
/// [`WordError`] for the first character that is wrong.
pub fn words(line: &str) -> Result<Vec<Word>, WordError> {
    let as_text = |Token { bytes, line, column, .. }| match String::from_utf8(bytes) {
        Ok(text) => Ok(Word { text, column }),
        Err(_) => Err(WordError { line, column, fault: WordFault::NotText }),
    };
    let tokens = Lexer::new(Origin::Person).split(line.as_bytes())?;
    tokens.into_iter().map(as_text).collect()
}

#[cfg(test)]
mod tests {
    use super::super::render::{field, quote};
    use super::*;
    use proptest::prelude::*;

    fn split(origin: Origin, line: &[u8]) -> Option<Vec<Vec<u8>>> {
        let tokens = Lexer::new(origin).split(line).ok()?;
        Some(tokens.into_iter().map(|token| token.bytes).collect())
    }

    /// The statements of a text with `|` between their words, or the position of the error.
    fn shown(text: &str) -> Vec<String> {
        let shown = statements(text.as_bytes()).map(|statement| match statement {
            Ok(tokens) => {
                let words: Vec<_> = tokens.iter().map(|word| String::from_utf8_lossy(&word.bytes)).collect();
                words.join("|")
            }
            Err(error) => format!("error at {}:{}", error.line, error.column),
        });
        shown.collect()
    }

    #[test]
    fn words_know_their_column() {
        let words = words(r#"  put  'my key' "\x41" grün # why not"#).unwrap();
        let seen: Vec<_> = words.iter().map(|word| (word.text.as_str(), word.column)).collect();
        assert_eq!(seen, [("put", 3), ("my key", 8), ("A", 17), ("grün", 24)]);
    }

    #[test]
    fn an_open_quote_is_reported_with_its_position() {
        for (line, column) in [("put 'k v", 5), ("put k \"v", 7), ("put k\\", 6), ("put k \\", 7)] {
            let error = words(line).unwrap_err();
            assert_eq!((error.column, error.fault), (column, WordFault::Quotes), "{line}");
        }
    }

    #[test]
    fn a_byte_escape_counts_only_within_double_quotes() {
        assert_eq!(shown(r#"a "\x41\x4A" '\x41' \x41 "\\x41""#), [r"a|AJ|\x41|x41|\x41"]);
        assert_eq!(shown(r#"a "C:\xml" "\x4" "\n""#), [r"a|C:\xml|\x4|\n"]);
        assert_eq!(words(r#"a "\xff""#).unwrap_err().fault, WordFault::NotText);
    }

    #[test]
    fn quotes_and_backslashes_continue_a_statement() {
        for (text, expected) in [
            ("put k \"a\ndel b\n\nc\"\nget k\n", &["put|k|a\ndel b\n\nc", "get|k"][..]),
            ("put k 'it'\\''s\r\n# all'\r\n", &["put|k|it's\n# all"]),
            ("cas k --old='a\nb' c", &["cas|k|--old=a\nb|c"]),
            ("put k \\\n  v\nput k \"a\\\nb\"", &["put|k|v", "put|k|ab"]),
            ("# it's \\\nget k", &["get|k"]),
            // These would swallow the commands that follow.
            ("get a\nput k it's\ndel b\nput k it's", &["get|a", "error at 2:9"]),
            ("del C:\\\nget b", &["error at 1:7"]),
            ("get a\nput k 'a\ndel b\n", &["get|a", "error at 2:7"]),
            ("put k \\\n", &["error at 1:7"]),
            ("put k \\ \nv", &["error at 1:7"]),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
    }

    #[test]
    fn characters_that_only_look_like_blanks_and_quotes_are_read_or_refused() {
        for (line, expected) in [
            ("put\u{a0}k\u{3000}v \u{202f}", "put|k|v"),
            ("put k 'a\u{a0}b'", "put|k|a\u{a0}b"),
            ("put k don’t", "put|k|don’t"),
            ("\u{c}get k\u{2028}", "get|k"),
            ("put k “a b”", "error at 1:7"),
            ("cas k --old=‘a’ b", "error at 1:13"),
            ("get k\u{200b}", "error at 1:6"),
            ("get \u{1a}", "error at 1:5"),
            ("del a\u{2028}get b", "error at 1:6"),
        ] {
            assert_eq!(shown(line), [expected], "{line}");
        }
    }

    #[test]
    fn the_number_of_words_is_bounded() {
        let line = "k ".repeat(WORDS_MAX);
        assert_eq!(words(&line).map(|words| words.len()), Ok(WORDS_MAX));
        assert_eq!(words(&(line + "k")).unwrap_err().fault, WordFault::TooManyWords);
    }

    /// Any bytes, with many of those that quoting treats specially.
    fn any_bytes() -> impl Strategy<Value = Vec<u8>> {
        let piece = prop_oneof![
            any::<u8>().prop_map(|byte| vec![byte]),
            any::<char>().prop_map(|character| character.to_string().into_bytes()),
            r#"[\\"'x4a$`;#@ \n\r\t\u{9b}\u{a0}\u{200b}\u{2028}“]{1,4}"#.prop_map(String::into_bytes),
        ];
        prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn what_list_quotes_is_read_back(key in any_bytes(), value in any_bytes()) {
            let quoted = |bytes: &[u8]| match field(bytes) {
                field if field.starts_with(b"\"") => field.into_owned(),
                _ => quote(bytes).into_bytes(),
            };
            let line = [quoted(&key), quoted(&value)].join(&b'\t');
            let expected = vec![key, value];
            for origin in [Origin::Program, Origin::Person] {
                for lexer in [Lexer::new(origin), Lexer::new(origin).with_semicolons()] {
                    let words = lexer.split(&line).unwrap().into_iter().map(|token| token.bytes);
                    prop_assert_eq!(&words.collect::<Vec<_>>(), &expected);
                }
            }
        }

        #[test]
        fn other_quoting_is_that_of_a_posix_shell(line in r#"[a-c$#; \t"'\\]{0,24}"#) {
            let expected = shlex::bytes::split(line.as_bytes());
            prop_assert_eq!(&split(Origin::Program, line.as_bytes()), &expected);
            if !line.trim_end().ends_with('\\') {
                prop_assert_eq!(&split(Origin::Person, line.as_bytes()), &expected);
            }
        }

        #[test]
        fn a_program_may_send_any_bytes(mut line in any_bytes()) {
            line.retain(|byte| !b"x\n".contains(byte));
            prop_assert_eq!(split(Origin::Program, &line), shlex::bytes::split(&line));
        }
    }
}
