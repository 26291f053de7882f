//! Injected faults: the event loop consults them wherever a fault can take effect.
//!
//! Faults are injected manually (the debug port's `fault …`) or randomly (`--acceptor-failures`). Each manual fault has
//! its own end, so ending one does not end another. The acceptor is down as long as any manual or random fault requires
//! it. Invariants:
//! * Every fault has an end, and [`Faults::deadline`] wakes the event loop for it.
//! * The machine is told once of each failure and restart of its acceptor and of each duel, and not at all if both ends
//!   fall between two turns.
//!
//! Faults of a link affect only agreement: Paxos messages, rosters and forwarded requests. HELLO, PING and PONG pass,
//! so the connection stays open but loses messages, as on a lossy network. When the fault ends, no new connection is
//! needed. A delay does apply to the PINGs with which voters measure each other.
//!
//! Not here: parsing of the commands (`command::fault`), and the effects of a failed acceptor (`paxos::replica`).

use std::time::Duration;
use synod_command::fault::Direction;
use synod_command::{AcceptorFailures, FaultCommand};
use synod_engine::machine::Input;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::units::{format_duration, format_time_left};

/// Most manual faults at the same time.
pub(crate) const FAULTS_MAX: usize = 64;
/// How long `fault lose-votes` waits for a write.
const WRITE_WAIT: Duration = Duration::from_secs(60);
/// Shortest time between two random failures or restarts, so that they do not occupy the event loop.
const CHANGE_MIN: Duration = Duration::from_millis(5);
/// Gives nodes with the same seed different random sequences, so that their acceptors do not fail together.
const SEED_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The effect of faults on one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The frame is delivered.
    Pass,
    /// The frame is lost.
    Drop,
    /// The frame is delivered after this time. Frames of a link with equal delays stay in order.
    Delay(Duration),
}

/// All active faults.
#[derive(Debug)]
pub struct Faults {
    active: Vec<ActiveFault>,
    /// A pause that begins with the next turn.
    pause: Option<Duration>,
    /// Whether the machine must be told to alter its state.
    corrupt_state: bool,
    failures: Option<Failures>,
    /// Whether the machine was last told that its acceptor is down.
    reported_down: bool,
    /// Whether it was last told to duel.
    reported_duel: bool,
    rng: fastrand::Rng,
}

/// A manual fault.
#[derive(Debug)]
struct ActiveFault {
    command: FaultCommand,
    until: Time,
    /// Whether the fault has no effect until this node proposes a write.
    awaits_write: bool,
}

/// The random failures of the acceptor.
#[derive(Debug)]
struct Failures {
    spec: AcceptorFailures,
    rng: fastrand::Rng,
    is_down: bool,
    /// Time of the next failure or restart.
    next: Time,
}

/// There are already `FAULTS_MAX` faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there are already {FAULTS_MAX} faults; wait for one to end, or clear them")]
pub struct TooManyFaults;

impl Faults {
    /// `failures`: the distribution of random failures, if any.
    pub fn new(node: NodeId, failures: Option<AcceptorFailures>) -> Faults {
        Faults {
            active: Vec::new(),
            pause: None,
            corrupt_state: false,
            failures: failures.map(|spec| Failures::new(node, spec)),
            reported_down: false,
            reported_duel: false,
            rng: fastrand::Rng::with_seed(SEED_STEP.wrapping_mul(u64::from(node.0))),
        }
    }

