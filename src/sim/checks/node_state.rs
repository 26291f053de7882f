//! Checks of a node after its turn: what it considers chosen, what it has applied, and how much it stores.

use super::super::node::SimNode;
use super::costs::usage_of;
use super::quota::Excess;
use super::replies::check_runs_once;
use super::verdict::{CheckResult, fail};
use super::{Checks, SlotState};
use crate::report::narrate;
use synod_engine::kv::State;
use synod_engine::kv::inspection::wrong_index;
use synod_engine::machine::Machine;
use synod_engine::snapshots::SnapshotInfo;
use synod_engine::storage::snapshot::temporary_name;
use synod_engine::storage::{DAMAGED_SUFFIX, Files};
use synod_paxos::{EntryKind, NodeId, Role, Slot};
use synod_proto::kv::Applied;
use synod_proto::kv::EntryContent;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

/// The keys, leases and client records whose indexes are checked for each applied slot, on average.
const INDEXED_PER_SLOT: u64 = 4;

impl Checks {
    /// Checks a node after its turn.
    ///
    /// # Errors
    /// It considers an entry chosen that is not, has applied something else than its peers, or has lost progress.
    pub(crate) fn check_node(&mut self, node: NodeId, machine: &Machine) -> CheckResult {
        self.check_acceptor(node, machine)?;

        let disk = &self.disks[usize::from(node.0) - 1];
        let learner = machine.replica().learner();
        let from = disk.chosen_upto;
        let upto = learner.chosen_upto();
        if upto < from {
            return fail("watermarks-never-fall", format!("{node} knew all up to {from} as chosen, now up to {upto}"));
        }
        if upto > self.chosen_upto {
            let text = format!("{node} considers slot {} chosen, but no majority accepted it", self.chosen_upto.0 + 1);
            return fail("chosen-needs-quorum", text);
        }

        for slot in (from.0 + 1..=upto.0).map(Slot) {
            if let Some(entry) = learner.entry(slot) {
                self.check_chosen(node, slot, entry)?;
            }
        }
        if learner.highest() > upto {
            for (slot, entry) in learner.chosen_after_gap(upto.next()) {
                self.check_chosen(node, slot, entry)?;
            }
        }

        if let Some(over) = machine.bounded().into_iter().find(|row| row.held > row.most) {
            let text = format!("{node} holds {} {}, at most {} are allowed", over.held, over.what, over.most);
            return fail("queues-are-bounded", text);
        }
        self.costs.on_turn(machine);
        self.check_lease_length(node, machine)?;
        self.check_confirmed_round(node, machine)?;

        let applied = machine.state().applied();
        let digests = (machine.state().digest(), machine.state().content());
        let looked = self.disk_mut(node);
        looked.chosen_upto = upto;
        looked.log_growth.on_apply(applied, looked.written);
        let before = std::mem::replace(&mut looked.applied, applied);

        if before != applied {
            self.check_applied(node, applied, digests)?;
            check_indexes(node, machine.state(), before)?;
            self.tables.check_node(node, machine)?;
            self.costs.check_memory(node, machine)?;
            self.check_cache(node, machine)?;
            if let Some(events) = &mut self.events {
                events.push((Some(node), format!("has applied all up to slot {applied}")));
            }
        }
        Ok(())
    }

    /// Measures the applied entries that a node has in memory, with the sizes in the checker's own log.
    fn check_cache(&self, node: NodeId, machine: &Machine) -> CheckResult {
        let learner = machine.replica().learner();
        let applied = &self.log_bytes[..machine.state().applied().0 as usize];
        let dropped = &applied[..applied.partition_point(|(slot, _)| learner.entry(*slot).is_none())];
        let held = total_bytes(applied) - total_bytes(dropped);

        let counted = learner.cached_bytes();
        let most = machine.settings().cache_bytes;
        if held <= most && held == counted {
            return Ok(());
        }

        let text =
            format!("{node} holds {held} bytes of applied entries and counts {counted}, at most {most} are allowed");
        fail("queues-are-bounded", text)
    }

    /// Checks that a quorum has really followed a leader since it began the heartbeat round that it considers
    /// confirmed.
    fn check_confirmed_round(&mut self, node: NodeId, machine: &Machine) -> CheckResult {
        let replica = machine.replica();
        let Role::Leader(ballot) = replica.role() else {
            return Ok(());
        };
        let round = replica.confirmed_round();
        let checked_before = std::mem::replace(&mut self.disk_mut(node).confirmed, (ballot, round));
        if checked_before == (ballot, round) || round == 0 {
            return Ok(());
        }

        match self.followed.since(ballot, round) {
            // By the node's own quorum size. Other rules check whether that is a majority.
            Some(others) if others + 1 < replica.membership().quorum() => {
                let text = format!(
                    "{node} takes round {round} of {ballot} as confirmed, and {others} others have followed it since it was begun"
                );
                self.report("confirm-reads", text)
            }
            _ => Ok(()),
        }
    }

