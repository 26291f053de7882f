//! The longest sequence of bytes that two values have in common, in this order but not always next to each other.

use crate::redis::command::bits::LcsAnswer;
use crate::redis::error::Error;
use crate::redis::resp::Reply;

/// Most memory for the table of lengths, which also bounds the time.
const TABLE_BYTES_MAX: usize = 1 << 20;

/// The lengths of the sequences that the beginnings of two values have in common.
struct Table {
    width: usize,
    lengths: Vec<u32>,
}

/// A part of the sequence without gaps: its first position in each value, and its length.
struct Part {
    at: (usize, usize),
    length: usize,
}

/// The answer of LCS.
pub(super) fn run(one: &[u8], other: &[u8], answer: LcsAnswer) -> Result<Reply, Error> {
    let cells = (one.len() + 1) * (other.len() + 1);
    if cells * size_of::<u32>() > TABLE_BYTES_MAX {
        let text = "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
        return Err(Error::new(text));
    }
    let table = Table::new(one, other);
    let length = Reply::Number(table.at(one.len(), other.len()).into());
    Ok(match answer {
        LcsAnswer::Length => length,
        LcsAnswer::Text => {
            let parts = table.parts(one, other);
            let text = parts.iter().rev().flat_map(|part| &one[part.at.0..][..part.length]);
            Reply::Bulk(text.copied().collect())
        }
        LcsAnswer::Places {
            length_min,
            with_length,
        } => {
            let parts = table.parts(one, other).into_iter();
            let shown = parts.filter(|part| part.length as u64 >= length_min);
            let shown = shown.map(|part| part.describe(with_length)).collect();
            Reply::Map(vec![
                (Reply::text("matches"), Reply::Array(shown)),
                (Reply::text("len"), length),
            ])
        }
    })
}

impl Table {
    fn new(one: &[u8], other: &[u8]) -> Table {
        let width = other.len() + 1;
        let mut table = Table {
            width,
            lengths: vec![0; (one.len() + 1) * width],
        };
        for (row, byte) in (1..).zip(one) {
            for (column, other) in (1..).zip(other) {
                table.lengths[row * width + column] = match byte == other {
                    true => table.at(row - 1, column - 1) + 1,
                    false => table.at(row - 1, column).max(table.at(row, column - 1)),
                };
            }
        }
        table
    }

    fn at(&self, row: usize, column: usize) -> u32 {
        self.lengths[row * self.width + column]
    }

    /// The parts of the sequence. The last one comes first.
    fn parts(&self, one: &[u8], other: &[u8]) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        let (mut row, mut column) = (one.len(), other.len());
        while row > 0 && column > 0 {
            if one[row - 1] != other[column - 1] {
                match self.at(row - 1, column) > self.at(row, column - 1) {
                    true => row -= 1,
                    false => column -= 1,
                }
                continue;
            }
            let before = parts.last_mut().filter(|part| part.at == (row, column));
            (row, column) = (row - 1, column - 1);
            match before {
                Some(part) => {
                    *part = Part {
                        at: (row, column),
                        length: part.length + 1,
                    }
                }
                None => parts.push(Part {
                    at: (row, column),
                    length: 1,
                }),
            }
        }
        parts
    }
}

impl Part {
    fn describe(&self, with_length: bool) -> Reply {
        let place = |at| Reply::Array(vec![Reply::count(at), Reply::count(at + self.length - 1)]);
        let mut items = vec![place(self.at.0), place(self.at.1)];
        items.extend(with_length.then(|| Reply::count(self.length)));
        Reply::Array(items)
    }
}
