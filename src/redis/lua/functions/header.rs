//! The first line of a library, such as `#!lua name=tickets`.

use crate::error::{self, Error, quoted};
use crate::lua::call;
use crate::spec::is;

/// The longest name of a library. It is stored with each of its functions.
const NAME_BYTES_MAX: usize = 256;
/// What editors and shells on Windows put before a text in UTF-8 or UTF-16.
const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// The name of a library, and the code after its first line.
pub fn parse(text: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    call::check_length(text)?;
    if BYTE_ORDER_MARKS.iter().any(|mark| text.starts_with(mark)) {
        return Err(error::fixed(
            "ERR Missing library metadata: the code begins with a byte order mark; save it as UTF-8 without one",
        ));
    }

    let text = text.strip_prefix(b"#!").ok_or(error::fixed("ERR Missing library metadata"))?;
    let end = memchr::memchr(b'\n', text).ok_or(error::fixed("ERR Invalid library metadata"))?;
    let (line, body) = text.split_at(end);

    let mut words = line.split(u8::is_ascii_whitespace);
    let engine = words.next().unwrap_or_default();
    let mut name = None;
    for word in words.filter(|word| !word.is_empty()) {
        let Some((_, value)) = word.split_at_checked("name=".len()).filter(|(option, _)| is(option, "name=")) else {
            return Err(Error::new(format!("ERR Invalid metadata value given: {}", quoted(word, 0))));
        };
        if name.replace(value).is_some() {
            return Err(error::fixed("ERR Invalid metadata value, name argument was given multiple times"));
        }
    }

    // The name may be in double or single quotes.
    let ([b'"', name @ .., b'"'] | [b'\'', name @ .., b'\''] | name) =
        name.ok_or(error::fixed("ERR Library name was not given"))?;
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(error::fixed(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        ));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::new(format!("ERR a library name has at most {NAME_BYTES_MAX} bytes")));
    }

    if !is(engine, "lua") {
        return Err(Error::new(format!("ERR Engine '{}' not found", quoted(engine, 0))));
    }
    Ok((name, body))
}
