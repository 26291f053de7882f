//! Reads text of any length as it arrives: the encodings and line ends of [`super::read`], in bounded memory.
//!
//! Beyond the three bytes of a byte order mark, nothing here waits for more input than the next line needs. So the writer may
//! wait for the answer to a line.

use super::TextFault;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

/// Longest line. With every character escaped, the longest value takes six times its length.
pub const LINE_BYTES_MAX: usize = 8 * synod_proto::kv::command::VALUE_BYTES_MAX;
/// Bytes that are read at once.
pub const BUFFER_BYTES: usize = 256 << 10;

/// Converts UTF-16 that has a byte order mark to UTF-8, and removes the mark of either. Other bytes pass unchecked.
/// Malformed UTF-16 is an `InvalidData` error, which follows the text before it.
pub fn utf8<'a>(input: impl Read + 'a) -> impl BufRead + 'a {
    let input = Cursor::new(Vec::new()).chain(input);
    BufReader::with_capacity(BUFFER_BYTES, Utf8 { input, state: State::Start, converted: Cursor::default(), line: 1 })
}

/// The reader of [`utf8`].
struct Utf8<R> {
    /// The bytes that were read to find the byte order mark, and the rest.
    input: Chain<Cursor<Vec<u8>>, R>,
    state: State,
    converted: Cursor<String>,
    /// The number of the line in which `converted` ends, from 1.
    line: usize,
}

enum State {
    Start,
    Unchanged,
    Utf16(Decoder),
    Ended,
    Malformed,
}

impl<R: Read> Utf8<R> {
    fn read_mark(&mut self) -> io::Result<State> {
        let (head, rest) = self.input.get_mut();
        rest.by_ref().take(3).read_to_end(head.get_mut())?;
        let (encoding, mark_bytes) = Encoding::for_bom(head.get_ref()).unwrap_or((UTF_8, 0));
        head.set_position(mark_bytes as u64);

        if encoding == UTF_8 {
            return Ok(State::Unchanged);
        }
        Ok(State::Utf16(encoding.new_decoder_without_bom_handling()))
    }
}

impl<R: Read> Read for Utf8<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.converted.fill_buf()?.is_empty() {
            match &mut self.state {
                State::Start => self.state = self.read_mark()?,
                State::Unchanged => return self.input.read(out),
                State::Utf16(decoder) => {
                    let mut bytes = [0; 8192];
                    let count = self.input.read(&mut bytes)?;
                    // Two bytes of UTF-16 become at most three.
                    let mut text = String::with_capacity(2 * bytes.len());
                    let (result, _) =
                        decoder.decode_to_string_without_replacement(&bytes[..count], &mut text, count == 0);

                    self.line += text.matches('\n').count();
                    self.converted = Cursor::new(text);
                    if result != DecoderResult::InputEmpty {
                        self.state = State::Malformed;
                    } else if count == 0 {
                        self.state = State::Ended;
                    }
                }
                State::Ended => break,
                State::Malformed => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, TextFault::NotUtf8 { line: self.line }));
                }
            }
        }
        self.converted.read(out)
    }
}

/// The lines of an input, which may end with LF, CR LF or CR.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    line: Vec<u8>,
    /// The number of the last line, from 1.
    number: u64,
    /// The last line ended with CR, and LF may follow.
    is_after_cr: bool,
}

/// A line without its end.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    /// From 1.
    pub number: u64,
    /// Not checked to be UTF-8.
    pub bytes: &'a [u8],
    /// How the line before it ended: CR if that stood alone, else LF.
    pub follows: u8,
}

impl<R: BufRead> Lines<R> {
    /// Begins with line 1.
    pub fn new(input: R) -> Lines<R> {
        Lines { input, line: Vec::new(), number: 0, is_after_cr: false }
    }

    /// The input.
    pub fn get_ref(&self) -> &R {
        &self.input
    }