    /// Begins a fault, or ends some: `acceptor up` ends those of the acceptor, and `clear` all manual ones.
    ///
    /// # Errors
    /// [`TooManyFaults`], without any change.
    pub fn inject(&mut self, now: Time, fault: FaultCommand) -> Result<(), TooManyFaults> {
        match &fault {
            FaultCommand::Crash => crash(),
            FaultCommand::Corrupt => self.corrupt_state = true,
            FaultCommand::Clear => {
                self.active.clear();
                self.pause = None;
            }
            FaultCommand::AcceptorUp => {
                self.active.retain(|fault| !matches!(fault.command, FaultCommand::AcceptorDown { .. }));
            }
            FaultCommand::Pause { duration } => self.pause = self.pause.max(Some(*duration)),
            FaultCommand::AcceptorDown { duration }
            | FaultCommand::Drop { duration, .. }
            | FaultCommand::Delay { duration, .. }
            | FaultCommand::Isolate { duration }
            | FaultCommand::LoseVotes { duration }
            | FaultCommand::Duel { duration }
            | FaultCommand::SlowSync { duration, .. } => {
                // "lose-votes" has no effect until this node proposes a write, so its own duration does not begin yet.
                let awaits_write = matches!(fault, FaultCommand::LoseVotes { .. });
                let until = now + if awaits_write { WRITE_WAIT } else { *duration };

                self.active.retain(|fault| fault.until > now);
                if self.active.len() >= FAULTS_MAX {
                    return Err(TooManyFaults);
                }
                self.active.push(ActiveFault { command: fault.clone(), until, awaits_write });
            }
        }

        log::warn!("injected: {fault}");
        Ok(())
    }

    /// This node sends an ACCEPT with a write, which starts the faults that wait for one.
    pub fn on_write_proposed(&mut self, now: Time) {
        for fault in self.active.iter_mut().filter(|fault| fault.awaits_write && fault.until > now) {
            if let FaultCommand::LoseVotes { duration } = fault.command {
                fault.awaits_write = false;
                fault.until = now + duration;
            }
        }
    }

    /// The effect on a frame that this node sends to `peer`.
    pub fn on_send(&mut self, now: Time, peer: NodeId) -> Delivery {
        self.delivery(now, peer, Direction::Out)
    }

    /// The effect on a frame that this node received from `peer`.
    pub fn on_receive(&mut self, now: Time, peer: NodeId) -> Delivery {
        self.delivery(now, peer, Direction::In)
    }

    /// Decides whether a frame to or from node `with` passes, is dropped or is delayed. Of several delays, the longest
    /// applies.
    fn delivery(&mut self, now: Time, with: NodeId, way: Direction) -> Delivery {
        let mut late = Duration::ZERO;
        for fault in self.active.iter().filter(|fault| fault.until > now) {
            match fault.command {
                FaultCommand::Isolate { .. } => return Delivery::Drop,
                FaultCommand::LoseVotes { .. } if way == Direction::In && !fault.awaits_write => return Delivery::Drop,
                FaultCommand::Drop { peer, direction, percent, .. }
                    if peer == with
                        && (direction == way || direction == Direction::Both)
                        && self.rng.u8(0..100) < percent =>
                {
                    return Delivery::Drop;
                }
                FaultCommand::Delay { peer, by, .. } if peer == with => late = late.max(by),
                _ => {}
            }
        }

        if late.is_zero() { Delivery::Pass } else { Delivery::Delay(late) }
    }

    /// Additional duration of a sync.
    pub fn sync_delay(&self, now: Time) -> Duration {
        let active = self.active.iter().filter(|fault| fault.until > now);
        let delays = active.filter_map(|fault| match fault.command {
            FaultCommand::SlowSync { by, .. } => Some(by),
            _ => None,
        });
        delays.max().unwrap_or(Duration::ZERO)
    }

    /// Returns the pause with which this turn begins, once.
    pub fn take_pause(&mut self) -> Option<Duration> {
        self.pause.take()
    }

    /// The next end of a fault, or the next random failure or restart.
    pub fn deadline(&self) -> Option<Time> {
        let random = self.failures.as_ref().map(|failures| failures.next);
        self.active.iter().map(|fault| fault.until).chain(random).min()
    }

