//! Fault injection commands: `fault …` at the debug port, and random failures of an acceptor.
//!
//! Every fault except `crash` and `corrupt` ends by itself, after `FAULT_MAX` at the latest. A [`FaultCommand`] is
//! displayed as the line from which it is parsed, so that a script can send it to a node's debug port.

use super::error::ParseError;
use super::words::split_line;
use std::ffi::OsString;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::units::{format_duration, parse_positive_duration};

/// Duration of a fault, unless the command gives another one.
pub(crate) const FAULT_DEFAULT: Duration = Duration::from_secs(10);
/// Longest duration of a fault.
pub(crate) const FAULT_MAX: Duration = Duration::from_secs(600);
/// Longest pause of the event loop, and longest delay of a message or a sync.
pub const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The forms of `fault` with their effects, for `help` and for error messages.
pub const FAULT_FORMS: [(&str, &str); 12] = [
    ("fault acceptor down [5s]", "the acceptor fails, and restarts from the disk"),
    ("fault acceptor up", "it restarts now"),
    ("fault drop <peer>[:in|:out] [30%] [10s]", "drop the messages on a link"),
    ("fault delay <peer> 20ms [10s]", "delay the messages on a link, in both directions"),
    ("fault isolate [10s]", "cut off from all peers"),
    ("fault lose-votes [10s]", "once it has proposed its next write, it hears no peer for this long"),
    ("fault pause 2s", "the whole event loop sleeps"),
    ("fault slow-sync 50ms [10s]", "every sync takes this much longer"),
    ("fault duel [5s]", "campaigns whenever it does not lead, without asking first: two such nodes duel"),
    ("fault corrupt", "the applied state is altered permanently: digests differ after the next write"),
    ("fault crash", "the process aborts at once"),
    ("fault clear", "ends all faults"),
];

/// The direction in which messages are dropped, as seen from the node that receives the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Messages from the peer.
    In,
    /// Messages to the peer.
    Out,
    /// Messages in both directions.
    Both,
}

/// A fault to inject, or the end of faults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum FaultCommand {
    /// The acceptor fails, and restarts from the disk at the end.
    AcceptorDown { duration: Duration },
    /// Ends [`FaultCommand::AcceptorDown`]: the acceptor restarts now.
    AcceptorUp,
    /// Messages from or to a peer are lost.
    Drop {
        peer: NodeId,
        direction: Direction,
        /// The share of lost messages, from 1 to 100.
        percent: u8,
        duration: Duration,
    },
    /// Messages from and to a peer are delayed.
    Delay {
        peer: NodeId,
        /// Delay in each direction.
        by: Duration,
        duration: Duration,
    },
    /// All messages from and to all peers are lost.
    Isolate { duration: Duration },
    /// All messages from peers are lost, beginning when the node next proposes a write.
    LoseVotes { duration: Duration },
    /// The whole event loop sleeps.
    Pause { duration: Duration },
    /// Every sync takes longer.
    SlowSync {
        /// Additional time of each sync.
        by: Duration,
        duration: Duration,
    },
    /// The node campaigns whenever it does not lead, without a pre-vote and without a backoff.
    Duel { duration: Duration },
    /// The applied state is altered in memory, as a hardware error would do. The files do not change.
    Corrupt,
    /// The process aborts immediately.
    Crash,
    /// All faults end now.
    Clear,
}

impl FaultCommand {
    /// Parses a whole line, with or without the word `fault` at its beginning.
    pub fn parse_line(line: &str) -> Result<FaultCommand, ParseError> {
        let words = split_line(line.as_bytes())?;
        let behind = usize::from(words.first().is_some_and(|word| word == "fault"));
        FaultCommand::from_words(&words[behind..])
    }

    /// Parses the words after `fault`.
    ///
    /// # Errors
    /// [`ParseError`], a single line that lists the valid forms.
    pub fn from_words(words: &[OsString]) -> Result<FaultCommand, ParseError> {
        let words: Vec<&str> = words
            .iter()
            .map(|word| word.to_str().ok_or_else(|| wrong("the arguments of a fault must be text")))
            .collect::<Result<_, _>>()?;

        match words.as_slice() {
            ["acceptor", "down", rest @ ..] => Ok(FaultCommand::AcceptorDown { duration: duration_or_default(rest)? }),
            ["acceptor", "up"] => Ok(FaultCommand::AcceptorUp),
            ["drop", peer, rest @ ..] => parse_drop(peer, rest),
            ["delay", peer, by, rest @ ..] => Ok(FaultCommand::Delay {
                peer: node(peer)?,
                by: bounded(by, PAUSE_MAX)?,
                duration: duration_or_default(rest)?,
            }),
            ["isolate", rest @ ..] => Ok(FaultCommand::Isolate { duration: duration_or_default(rest)? }),
            ["lose-votes", rest @ ..] => Ok(FaultCommand::LoseVotes { duration: duration_or_default(rest)? }),
            ["pause", time] => Ok(FaultCommand::Pause { duration: bounded(time, PAUSE_MAX)? }),
            ["slow-sync", by, rest @ ..] => {
                Ok(FaultCommand::SlowSync { by: bounded(by, PAUSE_MAX)?, duration: duration_or_default(rest)? })
            }
            ["duel", rest @ ..] => Ok(FaultCommand::Duel { duration: duration_or_default(rest)? }),
            ["corrupt"] => Ok(FaultCommand::Corrupt),
            ["crash"] => Ok(FaultCommand::Crash),
            ["clear"] => Ok(FaultCommand::Clear),
            _ => Err(wrong("no such fault")),
        }
    }
}

