//! Layout of keys and values, which commands, transactions, effects and replies share.
//!
//! A key is `length u16 | bytes`, and a value is `length u32 | bytes`.

use super::bytes::{ByteString, DecodeError, Reader, Writer};
use crate::kv::{ValueRef, Versioned};

#[inline]
pub(super) fn put_key(key: &[u8], out: &mut Writer<'_>) {
    out.length16(key.len());
    out.slice(key);
}

#[inline]
pub(super) fn take_key<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<B, DecodeError> {
    let length = from.u16("key length")?;
    B::take(from, usize::from(length), "key")
}

#[inline]
pub(super) fn put_value(value: &[u8], out: &mut Writer<'_>) {
    out.length32(value.len());
    out.slice(value);
}

#[inline]
pub(super) fn take_value<'a, B: ByteString<'a>>(from: &mut Reader<'a>, field: &'static str) -> Result<B, DecodeError> {
    let length = from.u32(field)?;
    B::take(from, length as usize, field)
}

/// Encodes a value with its revisions.
pub fn put_versioned(versioned: ValueRef<'_>, out: &mut Writer<'_>) {
    out.u64(versioned.created);
    out.u64(versioned.version);
    put_value(versioned.value, out);
}

/// Decodes what [`put_versioned`] wrote.
pub fn take_versioned(from: &mut Reader<'_>) -> Result<Versioned, DecodeError> {
    let created = from.count("created")?;
    let version = from.count("version")?;
    let value = take_value(from, "value")?;
    Ok(Versioned { value, created, version })
}

/// Like [`take_versioned`], without a copy of the value.
#[inline]
pub fn take_value_ref<'a>(from: &mut Reader<'a>) -> Result<ValueRef<'a>, DecodeError> {
    Ok(ValueRef { created: from.count("created")?, version: from.count("version")?, value: take_value(from, "value")? })
}
