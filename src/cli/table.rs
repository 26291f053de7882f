//! Tables for a terminal.

/// The text of a table whose columns are aligned to the left.
pub(super) fn table(rows: &[Vec<String>]) -> String {
    align(rows, |_| false).into_iter().map(|line| line + "\n").collect()
}

/// The lines of a table. Each column is as wide as its widest cell, and is aligned to the right if it `has_numbers`.
///
/// Text that ends its row widens no column, so a short row can end with a sentence.
pub(super) fn align(rows: &[Vec<String>], has_numbers: impl Fn(usize) -> bool) -> Vec<String> {
    let width = |column: usize| {
        let padded = rows.iter().filter(|row| has_numbers(column) || row.len() > column + 1);
        padded.filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths = Vec::from_iter((0..rows.first().map_or(0, Vec::len)).map(width));

    let pad = |(column, cell): (usize, &String)| {
        let width = widths[column];
        if has_numbers(column) {
            format!("{cell:>width$}  ")
        } else {
            format!("{cell:<width$}  ")
        }
    };
    rows.iter().map(|row| String::from_iter(row.iter().enumerate().map(pad)).trim_end().into()).collect()
}
