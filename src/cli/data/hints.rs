//! Hints for keys that look like prefixes or lie in another database, and for prefixes that look like patterns.

use synod_command::console::print_error;
use synod_command::{DataCommand, render};
use synod_engine::kv::databases;

/// A hint for a command whose only key looks like a prefix or a pattern.
pub(crate) fn prefix_hint(command: &DataCommand) -> Option<String> {
    let (key, instead) = match command {
        DataCommand::Get { key, more, .. } if more.is_empty() => (key, "list PREFIX --values"),
        DataCommand::Del { key: Some(key), more, .. } if more.is_empty() => (key, "del --prefix PREFIX"),
        DataCommand::Watch { key: Some(key), .. } => (key, "watch --prefix PREFIX"),
        _ => return None,
    };
    key_hint(key, instead)
}

/// A hint for a key that looks like a prefix or a pattern. `instead`: the command to suggest.
pub(super) fn key_hint(key: &[u8], instead: &str) -> Option<String> {
    let hint = || format!("{} names one key; for all keys with a prefix, use `synod {instead}`", render::quote(key));
    matches!(key.last(), Some(b'/' | b'*')).then(hint)
}

/// A hint for a prefix that looks like a pattern.
pub(crate) fn pattern_hint(prefix: &[u8]) -> Option<String> {
    prefix.contains(&b'*').then(|| format!("{} is a prefix, not a pattern, so leave out the *", render::quote(prefix)))
}

/// Explains why no key was found, if the prefix looks like a pattern.
pub(crate) fn explain_no_key(prefix: &[u8]) {
    pattern_hint(prefix).inspect(|hint| print_error(&format!("no key was found: {hint}")));
}

/// A hint if `stored` is the key that Redis clients of another database know as `wanted`.
pub(crate) fn other_database(wanted: &[u8], stored: &[u8]) -> Option<String> {
    let (database, name) = databases::split(stored);
    (database > 0 && name == wanted).then(|| {
        format!(
            "database {database} has a key {}; its name for --key is {}",
            render::quote(name),
            render::quote(stored)
        )
    })
}
