//! Replaces keys by `key-1`, `key-2`, …: the same key by the same name, in fields and within sentences.
//!
//! Nodes report no values. Sentences are lines of logs and reasons of refusals; a string without a blank is a name or an
//! address, which stays.
//!
//! Not here: what else is in a bundle ([`super`]).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use synod_command::render::quote;

/// The fields with a key, as text and as base64.
const KEY: &str = "key";
const KEY_BASE64: &str = "key_base64";

/// The new names, by key.
pub(super) struct Names(BTreeMap<Vec<u8>, String>);

impl Names {
    /// Names for all keys in `value`, in their order.
    pub(super) fn of(value: &Value) -> Names {
        let mut names = Names(BTreeMap::new());
        names.collect(value);
        names
    }

    pub(super) fn len(&self) -> u64 {
        self.0.len() as u64
    }

    /// Gives a new name to each key that a field in `value` holds.
    fn collect(&mut self, value: &Value) {
        match value {
            Value::Array(values) => {
                for value in values {
                    self.collect(value);
                }
            }
            Value::Object(fields) => {
                if let Some(key) = key_of(fields) {
                    let next = format!("key-{}", self.0.len() + 1);
                    self.0.entry(key).or_insert(next);
                }
                for value in fields.values() {
                    self.collect(value);
                }
            }
            _ => {}
        }
    }

    /// Replaces all keys.
    pub(super) fn redact(&self, value: &mut Value) {
        // The longest first, because one key may be part of another.
        let mut forms: Vec<(String, &str)> = self.0.iter().flat_map(|(key, name)| forms(key, name)).collect();
        forms.sort_by_key(|(form, _)| std::cmp::Reverse(form.len()));
        self.redact_with(value, &forms);
    }

    fn redact_with(&self, value: &mut Value, forms: &[(String, &str)]) {
        match value {
            Value::Array(values) => {
                for value in values.iter_mut() {
                    self.redact_with(value, forms);
                }
            }
            Value::Object(fields) => {
                if let Some(key) = key_of(fields) {
                    fields.remove(KEY_BASE64);
                    let name = self.0.get(&key).cloned().unwrap_or_else(|| "key".into());
                    fields.insert(KEY.into(), name.into());
                }
                let others = fields.iter_mut().filter(|(name, _)| *name != KEY);
                for (_, value) in others {
                    self.redact_with(value, forms);
                }
            }
            // Only sentences are searched for keys. A string without a blank is a name or an address, which stays.
            Value::String(text) if text.contains(' ') => *text = replace_words(text, forms),
            _ => {}
        }
    }
}

fn key_of(fields: &Map<String, Value>) -> Option<Vec<u8>> {
    let text = fields.get(KEY).and_then(Value::as_str).map(|key| key.as_bytes().to_vec());
    text.or_else(|| STANDARD.decode(fields.get(KEY_BASE64)?.as_str()?).ok())
}

/// How a sentence may contain a key: quoted, or as it is.
fn forms<'a>(key: &[u8], name: &'a str) -> Vec<(String, &'a str)> {
    let plain = std::str::from_utf8(key).ok().filter(|key| !key.is_empty());
    let plain = plain.map(str::to_owned);
    [Some(quote(key)), plain].into_iter().flatten().map(|form| (form, name)).collect()
}

/// Replaces each form that is not a part of a longer word.
fn replace_words(text: &str, forms: &[(String, &str)]) -> String {
    let is_in_word = |char: Option<char>| char.is_some_and(char::is_alphanumeric);
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let is_word_start = !is_in_word(result.chars().next_back()) || !first.is_alphanumeric();
        let found = forms.iter().find(|(form, _)| {
            let is_word_end = |after: &str| !is_in_word(after.chars().next()) || !is_in_word(form.chars().next_back());
            is_word_start && rest.strip_prefix(form.as_str()).is_some_and(is_word_end)
        });

        match found {
            Some((form, name)) => {
                result += name;
                rest = &rest[form.len()..];
            }
            None => {
                result.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_key_remains_and_equal_keys_stay_equal() {
        let mut value = json!({
            "requests": [{ "key": "color", "op": "put" }, { "key_base64": "/w==" }, { "key": "color/blue" }],
            "slowest": [{ "key": "color" }, { "op": "list" }],
            "role": "color",
            "events": [{ "text": "refused \"color\", color/blue and \"\\xff\", not colorful" }],
        });
        let names = Names::of(&value);
        names.redact(&mut value);
        let expected = json!({
            "requests": [{ "key": "key-1", "op": "put" }, { "key": "key-2" }, { "key": "key-3" }],
            "slowest": [{ "key": "key-1" }, { "op": "list" }],
            "role": "color",
            "events": [{ "text": "refused key-1, key-3 and key-2, not colorful" }],
        });
        assert_eq!((value, names.len()), (expected, 3));
    }
}
