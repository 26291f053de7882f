//! Tagged fields, with which HELLO, PROGRESS and refusals may end: `tag u8 | length u16 | value`.
//!
//! A reader skips the tags that it does not know, so a new field needs no protocol version, and its absence must have a
//! safe meaning. Log entries have no such fields, because every node must apply an entry alike.
//!
//! Not here: what a peer or client of version 8 gets in their place ([`super::version_8`]).

use super::bytes::{DecodeError, Reader, Writer};

/// Appends one field. The tags of a frame must be ascending.
pub(super) fn put_tagged(tag: u8, out: &mut Writer<'_>, put_value: impl FnOnce(&mut Writer<'_>)) {
    let mut value = Vec::new();
    put_value(&mut Writer::new(&mut value));
    out.u8(tag);
    out.length16(value.len());
    out.slice(&value);
}

/// Reads the rest of a frame, and passes each field to `take_value`. What that leaves of a value is skipped too.
pub(super) fn take_tagged(
    from: &mut Reader<'_>,
    mut take_value: impl FnMut(u8, &mut Reader<'_>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let mut last = None;
    while from.left() > 0 {
        let tag = from.u8("tag")?;
        if last >= Some(tag) {
            return Err(DecodeError::NotAscending { field: "tag" });
        }
        last = Some(tag);

        let length = from.u16("length of a tagged field")?;
        take_value(tag, &mut Reader::copying(from.slice(length.into(), "tagged field")?))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first byte of the field with tag 2.
    fn second(bytes: &[u8]) -> Result<Option<u8>, DecodeError> {
        let mut found = None;
        take_tagged(&mut Reader::copying(bytes), |tag, value| {
            if tag == 2 {
                found = Some(value.u8("second")?);
            }
            Ok(())
        })?;
        Ok(found)
    }

    #[test]
    fn unknown_fields_are_skipped() {
        assert_eq!(second(&[]), Ok(None));
        assert_eq!(second(&[1, 0, 1, 9, 2, 0, 2, 7, 8, 200, 0, 0]), Ok(Some(7)));
    }

    #[test]
    fn malformed_fields_are_refused() {
        let repeated = [2, 0, 1, 7, 2, 0, 1, 7];
        for bytes in [&[2][..], &[2, 0, 0], &[3, 0, 2, 7], &[3, 0, 0, 1, 0, 0], &repeated] {
            assert!(second(bytes).is_err(), "{bytes:?}");
        }
    }
}
