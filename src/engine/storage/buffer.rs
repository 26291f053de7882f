//! Resizing the buffers that files are read into.

/// `bytes.resize(length, 0)`, which writes one byte at a time in unoptimized builds.
pub(super) fn resize(bytes: &mut Vec<u8>, length: usize) {
    bytes.truncate(length);
    bytes.reserve(length - bytes.len());
    while bytes.len() < length {
        static ZEROS: [u8; 4096] = [0; 4096];
        bytes.extend_from_slice(&ZEROS[..ZEROS.len().min(length - bytes.len())]);
    }
}
