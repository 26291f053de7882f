//! Requests from bytes, however these arrive.
//!
//! A request is an array of byte strings, or a line of text. Lengths are checked before memory is allocated for them, and
//! a request that is too large is read and discarded, so that the connection can go on.
//!
//! A short request that has arrived whole can be read in place. [`Reader::next`] reads any request, and collects its words.

use super::inline;
use crate::number;
use bytes::{Buf, Bytes, BytesMut};
use synod_proto::kv::command::VALUE_BYTES_MAX;

/// Longest line: a request as text, or a length.
pub const LINE_BYTES_MAX: usize = 64 * 1024;
/// Memory for the words of one request that is always available. A larger one needs `Reader::set_limit`.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Redis' limits on the number of words in a request, and on the length of a word. Exceeding one is a protocol error.
const WORDS_MAX: i64 = i32::MAX as i64;
const WORD_BYTES_MAX: i64 = 512 << 20;
/// The same before a client has shown who it is.
const STRANGER_WORDS_MAX: i64 = 10;
const STRANGER_WORD_BYTES_MAX: i64 = 16 * 1024;
/// Maximum words for which memory is allocated before they arrive.
const RESERVED_WORDS_MAX: i64 = 32;
/// Limits of a request that is read in place. It always stays below [`REQUEST_BYTES_MAX`].
pub(crate) const WHOLE_WORDS_MAX: usize = 32;
const SHORT_NUMBER_MAX: usize = 99_999;
const _: () = assert!(WHOLE_WORDS_MAX * (size_of::<Bytes>() + SHORT_NUMBER_MAX) < REQUEST_BYTES_MAX);

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RespRequest {
    /// Its words, at least one.
    Words(Vec<Bytes>),
    /// It had more bytes than a request may have, and they were dropped.
    TooLarge,
}

/// The input is not a valid request. The connection must be closed. The texts are those of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum ProtocolError {
    #[error("too big inline request")]
    LongLine,
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    #[error("too big mbulk count string")]
    LongWordCount,
    #[error("invalid multibulk length")]
    WordCount,
    #[error("too big bulk count string")]
    LongWordLength,
    #[error("invalid bulk length")]
    WordLength,
    #[error("expected '$', got '{}'", char::from(*.0))]
    NoWord(u8),
    #[error("unauthenticated multibulk length")]
    StrangersWordCount,
    #[error("unauthenticated bulk length")]
    StrangersWordLength,
    /// A browser sent this on behalf of a web page. It gets no reply.
    #[error("this is HTTP")]
    Http,
}

/// The unfinished request of a connection.
#[derive(Debug, Default)]
pub struct Reader {
    state: State,
    words: Vec<Bytes>,
    /// Memory of `words` with the word that is being read. If the request is too large: what it would have taken.
    held: usize,
    /// The limit of `held`, if it is above [`REQUEST_BYTES_MAX`].
    bytes_max: usize,
    /// `held` of the last request, unless that had a word that is too long.
    last_bytes: Option<usize>,
    has_long_word: bool,
    is_too_large: bool,
    /// Whether the client has yet to show who it is.
    pub is_stranger: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// Before a request.
    #[default]
    Start,
    /// Before a word.
    Length { missing: i64 },
    /// In a word of this length.
    Word { missing: i64, length: usize },
    /// In a word that is dropped, with this number of bytes to come.
    Dropped { missing: i64, left: u64 },
}

