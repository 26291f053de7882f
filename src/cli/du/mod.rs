//! `synod du`: which folders and keys use the memory.
//!
//! * `source`: the nodes that measure their keys, page by page. `summary`: the sum of those pages.
//!
//! Not here: what a page holds (`sizes` in the gateway).

mod source;
mod summary;

use super::data::hints::explain_no_key;
use super::quota::Usage;
use super::status::cell;
use super::table::table;
use super::{CliError, CliResult, Exit, Global, Output};
use clap::Args;
use serde_json::json;
use source::Source;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use summary::{Summary, remainder};
use synod_command::console::{ProgressLine, print};
use synod_command::render::field;
use synod_command::text::escape;
use synod_gateway::views::sizes::{KeySize, LimitSize, SizesView, Sum};
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::units::{counted, round_size};

/// The text leaves out groups below this share of the total, because random names form small groups by chance.
const GROUP_PERCENT_MIN: u64 = 2;

/// Show which folders and keys use the most memory
///
/// A folder ends at the next `/` or `:` after PREFIX. Sizes are those that the quota counts, including the overhead of
/// each key and element. `no TTL` is the share of the size that never expires. A hash counts there with the share of
/// its fields that have no TTL. The limits that apply below PREFIX follow, with their usage. One node measures its own
/// copy of the data, and sends no values. This requires the right to read PREFIX.
#[derive(Args, Clone, Debug)]
pub(super) struct DuArgs {
    /// Measure only the keys that begin with this
    prefix: Option<OsString>,
    /// Number of folders and of keys to show, at most 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
}

pub(super) fn execute(global: &Global, args: &DuArgs) -> CliResult {
    let mut progress = global.progress();
    let report = report(global, args, &mut progress);
    progress.end();
    print(report?.as_bytes())?;
    Ok(Exit::Done)
}

/// The size of one key, or why it is not known.
pub(super) fn of_key(global: &Global, key: &[u8]) -> CliResult<KeySize> {
    let page = Source::open(global)?.page(key, key, 1)?;
    page.keys.into_iter().find(|found| found.key == key).ok_or_else(|| CliError::not_done("the key has just changed"))
}

/// The limits that count keys with the prefix, and their usage.
pub(super) fn limits(global: &Global, prefix: &[u8]) -> CliResult<Vec<LimitSize>> {
    Ok(Source::open(global)?.page(prefix, b"", 1)?.limits)
}

/// Measures all keys with the prefix, and passes each page to `visit`.
pub(super) fn each_page(global: &Global, prefix: &[u8], visit: impl FnMut(SizesView)) -> CliResult<()> {
    Source::open(global)?.each_page(global, prefix, visit)
}

/// Measures all keys with the prefix, page by page, and returns the report as text or JSON.
fn report(global: &Global, args: &DuArgs, progress: &mut ProgressLine) -> CliResult<String> {
    let prefix = args.prefix.as_deref().unwrap_or_default().as_bytes();
    if prefix.len() > KEY_BYTES_MAX {
        return Err(CliError::usage(format!(
            "the prefix is longer than a key, which has at most {KEY_BYTES_MAX} bytes"
        )));
    }

    let mut source = Source::open(global)?;
    let usage = Usage::fullest(source.statuses());
    // A status counts the keys of the whole store, so it tells nothing about a prefix.
    let all_keys = if prefix.is_empty() {
        source.statuses().filter_map(|status| status.keys).max()
    } else {
        None
    };

    let mut summary = Summary::default();
    source.each_page(global, prefix, |page| {
        summary.add(page, prefix.len(), args.limit.into());
        let total = summary.sizes.total;
        progress.show(|| {
            let of_all = all_keys.map(|all| format!(" of {}", all.max(total.keys))).unwrap_or_default();
            format!("measured {}{of_all} keys, {}", total.keys, round_size(total.bytes))
        });
    })?;

    let summary = summary.sizes;
    if summary.total.keys == 0 {
        explain_no_key(prefix);
    }
    Ok(match global.output {
        Output::Json => escape::json_line(json!(summary)),
        Output::Text => {
            let total = format!("{} in {}", round_size(summary.total.bytes), counted(summary.total.keys, "key"));
            let quota = usage.map(|usage| format!("in the whole store, {}\n", usage.text())).unwrap_or_default();
            let sums = format!("{total}\n{}{quota}", String::from_iter(summary.limits.iter().map(limit_line)));
            match summary.total.keys {
                0 => sums,
                _ => format!("{}\n{}\n{sums}", folder_table(&summary), key_table(&summary.keys)),
            }
        }
    })
}

fn folder_table(summary: &SizesView) -> String {
    let named = summary.folders.iter().map(|folder| (shown(&folder.prefix), folder.sum));
    let bytes_min = summary.total.bytes / 100 * GROUP_PERCENT_MIN;
    let groups = &summary.groups[..summary.groups.partition_point(|group| group.sum.bytes >= bytes_min)];
    let grouped = groups.iter().map(|group| (format!("{} (common prefix)", shown(&group.prefix)), group.sum));

    let example = summary.example.as_ref().filter(|key| !groups.iter().any(|group| key.starts_with(&group.prefix)));
    let example = example.map(|key| format!(", such as {}", shown(key))).unwrap_or_default();
    let in_folders = summary.total.combine(summary.direct, u64::saturating_sub);
    let rest = [
        ("(other folders)".into(), remainder(in_folders, &summary.folders)),
        (format!("(in no folder){example}"), remainder(summary.direct, groups)),
    ];

    let mut sums: Vec<(String, Sum)> = named.chain(grouped).chain(rest).filter(|(_, sum)| sum.keys > 0).collect();
    sums.sort_by_key(|(_, sum)| std::cmp::Reverse(sum.bytes));

    let mut rows = vec![["size", "share", "keys", "no TTL", "folder"].map(String::from).to_vec()];
    for (name, Sum { keys, bytes, bytes_without_ttl, .. }) in sums {
        let share = percent(bytes, summary.total.bytes);
        rows.push(vec![round_size(bytes), share, keys.to_string(), percent(bytes_without_ttl, bytes), name]);
    }
    table(&rows)
}

fn key_table(keys: &[KeySize]) -> String {
    let mut rows = vec![["size", "type", "length", "TTL", "key"].map(String::from).to_vec()];
    for key in keys {
        let ttl = match (key.has_ttl, key.expiring_fields) {
            (true, _) => "yes".into(),
            (false, Some(fields)) => counted(fields, "field"),
            (false, None) => "no".into(),
        };
        let kind = cell(Some(&key.kind));
        rows.push(vec![round_size(key.bytes), kind, cell(key.length), ttl, shown(&key.key)]);
    }
    table(&rows)
}

fn limit_line(limit: &LimitSize) -> String {
    let share = percent(limit.used_bytes, limit.limit_bytes);
    let [used, bytes] = [limit.used_bytes, limit.limit_bytes].map(round_size);
    format!("{} uses {used}, {share} of its limit of {bytes}\n", shown(limit.scope.as_bytes()))
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.0}%", 100.0 * part as f64 / whole.max(1) as f64)
}

fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(&field(name)).into_owned()
}
