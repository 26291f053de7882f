//! Turns the replies of one conversation into evidence about the keys, and checks what needs no other conversation.
//!
//! | reply | what it shows |
//! |---|---|
//! | `LOADING`, `TRYAGAIN` | the command never runs, and no earlier command of its pipeline has changed a key |
//! | `NOTDONE`, `MISCONF`, `OOM`, `NOPERM`, `NOAUTH`, `EXECABORT`, a limit | the command never runs |
//! | `UNCERTAIN`, or no reply | it runs at most once, at any time after it was sent |
//! | anything else | it ran exactly once, between its request and its reply |

use super::command::{Command, DataCommand, Key};
use super::conversation::{Conversation, Request};
use super::reply::Reply;
use super::{History, LINEARIZABLE, WrongReply};
use synod_paxos::time::Time;

/// What one conversation shows.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// What happened, in order.
    pub(super) steps: Vec<Step>,
    pub(super) uncertain: Vec<UncertainWrite>,
    /// Names of the notable things that happened, for statistics.
    pub(super) events: Vec<&'static str>,
}

/// Something that happened at one moment between two times.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) sent: Time,
    pub(super) answered: Time,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) enum Action {
    Watch(Vec<Key>),
    Unwatch,
    Run(DataCommand, Reply),
    /// An EXEC that ran, with the reply to each command.
    Commit(Vec<(DataCommand, Reply)>),
    /// An EXEC that did not run because a watched key had changed. A node that has forgotten the changes since WATCH
    /// must assume that of every absent key.
    Abort {
        /// Whether the node that ran the EXEC may be such a node.
        may_have_forgotten: bool,
    },
}

/// A command or a transaction that may have run.
#[derive(Debug)]
pub(super) struct UncertainWrite {
    pub(super) sent: Time,
    pub(super) commands: Vec<DataCommand>,
}

/// The state of a connection, as far as the replies show it.
#[derive(Default)]
struct Reader {
    evidence: Evidence,
    /// The commands since MULTI; `None`: outside a transaction.
    queued: Option<Vec<DataCommand>>,
    watched: Vec<Key>,
    /// A key was watched twice.
    has_rewatched: bool,
    /// A WATCH or a queued command has failed, so EXEC must not run.
    must_abort: bool,
    /// A write has failed while keys were watched. The node may count it as a change of those keys.
    may_abort: bool,
    has_forgetful_leader: bool,
    has_forgetful_node: bool,
    /// A command has failed. The node may discard a transaction that was sent behind it.
    has_failure: bool,
    /// The last command of the present pipeline that has certainly changed a key, or is uncertain.
    last_write: Option<Command>,
}

/// The evidence of a conversation that has ended.
pub(super) fn of(conversation: &Conversation) -> Result<Evidence, WrongReply> {
    let mut reader = Reader {
        has_forgetful_leader: conversation.has_forgetful_leader,
        has_forgetful_node: conversation.has_forgetful_node,
        ..Reader::default()
    };
    for request in &conversation.requests {
        let Some(sent) = request.sent else { break };
        let wrong = |rule, why: &str| conversation.wrong(rule, &format!("{}: {why}", conversation.describe(request)));
        let Some((reply, answered)) = &request.reply else {
            reader.on_no_reply(&request.command, sent);
            continue;
        };

        reader.check_retry_code(request, reply).map_err(|why| wrong("no-blind-repeat", why))?;
        let action = reader.on_reply(&request.command, reply, sent).map_err(|why| wrong(LINEARIZABLE, why))?;
        if reply.is_uncertain() || action.as_ref().is_some_and(Action::has_written) {
            reader.last_write = Some(request.command.clone());
        }

        let answered = *answered;
        let step = action.map(|action| Step { sent, answered, action });
        reader.evidence.steps.extend(step);
        if matches!(request.command, Command::Exec | Command::Discard | Command::Unwatch) {
            reader.unwatch();
        }
    }

    reader.unwatch(); // the connection may have broken in the middle of the script
    Ok(reader.evidence)
}

impl Action {
    /// Whether the replies prove that a key was changed.
    pub(super) fn has_written(&self) -> bool {
        match self {
            Action::Run(command, reply) => proves_write(command, reply),
            Action::Commit(commands) => commands.iter().any(|(command, reply)| proves_write(command, reply)),
            Action::Watch(_) | Action::Unwatch | Action::Abort { .. } => false,
        }
    }
}

fn proves_write(command: &DataCommand, reply: &Reply) -> bool {
    match (command, reply) {
        (_, Reply::Error(_)) => false,
        (DataCommand::Set(set), _) if set.get => set.if_exists.is_none_or(|xx| xx == (*reply != Reply::Null)),
        (DataCommand::Script(commands), Reply::Array(replies)) => {
            commands.iter().zip(replies).any(|(command, reply)| proves_write(command, reply))
        }
        (_, Reply::Null | Reply::Number(0)) => false,
        _ => command.may_write(),
    }
}

impl Reader {
    /// Checks that no error invites a client to repeat a pipeline that has already written, and counts the kind of the
    /// reply.
    fn check_retry_code(&mut self, request: &Request, reply: &Reply) -> Result<(), &'static str> {
        if !request.is_pipelined {
            self.last_write = None;
        }