impl Reader {
    /// Takes the next request from the input. `None`: the rest of it has not arrived.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<RespRequest>, ProtocolError> {
        loop {
            match self.state {
                State::Start if input.is_empty() => return Ok(None),
                State::Start if input[0] != b'*' => {
                    let Some(words) = take_inline(input)? else {
                        return Ok(None);
                    };
                    if !words.is_empty() {
                        return Ok(Some(RespRequest::Words(words)));
                    }
                }
                State::Start => {
                    let Some(missing) = self.take_word_count(input)? else {
                        return Ok(None);
                    };
                    if missing > 0 {
                        self.words.reserve_exact(missing.min(RESERVED_WORDS_MAX) as usize);
                        self.state = State::Length { missing };
                    }
                }
                State::Length { missing: 0 } => return Ok(Some(self.finish())),
                State::Length { missing } => {
                    let Some(length) = self.take_word_length(input)? else {
                        return Ok(None);
                    };
                    self.state = self.word_of(missing - 1, length);
                }
                State::Word { missing, length } => {
                    if input.len() < length + 2 {
                        return Ok(None);
                    }

                    let mut word = input.split_to(length + 2).freeze();
                    word.truncate(length); // like Redis, drop the CRLF after the word without checking it
                    self.words.push(word);
                    self.state = State::Length { missing };
                }
                State::Dropped { missing, left: 0 } => self.state = State::Length { missing },
                State::Dropped { missing, left } => {
                    let taken = input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                    if taken == 0 {
                        return Ok(None);
                    }

                    input.advance(taken);
                    let left = left - taken as u64;
                    self.state = State::Dropped { missing, left };
                }
            }
        }
    }

    /// Takes the next request from the input if it is a short array, and all of it has arrived. Returns its words, at least one.
    #[inline]
    pub(crate) fn whole<'a, 'w>(
        &self,
        input: &mut &'a [u8],
        words: &'w mut [&'a [u8]; WHOLE_WORDS_MAX],
    ) -> Option<&'w [&'a [u8]]> {
        if self.is_stranger || self.is_within_request() {
            return None;
        }

        let (count, mut rest) = short_number(input, b'*').filter(|(count, _)| *count > 0)?;
        let words = words.get_mut(..count)?;
        for word in &mut *words {
            let (length, after) = short_number(rest, b'$')?;
            (*word, rest) = after.split_at_checked(length)?;
            rest = rest.get(2..)?; // Redis does not look at these two bytes, either
        }

        *input = rest;
        Some(words)
    }

    /// Lets the current request and later ones take this much memory.
    pub(crate) fn set_limit(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// Memory of the unfinished request, with all of the word that is arriving.
    pub(crate) fn held_bytes(&self) -> usize {
        if self.is_too_large { 0 } else { self.held }
    }

    /// The length of the word that is arriving, which is still in the input.
    pub(crate) fn open_word_bytes(&self) -> usize {
        if let State::Word { length, .. } = self.state { length } else { 0 }
    }

    /// After [`RespRequest::TooLarge`]: the memory that it needed. `None`: one of its words is longer than any value.
    pub(crate) fn dropped_bytes(&self) -> Option<usize> {
        self.last_bytes
    }

    /// Whether a part of a request has been taken from the input.
    pub(crate) fn is_within_request(&self) -> bool {
        !matches!(self.state, State::Start)
    }

    /// How many bytes of the current word are missing, if the input has `held` bytes; 0: unknown.
    pub fn missing(&self, held: usize) -> usize {
        match self.state {
            State::Word { length, .. } => (length + 2).saturating_sub(held),
            _ => 0,
        }
    }

    fn finish(&mut self) -> RespRequest {
        let words = std::mem::take(&mut self.words);
        let is_too_large = self.is_too_large;
        let last_bytes = (!self.has_long_word).then_some(self.held);
        *self = Reader { is_stranger: self.is_stranger, bytes_max: self.bytes_max, last_bytes, ..Reader::default() };
        if is_too_large { RespRequest::TooLarge } else { RespRequest::Words(words) }
    }

    /// How the next word is read: kept, or dropped with the rest of its request.
    fn word_of(&mut self, missing: i64, length: usize) -> State {
        self.held += size_of::<Bytes>() + length;
        self.has_long_word |= length > VALUE_BYTES_MAX;
        self.is_too_large |= self.has_long_word || self.held > self.bytes_max.max(REQUEST_BYTES_MAX);
        if self.is_too_large {
            self.words = Vec::new();
            let left = length as u64 + 2;
            return State::Dropped { missing, left };
        }
        State::Word { missing, length }
    }

    fn take_word_count(&self, input: &mut BytesMut) -> Result<Option<i64>, ProtocolError> {
        let Some(count) = take_number(input, ProtocolError::LongWordCount)? else {
            return Ok(None);
        };
        match count.filter(|count| *count <= WORDS_MAX) {
            None => Err(ProtocolError::WordCount),
            Some(count) if self.is_stranger && count > STRANGER_WORDS_MAX => Err(ProtocolError::StrangersWordCount),
            count => Ok(count),
        }
    }

    fn take_word_length(&self, input: &mut BytesMut) -> Result<Option<usize>, ProtocolError> {
        let first = input.first().copied();
        let Some(length) = take_number(input, ProtocolError::LongWordLength)? else {
            return Ok(None);
        };
        if let Some(other) = first.filter(|first| *first != b'$') {
            return Err(ProtocolError::NoWord(other));
        }

        let length = length.filter(|length| (0..=WORD_BYTES_MAX).contains(length));
        let length = length.ok_or(ProtocolError::WordLength)?;
        if self.is_stranger && length > STRANGER_WORD_BYTES_MAX {
            return Err(ProtocolError::StrangersWordLength);
        }
        Ok(usize::try_from(length).ok())
    }
}

