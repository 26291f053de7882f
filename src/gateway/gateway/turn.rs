//! What the gateway does once in each turn of the event loop.

use super::Gateway;
use crate::buffers::Buffers;
use crate::client::Client;
use crate::front::{Event, OWN_SESSION};
use crate::host::{Action, Node};
use crate::limits::{READING_GAP_MAX, SLOW_READER_TIMEOUT};
use crate::monitor::drops::DropReason;
use crate::monitor::quota_log::{self};
use crate::port::Port;
use crate::shared::Shared;
use crate::table::SlowSubscriber;
use std::time::Duration;
use synod_engine::input::TurnInput;
use synod_engine::machine::Machine;
use synod_paxos::time::{Time, earliest};

impl Gateway {
    /// Called after each poll, before connections are read. `unix_us` is the Unix time of `now`.
    pub fn after_poll(&mut self, now: Time, unix_us: u64) {
        self.shared.clock = (now, unix_us);

        while self.shared.traffic.is_period_over(now) {
            self.shared.traffic.next_period(self.table.clients_mut(), now);
        }
        self.front.on_event(Event::Polled);

        if self.shared.budget.can_resume() {
            for id in self.shared.budget.resume() {
                self.shared.actions.push(Action::Read(id));
                if let Some(buffers) = self.buffers(id) {
                    buffers.resume(now);
                }
            }
        }
    }

    /// Reports that a poll is complete: [`Gateway::on_readable`] has been called for all input that arrived before
    /// `began`, and all connections from before then have been accepted, except at the ports that have a backlog.
    pub fn on_polled(&mut self, began: Time, now: Time, has_backlog: impl Fn(Port) -> bool) {
        let Shared { stalls, service_clock, .. } = &mut self.shared;
        let stall = stalls.of_input(service_clock.read(now));
        if !stall.is_zero() {
            self.table.on_stall(stall, service_clock.read(now));
        }
        stalls.on_polled(began, service_clock, has_backlog);
    }

    /// Does what is due, once in each turn, after connections were read.
    pub fn on_turn(&mut self, node: &Node<'_>, now: Time) {
        self.watch_waits_at = None;
        self.shared.service_clock = node.machine.clients().service_clock();
        self.shared.queries.commands_in_turn = 0;
        self.check_age(node.machine, now);

        self.shared.monitor.metrics.elections.on_turn(node.machine.replica().promised(), now);
        self.quota_log.on_turn(node.machine, now);
        quota_log::count_evictions(node.machine, &mut self.shared.monitor.metrics.evicted_keys);

        for (port, is_open) in self.front.open_ports(&self.shared, node.machine, now) {
            self.keep_port(port, is_open, now);
        }

        let mut slow = None;
        for id in self.front.on_turn(&mut self.shared, node, now) {
            // At the limit, a message would end the connection that gets it, however well that one reads. So free the
            // memory of slow subscribers first.
            if self.shared.budget.is_full() && self.table.get_mut(id).is_some_and(|open| open.session.gets_pushes()) {
                self.drop_subscribers(&mut slow, Duration::ZERO, now);
            }

            // The front's own session has no socket, and is opened when it is first needed.
            if id == OWN_SESSION
                && self.table.client(id).is_none()
                && let Some(session) = self.front.own_session()
            {
                self.add(Client::new(id, None, Buffers::default()), None, session, now);
            }

            self.step(id, now, |driver| {
                driver.session.on_notice(&mut driver.context);
                driver.resume();
            });
            self.front.on_event(Event::Noticed(id));
        }

        // Drop subscribers that have stopped reading, and tell the budget how much output the remaining slow ones hold.
        self.drop_subscribers(&mut slow, READING_GAP_MAX, now);
        let backlog_bytes = |age| slow.iter().flatten().filter(|slow| slow.stuck >= age).map(|slow| slow.bytes).sum();
        self.shared.budget.backlog_bytes = backlog_bytes(Duration::ZERO);
        self.shared.budget.stale_backlog_bytes = backlog_bytes(SLOW_READER_TIMEOUT / 2);

        for id in self.shared.timers.due(now) {
            self.step(id, now, |driver| driver.on_timer(node));
        }

        if let Some((id, trace)) = self.shared.queries.joiner.step(self.shared.config.node) {
            self.step(id, now, |driver| {
                driver.session.on_trace(&mut driver.context, trace);
                driver.resume();
            });
        }
        while let Some(answered) = self.shared.queries.collector.take(now) {
            self.step(answered.connection, now, |driver| {
                driver.session.on_answers(&mut driver.context, node, answered.answers);
                driver.resume();
            });
        }

        self.close_killed(now);
        let mut faults = Vec::new();
        self.shared.faults.end_due(now, &mut faults);
        self.shared.inputs.extend(faults.into_iter().map(TurnInput::from));
    }

