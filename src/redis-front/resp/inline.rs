//! Requests that are one line of text, as a person types them.
//!
//! Words are split at blanks. Quotes keep blanks in a word: in double quotes, `\n`, `\x41` and the like are bytes, and in
//! single quotes only `\'` is special.

use bytes::Bytes;
use std::iter::Peekable;
use std::slice::Iter;

/// Quotes were not closed, or a word goes on behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unbalanced;

type Rest<'a> = Peekable<Iter<'a, u8>>;

/// Splits a line into words.
pub fn split(line: &[u8]) -> Result<Vec<Bytes>, Unbalanced> {
    let mut words = Vec::new();
    let mut rest = line.iter().peekable();
    loop {
        while rest.next_if(|byte| is_blank(**byte)).is_some() {}
        if rest.peek().is_none() {
            return Ok(words);
        }
        words.push(word(&mut rest)?.into());
    }
}

/// Whether a web page can make a browser send this line: a request line or a header of HTTP.
pub fn is_http(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let is_request = line.ends_with(b"HTTP/1.1") || line.ends_with(b"HTTP/1.0");
    let first = line.split(|byte| is_blank(*byte)).next().unwrap_or_default();
    is_request || first.len() >= 5 && first[..5].eq_ignore_ascii_case(b"host:")
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | 0x0b | 0x0c)
}

fn word(rest: &mut Rest<'_>) -> Result<Vec<u8>, Unbalanced> {
    let mut word = Vec::new();
    while let Some(byte) = rest.next_if(|byte| !is_blank(**byte)) {
        match byte {
            b'"' => double_quoted(rest, &mut word)?,
            b'\'' => single_quoted(rest, &mut word)?,
            _ => {
                word.push(*byte);
                continue;
            }
        }

        // A closing quote must end the word.
        if rest.peek().is_some_and(|byte| !is_blank(**byte)) {
            return Err(Unbalanced);
        }
    }
    Ok(word)
}

fn single_quoted(rest: &mut Rest<'_>, word: &mut Vec<u8>) -> Result<(), Unbalanced> {
    loop {
        match rest.next().ok_or(Unbalanced)? {
            b'\'' => return Ok(()),
            b'\\' if rest.next_if(|byte| **byte == b'\'').is_some() => word.push(b'\''),
            byte => word.push(*byte),
        }
    }
}

fn double_quoted(rest: &mut Rest<'_>, word: &mut Vec<u8>) -> Result<(), Unbalanced> {
    loop {
        match rest.next().ok_or(Unbalanced)? {
            b'"' => return Ok(()),
            b'\\' => word.push(escaped(rest)?),
            byte => word.push(*byte),
        }
    }
}

fn escaped(rest: &mut Rest<'_>) -> Result<u8, Unbalanced> {
    let byte = *rest.next().ok_or(Unbalanced)?;
    Ok(match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        b'x' => hexadecimal(rest).unwrap_or(b'x'),
        _ => byte,
    })
}

/// The byte with the next two digits, if both are there.
fn hexadecimal(rest: &mut Rest<'_>) -> Option<u8> {
    let mut ahead = rest.clone();
    let mut digit = || char::from(*ahead.next()?).to_digit(16);
    let byte = digit()? * 16 + digit()?;
    *rest = ahead;
    u8::try_from(byte).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_blanks_outside_quotes() {
        let table: [(&str, &[&[u8]]); 9] = [
            ("", &[]),
            ("  \t ", &[]),
            ("SET k v", &[b"SET", b"k", b"v"]),
            (" SET\t'a b'  \"c\\x41\\n\" ", &[b"SET", b"a b", b"cA\n"]),
            (r#"'it\'s' "\"" '\n'"#, &[b"it's", b"\"", b"\\n"]),
            (r#""""#, &[b""]),
            (r#"a"b c""#, &[b"ab c"]),
            (r#""\xg1\q""#, &[b"xg1q"]),
            ("é", &[&[0xc3, 0xa9]]),
        ];
        for (line, words) in table {
            assert_eq!(
                split(line.as_bytes()).as_deref(),
                Ok(&words.iter().map(|word| Bytes::from_static(word)).collect::<Vec<_>>()[..]),
                "{line:?}"
            );
        }
        for line in ["\"a", "'a", "\"a\"b", "'a'b", "\"\\", "\"a\\\""] {
            assert_eq!(split(line.as_bytes()), Err(Unbalanced), "{line:?}");
        }
    }

    #[test]
    fn lines_of_http_are_recognised() {
        for line in ["POST / HTTP/1.1\r", "set k v HTTP/1.0", "Host: localhost", "host:x"] {
            assert!(is_http(line.as_bytes()), "{line:?}");
        }
        for line in ["", "SET host: x", "GET HTTP/1.1x", "hosts"] {
            assert!(!is_http(line.as_bytes()), "{line:?}");
        }
    }
}
