//! Layout of the write that loads elements, and of a page of elements. Both end with `count u32 | subkey | value | …`.

use super::bytes::{ByteString, DecodeError, Reader, Writer};
use super::key_value::{put_key, put_value, take_key, take_value};
use super::txn::{put_ttl, put_ttl_ms, take_ttl, take_ttl_ms, ttl_bytes};
use crate::kv::elements::{ElementPage, Load, elements_bytes};
use bytes::Bytes;
use std::num::NonZeroU64;

/// Bytes of the lengths of a subkey and a value.
const LENGTHS_BYTES: usize = 4 + 4;

/// Bytes of the fields in a command.
pub(super) fn load_bytes(load: &Load) -> usize {
    let elements = LENGTHS_BYTES * load.elements.len() + elements_bytes(&load.elements);
    2 + load.key.len() + 1 + 8 + 1 + ttl_bytes(load.ttl) + 4 + elements
}

pub(super) fn put_load(load: &Load, out: &mut Writer<'_>) {
    put_key(&load.key, out);
    out.u8(load.kind);
    out.u64(load.continues.map_or(0, NonZeroU64::get));
    out.flag(load.if_absent);
    put_ttl(load.ttl, out);
    put_elements(&load.elements, out);
}

pub(super) fn take_load<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Load<B>, DecodeError> {
    Ok(Load {
        key: take_key(from)?,
        kind: from.u8("kind")?,
        continues: NonZeroU64::new(from.u64("version")?),
        if_absent: from.flag("if absent")?,
        ttl: take_ttl(from)?,
        elements: take_elements(from)?,
    })
}

pub(super) fn put_element_page(page: &ElementPage, out: &mut Writer<'_>) {
    out.u8(page.kind);
    out.u64(page.version);
    put_ttl_ms(page.ttl_ms, out);
    out.u64(page.total);
    put_elements(&page.elements, out);
}

pub(super) fn take_element_page(from: &mut Reader<'_>) -> Result<ElementPage, DecodeError> {
    Ok(ElementPage {
        kind: from.u8("kind")?,
        version: from.count("version")?,
        ttl_ms: take_ttl_ms(from)?,
        total: from.count("total")?,
        elements: take_elements(from)?,
    })
}

fn put_elements(elements: &[(Bytes, Bytes)], out: &mut Writer<'_>) {
    out.length32(elements.len());
    for (subkey, value) in elements {
        put_value(subkey, out);
        put_value(value, out);
    }
}

fn take_elements<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Vec<(B, B)>, DecodeError> {
    let count = from.u32("element count")? as usize;
    let count = from.items(count, LENGTHS_BYTES, "element count")?;
    let mut element = || Ok((take_value(from, "subkey")?, take_value(from, "value")?));
    (0..count).map(|_| element()).collect()
}
