//! What each outcome does in each state of a claim. The tables have a column for each [`Start`], and name the claim's next
//! step:
//!
//! | cell | the claim |
//! |---|---|
//! | `join`, `search`, `follow`, `create`, `confirm` | sends the request of that state at once |
//! | `pause` | keeps its state, and repeats its request after a pause |
//! | `ahead`, `lock` | watches the waiter ahead, or the lock |
//! | `held`, `ends` | has the lock; returns an error |
//!
//! A new state does not compile without a column, and a new code or cause fails without a row.

use super::super::tests::serve;
use super::super::{KEPT_SUFFIX, key_of};
use super::*;
use synod_engine::kv::testing::ClientLog;
use synod_proto::kv::ActionError;

const TTL: Duration = Duration::from_secs(9);
/// The TTL of the keys of other claims, and how long each request takes.
const OTHER_TTL: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(100);
const LOCK: &str = "lock/job";
const AHEAD: &str = "lock-queue/job/000000000000000a";

/// The states in which a claim sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// Joining, before the cluster has ever answered.
    New,
    Joining,
    Searching,
    Following,
    Creating,
    /// Creating, without a queue and without leases.
    Plain,
    Confirming,
}

const STARTS: [Start; 7] =
    [Start::New, Start::Joining, Start::Searching, Start::Following, Start::Creating, Start::Plain, Start::Confirming];

/// Answers of the real store, by what it holds when the request runs. The lock is `free`, `taken` or `kept` by another
/// claim, or the claim's `own`. The claim's place is `there` or `gone`; so is the waiter ahead, whose key may also be `new`.
/// A place or a waiter that has left the queue before the start does not come back.
const ANSWERS: &str = "
    lock  place ahead | New     Joining Searching Following Creating Plain   Confirming
    free  there there | search  search  ahead     ahead     held     held    join
    free  there gone  | search  search  create    search    held     held    join
    free  there new   | search  search  create    search    held     held    join
    free  gone  there | search  search  ahead     join      join     held    join
    free  gone  gone  | search  search  create    join      join     held    join
    free  gone  new   | search  search  create    join      join     held    join
    taken there there | search  search  ahead     ahead     lock     lock    join
    taken there gone  | search  search  create    search    lock     lock    join
    taken there new   | search  search  create    search    lock     lock    join
    taken gone  there | search  search  ahead     join      join     lock    join
    taken gone  gone  | search  search  create    join      join     lock    join
    taken gone  new   | search  search  create    join      join     lock    join
    kept  there there | search  search  ahead     ahead     lock     lock    join
    kept  there gone  | search  search  create    search    lock     lock    join
    kept  there new   | search  search  create    search    lock     lock    join
    kept  gone  there | search  search  ahead     join      join     lock    join
    kept  gone  gone  | search  search  create    join      join     lock    join
    kept  gone  new   | search  search  create    join      join     lock    join
    own   there there | confirm confirm ahead     confirm   confirm  confirm held
    own   there gone  | confirm confirm create    confirm   confirm  confirm held
    own   there new   | confirm confirm create    confirm   confirm  confirm held
    own   gone  there | confirm confirm ahead     confirm   confirm  confirm held
    own   gone  gone  | confirm confirm create    confirm   confirm  confirm held
    own   gone  new   | confirm confirm create    confirm   confirm  confirm held";

/// Answers that do not fit their requests: of another kind, without the actions' answers, and with failed actions.
const ODD_ANSWERS: &str = "
    answer  | New  Joining Searching Following Creating Plain Confirming
    other   | ends ends    ends      ends      ends     ends  join
    empty   | ends ends    ends      ends      ends     ends  join
    failed  | ends ends    ends      ends      ends     ends  join";

/// Requests that were certainly not done, by their cause. The first row has every cause of [`TEMPORARY`], and the second
/// those of [`FINAL`]. `unknown` is an unknown outcome of any cause.
const FAILURES: &str = "
    cause         | New    Joining Searching Following Creating Plain Confirming
    temporary     | ends   pause   pause     pause     pause    pause pause
    final         | ends   ends    ends      ends      ends     ends  ends
    forbidden     | create create  create    create    create   ends  create
    unknown       | ends   pause   pause     pause     pause    pause pause";
