//! Reads text files in the encodings that editors and spreadsheets write.
//!
//! [`read`] accepts UTF-8 and UTF-16, with or without a byte-order mark, and the line ends LF, CR LF and CR. The result
//! is UTF-8 with LF. Legacy code pages are refused, with the number of the first line that is not valid, because
//! nothing in such a file names its code page.
//!
//! * [`stream`]: the same for input of any length. [`escape`]: text in JSON output and in XML.
//!
//! Not here: values (`put KEY @FILE`), which are bytes and stay unchanged.

pub mod escape;
pub mod stream;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Why a text file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {cause}")]
pub struct TextError {
    /// Name of the file, or "standard input".
    pub name: String,
    /// The cause.
    pub cause: TextFault,
}

/// What is wrong with a text.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum TextFault {
    #[error("{0}")]
    Io(io::Error),
    #[error("longer than {bytes_max} bytes")]
    TooLong { bytes_max: u64 },
    #[error("line {line}: the byte 0x{byte:02X} is not UTF-8 (an older code page?); save the file as UTF-8")]
    NotUtf8 { line: usize, byte: u8 },
    #[error("line {line}: broken UTF-16; save the file as UTF-8")]
    NotUtf16 { line: usize },
    #[error("the file is UTF-32; save it as UTF-8")]
    Utf32,
    #[error("line {line}: a NUL byte: the file is damaged or is not a text file")]
    Nul { line: usize },
}

/// Reads a text file of at most `bytes_max` bytes; `-` is standard input.
///
/// # Errors
/// The file cannot be read, is too long, or is not text.
pub fn read(file: &Path, bytes_max: u64) -> Result<String, TextError> {
    let is_stdin = file == Path::new("-");
    let mut bytes = Vec::new();
    let read = if is_stdin {
        io::stdin().lock().take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)
    } else {
        File::open(file).and_then(|file| file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes))
    };

    let text = match read {
        Err(error) => Err(TextFault::Io(error)),
        Ok(length) if length as u64 > bytes_max => Err(TextFault::TooLong { bytes_max }),
        Ok(_) => decode(bytes),
    };
    text.map_err(|cause| TextError { name: name(file), cause })
}

/// The name of the file in messages.
pub fn name(file: &Path) -> String {
    match file.to_str() {
        Some("-") => "standard input".to_owned(),
        _ => file.display().to_string(),
    }
}

/// Converts bytes in any supported encoding to UTF-8 with LF line ends, without a byte-order mark.
///
/// # Errors
/// The bytes are not text, or the encoding is unknown.
pub fn decode(bytes: Vec<u8>) -> Result<String, TextFault> {
    let mut text = match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextFault::Utf32),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Without a byte-order mark: scripts and histories begin with an ASCII character, whose other byte is zero.
        [1..=255, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0, 1..=255, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };

    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n");
    }

    match text.find('\0') {
        Some(at) => Err(TextFault::Nul { line: line_of(&text.as_bytes()[..at]) }),
        None => Ok(text),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, TextFault> {
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        TextFault::NotUtf8 { line: line_of(&error.as_bytes()[..valid]), byte: error.as_bytes()[valid] }
    })?;
    if text.starts_with('\u{feff}') {
        text.drain(..'\u{feff}'.len_utf8());
    }
    Ok(text)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextFault> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(decoded.map_err(|_| TextFault::NotUtf16 { line: line_of(text.as_bytes()) })?);
    }
    match rest {
        [] => Ok(text),
        _ => Err(TextFault::NotUtf16 { line: line_of(text.as_bytes()) }),
    }
}

/// The number of the line after `before`, counted from 1, with line ends of any kind.
fn line_of(before: &[u8]) -> usize {
    let ends = before.iter().enumerate().filter(|(at, byte)| match byte {
        b'\n' => *at == 0 || before[at - 1] != b'\r',
        byte => **byte == b'\r',
    });
    1 + ends.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "put k grün\nget k\n";

    fn utf16_bytes(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_decodes_equally_from_every_encoding_and_line_end() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            TEXT.replace('\n', "\r\n").into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
            utf16_bytes(TEXT, u16::to_le_bytes),
            utf16_bytes(TEXT, u16::to_be_bytes),
            utf16_bytes(&marked, u16::to_le_bytes),
            utf16_bytes(&marked.replace('\n', "\r\n"), u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes.clone()).unwrap(), TEXT, "{bytes:?}");
        }
        assert_eq!(decode(Vec::new()).unwrap(), "");
    }

    #[test]
    fn invalid_text_is_refused_with_its_line_number() {
        for (bytes, expected) in [
            (&b"get a\r\nput k gr\xfcn\r\n"[..], "line 2: the byte 0xFC is not UTF-8"),
            (b"get a\rget b\rput k \xe4", "line 3: the byte 0xE4"),
            (b"get a\nget b\0\0\0", "line 2: a NUL byte"),
            (b"\xff\xfeg\0e\0t\0\n\0\x00\xd8", "line 2: broken UTF-16"),
            (b"\xff\xfeg\0e", "line 1: broken UTF-16"),
            (b"\xff\xfe\0\0g\0\0\0", "UTF-32"),
        ] {
            let said = decode(bytes.to_vec()).unwrap_err().to_string();
            assert!(said.contains(expected), "{said}");
        }
    }

    #[test]
    fn errors_name_the_file_and_the_length_is_bounded() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut file, b"\xe4").unwrap();
        let said = read(file.path(), 10).unwrap_err().to_string();
        assert!(said.starts_with(&file.path().display().to_string()), "{said}");
        let said = read(file.path(), 0).unwrap_err().to_string();
        assert!(said.ends_with("longer than 0 bytes"), "{said}");
    }
}
