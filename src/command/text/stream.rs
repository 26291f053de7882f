//! Reads text of any length as it arrives: the encodings and line ends of [`super::read`], in bounded memory.
//!
//! Beyond the three bytes of a byte order mark, nothing here waits for more input than the next line needs. So the writer may
//! wait for the answer to a line.

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{self, BufRead, BufReader, Read};

/// Longest line. With every character escaped, the longest value takes six times its length.
pub const LINE_BYTES_MAX: usize = 8 * synod_proto::kv::command::VALUE_BYTES_MAX;
/// Bytes that are read at once.
pub const BUFFER_BYTES: usize = 256 << 10;

/// Converts UTF-16 that has a byte order mark to UTF-8, and removes the mark of either. Other bytes pass unchecked.
pub fn utf8<'a>(input: impl Read + 'a) -> impl BufRead + 'a {
    let decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input);
    BufReader::with_capacity(BUFFER_BYTES, decoder)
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
    /// The input cannot be read. `InvalidData`: the line is longer than [`LINE_BYTES_MAX`].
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
    fn endless_line_is_refused() {
        let said = lines(b"a\n".chain(io::repeat(b'x'))).unwrap_err();
        assert!(said.contains("line 2: longer than"), "{said}");
    }
}
