//! Layout of the writes and emptied ranges that may follow the changes of a watch.

use super::bytes::{DecodeError, Reader, Writer};
use super::key_value::{put_key, take_key};
use crate::kv::{Emptied, KeyChanges, WriteSpan};

const WRITE_BYTES: usize = 8 + 8 + 1;
/// Bytes of an emptied range without bounds.
const EMPTIED_BYTES_MIN: usize = 8 + 2 + 2;

pub(super) fn put_writes(list: &KeyChanges, out: &mut Writer<'_>) {
    out.length32(list.writes.len());
    for write in &list.writes {
        out.u64(write.first);
        out.u64(write.last);
        out.flag(write.is_divisible);
    }

    out.length32(list.emptied.len());
    for emptied in &list.emptied {
        out.u64(emptied.revision);
        put_key(&emptied.start, out);
        put_key(&emptied.end, out);
    }
}

/// Adds what [`put_writes`] wrote to `list`.
pub(super) fn take_writes(list: KeyChanges, from: &mut Reader<'_>) -> Result<KeyChanges, DecodeError> {
    let count = from.u32("write count")? as usize;
    let count = from.items(count, WRITE_BYTES, "write count")?;
    let writes = (0..count).map(|_| take_write(from)).collect::<Result<_, _>>()?;

    let count = from.u32("emptied count")? as usize;
    let count = from.items(count, EMPTIED_BYTES_MIN, "emptied count")?;
    let emptied = (0..count).map(|_| take_emptied(from)).collect::<Result<_, _>>()?;
    Ok(KeyChanges { writes, emptied, ..list })
}

fn take_write(from: &mut Reader<'_>) -> Result<WriteSpan, DecodeError> {
    let first = from.count("first revision")?;
    let last = from.count("last revision")?;
    if !(1..=last).contains(&first) {
        return Err(DecodeError::OutOfRange { field: "first revision", value: first });
    }
    Ok(WriteSpan { first, last, is_divisible: from.flag("divisible")? })
}

fn take_emptied(from: &mut Reader<'_>) -> Result<Emptied, DecodeError> {
    Ok(Emptied { revision: from.count("revision")?, start: take_key(from)?, end: take_key(from)? })
}
