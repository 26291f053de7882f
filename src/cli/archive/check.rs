//! `synod archive --check`: reads every file, replays the whole log, and prints what can be restored.

use super::catalog::{Catalog, Finding, History, Kind, LogFile};
use super::files::check_space;
use super::replay::walk;
use crate::{CliResult, Exit, Global, Output};
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use synod_command::console::{ProgressLine, print, print_note};
use synod_command::text::escape;
use synod_engine::archive::UNFINISHED_NAME;
use synod_engine::salvage::RestorePoint;
use synod_proto::kv::details::format_date;
use synod_proto::wire::frame::CHOSEN_CHUNK_BYTES;

/// Runs the command and returns the exit code.
pub(super) fn run(global: &Global, root: &Path) -> CliResult {
    let catalog = Catalog::read(root)?;
    let mut findings = catalog.findings();

    let mut progress = global.progress();
    let mut text = String::new();
    let mut ranges = Vec::new();
    for history in &catalog.histories {
        read_files(history, &mut findings, &mut progress);
        let cluster_id = format!("{:016x}", history.name.cluster_id);
        for [from, to] in replay(history, &mut findings, &mut progress) {
            text += &format!("cluster {cluster_id}: restores {from} to {to}\n");
            ranges.push(json!({ "cluster_id": cluster_id, "from": as_json(from), "to": as_json(to) }));
        }
    }
    progress.end();

    // An archiver that has stalled on a full disk has left no gap yet, so warn of that disk. A mere copy of an archive
    // lacks the directory for unfinished files, and needs no space.
    if let Ok(directory) = File::open(root.join(UNFINISHED_NAME))
        && let Err(error) = check_space(&directory, CHOSEN_CHUNK_BYTES as u64)
    {
        print_note(format_args!("warning: the archiver may have stalled: {error}"));
    }

    let code = if ranges.is_empty() { Exit::DAMAGED } else { Finding::code(&findings) };
    text.extend(findings.iter().map(|finding| format!("{}\n", finding.words)));
    if findings.iter().any(|finding| finding.kind == Kind::OtherCluster) {
        text += "if you have replaced a cluster on purpose, move the subfolders with its id to another folder\n";
    }
    if code == Exit::Done {
        text += "the archive has no gap and no damage\n";
    }

    if global.output == Output::Json {
        text = escape::json_line(
            json!({ "ranges": ranges, "findings": Value::from_iter(findings.iter().map(Finding::as_json)) }),
        );
    }
    print(text.as_bytes())?;
    Ok(code)
}

/// Verifies the checksums of all files. A replay skips some, such as those between damage and the next backup.
fn read_files(history: &History, findings: &mut Vec<Finding>, progress: &mut ProgressLine) {
    for (index, backup) in history.backups.iter().enumerate() {
        progress.show_now(&format!("reading backup {} of {}", index + 1, history.backups.len()));
        findings.extend(backup.verify().err());
    }
    for (index, log) in history.logs.iter().enumerate() {
        progress.show(|| format!("reading log file {} of {}", index + 1, history.logs.len()));
        findings.extend(read_log(log).err().map(|error| Finding::of_file(&log.path, &error)));
    }
}

fn read_log(log: &LogFile) -> io::Result<()> {
    let mut reader = log.open()?;
    while reader.next_frame()?.is_some() {}
    Ok(())
}

/// Replays the log, and compares the state with each backup on the way.
fn replay(history: &History, findings: &mut Vec<Finding>, progress: &mut ProgressLine) -> Vec<[RestorePoint; 2]> {
    let mut backups = history.backups.iter().peekable();
    let mut differing = Vec::new();
    let stretches = walk(history, None, findings, progress, &mut |replay, _| {
        while let Some(backup) = backups.next_if(|backup| backup.slot() <= replay.state.applied()) {
            if backup.slot() == replay.state.applied() && backup.header.summary.digest != replay.state.digest() {
                let words = format!("{} does not match the replayed log", backup.path.display());
                differing.push(Finding { kind: Kind::Damaged, words });
            }
        }
        ControlFlow::Continue(())
    });

    findings.extend(differing);
    stretches
}

fn as_json(point: RestorePoint) -> Value {
    json!({ "revision": point.revision, "time": format_date(point.unix_ms) })
}