    /// A founded node waits for leases of the same length forever, whatever its option says, because it may have
    /// granted some.
    fn check_lease_length(&mut self, node: NodeId, machine: &Machine) -> CheckResult {
        if !machine.identity().is_founded() {
            return Ok(());
        }
        let length = machine.consensus().read_leases().length;
        let known = *self.disk_mut(node).lease.get_or_insert(length);
        if length == known {
            return Ok(());
        }
        fail("lease-length-never-changes", format!("{node} had leases of {known:?}, now of {length:?}"))
    }

    fn check_applied(&mut self, node: NodeId, applied: Slot, digests: (u64, u64)) -> CheckResult {
        self.apply_upto(node, applied)?;
        let Some(place) = (applied.0 as usize).checked_sub(1) else {
            return Ok(());
        };
        let expected = self.digests[place];
        if digests != expected {
            let text =
                format!("{node} has applied slot {applied}, and its digests are {digests:x?} instead of {expected:x?}");
            return fail("same-log-same-state", text);
        }
        Ok(())
    }

    /// Applies the chosen entries up to `applied` to the reference state, unless that is done. `node` says that it has
    /// applied them.
    pub(super) fn apply_upto(&mut self, node: NodeId, applied: Slot) -> CheckResult {
        if self.is_off {
            return fail("chosen-needs-quorum", "the log began outside the run".into());
        }

        let mut outcomes = Vec::new();
        while self.reference.applied() < applied {
            let slot = self.reference.applied().next();
            let place = slot.0 as usize - 1;
            let Some(SlotState { chosen: Some((_, entry)), stamp, content, .. }) = self.slots.get(place) else {
                return fail("chosen-needs-quorum", format!("{node} has applied slot {slot}, nothing is chosen there"));
            };

            outcomes.clear();
            let is_void = !self.expected.begin(slot, *stamp, content);
            let mut created = None;
            if !is_void {
                match self.time.begin_entry(&self.reference, entry, *stamp, content) {
                    Ok(time) => created = time,
                    Err(violation) => self.report(violation.rule, violation.text)?,
                }
            }
            if let (EntryContent::Grace(_), Some(created)) = (content, created) {
                self.time.on_grace(slot, created, &self.expected);
            }

            let excess = Excess::of(slot, content.commands(), &self.programs)?;
            let overheads = self.costs.take_overheads(slot, entry, &self.reference);
            let before = usage_of(&self.reference, overheads);
            let limited_before = self.tables.usages(&self.reference);
            self.expected.provenances.may_lack_author = !self.tables.has_users_at(slot);

            // The checker has joined the chains by itself: the last part of a whole chain has the batch as its content.
            // The store must agree on which parts complete a chain.
            let is_whole = entry.kind == EntryKind::Part && !matches!(content, EntryContent::Part(_));
            if self.reference.complete_chain(entry).map(|batch| batch.is_some()) != Ok(is_whole) {
                let what = if is_whole {
                    "ends a whole chain, which is dropped"
                } else {
                    "applies a broken chain"
                };
                return fail("chain-is-atomic", format!("slot {slot} {what}"));
            }

            self.reference.apply_entry(slot, *stamp, content, &mut outcomes);
            self.digests.push((self.reference.digest(), self.reference.content()));
            self.log_bytes.push((slot, total_bytes(&self.log_bytes) + entry.body.len()));
            self.void_entries += u64::from(is_void && !content.commands().is_empty());
            if self.reference.version() == PROTOCOL_VERSION_MIN {
                self.commands_at_floor += outcomes.len() as u64;
            }

            if is_void && !outcomes.is_empty() {
                let text =
                    format!("slot {slot} takes effect, although a higher ballot than {} was applied", stamp.ballot);
                return fail("void-older-ballots", text);
            }

            let commands = content.commands().iter().zip(&outcomes).enumerate();
            for (index, (command, outcome)) in commands {
                let is_first = check_runs_once(&mut self.done, slot, command, outcome)?;
                let Applied::Done(done) = outcome else { continue };
                if !is_first {
                    continue;
                }

                self.programs.check(slot, command, &self.expected, self.reference.version())?;
                let wrong_author = self.expected.provenances.begin_write(index, command);
                if self.evictions.is_eviction(command) {
                    self.evictions.check(
                        slot,
                        stamp.ballot.node,
                        self.tables.settings(),
                        &command.op,
                        &self.expected,
                    )?;
                } else if let Some(mistake) = wrong_author {
                    return fail("changes-name-their-author", format!("command {index} of slot {slot}: {mistake}"));
                }

                self.tables.check_write(slot, self.expected.provenances.author.as_deref(), &command.op)?;
                self.tables.check_flush(slot, &command.op)?;

                let expected = self.expected.run(&command.op, &content.commands()[index + 1..]);
                if expected != *done {
                    let op = narrate::commands(std::slice::from_ref(command));
                    let text = format!("slot {slot}: the answer of {op} is {done:?}, it should be {expected:?}");
                    return fail("answers-fit-slot", text);
                }

                self.operations.runs(slot, command)?;
                if let Some(created) = created {
                    self.time.on_write(slot, command, created, &self.expected)?;
                }
            }

            if !is_void
                && self.tables.on_applied(content, &limited_before, &self.reference)?
                && let Some(settings) = self.tables.settings()
            {
                self.programs.apply_settings(settings);
            }

            self.reply_room.check(slot, content.commands(), &self.reference)?;
            self.expected.end();

            let expected = self.expected.summary();
            let found = (self.reference.keys(), self.reference.revision());
            if expected != found {
                let text = format!("slot {slot} leaves keys and revision {found:?}, it should be {expected:?}");
                return fail("expire-by-log-time", text);
            }

            let expected = self.expected.lease_count();
            let found = self.reference.leases();
            if expected != found {
                return fail("lease-ends-whole", format!("slot {slot} leaves {found} leases, it should be {expected}"));
            }

            let after = usage_of(&self.reference, overheads);
            self.quota.check(slot, entry, excess, before.0, after.0)?;
            self.costs.check(slot, entry, content.commands(), content.authors(), before, after)?;
        }
        Ok(())
    }

