//! Patterns for keys: `*`, `?`, `[a-z]`, `[^a]`, and `\` before a character that means itself.

use std::convert::Infallible;
use std::ops::ControlFlow;

const COMPARISONS_PER_REPORT: u64 = 4096;

/// Whether the whole text matches. The time is at most the product of both lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within::<Infallible>(pattern, text, &mut |_| Ok(())) == Ok(true)
}

/// Whether `text` matches, within a budget: `spend` is told regularly how many bytes were compared, and may end the
/// search.
pub fn matches_within<E>(pattern: &[u8], text: &[u8], spend: &mut dyn FnMut(u64) -> Result<(), E>) -> Result<bool, E> {
    let mut at = 0;
    let mut read = 0;
    let mut compared = 0;
    // The position after the last star, and the end of the text that the star covers.
    let mut star = None;

    let is_match = loop {
        compared += 1;
        if compared > COMPARISONS_PER_REPORT {
            spend(std::mem::take(&mut compared))?;
        }

        if pattern.get(at) == Some(&b'*') {
            at += 1;
            if at == pattern.len() {
                break true;
            }
            star = Some((at, read));
            continue;
        }

        let Some(byte) = text.get(read) else {
            break at == pattern.len();
        };
        let (length, is_match) = one(&pattern[at..], *byte);
        compared += length as u64;
        if is_match {
            at += length;
            read += 1;
            continue;
        }

        // After a mismatch, the last star covers one more byte, and the rest of the pattern is tried again from there.
        let Some((after, covered)) = star else {
            break false;
        };
        star = Some((after, covered + 1));
        at = after;
        read = covered + 1;
    };

    spend(compared)?;
    Ok(is_match)
}

/// The bytes with which every match begins.
pub fn prefix(pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    let mut rest = pattern.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'*' | b'?' | b'[' => break,
            b'\\' => prefix.push(*rest.next().unwrap_or(byte)),
            _ => prefix.push(*byte),
        }
    }
    prefix
}

/// The length of the pattern's first part, and whether it matches this byte.
fn one(pattern: &[u8], byte: u8) -> (usize, bool) {
    match pattern {
        [] => (0, false),
        [b'?', ..] => (1, true),
        [b'\\', escaped, ..] => (2, *escaped == byte),
        [b'[', class @ ..] => {
            let (length, is_match) = in_class(class, byte);
            (1 + length, is_match)
        }
        [first, ..] => (1, *first == byte),
    }
}

/// The length of a class after its bracket, and whether it has this byte. A class without an end goes to the end.
fn in_class(class: &[u8], byte: u8) -> (usize, bool) {
    let is_negated = class.first() == Some(&b'^');
    let mut at = usize::from(is_negated);
    let mut has = false;
    while let ControlFlow::Continue((length, is_in)) = member(&class[at..], byte) {
        at += length;
        has |= is_in;
    }
    let closing = usize::from(at < class.len());
    (at + closing, has != is_negated)
}

/// The length of the next member of a class, and whether it has this byte.
fn member(class: &[u8], byte: u8) -> ControlFlow<(), (usize, bool)> {
    match class {
        [] | [b']', ..] => ControlFlow::Break(()),
        [b'\\', escaped, ..] => ControlFlow::Continue((2, *escaped == byte)),
        [from, b'-', to, ..] => {
            let range = *from.min(to)..=*from.max(to);
            ControlFlow::Continue((3, range.contains(&byte)))
        }
        [one, ..] => ControlFlow::Continue((1, *one == byte)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_texts() {
        let table = [
            ("", "", true),
            ("*", "", true),
            ("*", "anything", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[^e]llo", "hbllo", true),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("h[a-c]llo", "hdllo", false),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("[\\]]", "]", true),
            ("[ab", "b", true),
            ("user:*:name", "user:7:name", true),
            ("user:*:name", "user:7:names", false),
            ("*a*b", "xaxbxb", true),
            ("a", "ab", false),
            ("ab", "a", false),
            ("a\\", "a\\", true),
        ];
        for (pattern, text, expected) in table {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        let pattern = [b"*a".repeat(500), b"b".to_vec()].concat();
        assert!(!matches(&pattern, &[b'a'; 1000]));
    }

    #[test]
    fn the_prefix_ends_at_the_first_special_character() {
        for (pattern, expected) in [("user:*", "user:"), ("a\\*b?", "a*b"), ("*", ""), ("[a]", ""), ("ab", "ab")] {
            assert_eq!(prefix(pattern.as_bytes()), expected.as_bytes(), "{pattern}");
        }
    }
}