fn parse_drop(peer: &str, rest: &[&str]) -> Result<FaultCommand, ParseError> {
    let (peer, direction) = match peer.split_once(':') {
        None => (peer, Direction::Both),
        Some((peer, "in")) => (peer, Direction::In),
        Some((peer, "out")) => (peer, Direction::Out),
        Some(_) => return Err(wrong("the direction must be `:in` or `:out`")),
    };

    let (percent, rest) = match rest {
        [first, rest @ ..] if first.ends_with('%') => {
            let percent = first.trim_end_matches('%').parse().ok();
            let percent = percent.filter(|percent| (1..=100).contains(percent));
            (percent.ok_or_else(|| wrong("the percentage must be 1% to 100%"))?, rest)
        }
        _ => (100, rest),
    };

    Ok(FaultCommand::Drop { peer: node(peer)?, direction, percent, duration: duration_or_default(rest)? })
}

fn node(text: &str) -> Result<NodeId, ParseError> {
    parse_node(text).ok_or_else(|| wrong("a peer is named by its id, such as 2"))
}

fn duration_or_default(rest: &[&str]) -> Result<Duration, ParseError> {
    match rest {
        [] => Ok(FAULT_DEFAULT),
        [time] => bounded(time, FAULT_MAX),
        _ => Err(wrong("too many words")),
    }
}

fn bounded(text: &str, most: Duration) -> Result<Duration, ParseError> {
    let time = parse_positive_duration(text).map_err(|error| wrong(&error.to_string()))?;
    if time > most {
        return Err(wrong(&format!("{text} is longer than {}", format_duration(most))));
    }
    Ok(time)
}

fn wrong(why: &str) -> ParseError {
    let forms = FAULT_FORMS.map(|(form, _)| form).join(" | ");
    ParseError::Usage { message: format!("{why}; the faults are: {forms}") }
}

impl fmt::Display for FaultCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FaultCommand::AcceptorDown { duration } => write!(f, "fault acceptor down {}", format_duration(*duration)),
            FaultCommand::AcceptorUp => write!(f, "fault acceptor up"),
            FaultCommand::Drop { peer, direction, percent, duration } => {
                let way = match direction {
                    Direction::In => ":in",
                    Direction::Out => ":out",
                    Direction::Both => "",
                };
                write!(f, "fault drop {}{way} {percent}% {}", peer.0, format_duration(*duration))
            }
            FaultCommand::Delay { peer, by, duration } => {
                write!(f, "fault delay {} {} {}", peer.0, format_duration(*by), format_duration(*duration))
            }
            FaultCommand::Isolate { duration } => write!(f, "fault isolate {}", format_duration(*duration)),
            FaultCommand::LoseVotes { duration } => write!(f, "fault lose-votes {}", format_duration(*duration)),
            FaultCommand::Pause { duration } => write!(f, "fault pause {}", format_duration(*duration)),
            FaultCommand::SlowSync { by, duration } => {
                write!(f, "fault slow-sync {} {}", format_duration(*by), format_duration(*duration))
            }
            FaultCommand::Duel { duration } => write!(f, "fault duel {}", format_duration(*duration)),
            FaultCommand::Corrupt => write!(f, "fault corrupt"),
            FaultCommand::Crash => write!(f, "fault crash"),
            FaultCommand::Clear => write!(f, "fault clear"),
        }
    }
}

/// Random failures of an acceptor, written as `mtbf=10s,mttr=2s,seed=7`.
///
/// Times between failures and times to repair follow exponential distributions with these means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptorFailures {
    /// Mean time between failures.
    pub mtbf: Duration,
    /// Mean time to repair.
    pub mttr: Duration,
    /// Seed of the random times. Each node combines it with its own id. `None`: a node draws one when it starts.
    pub seed: Option<u64>,
}

impl FromStr for AcceptorFailures {
    type Err = String;

