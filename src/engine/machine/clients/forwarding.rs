//! Requests between nodes: a follower forwards them or asks for a read index, and the leader joins and splits long ones.
//!
//! Not here: the tables of what is under way (`relays`, `uploads`, `large_replies`).

use super::read_queue::Read;
use super::reply::{Caller, Requester, reply};
use super::write_queue::request_bytes;
use super::{Clients, PART_TIME};
use crate::kv::{Author, Moment, Query, State};
use crate::machine::admission::queues::check_forwarded_read;
use crate::machine::admission::{check, memory};
use crate::machine::agreement::Agreement;
use crate::machine::io::Directive;
use crate::machine::refusals::{not_done, refuse_for};
use synod_paxos::message::{Confirmation, HeartbeatId};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Outbox, Slot};
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::{Code, Outcome, RefusalCause, Reply, Request, RequestOp, Served};

impl Clients {
    /// Handles a request at a node that does not lead. A read waits for a read index, unless this node is backlogged: it
    /// takes no entries then, and would never reach the index. Every other request is forwarded to the leader, with the
    /// client's own id and number.
    pub(super) fn forward(
        &mut self,
        now: Time,
        caller: Caller,
        mut request: Request,
        deadline: Time,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) -> Result<(), Outcome> {
        let Caller { requester, author } = caller;
        let bytes = request_bytes(&request);
        self.check_queues(bytes)?;

        let Requester::Client(id) = requester else {
            return Err(not_done(Code::NotLeader)); // forwarded once already: its client is sent to the leader instead
        };
        let Some(to) = agreement.reachable_leader() else {
            return Err(not_done(agreement.why_no_leader()));
        };

        // The sender of an empty program reads this node's state afterwards, so the program should not be forwarded.
        // A read at a relative time must be, because only the leader can turn that time into a date.
        let is_local = matches!(&request.op, RequestOp::ReadProgram(program) if program.is_empty());
        let needs_date = matches!(request.op, RequestOp::Query(Query::RevisionAt(Moment::Ago(_))));
        if is_local || !(agreement.is_backlogged || needs_date) {
            match self.push_read(requester, request, deadline) {
                // The request was a read, and is queued here. Any other request is handed back, and is forwarded below.
                None => return Ok(()),
                Some(other) => request = other,
            }
        }

        // A leader closes the connection on a request that its build does not know. That would lose all other requests
        // on the connection, so refuse this one here.
        let version = agreement.identity.links.version_of(to).unwrap_or(PROTOCOL_VERSION_MIN);
        if !request.needs().is_in(version) {
            let words = format!(
                "the leader, {to}, runs an older build, which does not know this request: upgrade all nodes, and run \
                 `synod finish-upgrade`"
            );
            return Err(refuse_for(RefusalCause::UpgradeUnfinished, words));
        }
        check_forwarded_read(&request.op)?;

        let service_now = self.runner.service_time(now);
        self.forward_window.check(service_now, bytes, &self.relays)?;
        let (relay, request) = self.relays.add(id, to, service_now, deadline, request, &author);
        let heartbeat = Some(agreement.heartbeat);
        let users_slot = self.relays.users_slot;
        directives.push(Directive::Forward { id, to, relay, request, heartbeat, author, users_slot });
        Ok(())
    }

    /// Handles the leader's reply to a forwarded request. The leader asks for the next part of a long request, sends a
    /// part of a long reply, or ends the request. `heartbeat` is the last one that this node has received.
    pub(in crate::machine) fn on_forward_reply(
        &mut self,
        now: Time,
        heartbeat: HeartbeatId,
        from: NodeId,
        relay: u64,
        reply: Reply,
        directives: &mut Vec<Directive>,
    ) {
        if let Outcome::Done(Served::NextPart { offset }) = reply.outcome {
            // If the leader asks for an earlier part than before, it has dropped what it had received. Going back could
            // send the last part twice, so the client must repeat the write.
            if let Some(relay) = self.relays.take_dropped(from, relay, offset) {
                let reply = Reply { outcome: relay.lost(Code::LeaderLost), leader: reply.leader };
                return directives.push(Directive::Reply { id: relay.id, reply });
            }

            let next = self.relays.next_part(self.runner.service_time(now), from, relay, offset);
            if let Some((id, request, author, users_slot)) = next {
                directives.push(Directive::Forward {
                    id,
                    to: from,
                    relay,
                    request,
                    heartbeat: Some(heartbeat),
                    author,
                    users_slot,
                });
            }
        } else if let Outcome::Done(Served::ReplyPart { offset, part }) = &reply.outcome
            && !part.is_empty()
        {
            let next = self.relays.add_part(from, relay, *offset, part, self.runner.service_time(now) + PART_TIME);
            if let Some((id, offset)) = next {
                let request = Request::without_session(RequestOp::ReplyPart { offset });
                directives.push(Directive::Forward {
                    id,
                    to: from,
                    relay,
                    request,
                    heartbeat: None,
                    author: Author::NOBODY,
                    users_slot: Slot::ZERO,
                });
            }
        } else {
            let answered = self.relays.take(from, relay);
            let service_now = self.runner.service_time(now);
            self.forward_window.on_reply(service_now, &reply.outcome, relay, answered.as_ref(), &self.relays);
            if let Some(relay) = answered {
                directives.push(Directive::Reply { id: relay.id, reply: relay.complete(reply) });
            }
        }
    }

