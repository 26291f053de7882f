//! The text of `--version`: versions of the crate, the protocol and the disk format.

use crate::storage::DISK_FORMAT;
use std::sync::LazyLock;
use synod_proto::wire::hello::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};

pub use synod_platform::IS_OPTIMIZED;

/// One line, such as `0.13.0 (protocol 1 to 7, disk format 9)`.
pub static VERSION: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{} (protocol {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION_MAX}, disk format {DISK_FORMAT})",
        env!("CARGO_PKG_VERSION")
    )
});
