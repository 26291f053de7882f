//! Escapes users' text for JSON output and for XML, so that it stays text there.

use std::fmt::{Display, Write};

/// JSON with the control characters U+007F to U+009F escaped. JSON allows them in strings, but terminals act on them:
/// U+009B begins an escape sequence. They cannot occur outside of strings, so the value stays the same.
pub fn json(json: impl Display) -> String {
    let json = json.to_string();
    // In UTF-8, each of these characters begins with the byte 0x7f or 0xc2.
    if !json.as_bytes().contains(&0x7f) && !json.as_bytes().contains(&0xc2) {
        return json;
    }

    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '\u{7f}'..='\u{9f}' => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// [`json`] with a line end.
pub fn json_line(value: impl Display) -> String {
    json(value) + "\n"
}

/// Text for an XML element or attribute. XML cannot represent most control characters, U+FFFE and U+FFFF, not even
/// escaped, so they are replaced.
pub fn xml(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\u{fffe}' | '\u{ffff}' => escaped.push(char::REPLACEMENT_CHARACTER),
            _ if character.is_control() => escaped.push(' '),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Writes one line. Control characters are escaped, so that it remains one line, and JSON remains valid.
pub fn push_line(out: &mut Vec<u8>, line: &str) {
    if line.contains(char::is_control) {
        let escaped: String = json(line)
            .chars()
            .flat_map(|character| match character {
                character if character.is_control() => character.escape_default().collect::<Vec<char>>(),
                character => vec![character],
            })
            .collect();
        out.extend_from_slice(escaped.as_bytes());
    } else {
        out.extend_from_slice(line.as_bytes());
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn json_has_no_control_character_and_keeps_its_value() {
        for character in '\0'..='\u{ff}' {
            let value = Value::from(format!("\\{character}"));
            let text = json(&value);
            assert!(!text.contains(char::is_control), "{text:?}");
            assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
        }
    }

    #[test]
    fn xml_has_only_the_characters_that_its_grammar_allows() {
        let text = xml(&('\0'..='\u{10000}').collect::<String>());
        let is_allowed = |c: char| matches!(c, ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..);
        assert_eq!(text.chars().find(|c| !is_allowed(*c) || "<>\"'".contains(*c)), None);
        assert_eq!(xml("a & ü"), "a &amp; ü");
    }
}