    /// Ends faults that are due, and adds an input if the acceptor fails or restarts, or a duel begins or ends.
    pub(crate) fn end_due(&mut self, now: Time, inputs: &mut Vec<Input>) {
        self.active.retain(|fault| {
            let goes_on = fault.until > now;
            if !goes_on {
                log::warn!("injected fault is over: {}", fault.command);
            }
            goes_on
        });

        if std::mem::take(&mut self.corrupt_state) {
            inputs.push(Input::Corrupt);
        }

        if let Some(failures) = &mut self.failures {
            failures.advance(now);
        }
        let manual = self.active.iter().any(|fault| matches!(fault.command, FaultCommand::AcceptorDown { .. }));
        let is_down = manual || self.failures.as_ref().is_some_and(|failures| failures.is_down);
        if std::mem::replace(&mut self.reported_down, is_down) != is_down {
            inputs.push(if is_down { Input::AcceptorDown } else { Input::AcceptorUp });
        }

        let duels = self.active.iter().any(|fault| matches!(fault.command, FaultCommand::Duel { .. }));
        if std::mem::replace(&mut self.reported_duel, duels) != duels {
            inputs.push(Input::Duel { is_on: duels });
        }
    }

    /// The active faults with their remaining times, for `status`.
    pub fn names(&self, now: Time) -> Vec<String> {
        let left = |until: Time| format_time_left(millis(until.since(now)).max(1));
        let manual = self.active.iter().filter(|fault| fault.until > now);
        let describe = |fault: &ActiveFault| {
            let state = if fault.awaits_write { " waits for a write," } else { "" };
            format!("{},{state} {} left", name(&fault.command), left(fault.until))
        };
        let mut names: Vec<String> = manual.map(describe).collect();

        if let Some(duration) = self.pause {
            names.push(format!("pause {}, about to begin", format_duration(duration)));
        }
        if let Some(failures) = self.failures.as_ref().filter(|failures| failures.is_down) {
            names.push(format!("acceptor down at random, {} left", left(failures.next)));
        }
        names
    }
}

impl Failures {
    fn new(node: NodeId, spec: AcceptorFailures) -> Failures {
        let mut rng =
            fastrand::Rng::with_seed(spec.seed.unwrap_or_default() ^ SEED_STEP.wrapping_mul(u64::from(node.0)));
        let next = Time::ZERO + draw(&mut rng, spec.mtbf);
        Failures { spec, rng, is_down: false, next }
    }

    /// Advances by one change at most: a failure that is overdue after a long turn still happens, with its full
    /// duration.
    fn advance(&mut self, now: Time) {
        if self.next <= now {
            self.is_down = !self.is_down;
            let mean = if self.is_down { self.spec.mttr } else { self.spec.mtbf };
            self.next = now + draw(&mut self.rng, mean);
        }
    }
}

/// A random time with an exponential distribution, so that the probability of a failure is the same at every moment.
fn draw(rng: &mut fastrand::Rng, mean: Duration) -> Duration {
    // 1 - [0, 1) is never zero, so the logarithm is finite: at most about 37 times the mean.
    let factor = -(1.0 - rng.f64()).ln();
    Duration::try_from_secs_f64(mean.as_secs_f64() * factor).unwrap_or(mean).max(CHANGE_MIN)
}

/// The command without the word `fault`.
fn name(fault: &FaultCommand) -> String {
    let line = fault.to_string();
    line.strip_prefix("fault ").unwrap_or(&line).to_string()
}

