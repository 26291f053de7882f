//! Recovers a node from its data directory: opens it, reads its log, and returns the turn with the resulting machine.
//!
//! The node and the simulator both start here, each with its own files. Damage is reported, and survived where that is
//! safe.
//!
//! A damaged entry body is harmless if a snapshot covers its slot: the entry is chosen, and the record's head still
//! shows what was promised (`a_damaged_body_for_which_a_snapshot_stands_is_outlived_and_what_it_promised_is_kept`).
//!
//! Any other damage may have hidden a vote. The node then sets the whole log aside and starts a new one, whose first
//! record says that state was lost, and recovers from its peers
//! (`a_log_is_set_aside_and_no_crash_leaves_one_that_does_not_say_so`). Starting from an empty directory would be
//! worse, because nodes that do not know that they were founded could found an empty store together. For the same
//! reason, a node refuses a directory that holds only a snapshot of a founded cluster
//! (`no_accident_to_one_file_or_one_kind_of_file_loses_a_write`).
//!
//! The only voter has no peer to recover from, so it exits and keeps its log. If the damage hides that a single node
//! has since grown into a cluster, a node with `--join` exits as if it were still the only voter. Started with an empty
//! directory, it recovers from its peers.
//!
//! Without `SYNCED`, a log that has lost all its records looks unused. It has no roster, so its node takes a new
//! incarnation (`one-id-one-store`), and its peers treat it like an emptied directory.

use super::turn::Turn;
use crate::machine::{DamageFinding, Machine, Origin, Settings};
use crate::start_memory::{MemoryShortage, Meter, Replay};
use crate::storage::snapshot::{Header, SnapshotReader, snapshot_name};
use crate::storage::unreadable;
use crate::storage::{self, DAMAGED_SUFFIX, Damage, Files, Identity, OpenError, Options, Storage};
use crate::voters_on_disk::is_only_voter;
use synod_proto::wire::Record;
use synod_proto::wire::hello::Base;

