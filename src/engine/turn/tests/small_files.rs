//! An only voter whose files are so small that a few writes make segments and snapshots.

use super::*;
use crate::recover::recover;
use crate::storage::scrub::Pace;

pub(super) const SEGMENT_BYTES: u32 = 32 << 10;
pub(super) const VALUE_BYTES: usize = 2_000;

/// Opens the directory and runs until the node leads.
pub(super) fn lead(disk: &SimDisk, scrub: Pace) -> Result<(Turn<SimDisk>, RecordingEnvironment), String> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        snapshot_bytes: SEGMENT_BYTES.into(),
        scrub,
        ..Options::new(NodeId(1), "test", 7)
    };
    let settings = Settings {
        cluster_name: "test".into(),
        disk_reserve: 4096,
        window_bytes: SEGMENT_BYTES as usize / 4,
        ..Settings::new(NodeId(1), vec![NodeId(1)])
    };
    let (mut turn, _) = recover(disk.clone(), &options, settings, |_| {}).map_err(|error| error.to_string())?;
    let mut env = RecordingEnvironment::default();
    turn.start(&mut env).map_err(|fatal| fatal.to_string())?;
    while turn.machine().status(env.now).role != "leader" || !turn.records.is_empty() {
        turn.run(&mut env).map_err(|fatal| fatal.to_string())?;
        assert!(env.now < Time::from_millis(5000), "no leader: {:#?}", env.lines);
    }
    env.lines.clear();
    Ok((turn, env))
}
