//! Parses EDN and JSON forms into JSON values.

use serde_json::{Map, Number, Value};

/// Deeper nesting is refused, because the parser is recursive and a file must not overflow the stack.
const DEPTH_MAX: usize = 64;

/// Reads forms from the bytes of a file.
pub(super) struct FormReader<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
    /// Number of the current line.
    pub(super) line: u64,
    /// Whether maps are JSON objects, with a colon after each name.
    pub(super) is_json: bool,
}

impl FormReader<'_> {
    /// Skips blanks, commas and comments, and returns the next byte without consuming it.
    pub(super) fn next_byte(&mut self) -> Option<u8> {
        while let Some(byte) = self.bytes.get(self.at) {
            match byte {
                b'\n' => self.line += 1,
                b';' => {
                    while self.bytes.get(self.at + 1).is_some_and(|byte| *byte != b'\n') {
                        self.at += 1;
                    }
                }
                byte if byte.is_ascii_whitespace() || *byte == b',' => {}
                _ => return Some(*byte),
            }
            self.at += 1;
        }
        None
    }

    /// Reads a form, which is inside `depth` others.
    pub(super) fn form(&mut self, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(format!("nested deeper than {DEPTH_MAX}"));
        }

        match self.next_byte().ok_or("the file ends in the middle of a form")? {
            b'{' => self.map(depth),
            b'[' => self.sequence(b']', depth),
            b'(' => self.sequence(b')', depth),
            b'"' => self.string(),
            b'#' => self.tagged(depth),
            b'\\' => {
                self.at += 1;
                self.word().map(Value::from)
            }
            _ => self.word().map(|word| self.atom(&word)),
        }
    }

    fn sequence(&mut self, close: u8, depth: usize) -> Result<Value, String> {
        self.at += 1;
        let mut items = Vec::new();
        while self.next_byte() != Some(close) {
            items.push(self.form(depth + 1)?);
        }
        self.at += 1;
        Ok(Value::Array(items))
    }

    fn map(&mut self, depth: usize) -> Result<Value, String> {
        self.at += 1;
        let mut map = Map::new();

        while self.next_byte() != Some(b'}') {
            let key = match self.form(depth + 1)? {
                Value::String(key) => key,
                other => other.to_string(),
            };
            match self.next_byte() {
                Some(b'}') => return Err("a map needs a value for each key".to_owned()),
                Some(b':') if self.is_json => self.at += 1,
                _ => {}
            }
            map.insert(key, self.form(depth + 1)?);
        }

        self.at += 1;
        Ok(Value::Object(map))
    }

    /// `#{..}` is a set, `#_` comments out the next form, and `#tag` is a type tag, which is skipped.
    fn tagged(&mut self, depth: usize) -> Result<Value, String> {
        self.at += 1;
        match self.bytes.get(self.at) {
            Some(b'{') => return self.sequence(b'}', depth),
            Some(b'_') => {
                self.at += 1;
                self.form(depth + 1)?;
            }
            _ => drop(self.word()?),
        }
        self.form(depth + 1)
    }

    fn string(&mut self) -> Result<Value, String> {
        let from = self.at;
        self.at += 1;

        loop {
            match self.bytes.get(self.at) {
                None => return Err("the file ends in the middle of a string".to_owned()),
                Some(b'"') => break,
                Some(b'\\') => self.at += 1,
                Some(b'\n') => self.line += 1,
                Some(_) => {}
            }
            self.at += 1;
        }
        self.at += 1;

        let text = &self.bytes[from..self.at.min(self.bytes.len())];
        // EDN has the escapes of JSON, but its strings may contain line breaks.
        let text = std::str::from_utf8(text)
            .map_err(|_| "a string that is not UTF-8")?
            .replace('\n', "\\n")
            .replace('\r', "\\r")
            .replace('\t', "\\t");
        serde_json::from_str(&text).map_err(|error| format!("string {text}: {error}"))
    }

    /// Reads up to the next delimiter.
    fn word(&mut self) -> Result<String, String> {
        let rest = &self.bytes[self.at.min(self.bytes.len())..];
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || b",;\"()[]{}".contains(byte);
        let length = rest.iter().position(is_end).unwrap_or(rest.len());
        if length == 0 {
            let found = rest.first().map_or("the end".to_owned(), |byte| char::from(*byte).to_string());
            return Err(format!("{found} where a form was expected"));
        }
        self.at += length;
        let word = std::str::from_utf8(&rest[..length]).map_err(|_| "a word that is not UTF-8")?;
        Ok(word.to_owned())
    }

    fn atom(&self, word: &str) -> Value {
        match word {
            "nil" => Value::Null,
            "null" if self.is_json => Value::Null,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            _ if word.starts_with(|first: char| first.is_ascii_digit() || "+-".contains(first)) => number(word),
            _ => Value::from(word.strip_prefix(':').unwrap_or(word)),
        }
    }
}

/// `7`, `-7`, `+7`, `7N`, `7.5`, `7.5M`. Any other word is a symbol, even if it begins with a digit.
fn number(word: &str) -> Value {
    let digits = word.strip_suffix(['N', 'M']).unwrap_or(word);
    let digits = digits.strip_prefix('+').unwrap_or(digits);
    match digits.parse::<Number>() {
        Ok(number) => Value::Number(number),
        Err(_) => Value::from(word),
    }
}