/// Why a node cannot start from a directory.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// It cannot be used.
    #[error("{0}")]
    Directory(#[source] OpenError),
    /// Its log is complete, but contains a chosen entry that this build cannot apply.
    #[error("the log cannot be applied: {0}")]
    CannotApply(String),
    /// It belongs to a node with other options.
    #[error("{0}")]
    OptionsMismatch(String),
    /// Its data does not fit into memory.
    #[error("{0}")]
    Memory(#[source] MemoryShortage),
}

/// What [`recover`] reports while it reads a directory.
#[derive(Clone, Copy, Debug)]
pub enum RecoveryEvent<'a> {
    /// A record of the log.
    Record(&'a Record),
    /// The log is lost, and a new one is begun. Everything that was reported before is void.
    LogLost,
}

/// Opens `files` for a new start. A machine with `settings` and the identity of the directory restores the newest
/// complete snapshot and recovers every record of the log; `watch` sees the records, too. [`Turn::start`] comes next.
///
/// If the log is damaged, the promises of this node are lost. If it has peers, the log is set aside, and a new one
/// records the loss: the node must not vote before it has recovered from its peers (`machine::identity`).
///
/// # Errors
/// [`RecoverError`]: nothing that was read may be used.
pub fn recover<F: Files>(
    files: F,
    options: &Options,
    settings: Settings,
    watch: impl FnMut(RecoveryEvent<'_>),
) -> Result<(Turn<F>, Identity), RecoverError> {
    recover_within(files, options, settings, &mut || None, watch)
}

/// Like [`recover`], within the memory that `meter` measures (`start-fits-memory`).
///
/// # Errors
/// [`RecoverError`]: nothing that was read may be used.
pub fn recover_within<F: Files>(
    files: F,
    options: &Options,
    settings: Settings,
    meter: &mut Meter<'_>,
    mut watch: impl FnMut(RecoveryEvent<'_>),
) -> Result<(Turn<F>, Identity), RecoverError> {
    let error = match recover_once(files.clone(), options, settings.clone(), &[], meter, &mut watch) {
        Err(RecoverError::Directory(error)) => unreadable::confirm_error(&files, error),
        opened => return opened,
    };

    // A node with peers survives the loss of its log: it sets the log aside, and starts again without it.
    if !error.is_loss_of_memory() || is_alone(&files, &settings).map_err(RecoverError::Directory)? {
        return Err(RecoverError::Directory(error));
    }
    match storage::set_log_aside(&files, options) {
        Ok(()) => {}
        Err(OpenError::Missing { .. }) => return Err(RecoverError::Directory(error)), // no file names the owner
        Err(other) => return Err(RecoverError::Directory(other)),
    }

    log::error!("{}", error.finding());
    log::error!(
        "this node's promises are lost with its log, which is kept as *{DAMAGED_SUFFIX}: it votes again once \
         it has recovered them from its peers (docs/troubleshooting.md, \"Damage\")"
    );
    watch(RecoveryEvent::LogLost);

    recover_once(files, options, settings, &findings(error), meter, &mut watch)
}

/// Whether this node has no peer from which it could recover a lost log. If a voter has peers, its `--cluster` lists
/// some of them (`list-has-majority`). With `--join` there is no list, so the answer is read from the directory.
fn is_alone<F: Files>(files: &F, settings: &Settings) -> Result<bool, OpenError> {
    match settings.nodes.len() {
        0 => is_only_voter(files, settings.node),
        listed => Ok(listed == 1),
    }
}

/// One attempt to start: opens the directory, loads the newest intact snapshot, and replays the log over it. `lost`
/// is the damage for which an earlier attempt has set the log aside.
fn recover_once<F: Files>(
    files: F,
    options: &Options,
    settings: Settings,
    lost: &[DamageFinding],
    meter: &mut Meter<'_>,
    watch: &mut dyn FnMut(RecoveryEvent<'_>),
) -> Result<(Turn<F>, Identity), RecoverError> {
    let (mut storage, mut identity) = Storage::open(files, options).map_err(RecoverError::Directory)?;
    let settings = Settings {
        incarnation: identity.incarnation,
        start: identity.start(),
        past_starts: identity.past_starts().to_vec(),
        ..settings
    };

    let proposal_bytes = settings.window_bytes as u64;
    let mut machine = Machine::new(settings);

    let empty = machine.settings().empty_state();
    let mut restart = storage.newest_snapshot(&empty, meter).map_err(RecoverError::Directory)?;
    let base = restart.slot();
    let mut replay = match restart.state.take() {
        None => Replay::of(machine),
        Some(Ok(state)) => {
            machine.restore(state);
            Replay::of(machine)
        }
        Some(Err(shortage)) => Replay::Counting { shortage, applied: base },
    };

    let mut applied = Ok(());
    let recovered = storage.recover_over(base, |record| {
        watch(RecoveryEvent::Record(&record));
        if applied.is_ok() {
            applied = replay.take(record, meter);
        }
    });
    let survived = recovered.map_err(RecoverError::Directory)?;
    for damage in &survived {
        unreadable::confirm(storage.files(), damage).map_err(|failure| RecoverError::Directory(failure.into()))?;
    }
    applied.map_err(RecoverError::CannotApply)?;
    let mut machine = replay.finish().map_err(RecoverError::Memory)?;
    machine.identity().check_options().map_err(RecoverError::OptionsMismatch)?;

    // Before the founding, a snapshot can only come from a restore. If it is damaged, the start must fail, because the
    // node would otherwise count as empty.
    let is_unfounded = machine.identity().cluster_id() == 0 && !machine.consensus().has_lost_memory();
    if is_unfounded && let Some((slot, damage)) = restart.damaged.first() {
        let reader = SnapshotReader::open(storage.files(), &snapshot_name(*slot));
        let error = match reader.map_or(0, |reader| reader.header().cluster_id) {
            0 => OpenError::DamagedRestore(damage.clone()),
            cluster_id => OpenError::StrayedSnapshot { file: damage.file.clone(), cluster_id },
        };
        return Err(RecoverError::Directory(error));
    }

    storage.check_reach(&restart).map_err(RecoverError::Directory)?;
    note_origin(&mut machine, &storage, restart.header.as_ref())?;

    // `one-id-one-store`: this directory has been started before, but has no cluster. It may be a copy of one that went
    // on to found a cluster, so it takes a new incarnation.
    if is_unfounded && !identity.past_starts().is_empty() {
        identity = storage.renew_incarnation().map_err(|failure| RecoverError::Directory(failure.into()))?;
        machine.renew_incarnation(identity.incarnation);
    }

    let damaged = restart.damaged.drain(..).map(|(_, damage)| damage);
    let damage = damaged.chain(survived).collect();
    let newest = restart.header.as_ref().map(|header| header.summary);
    let turn = Turn::new(machine, storage, newest, proposal_bytes, options.snapshot_bytes);
    let turn = turn.map_err(|error| RecoverError::Directory(error.into()))?;
    Ok((turn.with_scrub(options.scrub, damage, lost), identity))
}

/// The damage for which the log was set aside, under the names that the files have now.
fn findings(error: OpenError) -> Vec<DamageFinding> {
    match error {
        OpenError::Damage(damage) => vec![finding(damage)],
        OpenError::NoSnapshot { damaged, .. } => damaged.into_iter().map(finding).collect(),
        OpenError::Missing { file, reason } => {
            vec![DamageFinding { file: format!("{file}{DAMAGED_SUFFIX}"), offset: 0, kind: "missing", what: reason }]
        }
        _ => Vec::new(),
    }
}

fn finding(damage: Damage) -> DamageFinding {
    DamageFinding {
        file: format!("{}{DAMAGED_SUFFIX}", damage.file),
        offset: damage.offset,
        kind: damage.kind.name(),
        what: damage.what,
    }
}

/// Tells the machine whose state the snapshot contains, after checking it against the options and the log. A directory
/// with a snapshot of a founded cluster also contains the roster of that cluster, unless files are missing.
fn note_origin<F: Files>(
    machine: &mut Machine,
    storage: &Storage<F>,
    newest: Option<&Header>,
) -> Result<(), RecoverError> {
    machine.identity().check_members().map_err(RecoverError::OptionsMismatch)?;
    let Some(Header { cluster_id, summary, .. }) = newest else {
        return machine.begin_from(Origin::Empty).map_err(RecoverError::OptionsMismatch);
    };

    let file = storage.files().path(&snapshot_name(summary.slot));
    let origin = Origin::of(*cluster_id, Base { slot: summary.slot, digest: summary.digest });
    let is_known = *cluster_id == 0 || machine.identity().cluster_id() != 0 || machine.consensus().has_lost_memory();
    if !is_known {
        let cluster_id = *cluster_id;
        return Err(RecoverError::Directory(OpenError::StrayedSnapshot { file, cluster_id }));
    }

    let begun = machine.begin_from(origin);
    begun.map_err(|words| RecoverError::OptionsMismatch(format!("{file}: {words}")))
}
