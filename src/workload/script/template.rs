//! Words that contain `$names`, which are substituted when a command runs.

use super::error::{Position, ScriptError, ScriptErrorKind};
use bytes::Bytes;

/// A part of a [`Template`]. Numbers are indexes into the program's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Literal text.
    Text(Bytes),
    /// The value of a variable.
    Variable(usize),
    /// A random key of a set, drawn at each use.
    Key(usize),
    /// A new key, which is appended to the set.
    NextKey(usize),
    /// A new unique value.
    Value(usize),
    /// The client's name.
    Client,
    /// The client's number among the copies in its group, from 1.
    Copy,
    /// The round of the innermost loop, from 1.
    Round,
}

/// A word with names to substitute.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    /// The word is the concatenation of its parts.
    pub parts: Vec<Part>,
}

/// A piece of a word, before its names are resolved.
enum Piece<'a> {
    Text(&'a [u8]),
    Name(&'a str),
}

impl Template {
    /// Parses a word. `resolve` returns the meaning of a name, or `None` if it is unknown.
    pub(super) fn parse(
        word: &[u8],
        at: Position,
        mut resolve: impl FnMut(&str) -> Option<Part>,
    ) -> Result<Template, ScriptError> {
        let mut parts = Vec::new();
        for piece in pieces(word) {
            match piece {
                Piece::Text(text) => parts.push(Part::Text(Bytes::copy_from_slice(text))),
                Piece::Name(name) => parts.push(resolve(name).ok_or_else(|| {
                    let kind = ScriptErrorKind::UnknownName {
                        name: name.to_owned(),
                        kind: "parameter, variable, keys or values",
                    };
                    ScriptError::new(at, kind)
                })?),
            }
        }
        Ok(Template { parts })
    }

    /// The variable, if the word is a single variable.
    pub(crate) fn as_variable(&self) -> Option<usize> {
        match self.parts.as_slice() {
            [Part::Variable(slot)] => Some(*slot),
            _ => None,
        }
    }
}

/// Substitutes parameters. Other names stay unchanged, and are resolved later.
pub(super) fn substitute(word: &[u8], parameter: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<u8> {
    let mut out = Vec::with_capacity(word.len());
    for chunk in word.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some(dollar) = rest.find('$') {
            let (before, from_dollar) = rest.split_at(dollar);
            out.extend_from_slice(before.as_bytes());
            let (name, len) = name_at(from_dollar);
            match name.and_then(&parameter) {
                Some(value) => out.extend(value),
                None => out.extend_from_slice(&from_dollar.as_bytes()[..len]),
            }
            rest = &from_dollar[len..];
        }
        out.extend_from_slice(rest.as_bytes());
        out.extend_from_slice(chunk.invalid());
    }
    out
}

/// The name after a dollar, and the length of both together. `$$` and a single dollar have no name.
fn name_at(from_dollar: &str) -> (Option<&str>, usize) {
    let rest = &from_dollar[1..];
    if rest.starts_with('$') {
        return (None, 2);
    }

    if let Some(inner) = rest.strip_prefix('{') {
        return match inner.find('}') {
            Some(end) => (Some(&inner[..end]), end + 3),
            None => (None, 1),
        };
    }

    let mut end = name_len(rest);
    if end == 0 {
        return (None, 1);
    }

    // `$k.next` is one name, whereas `$k.txt` is the name `k` and the text `.txt`.
    if let Some(suffix) = rest[end..].strip_prefix(".next")
        && name_len(suffix) == 0
    {
        end += ".next".len();
    }
    (Some(&rest[..end]), end + 1)
}

fn name_len(text: &str) -> usize {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    match text.chars().next() {
        Some(first) if is_part(first) && !first.is_ascii_digit() => {
            text.find(|c: char| !is_part(c)).unwrap_or(text.len())
        }
        _ => 0,
    }
}

/// Whether a word is a valid name.
pub(super) fn is_name(word: &str) -> bool {
    !word.is_empty() && name_len(word) == word.len()
}

fn pieces(word: &[u8]) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    for chunk in word.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some(dollar) = rest.find('$') {
            let (before, from_dollar) = rest.split_at(dollar);
            let (name, len) = name_at(from_dollar);
            pieces.push(Piece::Text(before.as_bytes()));
            pieces.push(name.map_or(Piece::Text(b"$"), Piece::Name));
            rest = &from_dollar[len..];
        }
        pieces.extend([Piece::Text(rest.as_bytes()), Piece::Text(chunk.invalid())]);
    }

    pieces.retain(|piece| !matches!(piece, Piece::Text([])));
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(word: &str) -> String {
        let shown = pieces(word.as_bytes()).into_iter().map(|piece| match piece {
            Piece::Text(text) => format!("[{}]", text.escape_ascii()),
            Piece::Name(name) => format!("<{name}>"),
        });
        shown.collect()
    }

    #[test]
    fn names_are_found_in_words() {
        for (word, expected) in [
            ("plain", "[plain]"),
            ("", ""),
            ("$a", "<a>"),
            ("x$a.b", "[x]<a>[.b]"),
            ("$k.next", "<k.next>"),
            ("$k.nextone", "<k>[.nextone]"),
            ("${a}b", "<a>[b]"),
            ("${k.next}1", "<k.next>[1]"),
            ("$$a", "[$][a]"),
            ("5$", "[5][$]"),
            ("$5", "[$][5]"),
            ("${a", "[$][{a]"),
            ("$a$b", "<a><b>"),
        ] {
            assert_eq!(shown(word), expected, "{word}");
        }
    }

    #[test]
    fn parameters_go_in_and_other_names_stay() {
        let parameter = |name: &str| (name == "n").then(|| b"16".to_vec());
        assert_eq!(substitute(b"$n\xff${n}x$k$$n$", parameter), b"16\xff16x$k$$n$");
    }
}