    fn from_str(text: &str) -> Result<AcceptorFailures, String> {
        let mut mtbf = None;
        let mut mttr = None;
        let mut seed = None;

        for part in text.split(',') {
            let (name, value) = part
                .split_once('=')
                .ok_or_else(|| format!("`{part}` is not NAME=VALUE; write mtbf=10s,mttr=2s,seed=7"))?;
            let is_repeated = match name.trim() {
                "mtbf" => mtbf.replace(parse_positive_duration(value).map_err(|e| e.to_string())?).is_some(),
                "mttr" => mttr.replace(parse_positive_duration(value).map_err(|e| e.to_string())?).is_some(),
                "seed" => {
                    let value = value.trim().parse::<u64>();
                    seed.replace(value.map_err(|_| "seed must be a whole number".to_string())?).is_some()
                }
                other => return Err(format!("`{other}` is not one of mtbf, mttr, seed")),
            };
            if is_repeated {
                return Err(format!("`{}` is given twice", name.trim()));
            }
        }

        Ok(AcceptorFailures {
            mtbf: mtbf.ok_or("mtbf is missing; write mtbf=10s,mttr=2s,seed=7")?,
            mttr: mttr.ok_or("mttr is missing; write mtbf=10s,mttr=2s,seed=7")?,
            seed,
        })
    }
}

impl fmt::Display for AcceptorFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mtbf = format_duration(self.mtbf);
        let mttr = format_duration(self.mttr);
        write!(f, "mtbf={mtbf},mttr={mttr}")?;
        if let Some(seed) = self.seed {
            write!(f, ",seed={seed}")?;
        }
        Ok(())
    }
}

/// Parses `2` or `n2` as the id of a node.
pub fn parse_node(text: &str) -> Option<NodeId> {
    match text.strip_prefix('n').unwrap_or(text).parse() {
        Ok(0) | Err(_) => None,
        Ok(id) => Some(NodeId(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_read_and_shown_as_a_line_that_reads_back() {
        let second = Duration::from_secs;
        let table = [
            ("fault acceptor down", FaultCommand::AcceptorDown { duration: FAULT_DEFAULT }),
            ("fault acceptor down 5s", FaultCommand::AcceptorDown { duration: second(5) }),
            (
                "fault drop 2",
                FaultCommand::Drop {
                    peer: NodeId(2),
                    direction: Direction::Both,
                    percent: 100,
                    duration: FAULT_DEFAULT,
                },
            ),
            (
                "fault drop n3:in 30% 4s",
                FaultCommand::Drop { peer: NodeId(3), direction: Direction::In, percent: 30, duration: second(4) },
            ),
            (
                "drop 3:out 1m",
                FaultCommand::Drop { peer: NodeId(3), direction: Direction::Out, percent: 100, duration: second(60) },
            ),
            (
                "fault delay 2 20ms",
                FaultCommand::Delay { peer: NodeId(2), by: Duration::from_millis(20), duration: FAULT_DEFAULT },
            ),
            ("fault isolate 3s", FaultCommand::Isolate { duration: second(3) }),
            ("fault pause 2s", FaultCommand::Pause { duration: second(2) }),
            ("fault slow-sync 50ms 8s", FaultCommand::SlowSync { by: Duration::from_millis(50), duration: second(8) }),
            ("fault lose-votes 3s", FaultCommand::LoseVotes { duration: second(3) }),
            ("fault duel 3s", FaultCommand::Duel { duration: second(3) }),
            ("fault acceptor up", FaultCommand::AcceptorUp),
            ("fault corrupt", FaultCommand::Corrupt),
            ("fault crash", FaultCommand::Crash),
            ("fault clear", FaultCommand::Clear),
        ];
        for (line, fault) in table {
            assert_eq!(FaultCommand::parse_line(line).as_ref(), Ok(&fault), "{line}");
            assert_eq!(FaultCommand::parse_line(&fault.to_string()), Ok(fault), "{line}");
        }
    }

    #[test]
    fn a_wrong_fault_is_refused_with_the_right_forms() {
        for line in [
            "fault",
            "fault acceptor",
            "fault acceptor up 5s",
            "fault drop",
            "fault drop x",
            "fault drop 0",
            "fault drop 2:up",
            "fault drop 2 0%",
            "fault drop 2 101%",
            "fault drop 2 10s 30%",
            "fault delay 2",
            "fault pause",
            "fault pause 2h",
            "fault isolate 0s",
            "fault isolate 5",
            "fault crash now",
        ] {
            let error = FaultCommand::parse_line(line).expect_err(line).to_string();
            assert!(error.contains("fault slow-sync 50ms [10s]"), "{line}: {error}");
            assert!(!error.contains('\n'), "{line}: {error}");
        }
    }

    #[test]
    fn failures_of_the_acceptor_are_read_from_their_specification() {
        let spec: AcceptorFailures = "mtbf=10s,mttr=2s,seed=7".parse().expect("parses");
        let expected = AcceptorFailures { mtbf: Duration::from_secs(10), mttr: Duration::from_secs(2), seed: Some(7) };
        assert_eq!(spec, expected);
        assert_eq!(spec.to_string().parse(), Ok(expected));
        for text in ["", "mtbf=10s", "mttr=1s", "mtbf=0s,mttr=1s", "mtbf=1s,mtbf=1s,mttr=1s", "mtbf=1s,mttr=1s,x=1"] {
            assert!(text.parse::<AcceptorFailures>().is_err(), "{text}");
        }
    }
}