    /// The end of a turn at a node that does not lead: one read index request for all reads that arrived, or that have
    /// waited for too long. Reads are forwarded if this node is backlogged.
    pub(in crate::machine) fn request_read_index(
        &mut self,
        now: Time,
        agreement: &Agreement<'_>,
        confirmation: impl FnOnce() -> Option<Confirmation>,
        out: &mut Outbox,
        directives: &mut Vec<Directive>,
    ) {
        if self.reads.queue().linearizable() == 0 {
            return;
        }

        match agreement.reachable_leader() {
            // Without a leader, waiting reads are refused just as new ones are. Otherwise they would fill the queue of
            // a node that is cut off, and its clients would get `busy` instead of trying another node.
            None => self.reads.refuse_all(agreement.why_no_leader(), agreement, directives),
            Some(_) if !self.reads.need_index(now) => {}
            Some(leader) if !agreement.is_backlogged => {
                self.reads.request_index(now, leader, confirmation(), out);
            }
            Some(_) => self.forward_reads(now, agreement, directives),
        }
    }

    fn forward_reads(&mut self, now: Time, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        for Read { requester, what, deadline } in self.reads.take_without_index() {
            let request = Request::from(what);
            let forwarded = self.forward(now, Caller::anonymous(requester), request, deadline, agreement, directives);
            if let Err(refusal) = forwarded {
                reply(requester, refusal, agreement, directives);
            }
        }
    }

    /// There is a new connection to `peer`: what was sent on the last one may be lost.
    pub(in crate::machine) fn on_link_up(&mut self, now: Time, peer: NodeId, agreement: &Agreement<'_>) {
        if agreement.reachable_leader() == Some(peer) {
            self.reads.resend_now(now);
        }
    }

    /// A connection to or from `peer` is closed: it will not answer what was forwarded to it.
    pub(in crate::machine) fn on_link_down(
        &mut self,
        peer: NodeId,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        self.lose_relays(|relay| relay.to == peer, agreement, directives);
    }

    /// Returns the write that a peer forwards, once all its parts are here.
    ///
    /// # Errors
    /// The answer to a part that does not end its write.
    pub(in crate::machine) fn assemble(
        &mut self,
        now: Time,
        peer: NodeId,
        request: Request,
        state: &State,
    ) -> Result<Request, Outcome> {
        let RequestOp::WritePart(part) = &request.op else { return Ok(request) };
        check(&request)?;
        if !self.role.keeps_clients() {
            return Err(not_done(Code::NotLeader));
        }

        // Each attempt begins with an empty part, so this is the moment to check that the whole write fits into memory.
        if part.bytes.is_empty() {
            let is_keyed_repeat = request.is_keyed() && state.clients().keeps(request.writer.id(), request.number);
            memory::check_write(self.spare_memory, part.body.length.into(), 0)
                .map_err(|refusal| memory::refusal_unless(is_keyed_repeat, refusal))?;
        }

        self.sweep_soon(now);
        let service_now = self.runner.service_time(now);
        let deadline = self.deadline_of(now, &request);
        let op = self.uploads.add(service_now, deadline, peer, &request, part)?;
        Ok(Request { op, ..request })
    }

    /// The next part of a large reply that a peer fetches.
    pub(in crate::machine) fn reply_part(&mut self, now: Time, requester: Requester, offset: u32) -> Outcome {
        self.writes.large_replies.extend(requester, self.runner.service_time(now) + PART_TIME);
        self.writes.large_replies.part(requester, offset)
    }

    /// Replaces each reply to a peer that is too long for a frame by its first part.
    pub(in crate::machine) fn split_long_replies(&mut self, now: Time, directives: &mut [Directive]) {
        for directive in directives {
            if let Directive::ForwardReply { to, relay, reply } = directive
                && let Some(encoded) = reply.encode_if_long()
            {
                reply.outcome =
                    self.writes.large_replies.begin_encoded(self.runner.service_time(now), *to, *relay, encoded);
                self.sweep_soon(now);
            }
        }
    }
}
