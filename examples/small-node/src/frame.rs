//! Frames, on disk and on the network: `length u32 | crc32 u32 | payload`, big-endian.
//!
//! The checksum covers the length, too. Otherwise a run of zeros would be a valid frame. It begins with a `seed`: 0 on
//! the network, and the frame's position in the log on disk, so that a frame inside a client's value is not valid there.

use byteorder::{BigEndian, ByteOrder};
use std::io;

pub const PREFIX_BYTES: usize = 8;

pub fn encode(payload: &[u8], seed: u32) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a frame is shorter than 4 GiB").to_be_bytes();
    let crc = checksum(seed, &length, payload).to_be_bytes();
    [&length, &crc, payload].concat()
}

/// The payload of the frame at the start of `buffer`. `None` if a part of it is missing.
pub fn first(buffer: &[u8], seed: u32) -> io::Result<Option<&[u8]>> {
    let Some((prefix, rest)) = buffer.split_at_checked(PREFIX_BYTES) else {
        return Ok(None);
    };
    let (length, crc) = prefix.split_at(4);
    let Some(payload) = rest.get(..BigEndian::read_u32(length) as usize) else {
        return Ok(None);
    };

    if checksum(seed, length, payload) != BigEndian::read_u32(crc) {
        return Err(io::Error::other("a frame has a wrong checksum"));
    }
    Ok(Some(payload))
}

fn checksum(seed: u32, length: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(length);
    hasher.update(payload);
    hasher.finalize()
}
