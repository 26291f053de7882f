//! A compact form of values, in memory and in a journal. Only what was packed may be unpacked, so a file needs checksums.

use bytes::{Buf, Bytes};

pub(super) trait Pack {
    fn pack(&self, out: &mut Vec<u8>);
    fn unpack(from: &mut &[u8]) -> Self;
}

/// Packs a struct as its fields, one after the other.
macro_rules! pack_fields {
    ($name:ident: $($field:ident)*) => {
        impl Pack for $name {
            fn pack(&self, out: &mut Vec<u8>) {
                $(self.$field.pack(out);)*
            }

            fn unpack(from: &mut &[u8]) -> $name {
                $name { $($field: Pack::unpack(from)),* }
            }
        }
    };
}
pub(super) use pack_fields;

/// Packs a type as another one, with the conversions there and back.
macro_rules! pack_as {
    ($name:ty => $form:ty, $there:expr, $back:expr) => {
        impl Pack for $name {
            fn pack(&self, out: &mut Vec<u8>) {
                let there: fn(&$name) -> $form = $there;
                there(self).pack(out);
            }

            fn unpack(from: &mut &[u8]) -> $name {
                let back: fn($form) -> $name = $back;
                back(Pack::unpack(from))
            }
        }
    };
}
pub(super) use pack_as;

pack_as!(bool => u64, |flag| u64::from(*flag), |number| number != 0);

/// Seven bits in each byte, the lowest first.
impl Pack for u64 {
    fn pack(&self, out: &mut Vec<u8>) {
        if *self < 0x80 {
            return out.push(*self as u8);
        }
        out.push(*self as u8 | 0x80);
        (*self >> 7).pack(out);
    }

    fn unpack(from: &mut &[u8]) -> u64 {
        let byte = u64::from(from.get_u8());
        if byte < 0x80 { byte } else { (byte & 0x7f) | (u64::unpack(from) << 7) }
    }
}

pub(super) fn pack_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u64).pack(out);
    out.extend_from_slice(bytes);
}

impl Pack for Bytes {
    fn pack(&self, out: &mut Vec<u8>) {
        pack_bytes(self, out);
    }

    fn unpack(from: &mut &[u8]) -> Bytes {
        let length = u64::unpack(from) as usize;
        from.copy_to_bytes(length)
    }
}

impl<T: Pack> Pack for Option<T> {
    fn pack(&self, out: &mut Vec<u8>) {
        self.is_some().pack(out);
        if let Some(inner) = self {
            inner.pack(out);
        }
    }

    fn unpack(from: &mut &[u8]) -> Option<T> {
        bool::unpack(from).then(|| T::unpack(from))
    }
}

impl<T: Pack> Pack for Vec<T> {
    fn pack(&self, out: &mut Vec<u8>) {
        (self.len() as u64).pack(out);
        for item in self {
            item.pack(out);
        }
    }

    fn unpack(from: &mut &[u8]) -> Vec<T> {
        (0..u64::unpack(from)).map(|_| T::unpack(from)).collect()
    }
}