/// Whole milliseconds.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Ends the process like SIGKILL, without replies or flushes. Only the log gets a message.
fn crash() -> ! {
    log::error!("injected: fault crash");
    log::logger().flush();
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults() -> Faults {
        Faults::new(NodeId(1), None)
    }

    fn at(ms: u64) -> Time {
        Time::from_millis(ms)
    }

    fn inject(faults: &mut Faults, ms: u64, line: &str) {
        let fault = FaultCommand::parse_line(line).unwrap();
        faults.inject(at(ms), fault).unwrap();
    }

    fn due(faults: &mut Faults, ms: u64) -> Vec<Input> {
        let mut inputs = Vec::new();
        faults.end_due(at(ms), &mut inputs);
        inputs
    }

    #[test]
    fn the_end_of_one_fault_is_not_the_end_of_another() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault acceptor down 2s");
        assert_eq!(due(&mut faults, 0), [Input::AcceptorDown]);
        inject(&mut faults, 1000, "fault acceptor down 5s");
        assert_eq!(due(&mut faults, 1000), []);
        assert_eq!(faults.deadline(), Some(at(2000)));
        assert_eq!(due(&mut faults, 2000), [], "the longer one goes on");
        assert_eq!(faults.deadline(), Some(at(6000)));
        assert_eq!(due(&mut faults, 6000), [Input::AcceptorUp]);
        assert_eq!(faults.deadline(), None);
    }

    #[test]
    fn a_fault_is_shown_with_the_time_that_it_has_left_and_is_gone_at_its_end() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault drop 2:in 30% 4s");
        inject(&mut faults, 0, "fault slow-sync 50ms");
        assert_eq!(faults.names(at(1500)), ["drop 2:in 30% 4s, 2s500ms left", "slow-sync 50ms 10s, 8s500ms left"]);
        assert_eq!(faults.sync_delay(at(9999)), Duration::from_millis(50));
        assert_eq!(faults.sync_delay(at(10_000)), Duration::ZERO);
        assert_eq!(faults.names(at(4000)).len(), 1);
        assert_eq!(faults.names(at(10_000)), [""; 0]);
    }

    #[test]
    fn votes_are_lost_from_the_next_write_on_however_late_it_comes() {
        let mut faults = faults();
        let peer = NodeId(2);
        inject(&mut faults, 0, "fault lose-votes 3s");
        assert_eq!(faults.on_receive(at(20_000), peer), Delivery::Pass);
        assert_eq!(faults.names(at(20_000)), ["lose-votes 3s, waits for a write, 40s left"]);
        faults.on_write_proposed(at(20_000));
        faults.on_write_proposed(at(21_000));
        assert_eq!(faults.on_send(at(22_999), peer), Delivery::Pass);
        assert_eq!(faults.on_receive(at(22_999), peer), Delivery::Drop);
        assert_eq!(faults.on_receive(at(23_000), peer), Delivery::Pass);

        inject(&mut faults, 30_000, "fault lose-votes 3s");
        faults.on_write_proposed(at(90_000));
        assert_eq!(faults.on_receive(at(90_000), peer), Delivery::Pass, "it has ended without a write");
    }

    #[test]
    fn a_duel_begins_once_and_ends_with_the_longest() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault duel 2s");
        inject(&mut faults, 0, "fault duel 3s");
        assert_eq!(due(&mut faults, 0), [Input::Duel { is_on: true }]);
        assert_eq!(due(&mut faults, 2000), []);
        assert_eq!(due(&mut faults, 3000), [Input::Duel { is_on: false }]);
    }

    #[test]
    fn drops_know_their_peer_their_way_and_their_share() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault drop 2:in");
        assert_eq!(faults.on_receive(at(1), NodeId(2)), Delivery::Drop);
        assert_eq!(faults.on_send(at(1), NodeId(2)), Delivery::Pass);
        assert_eq!(faults.on_receive(at(1), NodeId(3)), Delivery::Pass);
        inject(&mut faults, 0, "fault drop 3 30%");
        let lost = (0..1000).filter(|_| faults.on_send(at(1), NodeId(3)) == Delivery::Drop).count();
        assert!((230..370).contains(&lost), "{lost} of 1000 at 30%");
        inject(&mut faults, 0, "fault isolate 1s");
        assert_eq!(faults.on_send(at(999), NodeId(2)), Delivery::Drop);
        assert_eq!(faults.on_send(at(1000), NodeId(2)), Delivery::Pass);
    }

    #[test]
    fn a_delayed_link_is_late_both_ways_by_the_longest_delay() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault delay 2 20ms 5s");
        inject(&mut faults, 0, "fault delay 2 50ms 1s");
        let late = |ms| Delivery::Delay(Duration::from_millis(ms));
        assert_eq!(faults.on_send(at(0), NodeId(2)), late(50));
        assert_eq!(faults.on_receive(at(1000), NodeId(2)), late(20));
        assert_eq!(faults.on_receive(at(1000), NodeId(3)), Delivery::Pass);
    }

    #[test]
    fn a_pause_is_told_once_and_clear_ends_everything_put_on_manual() {
        let mut faults = faults();
        inject(&mut faults, 0, "fault pause 2s");
        assert_eq!(faults.names(at(0)), ["pause 2s, about to begin"]);
        assert_eq!(faults.take_pause(), Some(Duration::from_secs(2)));
        assert_eq!(faults.take_pause(), None);
        inject(&mut faults, 0, "fault acceptor down");
        inject(&mut faults, 0, "fault isolate");
        assert_eq!(due(&mut faults, 0), [Input::AcceptorDown]);
        inject(&mut faults, 1, "fault acceptor up");
        assert_eq!(due(&mut faults, 1), [Input::AcceptorUp]);
        assert_eq!(faults.names(at(1)).len(), 1);
        inject(&mut faults, 2, "fault clear");
        assert_eq!((faults.names(at(2)), faults.deadline()), (vec![], None));
    }

    #[test]
    fn only_so_many_faults_are_on_at_once() {
        let mut faults = faults();
        for _ in 0..FAULTS_MAX {
            inject(&mut faults, 0, "fault drop 2 1s");
        }
        let one_more = FaultCommand::parse_line("fault isolate").unwrap();
        assert_eq!(faults.inject(at(0), one_more.clone()), Err(TooManyFaults));
        assert_eq!(faults.inject(at(1000), one_more), Ok(()));
    }

    #[test]
    fn failures_by_chance_keep_their_means_and_repeat_with_their_seed() {
        let run = |node, seed| {
            let spec =
                AcceptorFailures { mtbf: Duration::from_secs(10), mttr: Duration::from_secs(2), seed: Some(seed) };
            let mut faults = Faults::new(NodeId(node), Some(spec));
            let mut changes = Vec::new();
            let mut down_for = Duration::ZERO;
            let mut fell = Time::ZERO;
            while changes.len() < 1000 {
                let now = faults.deadline().expect("there is always a next change");
                let mut inputs = Vec::new();
                faults.end_due(now, &mut inputs);
                match inputs[..] {
                    [Input::AcceptorDown] => fell = now,
                    [Input::AcceptorUp] => down_for += now.since(fell),
                    _ => panic!("{inputs:?} at {now}"),
                }
                changes.push(now);
            }
            (changes, down_for)
        };
        let (changes, down_for) = run(1, 7);
        let mean_down = down_for.as_secs_f64() / 500.0;
        let mean_cycle = changes[999].since(Time::ZERO).as_secs_f64() / 500.0;
        assert!((1.7..2.3).contains(&mean_down), "{mean_down} s down");
        assert!((10.8..13.2).contains(&mean_cycle), "{mean_cycle} s a cycle");
        assert_eq!(run(1, 7).0, changes);
        assert_ne!(run(2, 7).0, changes, "nodes of one seed fail at different times");
        assert_ne!(run(1, 8).0, changes);
    }

    #[test]
    fn the_end_of_a_failure_manual_is_not_the_end_of_one_by_chance() {
        let spec = AcceptorFailures { mtbf: Duration::from_secs(1), mttr: Duration::from_secs(1000), seed: Some(1) };
        let mut faults = Faults::new(NodeId(1), Some(spec));
        let fails = faults.deadline().expect("it fails at some time");
        let mut inputs = Vec::new();
        faults.end_due(fails, &mut inputs);
        let manual = FaultCommand::parse_line("fault acceptor down 1ms").unwrap();
        faults.inject(fails, manual).unwrap();
        faults.end_due(fails + Duration::from_millis(1), &mut inputs);
        assert_eq!(inputs, [Input::AcceptorDown]);
        assert!(faults.names(fails + Duration::from_millis(1))[0].starts_with("acceptor down at random"));
    }
}
