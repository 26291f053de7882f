//! LCS: the longest common subsequence of two strings.

use super::strings::copied;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::number::integer;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;

/// Maximum size of the table of lengths. It then takes 1 MiB, which also bounds the time.
const CELLS_MAX: usize = 512 * 512;

/// What LCS returns of the longest common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LcsAnswer {
    /// Its bytes.
    Text,
    /// Its length.
    Length,
    /// Where its parts are in both values.
    Places {
        /// Shorter parts are left out.
        length_min: u64,
        /// Each place comes with its length.
        with_length: bool,
    },
}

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

fn parse(options: &[Bytes]) -> Result<LcsAnswer, Error> {
    let mut has_length = false;
    let mut has_places = false;
    let mut with_length = false;
    let mut length_min = 0;
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if is(option, "LEN") {
            has_length = true;
        } else if is(option, "IDX") {
            has_places = true;
        } else if is(option, "WITHMATCHLEN") {
            with_length = true;
        } else if is(option, "MINMATCHLEN") {
            length_min = u64::try_from(integer(options.next().ok_or(error::SYNTAX)?)?).unwrap_or(0);
        } else {
            return Err(error::SYNTAX);
        }
    }

    Ok(match (has_length, has_places) {
        (true, true) => {
            let text = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(Error::new(text));
        }
        (true, false) => LcsAnswer::Length,
        (false, true) => LcsAnswer::Places { length_min, with_length },
        (false, false) => LcsAnswer::Text,
    })
}

pub(super) fn lcs(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut string = |name| match copied(cx, name) {
        Err(error) if error == error::WRONG_TYPE => {
            Err(Error::new("ERR The specified keys must contain string values"))
        }
        other => other,
    };
    let one = &string(&args[0])?;
    let other = &string(&args[1])?;
    let answer = parse(&args[2..])?;

    let cells = (one.len() + 1) * (other.len() + 1);
    if cells > CELLS_MAX {
        return Err(Error::new(format!(
            "ERR the values are too long for LCS: (length1 + 1) * (length2 + 1) can be at most {CELLS_MAX}, as with 511 \
             bytes each"
        )));
    }
    cx.spend(cells as u64 / 3)?;

    // The table is filled by dynamic programming: a cell has the length of the longest common subsequence of a prefix
    // of each string.
    let table = Table::new(one, other);
    let length = Reply::Number(table.at(one.len(), other.len()).into());
    Ok(match answer {
        LcsAnswer::Length => length,
        LcsAnswer::Text => {
            let parts = table.parts(one, other);
            let text = parts.iter().rev().flat_map(|part| &one[part.at.0..][..part.length]);
            Reply::Bulk(text.copied().collect())
        }
        LcsAnswer::Places { length_min, with_length } => {
            let parts = table.parts(one, other).into_iter();
            let shown = parts.filter(|part| part.length as u64 >= length_min);
            let shown = shown.map(|part| part.describe(with_length)).collect();
            Reply::Map(vec![(Reply::text("matches"), Reply::Array(shown)), (Reply::text("len"), length)])
        }
    })
}

impl Table {
    fn new(one: &[u8], other: &[u8]) -> Table {
        let width = other.len() + 1;
        let mut table = Table { width, lengths: vec![0; (one.len() + 1) * width] };
        for (row, byte) in (1..).zip(one) {
            for (column, other) in (1..).zip(other) {
                table.lengths[row * width + column] = if byte == other {
                    table.at(row - 1, column - 1) + 1
                } else {
                    table.at(row - 1, column).max(table.at(row, column - 1))
                };
            }
        }
        table
    }

    fn at(&self, row: usize, column: usize) -> u32 {
        self.lengths[row * self.width + column]
    }

    /// Walks back through the table, and returns the contiguous parts of the common subsequence. The last one comes
    /// first.
    fn parts(&self, one: &[u8], other: &[u8]) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        let mut row = one.len();
        let mut column = other.len();
        while row > 0 && column > 0 {
            if one[row - 1] != other[column - 1] {
                if self.at(row - 1, column) > self.at(row, column - 1) {
                    row -= 1;
                } else {
                    column -= 1;
                }
                continue;
            }

            // A matching byte extends the previous part if it directly precedes that part in both strings.
            let before = parts.last_mut().filter(|part| part.at == (row, column));
            row -= 1;
            column -= 1;
            match before {
                Some(part) => *part = Part { at: (row, column), length: part.length + 1 },
                None => parts.push(Part { at: (row, column), length: 1 }),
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