/// The number on a line that begins with `kind`, and the input after that line. Returns `None` if there is no such
/// line, or if its number has a sign or leading zeros, or exceeds [`SHORT_NUMBER_MAX`].
#[inline]
fn short_number(input: &[u8], kind: u8) -> Option<(usize, &[u8])> {
    let (mut number, mut rest) = match input {
        [first, digit @ b'0'..=b'9', rest @ ..] if *first == kind => (usize::from(digit & 15), rest),
        _ => return None,
    };

    loop {
        match rest {
            [b'\r', _, after @ ..] => return Some((number, after)),
            [digit @ b'0'..=b'9', after @ ..] if (1..=SHORT_NUMBER_MAX / 10).contains(&number) => {
                number = number * 10 + usize::from(digit & 15);
                rest = after;
            }
            _ => return None,
        }
    }
}

/// Takes a line with a number after its first byte. The inner `None`: it is no number.
#[inline]
fn take_number(input: &mut BytesMut, too_long: ProtocolError) -> Result<Option<Option<i64>>, ProtocolError> {
    let searched = &input[..input.len().min(LINE_BYTES_MAX)];
    let Some(end) = searched.iter().position(|byte| *byte == b'\r') else {
        return if input.len() > LINE_BYTES_MAX { Err(too_long) } else { Ok(None) };
    };
    if input.len() < end + 2 {
        return Ok(None);
    }
    let number = input.get(1..end).and_then(number::parse); // the line may be empty
    input.advance(end + 2);
    Ok(Some(number))
}

