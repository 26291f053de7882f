//! `cjson`: Lua values as JSON, with the conventions and error texts of the library in Redis.
//!
//! That library accepts more than JSON, such as `nan` and hexadecimal numbers, and passes any bytes through.

use super::library::{Env, Failure, count, number, text};
use crate::number::format_general;
use mlua::{Table, Value};

/// Arguments: the value, then the settings in the order of [`Encoder`]'s fields.
pub(super) fn encode(env: Env<'_>, arguments: &[Value]) -> Result<Vec<Value>, Failure> {
    let mut encoder = Encoder {
        depth_max: count(arguments, 1),
        precision: count(arguments, 2),
        invalid_numbers: arguments[3].clone(),
        converts_sparse: arguments[4] == Value::Boolean(true),
        sparse_ratio: count(arguments, 5),
        sparse_safe: count(arguments, 6),
        env,
        out: Vec::new(),
    };

    encoder.value(&arguments[0], 1)?;
    Ok(vec![env.string(&encoder.out)?])
}

struct Encoder<'a> {
    depth_max: usize,
    precision: usize,
    /// `false`: refuse NaN and infinity; `true`: write them; otherwise write `null`.
    invalid_numbers: Value,
    converts_sparse: bool,
    sparse_ratio: usize,
    sparse_safe: usize,
    env: Env<'a>,
    out: Vec<u8>,
}

