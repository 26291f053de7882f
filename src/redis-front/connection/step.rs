//! One step of the Redis protocol on a connection's buffers, for the Redis and the Sentinel port alike.

use super::node_view::NodeView;
use crate::port::RedisFront;
use crate::sentinel::View;
use crate::session::{CommandProcessor, ProcessorContext};
use bytes::{Bytes, BytesMut};
use synod_gateway::Node;
use synod_gateway::front::{Client, Context, DropReason, Pressure, Step};
use synod_gateway::limits::TYPED_BYTES_MAX;

/// Redis clients write a whole pipeline before they read a reply, so unsent output pauses them only at the memory limit.
pub(super) fn is_hoarding(client: &Client, pressure: Pressure) -> bool {
    pressure == Pressure::Full && client.unsent_bytes() > 0
}

pub(super) fn refusal(detail: &str) -> Bytes {
    format!("-ERR {detail}\r\n").into()
}

/// Returns whether there are commands to run, and the client may run any.
pub(super) fn prepare(commands: &CommandProcessor, context: &mut Context<'_>, node: &Node<'_>) -> bool {
    // The channel is checked only with the first input, because a health check connects and closes without any.
    let has_commands = !commands.needs_input() || !context.client.buffers.input.is_empty();
    if has_commands && let Err(why) = context.check_redis_channel() {
        context.note_drop(DropReason::Forbidden, "its connection lacks TLS or a certificate");
        context.finish(format!("-NOAUTH {why}; for redis-cli: --tls, --cacert, --cert and --key\r\n"));
        return false;
    }

    let front: &mut RedisFront = context.front.downcast();
    // One look at the machine per poll is enough, because it takes no step while the connections of that poll are read.
    if has_commands && front.observed_at.replace(context.now) != Some(context.now) {
        front.observe(context.shared, node.machine, context.now);
        if front.shared.deliveries.has_seen_jobs() {
            front.shared.deliveries.find_hashes(node.machine.state());
        }
    }

    front.facts.clients.0 = context.shared.redis_connections();
    has_commands
}

#[inline]
pub(super) fn front<'a>(context: &'a mut Context<'_>) -> &'a mut RedisFront {
    context.front.downcast()
}

pub(super) fn await_input(commands: &CommandProcessor, context: &mut Context<'_>) -> Step {
    let buffers = &mut context.client.buffers;
    // A client with less input is read even near the memory limit, so it must not get the memory for all of its word yet.
    let missing = if buffers.held_bytes() > TYPED_BYTES_MAX {
        commands.missing(buffers.input.len())
    } else {
        0
    };
    buffers.end_read(context.now, missing);
    Step::NeedsInput
}

/// Runs one step of the Redis protocol, and passes on its replies and denials.
pub(super) fn run<T>(
    context: &mut Context<'_>,
    step: impl FnOnce(&mut BytesMut, &View, &mut ProcessorContext<'_>) -> T,
) -> T {
    let unix_us = context.unix_us();
    let Context { now, client, shared, front: port, others, .. } = context;
    let port: &mut RedisFront = port.downcast();

    // The front lends its buffer for the step, so that encoding the replies needs no allocation.
    let mut out = std::mem::take(&mut port.out);
    let commands_before = port.shared.counts.commands;
    let mut inner = ProcessorContext {
        now: *now,
        node: &NodeView {
            now: *now,
            unix_us,
            gateway: shared,
            facts: &port.facts,
            position: port.position,
            version: port.version,
            own_answer_bytes: client.counted.answers,
            others,
        },
        identity: &mut client.identity,
        shared: &mut port.shared,
        unsent_bytes: client.buffers.output.len(),
        out: &mut out,
        is_memory_full: shared.budget.is_full(),
    };
    let result = step(&mut client.buffers.input, &port.view, &mut inner);

    client.requests += port.shared.counts.commands - commands_before;
    client.identify_by_certificate(); // after RESET

    let denial = port.shared.denial.take();
    let refusals = std::mem::take(&mut port.shared.refusals);
    if let Some(denial) = denial {
        let had_user = port.shared.denied_a_user;
        context.log_past_denial(&denial, had_user);
    }
    for refusal in refusals.into_iter().rev() {
        context.log_refusal(refusal);
    }

    if !out.is_empty() {
        context.write(&mut out);
    }
    front(context).out = out;
    result
}