    /// Checks the size of a node's directory at the end of a run. With two snapshots, the bound is:
    /// * four times the larger snapshot,
    /// * six times the log growth between two snapshots,
    /// * three times what a large disk adds to that growth, which is then a whole snapshot instead of a quarter,
    /// * twice the log growth while a slot above the older snapshot waited to be applied (`log_growth`): a record that
    ///   does not fit leaves the rest of its segment unused.
    ///
    /// With fewer snapshots, the bound is twice the written log, the same again for a snapshot, and the preallocated
    /// segments. A snapshot may come from a peer instead, so it is added, with a spare file of its size.
    ///
    /// # Errors
    /// The directory is larger.
    pub(crate) fn check_directory(&self, node: &SimNode) -> CheckResult {
        // Files that were set aside stay until an operator removes them.
        let sized = |name: String| node.disk.contents(&name).map(|bytes| (name, bytes.len() as u64));
        let names = node.disk.list().unwrap_or_default().into_iter();
        let files: Vec<_> = names.filter_map(sized).collect();
        let aside = files.iter().filter(|(name, _)| name.ends_with(DAMAGED_SUFFIX));
        let bytes = node.disk.used_bytes() - aside.map(|(_, bytes)| bytes).sum::<u64>();

        let kept = node.process.as_ref().map(|process| process.turn.storage_status().snapshots.kept);
        let kept = kept.unwrap_or_default();
        let most = self.directory_bytes_max(node.id, &kept, node.segment_bytes.into(), node.snapshot_bytes);

        if bytes <= most + spare_excess(&files, &kept) {
            return Ok(());
        }

        let text = format!(
            "the directory of {} takes {bytes} B, at most {most} B should do for its snapshots {kept:?}: {files:?}",
            node.id
        );
        fail("directory-is-bounded", text)
    }

    /// The bound of [`Checks::check_directory`] in bytes, for a node with these snapshots. The tuple holds the segment
    /// size and the log growth between snapshots.
    pub(super) fn directory_bytes_max(
        &self,
        node: NodeId,
        kept: &[SnapshotInfo],
        segment_bytes: u64,
        snapshot_bytes: u64,
    ) -> u64 {
        let disk = &self.disks[usize::from(node.0) - 1];
        let between = snapshot_bytes.max(4 * segment_bytes);
        match kept {
            [newest, .., older] => {
                let largest = newest.bytes.max(older.bytes);
                let lengthening = largest.saturating_sub(snapshot_bytes.max(largest / 4));
                4 * largest
                    + 6 * between
                    + 3 * lengthening
                    + 2 * disk.log_growth.longest_above(older.slot, disk.written)
            }
            _ => 4 * disk.written + 4 * segment_bytes + 2 * kept.first().map_or(0, |only| only.bytes),
        }
    }
}

/// Compares the indexes of a state with its tables, after the node has applied the slots above `before`. That reads the
/// whole state, so a larger one is checked less often, but always after a start.
fn check_indexes(node: NodeId, state: &State, before: Slot) -> CheckResult {
    let every = 1 + (state.keys() + state.leases() + state.clients().len()) as u64 / INDEXED_PER_SLOT;
    let applied = state.applied();
    if (before == Slot(0) || before.0 / every != applied.0 / every)
        && let Some(index) = wrong_index(state)
    {
        return fail("totals-match-contents", format!("{node} has a wrong index of {index} after slot {applied}"));
    }
    Ok(())
}

fn total_bytes(log_bytes: &[(Slot, usize)]) -> usize {
    log_bytes.last().map_or(0, |(_, bytes)| *bytes)
}

/// By how many bytes the spare snapshot file exceeds the larger of the two kept snapshots. The spare file is the
/// snapshot before them, so it is larger if the data has shrunk since.
fn spare_excess(files: &[(String, u64)], kept: &[SnapshotInfo]) -> u64 {
    let [newest, .., older] = kept else { return 0 };
    let is_retired = |name: &String| name.ends_with(".snap.tmp") && *name < temporary_name(older.slot);
    let spare = files.iter().filter(|(name, _)| is_retired(name)).map(|(_, bytes)| *bytes).max();
    spare.unwrap_or(0).saturating_sub(newest.bytes.max(older.bytes))
}
