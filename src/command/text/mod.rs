//! Reads text files in the encodings that editors and spreadsheets write.
//!
//! [`read`] accepts UTF-8, and UTF-16 with a byte order mark, and the line ends LF, CR LF and CR. The result is UTF-8 with
//! LF. Other encodings are refused, with the number of the first line that is not valid, because nothing in such a file
//! names its encoding.
//!
//! * [`stream`]: the same for input of any length. [`escape`]: text in JSON output and in XML.
//!
//! Not here: values (`put KEY --file FILE`), which are bytes and stay unchanged.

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
    #[error("line {line}: not text in UTF-8; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error(
        "line {line}: not text in UTF-8: it has a NUL byte, as binary files and UTF-16 without a byte order mark do"
    )]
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

/// Converts bytes in any supported encoding to UTF-8 with LF line ends, without a byte order mark.
///
/// # Errors
/// The bytes are not valid in their encoding, or have a NUL, as binary files and UTF-16 without its mark do.
pub fn decode(bytes: impl AsRef<[u8]>) -> Result<String, TextFault> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes.as_ref());
    let mut text = text.into_owned();
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n");
    }

    let line_of = |character| text.find(character).map(|at| 1 + text[..at].matches('\n').count());
    // The decoder marks each malformed place with the replacement character.
    if is_malformed && let Some(line) = line_of(char::REPLACEMENT_CHARACTER) {
        return Err(TextFault::NotUtf8 { line });
    }
    if let Some(line) = line_of('\0') {
        return Err(TextFault::Nul { line });
    }
    Ok(text)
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
            utf16_bytes(&marked, u16::to_le_bytes),
            utf16_bytes(&marked.replace('\n', "\r\n"), u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn invalid_text_is_refused_with_its_line_number() {
        for (bytes, line) in [
            (&b"get a\r\nput k gr\xfcn\r\n"[..], 2),
            (b"get a\rget b\rput k \xe4", 3),
            (b"get a\nget b\0\0\0", 2),
            (b"\xff\xfeg\0e\0t\0\n\0\x00\xd8", 2),
            (b"\xff\xfeg\0e", 1),
            (b"g\0e\0t\0", 1),
            (b"\xff\xfe\0\0g\0\0\0", 1),
        ] {
            let said = decode(bytes).unwrap_err().to_string();
            assert!(said.starts_with(&format!("line {line}: not text in UTF-8")), "{said}");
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
