//! The cells and the layout of the tables below the nodes. Names come from clients, so all of them are escaped.

use crate::table;
use std::time::Duration;
use synod_command::render::quote;
use synod_proto::units::round_duration;

pub(super) fn word(text: Option<&str>) -> String {
    text.unwrap_or("-").escape_debug().to_string()
}

pub(super) fn client_name(name: Option<&str>) -> String {
    name.map_or("-".into(), |name| quote(name.as_bytes()))
}

pub(super) fn key_suffix(key: Option<&[u8]>) -> String {
    key.map(|key| format!(" {}", quote(key))).unwrap_or_default()
}

pub(super) fn ago(ms: u64) -> String {
    format!("{} ago", round_duration(Duration::from_millis(ms)))
}

pub(super) fn node_list<'a>(nodes: impl IntoIterator<Item = &'a u16>) -> String {
    Vec::from_iter(nodes.into_iter().map(u16::to_string)).join(",")
}

/// A small figure keeps a decimal place, so that it does not read as zero.
pub(super) fn figure(value: f64) -> String {
    if value < 9.95 { format!("{value:.1}") } else { format!("{value:.0}") }
}

/// A table whose columns are as wide as their cells. The first `number_columns` are aligned to the right.
pub(super) fn align<const N: usize>(
    heads: [&str; N],
    number_columns: usize,
    rows: impl IntoIterator<Item = [String; N]>,
) -> Vec<String> {
    let rows = [heads.map(String::from)].into_iter().chain(rows);
    table::align(&Vec::from_iter(rows.map(Vec::from)), |column| column < number_columns)
}

pub(super) fn sort_descending<T>(rows: &mut [T], measure: impl Fn(&T) -> f64) {
    rows.sort_by(|one, other| measure(other).total_cmp(&measure(one)));
}
