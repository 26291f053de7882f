//! Quotes bytes for output, so that no key or value can break a line or control a terminal.

use std::borrow::Cow;
use std::fmt::Write;

/// `bytes` in double quotes, with quotes and backslashes escaped, and unprintable bytes as `\xNN`.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() + 2);
    text.push('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' => text.push_str("\\\""),
                '\\' => text.push_str("\\\\"),
                character if prints(character) => text.push(character),
                character => escape(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut text),
            }
        }
        escape(chunk.invalid(), &mut text);
    }
    text.push('"');
    text
}

/// `bytes` as one field of a line whose fields are separated by tabs: as they are, or quoted if they would break the line
/// or could be taken for a quoted field.
pub fn field(bytes: &[u8]) -> Cow<'_, [u8]> {
    let is_plain = |text: &str| !text.starts_with('"') && text.chars().all(prints);
    match std::str::from_utf8(bytes) {
        Ok(text) if is_plain(text) => Cow::Borrowed(bytes),
        _ => Cow::Owned(quote(bytes).into_bytes()),
    }
}

/// Whether a character is visible and has no side effects: not a control character, line break or change of direction.
fn prints(character: char) -> bool {
    !character.is_control()
        && !matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn escape(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        write!(text, "\\x{byte:02x}").expect("writing to a String cannot fail");
    }
}
