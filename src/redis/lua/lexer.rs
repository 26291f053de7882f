//! The tokens of Lua 5.1.

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Name,
    /// A number or a string.
    Literal {
        is_string: bool,
    },
    /// A keyword or an operator.
    Fixed(&'static str),
    /// A character that begins no token.
    Stray,
    End,
}

/// A change of the source text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    /// Ends the call of a helper.
    Close,
    /// Inserts text, such as the beginning of that call.
    Insert(&'static str),
    /// Replaces one byte.
    Replace(&'static str),
}

/// A position in a script, with one token of lookahead.
#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a [u8],
    pub(super) kind: Kind,
    /// The offsets of the current token.
    pub(super) start: usize,
    end: usize,
    /// The line on which the current token ends.
    pub(super) line: usize,
    /// The offset and the line at which the previous token ends.
    pub(super) previous: (usize, usize),
    /// Changes by their offsets. Of two calls that begin at one offset, the later one encloses the earlier.
    pub(super) edits: Vec<(usize, Edit)>,
}

const KEYWORDS: [&str; 21] = [
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local", "nil", "not", "or",
    "repeat", "return", "then", "true", "until", "while",
];
/// Each comes before its own prefixes.
const OPERATORS: [&str; 26] = [
    "(", ")", ",", "...", "..", ".", "==", "=", "[", "]", "{", "}", "~=", "<=", ">=", "<", ">", "+", "-", "*", "/",
    "%", "^", "#", ";", ":",
];
/// Maximum bytes of a token that a message quotes.
const QUOTED_BYTES_MAX: usize = 80;

impl<'a> Lexer<'a> {
    /// A lexer before the first token.
    pub(super) fn new(text: &'a [u8]) -> Lexer<'a> {
        Lexer { text, kind: Kind::End, start: 0, end: 0, line: 1, previous: (0, 1), edits: Vec::new() }
    }

    /// The text of the current token.
    pub(super) fn token(&self) -> &'a [u8] {
        &self.text[self.start..self.end]
    }

    /// A syntax error at the current token.
    pub(super) fn error(&self, what: &str) -> String {
        let near = match self.kind {
            Kind::End => "<eof>".into(),
            _ => String::from_utf8_lossy(&self.token()[..self.token().len().min(QUOTED_BYTES_MAX)]),
        };
        format!("user_script:{}: {what} near '{near}'", self.line)
    }

    /// The kind of the token after the current one.
    pub(super) fn peek(&self) -> Result<Kind, String> {
        let mut ahead = Lexer { edits: Vec::new(), ..*self };
        ahead.advance()?;
        Ok(ahead.kind)
    }

    /// Moves to the next token.
    pub(super) fn advance(&mut self) -> Result<(), String> {
        self.previous = (self.end, self.line);
        self.kind = Kind::End;
        self.skip_space()?;
        self.start = self.end;

        let Some(first) = self.byte(0) else { return Ok(()) };
        let is_number = |byte: u8| byte.is_ascii_digit();
        self.kind = if first == b'_' || first.is_ascii_alphabetic() {
            self.skip_word();
            let keyword = KEYWORDS.iter().find(|keyword| keyword.as_bytes() == self.token());
            keyword.map_or(Kind::Name, |keyword| Kind::Fixed(keyword))
        } else if is_number(first) || first == b'.' && self.byte(1).is_some_and(is_number) {
            self.number()?
        } else if first == b'"' || first == b'\'' {
            self.quoted(first)?
        } else if self.long_bracket("string")? {
            Kind::Literal { is_string: true }
        } else {
            let rest = &self.text[self.end..];
            let found = OPERATORS.iter().find(|text| text.as_bytes()[0] == first && rest.starts_with(text.as_bytes()));
            self.end += found.map_or(1, |text| text.len());
            found.map_or(Kind::Stray, |text| Kind::Fixed(text))
        };
        Ok(())
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.get(self.end + ahead).copied()
    }

    fn skip_while(&mut self, is_part: fn(u8) -> bool) {
        while self.byte(0).is_some_and(is_part) {
            self.end += 1;
        }
    }

    fn skip_word(&mut self) {
        self.skip_while(|byte| byte == b'_' || byte.is_ascii_alphanumeric());
    }

    /// Skips one byte, or one line end of two.
    fn skip_character(&mut self) {
        let pair = (self.byte(0), self.byte(1));
        self.line += usize::from(matches!(pair.0, Some(b'\n' | b'\r')));
        self.end += if pair == (Some(b'\r'), Some(b'\n')) { 2 } else { 1 };
    }

    fn skip_space(&mut self) -> Result<(), String> {
        loop {
            match self.byte(0) {
                Some(b' ' | b'\t'..=b'\r') => self.skip_character(),
                Some(b'-') if self.byte(1) == Some(b'-') => {
                    self.end += 2;
                    if !self.long_bracket("comment")? {
                        self.skip_while(|byte| byte != b'\n' && byte != b'\r');
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    /// Skips `[==[ ... ]==]`, and returns whether it was there.
    fn long_bracket(&mut self, what: &str) -> Result<bool, String> {
        let level = |lexer: &Lexer<'_>, bracket: u8| {
            let signs = lexer.text[lexer.end..].strip_prefix(&[bracket])?;
            let level = signs.iter().position(|byte| *byte != b'=')?;
            (signs[level] == bracket).then_some(level)
        };

        let Some(opened) = level(self, b'[') else {
            return Ok(false);
        };

        self.end += opened + 2;
        while let Some(byte) = self.byte(0) {
            if byte == b']' && level(self, b']') == Some(opened) {
                self.end += opened + 2;
                return Ok(true);
            }
            self.skip_character();
        }
        Err(self.error(&format!("unfinished long {what}")))
    }

    fn number(&mut self) -> Result<Kind, String> {
        self.kind = Kind::Literal { is_string: false };
        self.skip_while(|byte| byte == b'.' || byte.is_ascii_digit());
        if matches!((self.byte(0), self.byte(1)), (Some(b'e' | b'E'), Some(b'+' | b'-'))) {
            self.end += 2;
        }
        self.skip_word();
        let is_valid = match self.token() {
            [b'0', b'x' | b'X', digits @ ..] => !digits.is_empty() && digits.iter().all(u8::is_ascii_hexdigit),
            decimal => str::from_utf8(decimal).is_ok_and(|text| text.parse::<f64>().is_ok()),
        };
        if is_valid { Ok(self.kind) } else { Err(self.error("malformed number")) }
    }

    fn quoted(&mut self, quote: u8) -> Result<Kind, String> {
        let kind = Kind::Literal { is_string: true };
        self.end += 1;
        loop {
            match (self.byte(0), self.byte(1)) {
                (None, _) => return Err(self.error("unfinished string")),
                (Some(b'\n' | b'\r'), _) => {
                    self.kind = kind;
                    return Err(self.error("unfinished string"));
                }
                // Luau knows these escapes. Lua 5.1 does not, and ignores the backslash, so remove it.
                (Some(b'\\'), Some(b'x' | b'z' | b'u' | 0)) => self.edits.push((self.end, Edit::Replace(""))),
                (Some(b'\\'), Some(_)) => self.end += 1,
                // A raw zero byte is legal in a Lua 5.1 string. Luau gets it as an escape.
                (Some(0), _) => self.edits.push((self.end, Edit::Replace("\\000"))),
                (Some(byte), _) if byte == quote => {
                    self.end += 1;
                    return Ok(kind);
                }
                _ => {}
            }
            self.skip_character();
        }
    }
}
