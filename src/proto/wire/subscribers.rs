//! SUBSCRIBERS: how many Redis clients of a node subscribe to each channel and pattern.
//!
//! Not here: when a node sends it, and what it concludes from it (the gateway).

use super::bytes::{DecodeError, Field, Reader, Writer};
use bytes::Bytes;
use synod_paxos::NodeId;

const WANTS_ANSWER: u8 = 1;
const HAS_GAP: u8 = 2;
const IS_PARTIAL: u8 = 4;

/// The changes to the sender's table of subscriber counts, and the versions of its copies of other nodes' tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriberReport {
    /// Differs for every start of the sender.
    pub run: u64,
    /// The sender's clock, nanoseconds. It is higher in each later report.
    pub stamp: u64,
    /// The run of the last report that the sender has received from the receiver; 0: none.
    pub heard_run: u64,
    /// The stamp of that report.
    pub heard_stamp: u64,
    /// The version of the sender's copy of the receiver's table; 0: it has none.
    pub held: u64,
    /// The receiver should send a report now.
    pub wants_answer: bool,
    /// The last report did not fit the sender's copy, so the receiver must repeat the changes after `held`.
    pub has_gap: bool,
    /// The sender has subscribers whose names do not fit into its table.
    pub is_partial: bool,
    /// The sender closes its subscribers if its reports are not answered for this time.
    pub lease_ms: u32,
    /// `counts` has the changes after this version; 0: the whole table.
    pub base: u64,
    /// The version of the sender's table.
    pub version: u64,
    /// The sender's copies of other nodes' tables, if they have subscribers. A `run` of 0 means that the sender has
    /// started recently and has not received that table yet.
    pub copies: Vec<TableVersion>,
    /// The current counts.
    pub counts: Vec<SubscriberCount>,
}

/// A state of one node's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableVersion {
    /// The node whose subscribers it counts.
    pub node: NodeId,
    /// As in [`SubscriberReport`].
    pub run: u64,
    /// The number of changes since that start.
    pub version: u64,
}

/// One row of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriberCount {
    /// 0: a channel; 1: a pattern; 2: a shard channel.
    pub kind: u8,
    /// At most 65,535 bytes.
    pub name: Bytes,
    /// 0: the row is removed.
    pub count: u32,
}

pub(super) fn put_report(report: &SubscriberReport, out: &mut Writer<'_>) {
    let SubscriberReport { run, stamp, heard_run, heard_stamp, held, base, version, .. } = *report;
    for number in [run, stamp, heard_run, heard_stamp, held, base, version] {
        out.u64(number);
    }

    let flags = [(report.wants_answer, WANTS_ANSWER), (report.has_gap, HAS_GAP), (report.is_partial, IS_PARTIAL)];
    out.u8(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, bit)| bit).sum());
    out.u32(report.lease_ms);

    out.length16(report.copies.len());
    for copy in &report.copies {
        copy.node.put(out);
        out.u64(copy.run);
        out.u64(copy.version);
    }

    out.length32(report.counts.len());
    for row in &report.counts {
        out.u8(row.kind);
        out.u32(row.count);
        out.length16(row.name.len());
        out.slice(&row.name);
    }
}

pub(super) fn take_report(from: &mut Reader<'_>) -> Result<SubscriberReport, DecodeError> {
    let run = from.u64("run")?;
    let stamp = from.u64("stamp")?;
    let heard_run = from.u64("heard run")?;
    let heard_stamp = from.u64("heard stamp")?;
    let held = from.u64("held")?;
    let base = from.u64("base")?;
    let version = from.u64("version")?;

    let flags = from.u8("flags")?;
    if flags & !(WANTS_ANSWER | HAS_GAP | IS_PARTIAL) != 0 {
        return Err(DecodeError::Unknown { field: "flags", byte: flags });
    }
    let [wants_answer, has_gap, is_partial] = [WANTS_ANSWER, HAS_GAP, IS_PARTIAL].map(|bit| flags & bit != 0);

    Ok(SubscriberReport {
        run,
        stamp,
        heard_run,
        heard_stamp,
        held,
        wants_answer,
        has_gap,
        is_partial,
        base,
        version,
        lease_ms: from.u32("lease_ms")?,
        copies: (0..from.u16("copies")?).map(|_| take_version(from)).collect::<Result<_, _>>()?,
        counts: (0..from.u32("counts")?).map(|_| take_count(from)).collect::<Result<_, _>>()?,
    })
}

fn take_version(from: &mut Reader<'_>) -> Result<TableVersion, DecodeError> {
    Ok(TableVersion { node: NodeId::take(from, "node")?, run: from.u64("run")?, version: from.u64("version")? })
}

fn take_count(from: &mut Reader<'_>) -> Result<SubscriberCount, DecodeError> {
    let kind = from.u8("kind")?;
    let count = from.u32("count")?;
    let length = from.u16("name length")?;
    if kind > 2 {
        return Err(DecodeError::Unknown { field: "kind", byte: kind });
    }
    // A name outlives its frame, so it is a copy.
    Ok(SubscriberCount { kind, count, name: Bytes::copy_from_slice(from.slice(length.into(), "name")?) })
}
