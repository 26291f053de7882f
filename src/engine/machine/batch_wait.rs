//! Whether a leader's next batch waits to grow: first for the votes on the last one and then, on a slow disk, for the
//! clients that it answered.
//!
//! A disk syncs one unit at a time, so a write that just misses a batch waits for two syncs. If each batch left at once,
//! clients that wait for their replies would form two groups, and each would miss the other's sync every time. Waiting
//! joins them into one.
//!
//! Both waits are short, and each is skipped if it would have timed out last time. So with distant peers many batches are
//! under way, and clients that send at their own pace are not waited for. The clients must have been in time twice in a
//! row, or a client that alternates between one write and two, as a worker with receipts does, would stall every other batch.
//!
//! A write that arrives just after a batch has left also waits for the sync of that batch. If the leader then waits for
//! the next batch to grow, the delay can reach the time of three and a half syncs.
//!
//! Not here: the limit of open slots, and the writes themselves (`clients`).

use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// On a fast disk, nothing waits for a batch of fewer writes: a few clients gain more from two batches at once.
pub(super) const WRITES_MIN: usize = 8;
/// Time for messages and turns that votes may take beside the syncs.
const VOTES_SLACK: Duration = Duration::from_micros(400);

/// The last batch of a leader, and whether the last waits would have ended in time.
#[derive(Debug, Default)]
pub(super) struct BatchWait {
    votes: Option<Votes>,
    clients: Option<Clients>,
    were_votes_in_time: bool,
    /// For how many batches in a row the clients were in time.
    clients_in_time: u8,
    /// The writes that were proposed so far.
    proposed: u64,
}

/// The leader's disk when it proposes a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub(super) sync_median: Duration,
    pub(super) is_fast: bool,
    /// Earlier records are not synced yet.
    pub(super) is_syncing: bool,
}

/// The last batch is not chosen.
#[derive(Clone, Copy, Debug)]
struct Votes {
    slot: Slot,
    writes: u64,
    proposed_at: Time,
    until: Time,
    is_disk_fast: bool,
}

/// A batch was chosen, and not all of its clients have written again.
#[derive(Clone, Copy, Debug)]
struct Clients {
    /// They have when this many writes were proposed or are queued.
    writes: u64,
    until: Time,
}

impl BatchWait {
    /// Notes that a batch of `writes` was proposed, and sets how long the next batch may wait for the votes on it.
    pub(super) fn on_proposed(&mut self, now: Time, slot: Slot, writes: usize, disk: Disk) {
        self.proposed += writes as u64;

        // The last votes came too late, so batches do not wait now, and each is proposed before the previous one is
        // chosen. Keep timing the earlier batch, or this leader would never learn whether votes are in time again.
        if self.votes.is_some() && !self.were_votes_in_time {
            return;
        }

        // The votes may take the time of two syncs. If a sync is running already, this batch has missed it, and needs
        // one more.
        let syncs = 2 + u32::from(disk.is_syncing);
        self.votes = (writes >= WRITES_MIN || !disk.is_fast).then_some(Votes {
            slot,
            writes: writes as u64,
            proposed_at: now,
            until: now + syncs * disk.sync_median + VOTES_SLACK,
            is_disk_fast: disk.is_fast,
        });
    }

    /// Ends the waits that are over. `queued`: the writes that wait for the next batch.
    pub(super) fn update(&mut self, now: Time, chosen_upto: Slot, queued: usize) {
        let arrived = self.proposed + queued as u64;
        if let Some(clients) = self.clients.take_if(|clients| arrived >= clients.writes || now >= clients.until) {
            self.clients_in_time = if arrived >= clients.writes {
                self.clients_in_time.saturating_add(1)
            } else {
                0
            };
        }

        if let Some(votes) = self.votes.take_if(|votes| votes.slot <= chosen_upto || now >= votes.until) {
            self.were_votes_in_time = now < votes.until;
            // Clients that send at their own pace would need the whole latency to fill a batch of this size again.
            self.clients = (self.were_votes_in_time && !votes.is_disk_fast)
                .then(|| Clients { writes: arrived + votes.writes, until: now + now.since(votes.proposed_at) * 3 / 4 });
        }
    }

    /// Until when the next batch waits; `None`: it does not.
    pub(super) fn until(&self) -> Option<Time> {
        if self.were_votes_in_time
            && let Some(votes) = self.votes
        {
            return Some(votes.until);
        }
        if self.clients_in_time >= 2
            && let Some(clients) = self.clients
        {
            return Some(clients.until);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(10);

    /// The sizes of the batches of a leader on a disk of [`SYNC`], during 100 ms. Writes arrive at these times, in tenths of
    /// a millisecond. `think`: each answered client writes again after so many of those.
    fn batches(mut arrivals: Vec<u64>, think: Option<u64>) -> Vec<usize> {
        let mut wait = BatchWait::default();
        let mut sizes = Vec::new();
        let mut queued = 0;
        let mut chosen = 0;
        let mut syncing_since = 0;
        for tick in 0..1_000 {
            let now = Time(tick * 100_000);
            if chosen < sizes.len() && tick == syncing_since + 100 {
                let again = think.map(|think| (1..=sizes[chosen] as u64).map(move |client| tick + client * think));
                arrivals.extend(again.into_iter().flatten());
                chosen += 1;
                syncing_since = tick;
            }
            queued += arrivals.iter().filter(|at| **at == tick).count();
            wait.update(now, Slot(chosen as u64), queued);
            if queued > 0 && wait.until().is_none() {
                let disk = Disk { sync_median: SYNC, is_fast: false, is_syncing: chosen < sizes.len() };
                syncing_since = if disk.is_syncing { syncing_since } else { tick };
                sizes.push(queued);
                wait.on_proposed(now, Slot(sizes.len() as u64), std::mem::take(&mut queued), disk);
            }
        }
        sizes
    }

    #[test]
    fn writers_that_wait_for_their_replies_end_up_in_one_batch() {
        for arrivals in [[0, 110, 111, 150], [0, 1, 2, 3], [0, 0, 50, 50]] {
            let sizes = batches(arrivals.to_vec(), Some(1));
            assert_eq!(sizes[sizes.len() - 2..], [4; 2], "{arrivals:?}: {sizes:?}");
        }
    }

    #[test]
    fn client_that_alternates_between_one_write_and_two_is_not_awaited() {
        let mut wait = BatchWait::default();
        let disk = Disk { sync_median: SYNC, is_fast: false, is_syncing: false };
        for batch in 1..20 {
            let now = Time::from_millis(batch * 11);
            let writes = 1 + batch as usize % 2;
            wait.update(now, Slot(batch - 1), 0);
            wait.update(now, Slot(batch - 1), writes);
            assert_eq!(wait.until(), None, "before batch {batch}");
            wait.on_proposed(now, Slot(batch), writes, disk);
        }
    }

    #[test]
    fn writes_that_arrive_at_their_own_pace_are_awaited_once() {
        // One wait for clients times out. From then on, each sync takes what arrived during the last.
        let arrivals = [0, 150].into_iter().chain((300..1_000).step_by(10)).collect();
        assert_eq!(batches(arrivals, None), [1, 1, 1, 11, 17, 10, 10, 10, 10]);
    }
}
