//! The hash that names a script.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The name of a script: its SHA-1, in lower case.
pub fn sha1_hex(text: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text))
}
