//! A compact form of values, which never leaves this process.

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

impl Pack for bool {
    fn pack(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn unpack(from: &mut &[u8]) -> bool {
        from.get_u8() != 0
    }
}

impl Pack for Bytes {
    fn pack(&self, out: &mut Vec<u8>) {
        (self.len() as u64).pack(out);
        out.extend_from_slice(self);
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
