//! The rounds of a run: hands out conversations, and checks each round when it is complete.

use super::conversation::{Conversation, Outcome};
use super::script::{self, Script};
use super::search::{Problem, Verdict};
use super::{LINEARIZABLE, WrongReply, evidence};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;

/// A round takes no new conversations after this many steps.
const ROUND_STEPS: usize = 150;
/// The same for uncertain writes, each of which can multiply the states of the search.
const ROUND_UNCERTAIN: usize = 2;
/// Time between a round's last conversation and its audit. A write that was wrongly reported as not done has taken effect
/// by then.
const AUDIT_DELAY: Duration = Duration::from_secs(3);
/// Number of conversations that the report of a wrong reply shows.
const SHOWN_CONVERSATIONS: usize = 12;

/// What all Redis clients of a run have sent and received.
#[derive(Debug)]
pub struct History {
    prefix: String,
    /// The round of new conversations.
    current: u64,
    /// The rounds that have not been checked.
    rounds: BTreeMap<u64, Round>,
    counts: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Default)]
struct Round {
    problem: Problem,
    /// The conversations that have ended, in that order, with the time.
    ended: Vec<(Time, Conversation)>,
    /// Number of conversations that are running.
    running: usize,
}

impl History {
    /// The count of commands that ran or were queued.
    pub const REPLIES: &str = "Redis replies";
    /// The count of rounds for which the search took too long.
    pub const UNDECIDED: &str = "Redis rounds undecided";

    /// No key whose name starts with `prefix` may exist yet.
    pub fn new(prefix: &str) -> History {
        History { prefix: prefix.into(), current: 0, rounds: BTreeMap::new(), counts: BTreeMap::new() }
    }

    /// Starts a random conversation. The client is below [`CLIENTS_MAX`](super::CLIENTS_MAX), and `number` differs for
    /// each of its conversations. It may stall for up to `stall_max` in the middle of a command.
    pub fn begin(&mut self, client: usize, number: u32, stall_max: Duration, rng: &mut Rng) -> Conversation {
        let script = script::draw(10 * (u64::from(number) + 1) + client as u64, rng);
        self.begin_script(client, self.current, script, stall_max, rng)
    }

    /// Starts a conversation that sets a new key with a TTL: its [`Conversation::first_key`].
    pub fn begin_expiring(&mut self, client: usize, ttl: Duration, rng: &mut Rng) -> Conversation {
        self.current += 1;
        let script = script::set_expiring(ttl.as_millis() as u64);
        self.begin_script(client, self.current, script, Duration::ZERO, rng)
    }

    /// Starts the last read of a round, if one is due. `is_ending`: no more random conversations will start, so all rounds
    /// are due.
    pub fn begin_audit(&mut self, client: usize, now: Time, is_ending: bool, rng: &mut Rng) -> Option<Conversation> {
        let is_due = |number: u64, round: &Round| {
            let is_old = round.ended.last().is_some_and(|(at, _)| now.since(*at) >= AUDIT_DELAY);
            round.running == 0 && (is_ending || (number < self.current && is_old))
        };
        let (number, _) = self.rounds.iter().find(|(number, round)| is_due(**number, round))?;
        let mut audit = self.begin_script(client, *number, script::read_all(), Duration::ZERO, rng);
        audit.is_audit = true;
        Some(audit)
    }

    pub(super) fn begin_script(
        &mut self,
        client: usize,
        round: u64,
        script: Script,
        stall_max: Duration,
        rng: &mut Rng,
    ) -> Conversation {
        self.rounds.entry(round).or_default().running += 1;
        let mut conversation = Conversation::new(client, round, format!("{}{round}", self.prefix));
        conversation.push(script, stall_max, rng);
        conversation
    }

    /// Takes back a conversation that is over, or whose connection is closed.
    ///
    /// # Errors
    /// One of its replies is wrong. Or it completes a round, and a reply in that round is wrong.
    pub fn end(&mut self, conversation: Conversation, now: Time) -> Result<(), WrongReply> {
        let evidence = evidence::of(&conversation)?;
        for event in evidence.events {
            *self.counts.entry(event).or_default() += 1;
        }

        let number = conversation.round;
        // A round is complete once its audit, which reads all of its keys, has been served.
        let is_complete = conversation.is_audit && conversation.outcome() == Outcome::Served;
        let round = self.rounds.get_mut(&number).expect("it has a running conversation");
        round.running -= 1;
        round.problem.steps[conversation.client].extend(evidence.steps);
        round.problem.uncertain.extend(evidence.uncertain);
        round.ended.push((now, conversation));

        let steps: usize = round.problem.steps.iter().map(Vec::len).sum();
        if is_complete || steps >= ROUND_STEPS || round.problem.uncertain.len() >= ROUND_UNCERTAIN {
            self.current = self.current.max(number + 1);
        }
        if is_complete { self.check(number) } else { Ok(()) }
    }

    /// Whether every round has been audited and checked.
    pub fn is_checked(&self) -> bool {
        self.rounds.is_empty()
    }

    /// Checks the remaining rounds without an audit. No conversation may be running.
    pub fn finish(&mut self) -> Result<(), WrongReply> {
        let numbers: Vec<u64> = self.rounds.keys().copied().collect();
        numbers.into_iter().try_for_each(|number| self.check(number))
    }

    /// How often each kind of reply and event has occurred.
    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }

    fn check(&mut self, number: u64) -> Result<(), WrongReply> {
        let round = self.rounds.remove(&number).unwrap_or_default();
        let event = match round.problem.solve() {
            Verdict::Linearizable => "Redis rounds checked",
            Verdict::Undecided => History::UNDECIDED,
            Verdict::Stuck(at, model) => {
                let text = format!(
                    "no order of the Redis commands explains the replies that arrived at {at}; before them, the keys \
                     may have held {}{}",
                    model.values(),
                    round.lines_before(at)
                );
                let rule = LINEARIZABLE;
                return Err(WrongReply { rule, text });
            }
        };
        *self.counts.entry(event).or_default() += 1;
        Ok(())
    }
}

impl Round {
    /// The last conversations that had started at a time, one per line.
    fn lines_before(&self, at: Time) -> String {
        let lines = self.ended.iter().filter_map(|(ended, conversation)| {
            let begun = conversation.requests.first()?.sent.filter(|begun| *begun <= at)?;
            let client = conversation.client;
            Some(format!("\n  {begun} to {ended}, Redis client {client}: {conversation}"))
        });
        let lines: Vec<String> = lines.collect();
        lines[lines.len().saturating_sub(SHOWN_CONVERSATIONS)..].concat()
    }
}
