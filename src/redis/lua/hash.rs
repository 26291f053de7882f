//! The hash that names a script.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The name of a script: its SHA-1, in lower case.
pub fn sha1_hex(text: &[u8]) -> String {
    let digits = |byte: &u8| [byte / 16, byte % 16].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
    digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref().iter().flat_map(digits).collect()
}
