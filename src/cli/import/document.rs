//! Finds the entries in a JSON document without holding all of it: the elements of an array, as Consul exports them, or
//! those of `kvs` in an object, as etcd does. Several documents may follow each other.
//!
//! Not here: what an element means (`entry`, `foreign`).

use std::io::{self, BufRead};
use synod_command::text::stream::LINE_BYTES_MAX;

/// What the next bytes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Document,
    Member { is_first: bool },
    Element { is_first: bool, is_in_object: bool },
}

/// The elements of a document.
pub(super) struct Document<R> {
    input: R,
    expected: Expected,
    /// The text of the last value.
    value: Vec<u8>,
    /// The number of the last element, from 1.
    number: u64,
    has_more: bool,
}

impl<R: BufRead> Document<R> {
    /// Whether a text that begins so, without its blanks, is such a document.
    pub(super) fn begins_with(start: &[u8]) -> bool {
        let starts = ["[{", "[]", r#"{"header""#, r#"{"kvs""#, r#"{"count""#];
        starts.iter().any(|known| start.starts_with(known.as_bytes()))
    }

    pub(super) fn new(input: R) -> Document<R> {
        Document { input, expected: Expected::Document, value: Vec::new(), number: 0, has_more: false }
    }

    pub(super) fn get_ref(&self) -> &R {
        &self.input
    }

    /// Whether the last document says that etcd has further keys.
    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    /// The text of the next element, and its number. `None` at the end.
    ///
    /// # Errors
    /// The input cannot be read, is cut off, or is not JSON.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        loop {
            let expected = self.expected;
            self.expected = match expected {
                Expected::Document if self.peek()?.is_none() => return Ok(None),
                Expected::Document if self.skip(b'[')? => Expected::Element { is_first: true, is_in_object: false },
                Expected::Document => {
                    self.expect(b'{')?;
                    self.has_more = false;
                    Expected::Member { is_first: true }
                }
                Expected::Member { .. } if self.skip(b'}')? => Expected::Document,
                Expected::Member { is_first } => self.member(is_first)?,
                Expected::Element { is_in_object, .. } if self.skip(b']')? => {
                    if is_in_object {
                        Expected::Member { is_first: false }
                    } else {
                        Expected::Document
                    }
                }
                Expected::Element { is_first, is_in_object } => {
                    self.read_item(is_first)?;
                    self.expected = Expected::Element { is_first: false, is_in_object };
                    self.number += 1;
                    return Ok(Some((self.number, &self.value)));
                }
            };
        }
    }

    /// Reads a member of etcd's object, or the beginning of `kvs`.
    fn member(&mut self, is_first: bool) -> io::Result<Expected> {
        self.read_item(is_first)?;
        let name = std::mem::take(&mut self.value);
        self.expect(b':')?;

        match &name[..] {
            br#""kvs""# => {
                self.expect(b'[')?;
                return Ok(Expected::Element { is_first: true, is_in_object: true });
            }
            br#""header""# | br#""count""# => self.read_value()?,
            br#""more""# => {
                self.read_value()?;
                self.has_more = self.value == b"true";
            }
            _ => return Err(self.error("a field that etcd exports do not have")),
        }
        Ok(Expected::Member { is_first: false })
    }

    fn read_item(&mut self, is_first: bool) -> io::Result<()> {
        if !is_first {
            self.expect(b',')?;
        }
        self.read_value()
    }

    /// Reads the text of one value. Only its end is found here; the parser of entries checks it.
    fn read_value(&mut self) -> io::Result<()> {
        self.value.clear();
        self.peek()?;

        let mut depth = 0_usize;
        let mut is_string = false;
        let mut is_escaped = false;
        loop {
            let buffer = self.input.fill_buf()?;
            let end = buffer.iter().position(|byte| {
                if is_escaped {
                    is_escaped = false;
                    return false;
                }
                match byte {
                    b'\\' => is_escaped = true,
                    b'"' => is_string = !is_string,
                    _ if is_string => {}
                    b',' | b':' | b']' | b'}' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => return true,
                    b'[' | b'{' => depth += 1,
                    b']' | b'}' => depth -= 1,
                    _ => {}
                }
                false
            });

            let length = end.unwrap_or(buffer.len());
            let is_at_end = buffer.is_empty();
            self.value.extend_from_slice(&buffer[..length]);
            self.input.consume(length);

            if is_at_end {
                return Err(self.error("the file is cut off"));
            }
            if self.value.len() > LINE_BYTES_MAX {
                return Err(self.error("an entry that exceeds the maximum value size"));
            }
            if end.is_some() {
                if self.value.is_empty() {
                    return Err(self.error("not JSON: an extra comma, or a missing value"));
                }
                return Ok(());
            }
        }
    }

    /// Skips blanks, and returns the byte after them.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            match self.input.fill_buf()?.first() {
                Some(byte) if byte.is_ascii_whitespace() => self.input.consume(1),
                next => return Ok(next.copied()),
            }
        }
    }

    /// Skips this byte if it is the next one.
    fn skip(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.input.consume(usize::from(is_next));
        Ok(is_next)
    }

    fn expect(&mut self, byte: u8) -> io::Result<()> {
        if self.skip(byte)? {
            return Ok(());
        }
        if self.peek()?.is_none() {
            return Err(self.error("the file is cut off"));
        }
        Err(self.error(&format!("not JSON: expected `{}`", char::from(byte))))
    }

    fn error(&self, why: &str) -> io::Error {
        let words = match self.number {
            0 => why.to_owned(),
            number => format!("after key {number}: {why}"),
        };
        io::Error::new(io::ErrorKind::InvalidData, words)
    }
}
