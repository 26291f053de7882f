//! Layout of an author: the same in a batch and as the principal of a FORWARD.
//!
//! `number u16`. The highest value says that `length u8 | name` follows instead.

use super::bytes::{DecodeError, Field, Reader, Writer};
use crate::kv::author::USER_NAME_BYTES_MAX;
use crate::kv::{Author, UserNumber};

const NAME_FOLLOWS: u16 = u16::MAX;

impl Field for Author {
    fn put(&self, out: &mut Writer<'_>) {
        match self {
            Author::Number(number) => out.u16(number.0),
            Author::Name(name) => {
                out.u16(NAME_FOLLOWS);
                out.text8(name);
            }
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Author, DecodeError> {
        match from.u16(field)? {
            NAME_FOLLOWS => match from.str8(USER_NAME_BYTES_MAX, field)? {
                "" => Err(DecodeError::OutOfRange { field, value: 0 }),
                name => Ok(Author::Name(name.into())),
            },
            number => Ok(Author::Number(UserNumber(number))),
        }
    }
}

impl Author {
    /// Its bytes in a batch.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Author::Number(_) => 2,
            Author::Name(name) => 2 + 1 + name.len(),
        }
    }

    /// The principal of a FORWARD that names this author. It is empty if there is no user.
    #[inline]
    pub fn to_principal(&self) -> Vec<u8> {
        let mut principal = Vec::new();
        if !self.is_nobody() {
            self.put(&mut Writer::new(&mut principal));
        }
        principal
    }

    /// The author that the principal of a FORWARD names. `None` if the principal is empty or is not an encoded author.
    /// Every version ignores such a principal.
    #[inline]
    pub fn of_principal(principal: &[u8]) -> Option<Author> {
        if principal.is_empty() {
            return None;
        }

        let mut from = Reader::copying(principal);
        let author = Author::take(&mut from, "principal").ok()?;
        from.finish().ok()?;
        Some(author)
    }
}
