//! Ordinary clients: each lane runs one operation after another. After the faults, every new operation must be done.

use super::large_strings::use_large_string;
use super::leases;
use super::library::{Library, Program, submit_later};
use super::loads;
use crate::administrator;
use crate::cache;
use crate::cluster::Cluster;
use crate::faults::FaultSet;
use crate::network::Host;
use crate::report::Violation;
use crate::report::narrate;
use std::time::Duration;
use synod_client::{Cause, End, Input};
use synod_paxos::time::Time;
use synod_proto::kv::Op;
use synod_proto::wire::Code;

/// Longest time of a request after faults have ended, and a third of the time until all nodes have applied the same
/// log.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
/// Fewest requests of each lane after the faults.
const LAST_REQUESTS: u32 = 2;
/// Fewest requests of a whole run. If faults prevented most requests, more follow after the faults.
const REQUESTS: u64 = 220;
/// In a run without faults, every operation must end with an answer. So no deadline passes while the cluster is founded.
const FOUNDING: Duration = Duration::from_secs(1);

/// What the lanes of all ordinary clients owe after the faults.
#[derive(Debug, Default)]
pub(crate) struct Lanes {
    /// Number of requests that each lane must have done.
    requests: u32,
    /// Lanes whose present request must be done.
    asked: Vec<(usize, usize)>,
}

impl Program for Lanes {
    fn on_due(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        lane: usize,
    ) -> Result<(), Violation> {
        let patience = cluster.liveness_phase.as_ref().map(|_| PATIENCE);
        if patience.is_some() {
            if cluster.clients[client].last_done[lane] >= self.requests {
                return Ok(());
            }
            if administrator::is_settled(cluster) {
                self.asked.push((client, lane));
            }
        }

        let id = cluster.clients[client].next_id(lane);
        if patience.is_none() && !cluster.options.keeps_op(id) {
            cluster.clients[client].leave_out(lane);
            submit_later(cluster, client, lane);
            return Ok(());
        }

        cluster.shared.transcript.operation_begun(id);
        if cluster.clients[client].is_brief {
            library.replace_client(cluster, client)?;
        }

        let has_leases = cluster.options.has_leases();
        let (op, mut input) =
            cluster.clients[client].next(lane, cluster.now, patience, has_leases, &mut library.unknown_writes);
        if let (Input::Submit { deadline, .. }, FaultSet::NONE) = (&mut input, cluster.options.faults) {
            *deadline = (*deadline).max(Time::ZERO + FOUNDING);
        }
        library.record_begin(cluster, client, lane, &op)?;
        cluster.log_at(Host::Client(client), || format!("begins operation {id}: {}", narrate::operation(&op)));

        let mut rng = cluster.clients[client].stream(id);
        let sends_redis_commands = has_leases && patience.is_none();
        if sends_redis_commands && leases::is_drawn(&op) && rng.bool() {
            let node = rng.usize(..) % cluster.nodes.len();
            let commands = match op.write() {
                Some(Op::Load(load)) => loads::redis_commands(load, &mut rng),
                _ => leases::redis_command(&mut rng),
            };
            cluster.send_redis_command(node, commands)?;
        }
        if sends_redis_commands {
            cache::use_cache(cluster, id)?;
        }
        if patience.is_none() {
            use_large_string(cluster, id)?;
        }

        library.input(cluster, client, input, self)
    }

    fn on_finished(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        token: u64,
        end: &End,
    ) -> Result<(), Violation> {
        let lane = library.finish(cluster, client, token, end)?;
        self.check_last_operation(cluster, client, lane, end)?;
        submit_later(cluster, client, lane);
        Ok(())
    }
}

impl Lanes {
    /// The faults have ended.
    pub(crate) fn begin_last_requests(&mut self, cluster: &Cluster) {
        self.requests = last_requests(cluster);
    }

    /// Whether every lane has done its last requests.
    pub(crate) fn are_served(&self, cluster: &Cluster) -> bool {
        cluster.clients.iter().flat_map(|client| &client.last_done).all(|done| *done >= self.requests)
    }

    /// An operation that began after the faults must be done.
    fn check_last_operation(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        lane: usize,
        end: &End,
    ) -> Result<(), Violation> {
        let Some(phase) = &cluster.liveness_phase else {
            return Ok(());
        };
        let Some(place) = self.asked.iter().position(|asked| *asked == (client, lane)) else {
            return Ok(()); // begun before
        };
        self.asked.swap_remove(place);

        // `WrongType` counts as served, because a key may hold a list. After a lost attempt, that refusal even leaves a
        // write unknown: the list may be gone when the lost attempt arrives.
        let has_met_list = matches!(
            end,
            End::NotDone(failure) | End::Unknown(failure) if failure.cause == Cause::Code(Code::WrongType)
        );
        if matches!(end, End::Done(_)) || has_met_list {
            cluster.clients[client].last_done[lane] += 1;
            return Ok(());
        }

        Err(Violation {
            rule: "liveness",
            text: format!(
                "client {client}.{lane} is told \"{end}\", {:.1?} after faults stopped",
                cluster.now.since(phase.begun)
            ),
        })
    }
}

fn last_requests(cluster: &Cluster) -> u32 {
    if cluster.options.keep_ops.is_some() {
        return 1; // as few as can be
    }
    let lanes: usize = cluster.clients.iter().map(|client| client.lanes.len()).sum();
    let missing = REQUESTS.saturating_sub(cluster.shared.counts.borrow().operations());
    // The pauses were drawn for all lanes of the seed, and the options may have left only a few.
    let possible = cluster.clients[0].operations_within(PATIENCE);
    if missing.div_ceil(lanes as u64) > possible {
        cluster.shared.counts.borrow_mut().mark("asks less of few lanes");
    }
    LAST_REQUESTS.max(missing.div_ceil(lanes as u64).min(possible) as u32)
}