/// Takes a line of text as a request. No words: the line was blank.
fn take_inline(input: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
    let searched = &input[..input.len().min(LINE_BYTES_MAX)];
    let Some(end) = searched.iter().position(|byte| *byte == b'\n') else {
        if input.len() > LINE_BYTES_MAX {
            return Err(ProtocolError::LongLine);
        }
        return Ok(None);
    };

    let line = input.split_to(end + 1);
    if inline::is_http(&line) {
        return Err(ProtocolError::Http);
    }
    inline::split(&line).map(Some).map_err(|inline::Unbalanced| ProtocolError::UnbalancedQuotes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// All requests in `input`, which arrives in pieces of this length, and the error that ends them.
    fn read(mut reader: Reader, input: &[u8], piece: usize) -> (Vec<RespRequest>, Option<ProtocolError>) {
        let mut buffer = BytesMut::new();
        let mut requests = Vec::new();
        for piece in input.chunks(piece.max(1)) {
            buffer.extend_from_slice(piece);
            loop {
                match reader.next(&mut buffer) {
                    Ok(Some(request)) => requests.push(request),
                    Ok(None) => break,
                    Err(error) => return (requests, Some(error)),
                }
            }
        }
        (requests, None)
    }

    fn words(words: &[&str]) -> RespRequest {
        RespRequest::Words(words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
    }

    #[test]
    fn arrays_and_lines_are_requests_and_empty_ones_are_passed_over() {
        let input = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\r\n*0\r\n*-1\r\nPING 'a b'\r\n*1\r\n$0\r\n\r\nping\n";
        let expected = vec![words(&["GET", "k"]), words(&["PING", "a b"]), words(&[""]), words(&["ping"])];
        for piece in 1..input.len() {
            assert_eq!(read(Reader::default(), input.as_bytes(), piece), (expected.clone(), None), "{piece}");
        }
    }

    #[test]
    fn what_is_no_request_is_an_error_in_the_words_of_redis() {
        let long = "1".repeat(LINE_BYTES_MAX + 1);
        let table = [
            ("*x\r\n".into(), "invalid multibulk length"),
            ("*2147483648\r\n".into(), "invalid multibulk length"),
            ("*1\r\n:1\r\n".into(), "expected '$', got ':'"),
            ("*1\r\n\r\n".into(), "expected '$', got '\r'"),
            ("*1\r\n$-1\r\n".into(), "invalid bulk length"),
            ("*1\r\n$536870913\r\n".into(), "invalid bulk length"),
            (format!("*{long}"), "too big mbulk count string"),
            (format!("*1\r\n${long}"), "too big bulk count string"),
            (long.clone(), "too big inline request"),
            ("SET \"a\r\n".into(), "unbalanced quotes in request"),
            ("GET / HTTP/1.1\r\n".into(), "this is HTTP"),
        ];
        for (input, expected) in table {
            let (requests, error) = read(Reader::default(), input.as_bytes(), 1000);
            assert_eq!((requests, error.map(|error| error.to_string())), (vec![], Some(expected.into())));
        }
    }

    #[test]
    fn a_stranger_has_few_short_words() {
        for (input, expected) in
            [("*11\r\n", ProtocolError::StrangersWordCount), ("*1\r\n$16385\r\n", ProtocolError::StrangersWordLength)]
        {
            let stranger = Reader { is_stranger: true, ..Reader::default() };
            let whole = [&b"*11\r\n"[..], &b"$0\r\n\r\n".repeat(11)].concat();
            assert_eq!(stranger.whole(&mut &whole[..], &mut [&[][..]; WHOLE_WORDS_MAX]), None);
            assert_eq!(read(stranger, input.as_bytes(), 1000), (vec![], Some(expected)));
        }
    }

    #[test]
    fn a_request_that_is_too_large_is_dropped_without_memory_for_it() {
        let large = vec![b'v'; VALUE_BYTES_MAX + 1];
        let one = [format!("*3\r\n$1\r\na\r\n${}\r\n", large.len()).as_bytes(), &large, b"\r\n$1\r\nb\r\n"].concat();
        let many = [b"*200000\r\n".to_vec(), b"$0\r\n\r\n".repeat(200_000)].concat();
        for input in [one, many] {
            let input = [input, b"PING\r\n".to_vec()].concat();
            let expected = vec![RespRequest::TooLarge, words(&["PING"])];
            assert_eq!(read(Reader::default(), &input, 100_000), (expected, None));
        }
    }

    proptest! {
            #[test]
            fn a_request_that_is_read_in_place_has_the_same_words_and_length(
                input in "\\*[0-3]{1,2}\r\n([$*](0?[0-2]|-1|)\r[\nx][a\r]{0,2}\r\n){0,4}",
            ) {
                let mut rest = input.as_bytes();
                let mut words = [&[][..]; WHOLE_WORDS_MAX];
                let whole = Reader::default().whole(&mut rest, &mut words);
                prop_assert!(whole.is_some() || rest == input.as_bytes());
                if let Some(words) = whole {
                    let mut buffer = BytesMut::from(input.as_bytes());
                    let expected = RespRequest::Words(words.iter().copied().map(Bytes::copy_from_slice).collect());
                    prop_assert_eq!((Reader::default().next(&mut buffer), &buffer[..]), (Ok(Some(expected)), rest));
                }
            }

            #[test]
            fn words_arrive_as_they_were_sent(sent: Vec<Vec<u8>>, piece in 1_usize..50) {
                let mut input = format!("*{}\r\n", sent.len()).into_bytes();
                for word in &sent {
                    input.extend(format!("${}\r\n", word.len()).as_bytes());
                    input.extend(word);
                    input.extend(b"\r\n");
                }
                let expected = if sent.is_empty() {
    vec![]
    } else {
    vec![RespRequest::Words(sent.into_iter().map(Bytes::from).collect())]
    };
                prop_assert_eq!(read(Reader::default(), &input, piece), (expected, None));
            }
        }
}