const TEMPORARY: &str = "not_leader no_leader no_quorum not_founded busy session_expired number_forgotten expired \
    no_space shutting_down not_caught_up leader_lost deadline_passed diverged too_early other no_endpoint connection_lost \
    too_many_operations";
const FINAL: &str = "too_large bad_request too_late number_reused refused wrong_type protocol closed compacted \
    not_supported no_lease lock_lost cluster_replaced lease_lost";

/// What happens during a wait. A change is of the watched key and after the wait began, unless it is `other` or `old`.
const EVENTS: &str = "
    event         | Following Creating Plain
    removed       | search    create   create
    written       | ahead     lock     lock
    other-removed | ahead     lock     lock
    old-removed   | ahead     lock     lock
    watch-ended   | pause     pause    pause
    retry         | follow    create   create
    timeout       | follow    create   create";

/// A claim and the store that serves it.
struct Case {
    claim: Claim,
    log: ClientLog,
    /// When the last request was sent.
    sent: Time,
    now: Time,
}

impl Case {
    /// A claim whose next request is that of `start`. It began behind one waiter, at a lock that was taken.
    fn new(start: Start) -> Case {
        let claim = Claim::new(key_of("job"), "me", 1, TTL);
        let mut case = Case {
            claim: if start == Start::Plain { claim.without_lease() } else { claim.queued() },
            log: ClientLog::new(),
            sent: Time::ZERO,
            now: Time::from_millis(1_000),
        };
        case.set(LOCK, Some("other"));
        case.set(AHEAD, Some("other"));
        for step in match start {
            Start::New => "",
            Start::Joining => "run run leave run",
            Start::Searching => "run",
            Start::Following => "run run",
            Start::Creating => "advance run run",
            Start::Plain => "run",
            Start::Confirming => "advance run run free lose run",
        }
        .split_whitespace()
        {
            match step {
                "run" => case.run(),
                "leave" => case.remove_place(),
                "advance" => case.set(AHEAD, None),
                "free" => case.set(LOCK, None),
                "lose" => drop(case.serve()),
                _ => unreachable!("no step {step}"),
            }
            case.claim.retry();
        }
        assert_eq!(case.start(), Some(start));
        case
    }

    fn start(&self) -> Option<Start> {
        Some(match self.claim.state {
            State::Joining if !self.claim.is_answered => Start::New,
            State::Joining => Start::Joining,
            State::Searching(_) => Start::Searching,
            State::Following { .. } => Start::Following,
            State::Creating if self.claim.place.is_none() => Start::Plain,
            State::Creating => Start::Creating,
            State::Confirming(_) => Start::Confirming,
            State::Held(_) => return None,
        })
    }

    /// Another client removes the key, and creates it again if there is a value.
    fn set(&mut self, key: &'static str, value: Option<&str>) {
        let put = value.map(|value| Action::put_with_ttl(key, value.to_string(), OTHER_TTL));
        for action in [Action::del(key)].into_iter().chain(put) {
            serve(&mut self.log, write(Txn::of(action)));
        }
    }

    fn remove_place(&mut self) {
        if let Some(place) = &self.claim.place {
            serve(&mut self.log, write(Txn::default().then(place.remove())));
        }
    }

    /// The store runs the claim's next request.
    fn serve(&mut self) -> End {
        let Step::Run(op) = self.claim.next(self.now) else {
            panic!("a request is expected: {:?}", self.claim);
        };
        serve(&mut self.log, op)
    }

    fn receive(&mut self, end: End) -> Result<(), End> {
        self.sent = self.now;
        self.now = self.now + LATENCY;
        let value = self.claim.value();
        let received = self.claim.receive(self.sent, self.now, end);
        assert_ne!(self.claim.value(), value, "each request has a value of its own");
        received
    }