        let event = match (reply.code(), &self.last_write) {
            (Some("LOADING" | "TRYAGAIN"), Some(_)) => {
                return Err("clients repeat the pipeline after this error, but an earlier command in it has written");
            }
            (Some("LOADING"), _) => "Redis LOADING",
            (Some("TRYAGAIN"), _) => "Redis TRYAGAIN",
            (Some("NOTDONE"), Some(Command::Exec)) => "Redis NOTDONE after EXEC",
            (Some("NOTDONE"), _) => "Redis NOTDONE",
            (Some("UNCERTAIN"), _) => "Redis UNCERTAIN",
            _ if reply.is_not_done() => "Redis other refusals",
            _ => History::REPLIES,
        };
        self.evidence.events.push(event);
        Ok(())
    }

    /// Follows the connection's transaction through one reply. Returns what the reply shows about the keys, if
    /// anything.
    fn on_reply(&mut self, command: &Command, reply: &Reply, sent: Time) -> Result<Option<Action>, &'static str> {
        let has_failed = reply.is_not_done() || reply.is_uncertain();
        self.has_failure |= has_failed;

        let is_status = |status: &str| matches!(reply, Reply::Status(text) if text == status);
        match (command, &mut self.queued) {
            (Command::Ping, _) if is_status("PONG") || reply.is_not_done() => {}
            (Command::Multi, _) if is_status("OK") => self.queued = Some(Vec::new()),
            (Command::Discard | Command::Unwatch, _) if is_status("OK") => self.queued = None,
            (Command::Watch(keys), _) if is_status("OK") => {
                self.has_rewatched |= keys.iter().any(|key| self.watched.contains(key));
                self.watched.extend(keys);
                return Ok(Some(Action::Watch(keys.clone())));
            }
            (Command::Watch(_), _) if has_failed => self.must_abort = true,
            (Command::Exec, _) => return self.on_exec(reply, sent),
            (Command::Data(command), Some(queued)) if is_status("QUEUED") => queued.push(command.clone()),
            (Command::Data(_), Some(_)) if reply.is_not_done() => self.must_abort = true,
            (Command::Data(command), None) if has_failed => {
                self.may_abort |= command.may_write() && !self.watched.is_empty();
                if reply.is_uncertain() {
                    self.add_uncertain(vec![command.clone()], sent);
                }
            }
            (Command::Data(command), None) => return Ok(Some(Action::Run(command.clone(), reply.clone()))),
            _ => return Err("the command has no such reply"),
        }
        Ok(None)
    }

    /// Checks the reply to an EXEC. Returns the commit or the abort that it shows; `None` if it shows nothing certain
    /// about the keys.
    fn on_exec(&mut self, reply: &Reply, sent: Time) -> Result<Option<Action>, &'static str> {
        let queued = self.queued.take().unwrap_or_default();
        let is_aborted = *reply == Reply::Null || reply.code() == Some("EXECABORT");
        if reply.is_not_done() || (self.must_abort && is_aborted) {
            return Ok(None);
        }
        if self.has_failure && reply.code() == Some("EXECABORT") {
            return Ok(None);
        }
        if self.must_abort {
            return Err("the transaction must not run after a failed WATCH or a refused command");
        }

        match reply {
            Reply::Null if self.may_abort => Ok(None),
            Reply::Null => {
                self.evidence.events.push(if self.has_rewatched {
                    "Redis aborts, two WATCHes"
                } else {
                    "Redis aborts"
                });
                let only_reads = !queued.iter().any(DataCommand::may_write);
                let may_have_forgotten = self.has_forgetful_leader || (only_reads && self.has_forgetful_node);
                Ok(Some(Action::Abort { may_have_forgotten }))
            }
            _ if reply.is_uncertain() => {
                self.add_uncertain(queued, sent);
                Ok(None)
            }
            Reply::Array(replies) if replies.len() == queued.len() => {
                self.evidence.events.push("Redis transactions");
                // As in Redis, a command whose right was withdrawn after it was queued fails alone.
                let pairs = queued.into_iter().zip(replies.clone());
                let ran = pairs.filter(|(_, reply)| reply.code() != Some("NOPERM"));
                Ok(Some(Action::Commit(ran.collect())))
            }
            _ => Err("the transaction has no such reply"),
        }
    }

    fn on_no_reply(&mut self, command: &Command, sent: Time) {
        self.evidence.events.push("Redis replies missing");
        match (command, &mut self.queued) {
            (Command::Multi, _) => self.queued = Some(Vec::new()),
            (Command::Data(command), Some(queued)) => queued.push(command.clone()),
            (Command::Data(command), None) => self.add_uncertain(vec![command.clone()], sent),
            (Command::Exec, Some(queued)) if !self.must_abort => {
                let queued = std::mem::take(queued);
                self.queued = None;
                self.add_uncertain(queued, sent);
            }
            (Command::Exec | Command::Discard, _) => self.queued = None,
            (Command::Unwatch, _) => self.must_abort = false,
            (Command::Ping | Command::Watch(_), _) => {}
        }
    }

    fn add_uncertain(&mut self, commands: Vec<DataCommand>, sent: Time) {
        if commands.iter().any(DataCommand::may_write) {
            self.evidence.uncertain.push(UncertainWrite { sent, commands });
        }
    }

    fn unwatch(&mut self) {
        if !self.watched.is_empty()
            && let Some(Step { sent, answered, .. }) = self.evidence.steps.last()
        {
            let sent = *sent;
            let answered = *answered;
            let action = Action::Unwatch;
            self.evidence.steps.push(Step { sent, answered, action });
        }

        self.watched.clear();
        self.has_rewatched = false;
        self.must_abort = false;
        self.may_abort = false;
    }
}
