//! The arguments in a request's URL: the key or id at the end of its path, and its query parameters.

use super::request::Headers;
use super::response::ApiError;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use synod_proto::kv::Range;

/// The decoded arguments of a request.
#[derive(Debug)]
pub(super) struct Arguments<'a> {
    /// The key or lease id in the path.
    pub(super) subject: Bytes,
    pub(super) headers: &'a Headers<'a>,
    /// Whether the call came through a channel, which has other forms for some answers.
    pub(super) is_on_channel: bool,
    parameters: Vec<(&'static str, Bytes)>,
}

impl<'a> Arguments<'a> {
    /// # Errors
    /// An escape is malformed, or a parameter is repeated or not `known`. A mistyped `ttl_ms` must not be ignored.
    pub(super) fn new(
        subject: &str,
        query: &str,
        headers: &'a Headers<'a>,
        known: &[&'static str],
    ) -> Result<Arguments<'a>, ApiError> {
        let mut parameters: Vec<(&'static str, Bytes)> = Vec::new();
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let Some(name) = known.iter().find(|known| **known == name) else {
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                let message = format!("unknown parameter {}; this request takes: {known}", shown(name));
                return Err(ApiError::bad_request(message));
            };
            if parameters.iter().any(|(earlier, _)| earlier == name) {
                return Err(ApiError::bad_request(format!("the parameter {name} is repeated")));
            }
            parameters.push((name, percent_decoded(&value.replace('+', " "))?));
        }

        Ok(Arguments { subject: percent_decoded(subject)?, headers, is_on_channel: false, parameters })
    }

    pub(super) fn bytes(&self, name: &str) -> Option<Bytes> {
        let found = self.parameters.iter().find(|(given, _)| *given == name);
        found.map(|(_, value)| value.clone())
    }

    /// A parameter without a value is true.
    pub(super) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.bytes(name).as_deref() {
            None | Some(b"false" | b"False" | b"0") => Ok(false),
            Some(b"" | b"true" | b"True" | b"1") => Ok(true),
            Some(_) => Err(ApiError::bad_request(format!("{name} must be true or false"))),
        }
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let wrong = || ApiError::bad_request(format!("{name} must be a whole number, without a sign or a unit"));
        let number = self.bytes(name).map(|text| decimal(&text).ok_or_else(wrong));
        number.transpose()
    }

    /// The keys that begin with `prefix`, from `start` on and before `end`.
    pub(super) fn range(&self) -> Range {
        let mut range = Range::of_prefix(self.bytes("prefix").unwrap_or_default());
        range.start = range.start.max(self.bytes("start").unwrap_or_default());
        if let Some(end) = self.bytes("end").filter(|end| !end.is_empty())
            && (range.end.is_empty() || end < range.end)
        {
            range.end = end;
        }
        range
    }
}

/// A number that consists of digits only.
pub(super) fn decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }

    let add = |number: u64, byte: &u8| number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    text.iter().try_fold(0, add)
}

/// The beginning of a client's text, quoted, for a message.
pub(super) fn shown(text: &str) -> String {
    format!("{:?}", text.chars().take(64).collect::<String>())
}

/// Decodes the percent escapes of a part of a URL.
fn percent_decoded(text: &str) -> Result<Bytes, ApiError> {
    if text.is_empty() {
        return Ok(Bytes::new());
    }
    if !text.contains('%') {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }

    // A client that does not encode its keys would reach the wrong key as soon as two such digits follow by chance.
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(ApiError::bad_request(
            "a % in the URL is not followed by two hexadecimal digits: write %25 for a percent sign",
        ));
    }
    Ok(Cow::from(percent_decode_str(text)).into_owned().into())
}
