//! The buffers that files are read into and written from.

use synod_proto::wire::bytes::Writer;

/// The bytes that `write` produces, followed by their CRC-32.
pub(super) fn with_crc(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut Writer::new(&mut bytes));
    let crc = crc32fast::hash(&bytes);
    Writer::new(&mut bytes).u32(crc);
    bytes
}

/// `bytes.resize(length, 0)`, which writes one byte at a time in unoptimized builds.
pub(super) fn resize(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.reserve(length - bytes.len());
    while bytes.len() < length {
        static ZEROS: [u8; 4096] = [0; 4096];
        bytes.extend_from_slice(&ZEROS[..ZEROS.len().min(length - bytes.len())]);
    }
}