    /// Drops slow subscribers while others need their memory: at the limit, which stops all reading, if they have been stuck
    /// for `patience`; and near the limit, which slows it, after [`SLOW_READER_TIMEOUT`]. `slow` is listed once in a turn.
    fn drop_subscribers(&mut self, slow: &mut Option<Vec<SlowSubscriber>>, patience: Duration, now: Time) {
        while let budget = &self.shared.budget
            && budget.is_half_full()
            && let Some(worst) = slow.get_or_insert_with(|| self.table.slow_subscribers(now)).pop_if(|worst| {
                budget.is_nearly_full() && worst.stuck >= if budget.is_full() { patience } else { SLOW_READER_TIMEOUT }
            })
        {
            let detail = "its messages do not fit into --buffer-bytes, and are lost";
            self.drop_client(worst.id, DropReason::SlowReader, detail, now);
        }
    }

    /// Opens or closes a port. Closing it also closes its connections, each after the replies that are under way.
    fn keep_port(&mut self, port: Port, is_open: bool, now: Time) {
        self.shared.actions.push(Action::Listen(port, is_open));
        if is_open {
            return;
        }
        for id in self.shared.connections(port).clone() {
            self.step(id, now, |driver| driver.session.dismiss());
        }
    }

    /// Called before output is written: sessions that follow the event log get its new events.
    pub fn before_flush(&mut self, now: Time) {
        if !self.shared.followers.is_empty() {
            for id in self.shared.followers.clone() {
                self.step(id, now, |driver| driver.session.on_notice(&mut driver.context));
            }
            self.shared.feeds.clear();
        }
    }

    /// The inputs for the machine. The caller takes them out.
    #[inline]
    pub fn inputs(&mut self) -> &mut Vec<TurnInput> {
        &mut self.shared.inputs
    }

    /// What the owner of the sockets must do, in order. The caller takes them out.
    #[inline]
    pub fn actions(&mut self) -> &mut Vec<Action> {
        &mut self.shared.actions
    }

    /// Whether there is work, so that the next turn must not wait.
    pub fn is_busy(&self) -> bool {
        let Shared { budget, queries, .. } = &self.shared;
        !self.shared.inputs.is_empty()
            || !self.shared.actions.is_empty()
            || budget.can_resume()
            || queries.collector.is_ready()
            || queries.joiner.is_busy()
            // A watch is waiting for space, and output has been written since. That may have freed the space, and no
            // event would report it.
            || self.watch_waits_at.is_some_and(|unsent| budget.outgoing() < unsent)
    }

    /// Whether what the machine has applied concerns subscribers or blocked clients, so that the next turn must not wait.
    pub fn has_news(&self, machine: &Machine) -> bool {
        self.front.has_news(machine)
    }

    /// When [`Gateway::on_turn`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let Shared { timers, faults, queries, stalls, .. } = &self.shared;
        let questions = queries.collector.deadline();
        earliest([timers.next(), faults.deadline(), questions, self.front.deadline(), stalls.deadline()])
    }
}