    fn run(&mut self) {
        let end = self.serve();
        self.receive(end).unwrap();
    }

    /// The cell for an outcome.
    fn after(&mut self, end: End) -> &'static str {
        let before = self.start();
        if self.receive(end).is_err() {
            return "ends";
        }
        match self.next_step() {
            "pause" if self.start() != before => "pause in another state",
            cell => cell,
        }
    }

    /// The cell for the claim's next step. Checks what the cell does not show.
    fn next_step(&mut self) -> &'static str {
        match (self.claim.next(self.now), self.start()) {
            (Step::Done(hold), _) => {
                let stored = self.log.state.get(LOCK.as_bytes()).expect("one-lock-holder: the key exists");
                assert_eq!((hold.value(), hold.token()), (&stored.value, stored.created));
                assert_eq!(hold.until(), self.sent + TTL * 9 / 10, "lock-from-sending");
                assert_eq!(self.claim.leave(), None);
                "held"
            }
            (Step::Wait { after: None, until }, _) => {
                assert_eq!(until, self.now + PAUSE);
                "pause"
            }
            (Step::Wait { after, until }, _) => {
                assert_eq!(after, Some(self.log.state.revision()));
                assert_eq!(until, self.now + OTHER_TTL + EXPIRY_GRACE);
                match std::str::from_utf8(self.claim.watched()).unwrap() {
                    AHEAD => "ahead",
                    LOCK => "lock",
                    other => panic!("it watches {other}"),
                }
            }
            (Step::Run(_), Some(Start::New | Start::Joining)) => "join",
            (Step::Run(_), Some(Start::Searching)) => "search",
            (Step::Run(_), Some(Start::Following)) => "follow",
            (Step::Run(_), Some(Start::Creating | Start::Plain)) => "create",
            (Step::Run(_), Some(Start::Confirming)) => "confirm",
            (Step::Run(op), None) => panic!("a holder sends {op:?}"),
        }
    }
}

fn not_done(cause: Cause) -> End {
    End::NotDone(Failure::new(cause, ""))
}

fn all_causes() -> impl Iterator<Item = Cause> {
    let after = |cause: &Cause| {
        Some(match cause {
            Cause::NoEndpoint => Cause::Protocol,
            Cause::Protocol => Cause::ConnectionLost,
            Cause::ConnectionLost => Cause::Deadline,
            Cause::Deadline => Cause::TooManyOperations,
            Cause::TooManyOperations => Cause::Closed,
            Cause::Closed => Cause::Compacted,
            Cause::Compacted => Cause::Rejected(ActionError::NoLease),
            Cause::Rejected(_) => Cause::LockLost,
            Cause::LockLost => Cause::ClusterReplaced,
            Cause::ClusterReplaced => Cause::LeaseLost,
            Cause::LeaseLost | Cause::Code(_) => return None,
        })
    };
    let codes = Code::ALL.into_iter().chain([Code::Other]).map(Cause::Code);
    codes.chain(std::iter::successors(Some(Cause::NoEndpoint), after))
}

/// Runs `act` in each of `starts`, and compares its results with the table's row of this name.
fn check(table: &str, row: &str, starts: &[Start], act: impl Fn(Start, &mut Case) -> &'static str) {
    let mut rows = table.lines().filter_map(|line| line.split_once('|'));
    let columns = rows.next().expect("a heading").1.split_whitespace();
    assert!(columns.eq(starts.iter().map(|start| format!("{start:?}"))), "the columns");
    let found = rows.find(|(name, _)| name.split_whitespace().eq(row.split(' ')));
    let (_, cells) = found.unwrap_or_else(|| panic!("the table has no row for {row}"));
    let results = starts.iter().map(|start| {
        println!("{row} in {start:?}");
        act(*start, &mut Case::new(*start))
    });
    assert_eq!(Vec::from_iter(results), Vec::from_iter(cells.split_whitespace()), "{row}");
}