    /// The next line. `None` at the end.
    ///
    /// # Errors
    /// The input cannot be read. `InvalidData`: its UTF-16 is malformed, or the line is longer than [`LINE_BYTES_MAX`].
    pub fn next_line(&mut self) -> io::Result<Option<Line<'_>>> {
        self.line.clear();
        // The byte that ended the previous line.
        let mut follows = if self.is_after_cr { b'\r' } else { b'\n' };
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };

            // The previous line ended at a CR without waiting for more input. An LF that follows is part of that line
            // end.
            if std::mem::take(&mut self.is_after_cr) && buffer.first() == Some(&b'\n') {
                self.input.consume(1);
                follows = b'\n';
                continue;
            }

            if buffer.is_empty() && self.line.is_empty() {
                return Ok(None);
            }

            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            self.line.extend_from_slice(&buffer[..end.unwrap_or(buffer.len())]);
            self.is_after_cr = end.is_some_and(|end| buffer[end] == b'\r');
            let is_complete = end.is_some() || buffer.is_empty();
            let taken = end.map_or(buffer.len(), |end| end + 1);
            self.input.consume(taken);

            if self.line.len() > LINE_BYTES_MAX {
                let line = self.number + 1;
                let words =
                    format!("line {line}: longer than {LINE_BYTES_MAX} bytes, more than the longest value needs");
                return Err(io::Error::new(io::ErrorKind::InvalidData, words));
            }
            if is_complete {
                self.number += 1;
                return Ok(Some(Line { number: self.number, bytes: &self.line, follows }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes on a few bytes at a time.
    struct Slow<'a>(&'a [u8], u64);

    impl Read for Slow<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            (&mut self.0).take(self.1).read(out)
        }
    }

    fn lines(input: impl Read) -> Result<Vec<String>, String> {
        let mut lines = Lines::new(utf8(input));
        let mut found = Vec::new();
        while let Some(line) = lines.next_line().map_err(|error| error.to_string())? {
            found.push(format!("{} {}", line.number, String::from_utf8_lossy(line.bytes)));
        }
        Ok(found)
    }

    #[test]
    fn lines_are_equal_in_every_encoding_however_their_bytes_arrive() {
        let text = "put grün 😀\n\nlast";
        let wide = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let marked = format!("\u{feff}{text}\n");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            wide(&marked.replace('\n', "\r\n"), u16::to_le_bytes),
            wide(&marked, u16::to_be_bytes),
        ] {
            for step in [1, 2, 3, 1000] {
                let found = lines(Slow(&bytes, step)).unwrap();
                assert_eq!(found, ["1 put grün 😀", "2 ", "3 last"], "{bytes:?} by {step}");
            }
        }
        for nothing in ["", "\u{feff}"] {
            assert_eq!(lines(nothing.as_bytes()), Ok(Vec::new()), "{nothing:?}");
        }
    }

    #[test]
    fn a_line_is_returned_before_more_is_read() {
        struct Waits;
        impl Read for Waits {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("the writer waits for an answer")
            }
        }
        for line in [&b"ls\n"[..], b"ls\r"] {
            let mut lines = Lines::new(utf8(line.chain(Waits)));
            assert_eq!(lines.next_line().unwrap().unwrap().bytes, line.trim_ascii());
        }
    }

    #[test]
    fn malformed_utf16_is_refused() {
        // A high surrogate at the end and before a letter, a lone low surrogate, and an odd byte.
        for end in [&b"\x00\xd8"[..], b"\x00\xd8a\0", b"\x00\xdca\0", b"a\0b"] {
            let bytes = [&b"\xff\xfeg\0\n\0"[..], end].concat();
            for step in [1, 3, 1000] {
                let said = lines(Slow(&bytes, step)).unwrap_err();
                assert!(said.starts_with("line 2: not text in UTF-8"), "{said}");
            }
        }
    }

    #[test]
    fn replacement_character_is_valid_utf16() {
        assert_eq!(lines(&b"\xff\xfe\xfd\xff"[..]).unwrap(), ["1 \u{fffd}"]);
    }

    #[test]
    fn endless_line_is_refused() {
        let said = lines(b"a\n".chain(io::repeat(b'x'))).unwrap_err();
        assert!(said.contains("line 2: longer than"), "{said}");
    }
}
