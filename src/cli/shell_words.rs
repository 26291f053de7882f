//! The words of a command that `synod` suggests, quoted for a shell.

use synod_proto::kv::command::KEY_BYTES_MAX;

const SAVED_SUFFIX: &[u8] = b":saved";

pub(super) fn flag(name: &str, value: &[u8]) -> String {
    let separator = if value.starts_with(b"-") { '=' } else { ' ' };
    format!("{name}{separator}{}", shell_word(value))
}

/// Control characters and binary bytes are escaped, so that they cannot act on the terminal.
pub(super) fn shell_word(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => shlex::try_quote(text).unwrap_or_default().into(),
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

/// The name to suggest for saved content whose key is in use.
pub(super) fn saved_key(key: &[u8]) -> Vec<u8> {
    let stem = &key[..key.len().min(KEY_BYTES_MAX - SAVED_SUFFIX.len())];
    [stem, SAVED_SUFFIX].concat()
}