fn check_answer(lock: &str, place: &str, ahead: &str) {
    check(ANSWERS, &format!("{lock} {place} {ahead}"), &STARTS, |start, case| {
        match place {
            "gone" => case.remove_place(),
            _ if matches!(start, Start::New | Start::Joining) => drop(case.serve()), // an answer that was lost
            _ => {}
        }
        match ahead {
            "there" => {}
            _ => case.set(AHEAD, (ahead == "new").then_some("later")),
        }
        match lock {
            "free" => case.set(LOCK, None),
            "taken" => case.set(LOCK, Some("me,id=0000000000000002-0")),
            "kept" => case.set(LOCK, Some(&format!("other{KEPT_SUFFIX}"))),
            _ if start == Start::Confirming => {}
            _ => case.set(LOCK, Some("me,id=0000000000000001-99")),
        }
        let end = case.serve();
        let cell = case.after(end);
        let reads_lock = !matches!(start, Start::Searching | Start::Confirming);
        assert_eq!(case.claim.is_kept(), lock == "kept" && reads_lock);
        cell
    });
}

#[test]
fn each_answer_in_each_state_of_a_claim() {
    for lock in ["free", "taken", "kept", "own"] {
        for place in ["there", "gone"] {
            for ahead in ["there", "gone", "new"] {
                check_answer(lock, place, ahead);
            }
        }
    }
    let txn = |held, answers| Answer::Txn(TxnAnswer { held, answers });
    for row in ["other", "empty", "failed"] {
        check(ODD_ANSWERS, row, &STARTS, |start, case| {
            let failed = vec![ActionAnswer::Failed(ActionError::NoLease); 3];
            let answer = match row {
                "other" => Answer::NotFound,
                "empty" => txn(false, Vec::new()),
                _ => txn(start != Start::Confirming, failed),
            };
            case.after(End::Done(Served::Done(case.log.state.done(answer))))
        });
    }
}

#[test]
fn each_failure_in_each_state_of_a_claim() {
    for cause in all_causes() {
        let has = |names: &str| names.split(' ').any(|name| name == cause.name());
        let row = match (has(TEMPORARY), has(FINAL)) {
            (true, _) => "temporary",
            (_, true) => "final",
            _ => cause.name(),
        };
        println!("{}", cause.name());
        check(FAILURES, row, &STARTS, |_, case| case.after(not_done(cause)));
        let unknown = End::Unknown(Failure::new(cause, ""));
        check(FAILURES, "unknown", &STARTS, |_, case| case.after(unknown.clone()));
    }
}

#[test]
fn each_event_in_each_wait_of_a_claim() {
    let starts = [Start::Following, Start::Creating, Start::Plain];
    for row in "removed written other-removed old-removed watch-ended retry timeout".split(' ') {
        check(EVENTS, row, &starts, |start, case| {
            case.run();
            let mut change =
                KeyChange { revision: case.log.state.revision() + 1, key: case.claim.watched().clone(), value: None };
            match row {
                "written" => change.value = Some(format!("other{KEPT_SUFFIX}").into()),
                "other-removed" => change.key = "lock/other".into(),
                "old-removed" => change.revision -= 1,
                _ => {}
            }
            match row {
                "watch-ended" => case.claim.on_watch_ended(case.now),
                "retry" => case.claim.retry(),
                "timeout" => case.now = case.now + OTHER_TTL + EXPIRY_GRACE,
                _ => case.claim.on_change(&change),
            }
            assert_eq!(case.claim.is_kept(), row == "written" && start != Start::Following);
            case.next_step()
        });
    }
}

#[test]
fn a_waiter_renews_its_place_before_the_watched_key_expires() {
    for (start, key) in [(Start::Following, AHEAD), (Start::Creating, LOCK)] {
        let mut case = Case::new(start);
        serve(&mut case.log, write(Txn::of(Action::expire(key, TTL))));
        case.run();
        let step = case.claim.next(case.now);
        assert!(matches!(step, Step::Wait { until, .. } if until == case.sent + TTL / 3), "{step:?}");
    }
}
