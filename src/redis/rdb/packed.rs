//! The compact encodings of Redis, each of which packs a list of words into one string. Integers become decimal text.
//! `None` means that the string is damaged.

pub(super) type Words = Vec<Vec<u8>>;

const END: u8 = 0xff;

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    rest.split_off(..count)
}

/// A little-endian number of `count` bytes.
fn unsigned(rest: &mut &[u8], count: usize) -> Option<u64> {
    Some(take(rest, count)?.iter().rfold(0, |sum, byte| sum << 8 | u64::from(*byte)))
}

/// The text of the signed number in the lowest `bits` bits.
fn signed(number: u64, bits: usize) -> Vec<u8> {
    ((number << (64 - bits)) as i64 >> (64 - bits)).to_string().into_bytes()
}

fn integer(rest: &mut &[u8], bytes: usize) -> Option<Vec<u8>> {
    unsigned(rest, bytes).map(|number| signed(number, 8 * bytes))
}

fn text(rest: &mut &[u8], length: u64) -> Option<Vec<u8>> {
    take(rest, length as usize).map(<[u8]>::to_vec)
}

/// A sorted array of integers.
pub(super) fn intset(mut bytes: &[u8]) -> Option<Words> {
    let rest = &mut bytes;
    let width = unsigned(rest, 4).filter(|width| [2, 4, 8].contains(width))? as usize;
    let words = (0..unsigned(rest, 4)?).map(|_| integer(rest, width)).collect::<Option<Words>>()?;
    rest.is_empty().then_some(words)
}

/// Unpacks a listpack, the encoding of Redis 7 and of streams.
pub(super) fn listpack(mut bytes: &[u8]) -> Option<Words> {
    let rest = &mut bytes;
    let mut words = Vec::new();
    take(rest, 6)?; // the length and the count

    while **rest != [END] {
        let before = rest.len();
        let tag = unsigned(rest, 1)?;
        words.push(match tag {
            ..0x80 => signed(tag, 8),
            0x80..0xc0 => text(rest, tag & 0x3f)?,
            0xc0..0xe0 => signed(tag << 8 | unsigned(rest, 1)?, 13),
            0xe0..0xf0 => unsigned(rest, 1).and_then(|low| text(rest, (tag & 0x0f) << 8 | low))?,
            0xf0 => unsigned(rest, 4).and_then(|length| text(rest, length))?,
            0xf1..=0xf4 => integer(rest, [2, 3, 4, 8][tag as usize - 0xf1])?,
            _ => return None,
        });

        // Skip the trailer, which repeats the word's length. Redis 7.0 begins some trailers with an extra zero (see
        // `trailer_bytes`).
        let is_padded = rest.first() == Some(&0);
        take(rest, trailer_bytes(before - rest.len()) + usize::from(is_padded))?;
    }
    Some(words)
}

/// In a listpack, a word's length follows it again, seven bits a byte, for reading backwards. Redis 7.0 puts a zero
/// before the highest length of two, three and four bytes. Redis 8.8 does not, and neither reads the other's form.
fn trailer_bytes(length: usize) -> usize {
    1 + length.ilog2() as usize / 7
}

/// A listpack that is being written.
#[derive(Default)]
pub(super) struct Listpack {
    words: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub(super) fn number(&mut self, number: i64) {
        match number {
            0..0x80 => self.push(&[number as u8], b""),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        match text.len() {
            short @ ..0x40 => self.push(&[0x80 | short as u8], text),
            long => self.push(&[&[0xf0][..], &(long as u32).to_le_bytes()].concat(), text),
        }
    }

    fn push(&mut self, head: &[u8], rest: &[u8]) {
        self.words.extend_from_slice(head);
        self.words.extend_from_slice(rest);
        let length = head.len() + rest.len();
        let last = trailer_bytes(length + usize::from(length > 127)) - 1; // as Redis 7.0
        let part = |index| (length >> (7 * (last - index))) as u8 & 0x7f | u8::from(index > 0) << 7;
        self.words.extend((0..=last).map(part));
        self.count = self.count.saturating_add(1); // the highest count means unknown
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let length = self.words.len() as u32 + 7;
        [&length.to_le_bytes()[..], &self.count.to_le_bytes(), &self.words, &[END]].concat()
    }
}

/// The encoding of hashes before Redis 2.6.
pub(super) fn zipmap(mut bytes: &[u8]) -> Option<Words> {
    let rest = &mut bytes;
    let mut words = Vec::new();
    take(rest, 1)?; // the count
    while **rest != [END] {
        let length = unsigned(rest, 1).and_then(|short| if short == 0xfe { unsigned(rest, 4) } else { Some(short) })?;
        let is_value = words.len() % 2 == 1;
        let unused = unsigned(rest, is_value.into())?;
        words.push(text(rest, length)?);
        take(rest, unused as usize)?;
    }
    Some(words)
}

/// Unpacks a ziplist, the encoding before Redis 7.
pub(super) fn ziplist(mut bytes: &[u8]) -> Option<Words> {
    let rest = &mut bytes;
    let mut words = Vec::new();
    take(rest, 10)?; // the length, the offset of the last word, and the count

    while **rest != [END] {
        // Each word begins with the length of the previous one: one byte, or 0xfe and four more.
        if unsigned(rest, 1)? == 0xfe {
            take(rest, 4)?;
        }

        let tag = unsigned(rest, 1)?;
        words.push(match tag {
            ..0x40 => text(rest, tag)?,
            0x40..0x80 => unsigned(rest, 1).and_then(|low| text(rest, (tag & 0x3f) << 8 | low))?,
            0x80 => unsigned(rest, 4).and_then(|length| text(rest, (length as u32).swap_bytes().into()))?,
            0xc0 => integer(rest, 2)?,
            0xd0 => integer(rest, 4)?,
            0xe0 => integer(rest, 8)?,
            0xf0 => integer(rest, 3)?,
            0xfe => integer(rest, 1)?,
            0xf1..0xfe => signed(tag - 0xf1, 8),
            _ => return None,
        });
    }
    Some(words)
}