fn cannot(value: &Value, why: &str) -> Failure {
    let name = match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    };
    Failure::Raise(format!("Cannot serialise {name}: {why}"))
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), Failure> {
        let Value::Table(table) = value else {
            return self.scalar(value);
        };
        match self.array_len(table, depth)? {
            0 => self.object(table, depth),
            len => self.array(table, len, depth),
        }
    }

    fn array(&mut self, table: &Table, len: usize, depth: usize) -> Result<(), Failure> {
        for index in 1..=len {
            self.out.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth + 1)?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<(), Failure> {
        self.out.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            self.key(&key, index)?;
            self.value(&value, depth + 1)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// The length of the array that a table becomes, or 0 if it is to become an object.
    fn array_len(&self, table: &Table, depth: usize) -> Result<usize, Failure> {
        self.env.reserve(&self.out, 2)?;
        if depth > self.depth_max {
            return Err(Failure::Raise(format!("Cannot serialise, excessive nesting ({depth})")));
        }

        let mut last = 0;
        let mut items = 0_usize;
        for pair in table.pairs::<Value, Value>() {
            self.env.meter.spend_value(0)?;
            match pair?.0 {
                // Redis counts in 32 bits, and takes a table with a larger key for an object.
                Value::Integer(index @ 1..=0x7fff_ffff) => {
                    last = last.max(index as usize);
                    items += 1;
                }
                _ => return Ok(0),
            }
        }

        let is_sparse =
            self.sparse_ratio > 0 && last > items.saturating_mul(self.sparse_ratio) && last > self.sparse_safe;
        if !is_sparse {
            return Ok(last);
        }
        if !self.converts_sparse {
            return Err(Failure::Raise("Cannot serialise table: excessively sparse array".into()));
        }
        Ok(0)
    }

    fn key(&mut self, key: &Value, index: usize) -> Result<(), Failure> {
        if index > 0 {
            self.out.push(b',');
        }
        match key {
            Value::String(_) => self.scalar(key)?,
            Value::Integer(_) | Value::Number(_) => {
                self.out.push(b'"');
                self.scalar(key)?;
                self.out.push(b'"');
            }
            _ => return Err(cannot(key, "table key must be a number or string")),
        }
        self.out.push(b':');
        Ok(())
    }

    fn scalar(&mut self, value: &Value) -> Result<(), Failure> {
        let text = match (value, number(value)) {
            (Value::String(text), _) => return self.string(&text.as_bytes()),
            (Value::Boolean(is_true), _) => is_true.to_string(),
            (_, Some(number)) if number.is_finite() || self.invalid_numbers == Value::Boolean(true) => {
                format_general(number, self.precision)
            }
            (_, Some(_)) if self.invalid_numbers == Value::Boolean(false) => {
                return Err(cannot(value, "must not be NaN or Inf"));
            }
            (Value::Nil | Value::Number(_) | Value::LightUserData(_), _) => "null".into(),
            _ => return Err(cannot(value, "type not supported")),
        };

        self.env.reserve(&self.out, text.len())?;
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<(), Failure> {
        self.out.push(b'"');
        for part in text.chunks(4096) {
            // The longest escape, `\u00XX`, takes six bytes.
            self.env.reserve(&self.out, 6 * part.len())?;
            for &byte in part {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend_from_slice(&[b'\\', byte]),
                    // The bytes 8 to 13 are `\b`, `\t`, `\n`, `\f` and `\r`. The blank in the table stands for 11,
                    // which has no short escape.
                    8..=10 | 12 | 13 => self.out.extend_from_slice(&[b'\\', b"btn fr"[usize::from(byte - 8)]]),
                    0..32 | 127 => {
                        let [high, low] = [byte / 16, byte % 16].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
                        self.out.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
                    }
                    _ => self.out.push(byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }
}

/// Implements `cjson.decode`. Its arguments are the text, the depth limit, and whether to accept numbers that JSON does
/// not allow, such as `nan`.
pub(super) fn decode(env: Env<'_>, arguments: &[Value]) -> Result<Vec<Value>, Failure> {
    let text = text(arguments, 0);
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(Failure::Raise("JSON parser does not support UTF-16 or UTF-32".into()));
    }

    env.meter.spend_value(8 * text.len())?;
    let depth_max = count(arguments, 1);
    let is_lenient = arguments[2] == Value::Boolean(true);
    let mut decoder = Decoder { env, text: &text, at: 0, token_start: 0, depth_max, is_lenient };

    let first = decoder.token()?;
    let value = env.build(text.len(), || decoder.value(first, 1))?;
    match decoder.token()? {
        Token::End => Ok(vec![value]),
        other => Err(decoder.expected("the end", &other)),
    }
}

struct Decoder<'a> {
    env: Env<'a>,
    text: &'a [u8],
    at: usize,
    token_start: usize,
    depth_max: usize,
    is_lenient: bool,
}

enum Token {
    Scalar(Value),
    Punctuation(u8),
    End,
    Invalid(&'static str),
}

impl Decoder<'_> {
    fn expected(&self, what: &str, found: &Token) -> Failure {
        let found = match found {
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        Failure::Raise(format!("Expected {what} but found {found} at character {}", self.token_start + 1))
    }

    fn value(&mut self, first: Token, depth: usize) -> Result<Value, Failure> {
        let close = match first {
            Token::Scalar(value) => return Ok(value),
            Token::Punctuation(b'[') => b']',
            Token::Punctuation(b'{') => b'}',
            other => return Err(self.expected("value", &other)),
        };

        let table = self.table(depth)?;
        let mut index = 0;
        while let Some((key, first)) = self.member(close, index)? {
            table.raw_set(key, self.value(first, depth + 1)?)?;
            index += 1;
        }
        Ok(Value::Table(table))
    }

    fn table(&self, depth: usize) -> Result<Table, Failure> {
        if depth > self.depth_max {
            let message = format!("Found too many nested data structures ({depth}) at character {}", self.at);
            return Err(Failure::Raise(message));
        }
        self.env.table(0)
    }

    /// Reads the key of the next member of an array or object, and the first token of its value. In an array, the key
    /// is the Lua index. Returns `None` at the closing bracket `close`.
    fn member(&mut self, close: u8, index: usize) -> Result<Option<(Value, Token)>, Failure> {
        let token = match self.token()? {
            Token::Punctuation(byte) if byte == close => return Ok(None),
            first if index == 0 => first,
            Token::Punctuation(b',') => self.token()?,
            other if close == b']' => return Err(self.expected("comma or array end", &other)),
            other => return Err(self.expected("comma or object end", &other)),
        };

        match token {
            _ if close == b']' => Ok(Some((Value::Number(index as f64 + 1.0), token))),
            Token::Scalar(key @ Value::String(_)) => match self.token()? {
                Token::Punctuation(b':') => Ok(Some((key, self.token()?))),
                other => Err(self.expected("colon", &other)),
            },
            other => Err(self.expected("object key string", &other)),
        }
    }

    fn token(&mut self) -> Result<Token, Failure> {
        self.env.meter.spend(5)?;
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }

        self.token_start = self.at;
        let rest = &self.text[self.at..];
        let (token, len) = match rest {
            [] | [0, ..] => (Token::End, 0),
            [byte @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Punctuation(*byte), 1),
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            [first, ..] => match parse_number(rest, self.is_lenient) {
                Some((number, len)) => (Token::Scalar(Value::Number(number)), len),
                None if *first == b'-' || first.is_ascii_digit() => (Token::Invalid("invalid number"), 0),
                None => (Token::Invalid("invalid token"), 0),
            },
        };

        self.at += len;
        Ok(token)
    }

    /// Reads a string, from its opening quote on, and decodes its escapes.
    fn string(&mut self) -> Result<Token, Failure> {
        let mut bytes = Vec::new();
        self.at += 1;
        let why = loop {
            let rest = &self.text[self.at..];
            let plain = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
            bytes.extend_from_slice(&rest[..plain]);
            self.at += plain;

            let (character, len) = match &rest[plain..] {
                [b'"', ..] => {
                    self.at += 1;
                    return self.env.string(&bytes).map(Token::Scalar);
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [b'\\', b'b', ..] => ('\x08', 2),
                [b'\\', b't', ..] => ('\t', 2),
                [b'\\', b'n', ..] => ('\n', 2),
                [b'\\', b'f', ..] => ('\x0c', 2),
                [b'\\', b'r', ..] => ('\r', 2),
                escape @ [b'\\', b'u', ..] => match unicode_escape(escape) {
                    Some(decoded) => decoded,
                    None => break "invalid unicode escape code",
                },
                [b'\\', ..] => break "invalid escape code",
                _ => break "unexpected end of string",
            };

            self.env.meter.spend(2)?;
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            self.at += len;
        };

        self.token_start = self.at;
        Ok(Token::Invalid(why))
    }
}

/// The character of one `\uXXXX`, or of two that are a surrogate pair, and the length of that text.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().take(2).map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

/// The number at the start of `text`, and its length.
fn parse_number(text: &[u8], is_lenient: bool) -> Option<(f64, usize)> {
    let len = text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
    let word = str::from_utf8(&text[..len]).ok().filter(|word| !word.starts_with('.'))?;

    let is_strict = match word.strip_prefix('-').unwrap_or(word).as_bytes() {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => false,
        digits => digits.first().is_some_and(u8::is_ascii_digit),
    };
    if !is_strict && !is_lenient {
        return None;
    }

    let number = word.parse().ok().or_else(|| crate::number::double(word.as_bytes()).ok())?;
    Some((number, len))
}
