//! How `synod user` and `synod settings` change the cluster's table: they read it, edit it, and replace it as a whole.
//!
//! The leader takes a replacement only for the table that was read. So a request can be sent twice without harm, and once the
//! table is another one, no earlier attempt can take effect any more.
//!
//! Not here: the edits (`user`, `settings`).

use super::diagnosis::STATUS_TIMEOUT;
use super::{CliError, CliResult, Exit, Global, exit};
use clap::Args;
use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use synod_client::blocking::{Client, Error};
use synod_client::probe::NodeStatus;
use synod_client::{Cause, End};
use synod_command::console::print_note;
use synod_paxos::Slot;
use synod_proto::cluster_config::{ClusterConfig, StoredConfig};
use synod_proto::wire::Code;

/// How often a command edits a newer table before it gives up, and the longest pause before it does.
const CONFLICTS_MAX: u32 = 100;
const CONFLICT_PAUSE_MS: u64 = 50;
/// How often one replacement is sent while its outcome is unknown.
const ATTEMPTS_MAX: u32 = 3;
/// How long a command waits for members that answer but are behind.
const APPLY_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a cluster has no table.
pub(super) const NO_TABLE: &str = "until `synod finish-upgrade`, each node takes the users from its own file, and the \
                                   settings from its flags";

/// The way back in.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct VoterFlag {
    /// If no admin can sign in: use the certificate of a current voter, given by --tls-cert and --tls-key. The nodes log this
    #[arg(long)]
    as_voter: bool,
}

impl VoterFlag {
    /// The flag may stand before or after a subcommand.
    pub(super) fn or(self, other: VoterFlag) -> VoterFlag {
        VoterFlag { as_voter: self.as_voter || other.as_voter }
    }
}

/// A connection for reading and changing the table.
pub(super) struct Editor {
    global: Global,
    client: Client,
    as_voter: bool,
}

/// What has become of a replacement.
enum Replaced {
    /// The table of this slot has it.
    Done(Slot),
    /// It has not taken effect, and never will, because this table has replaced the one that was read.
    Conflict(Arc<StoredConfig>),
}

impl Editor {
    pub(super) fn connect(global: &Global, VoterFlag { as_voter }: VoterFlag) -> CliResult<Editor> {
        let mut global = global.clone();
        if as_voter {
            global.tls = global.tls.of_node();
        }
        Ok(Editor { client: global.client()?, global, as_voter })
    }

    /// Whether this connection claims its right by a voter's certificate.
    pub(super) fn is_voter(&self) -> bool {
        self.as_voter
    }

    /// The flags of this connection.
    pub(super) fn global(&self) -> &Global {
        &self.global
    }

    pub(super) fn read(&mut self) -> CliResult<Arc<StoredConfig>> {
        self.read_if_present()?.ok_or_else(|| CliError::not_done(format!("not done: {NO_TABLE}")))
    }

    /// `None`: the cluster's protocol version has no table.
    pub(super) fn read_if_present(&mut self) -> CliResult<Option<Arc<StoredConfig>>> {
        match self.client.cluster_config(self.as_voter) {
            Ok(stored) => Ok(Some(stored)),
            Err(error) if has_code(&error, Code::NotSupported) => Ok(None),
            Err(error) => Err(not_done(error)),
        }
    }

    /// As [`Editor::read_if_present`], but also `None` if the user may not read the table.
    pub(super) fn read_if_permitted(&mut self) -> CliResult<Option<Arc<StoredConfig>>> {
        match self.client.cluster_config(self.as_voter) {
            Ok(stored) => Ok(Some(stored)),
            Err(error) if has_code(&error, Code::NotSupported) || has_code(&error, Code::Forbidden) => Ok(None),
            Err(error) => Err(not_done(error)),
        }
    }

    /// Replaces the table `stored` by what `edit` makes of it, and repeats that with a newer table after a conflict. Returns
    /// the slot from which the result is in force.
    ///
    /// `subject` is the part of a table that the edit is about. It shows whether an attempt with an unknown outcome has run.
    pub(super) fn update<T: PartialEq>(
        &mut self,
        mut stored: Arc<StoredConfig>,
        subject: impl Fn(&ClusterConfig) -> T,
        mut edit: impl FnMut(&ClusterConfig) -> CliResult<ClusterConfig>,
    ) -> CliResult<Slot> {
        for _ in 0..CONFLICTS_MAX {
            let next = edit(&stored.config)?;
            if next == stored.config {
                return Ok(stored.slot);
            }

            next.check().map_err(CliError::not_done)?;
            match replace(self, &stored, &next, &subject)? {
                Replaced::Done(slot) => return Ok(slot),
                Replaced::Conflict(newer) => stored = newer,
            }
        }
        Err(CliError::not_done("not done: other commands keep changing the users or settings; try again"))
    }

    /// Waits briefly until all members that answer have applied `slot`, and names the others. `consequence`: what that means.
    pub(super) fn await_members(&self, slot: Slot, consequence: &str) {
        #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
        let began = Instant::now();
        let applied = |node: &NodeStatus| node.view().ok().map(|status| Slot(status.applied));
        loop {
            let mut late = match members(&self.global) {
                Ok(members) => members,
                Err(error) => return print_note(format_args!("cannot ask which members have applied this: {error}")),
            };
            late.retain(|node| applied(node) < Some(slot));

            if late.iter().any(|node| applied(node).is_some()) && began.elapsed() < APPLY_WAIT {
                thread::sleep(POLL_INTERVAL);
                continue;
            }
            for node in late {
                let state = if applied(&node).is_some() { "is behind" } else { "does not answer" };
                print_note(format_args!("{} {state}, and has not confirmed this; {consequence}", name_of(&node)));
            }
            return;
        }
    }
}

/// The two requests for the table.
trait Table {
    fn get(&mut self) -> Result<Arc<StoredConfig>, Error>;
    fn put(&mut self, expected: Slot, next: &ClusterConfig) -> Result<Arc<StoredConfig>, Error>;
}

impl Table for Editor {
    fn get(&mut self) -> Result<Arc<StoredConfig>, Error> {
        self.client.cluster_config(self.as_voter)
    }

    fn put(&mut self, expected: Slot, next: &ClusterConfig) -> Result<Arc<StoredConfig>, Error> {
        self.client.replace_cluster_config(expected, next.clone(), self.as_voter)
    }
}

/// Sends a replacement of `base` until its outcome is known.
fn replace<T: PartialEq>(
    table: &mut impl Table,
    base: &StoredConfig,
    next: &ClusterConfig,
    subject: impl Fn(&ClusterConfig) -> T,
) -> CliResult<Replaced> {
    let error = match table.put(base.slot, next) {
        Ok(stored) => return Ok(Replaced::Done(stored.slot)),
        Err(error) if has_code(&error, Code::Refused) => {
            // Commands that run at once would otherwise collide again.
            thread::sleep(Duration::from_millis(fastrand::u64(..CONFLICT_PAUSE_MS)));
            let now = table.get().map_err(not_done)?;
            return if now.slot == base.slot {
                Err(not_done(error))
            } else {
                Ok(Replaced::Conflict(now))
            };
        }
        Err(error @ Error::NotDone(_)) => return Err(not_done(error)),
        Err(error) => error,
    };

    for attempts in 1..=ATTEMPTS_MAX {
        let Ok(now) = table.get() else { break };
        if now.slot == base.slot {
            // The lost attempt may still run, so even a refusal of this one decides nothing.
            if attempts < ATTEMPTS_MAX
                && let Ok(stored) = table.put(base.slot, next)
            {
                return Ok(Replaced::Done(stored.slot));
            }
        } else if subject(&now.config) == subject(next) {
            return Ok(Replaced::Done(now.slot));
        } else if subject(&now.config) == subject(&base.config) {
            return Ok(Replaced::Conflict(now));
        } else {
            // Another command has changed the same thing, before or after this one. A repeat could drop a second secret.
            break;
        }
    }

    let words = match error {
        Error::NotDone(failure) | Error::Unknown(failure) => End::Unknown(failure).to_string(),
        Error::Io(error) => format!("unknown, it may or may not take effect: {error}"),
    };
    Err(CliError::new(Exit::Unknown, format!("{words}; `synod user list` and `synod settings` show what is in force")))
}

fn has_code(error: &Error, code: Code) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Code(code))
}

/// The error for a read that has failed, or for a replacement that has certainly not run.
fn not_done(error: Error) -> CliError {
    let failure = match error {
        Error::NotDone(failure) | Error::Unknown(failure) => failure,
        Error::Io(error) => return error.into(),
    };
    if failure.cause == Cause::Code(Code::Refused) {
        return CliError::not_done(format!("not done: {}", failure.detail));
    }

    let advice = if failure.cause == Cause::NoEndpoint {
        format!("; {}", exit::CHECK_ENDPOINTS)
    } else {
        String::new()
    };
    let end = End::NotDone(failure);
    CliError::new(Exit::of(&end), format!("{end}{advice}"))
}

/// The status of each member, or why it gives none.
pub(super) fn members(global: &Global) -> io::Result<Vec<NodeStatus>> {
    let mut survey = global.survey(STATUS_TIMEOUT)?;
    survey.complete()?;
    let ids = survey.members();
    let mut nodes = survey.statuses()?;

    // A silent endpoint has no id. It stands for a member only if one has no row of its own.
    let are_all_listed = ids.iter().all(|id| nodes.iter().any(|node| node.id == Some(*id) && node.stray.is_none()));
    nodes.retain(|node| node.stray.is_none() && (node.id.is_some() || !are_all_listed || ids.is_empty()));
    Ok(nodes)
}

pub(super) fn name_of(node: &NodeStatus) -> String {
    node.id.map_or_else(|| node.address.clone(), |id| id.to_string())
}

/// Goes on only if the person at the terminal agrees to what `warning` says.
pub(super) fn ask(warning: &str) -> CliResult<()> {
    if !io::stdin().is_terminal() {
        return Err(CliError::usage(format!("{warning} Nothing was changed: add --yes to confirm without a terminal")));
    }

    write!(io::stderr(), "{warning} Go on? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CliError::new(Exit::No, "nothing was changed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use synod_client::Failure;

    /// Gives the prepared answers in their order.
    struct Script(VecDeque<Result<Arc<StoredConfig>, Error>>);

    impl Table for Script {
        fn get(&mut self) -> Result<Arc<StoredConfig>, Error> {
            self.0.pop_front().expect("no further request")
        }

        fn put(&mut self, expected: Slot, _: &ClusterConfig) -> Result<Arc<StoredConfig>, Error> {
            assert_eq!(expected, Slot(1), "only the table that was read may be replaced");
            self.get()
        }
    }

    fn table(slot: u64, users: &str) -> Result<Arc<StoredConfig>, Error> {
        let config = ClusterConfig { users: users.into(), ..ClusterConfig::default() };
        Ok(Arc::new(StoredConfig::after(None, Slot(slot), config)))
    }

    fn failure(cause: Cause) -> Failure {
        Failure { cause, tries: 1, detail: String::new(), reason: None }
    }

    fn lost() -> Result<Arc<StoredConfig>, Error> {
        Err(Error::Unknown(failure(Cause::Deadline)))
    }

    fn refused() -> Result<Arc<StoredConfig>, Error> {
        Err(Error::NotDone(failure(Cause::Code(Code::Refused))))
    }

    /// The outcome of replacing "old" in slot 1 by "new".
    fn outcome<const N: usize>(answers: [Result<Arc<StoredConfig>, Error>; N]) -> String {
        let mut script = Script(answers.into());
        let next = &table(2, "new").unwrap().config;
        let outcome = replace(&mut script, &table(1, "old").unwrap(), next, |config| config.users.clone());
        assert!(script.0.is_empty());
        match outcome {
            Ok(Replaced::Done(slot)) => format!("done in {}", slot.0),
            Ok(Replaced::Conflict(newer)) => format!("edit {}", newer.slot.0),
            Err(error) => format!("{:?}", error.exit()),
        }
    }

    #[test]
    fn refusal_is_a_conflict_only_if_the_table_has_changed() {
        assert_eq!(outcome([refused(), table(2, "other")]), "edit 2");
        assert_eq!(outcome([refused(), table(1, "old")]), "NotDone");
    }

    #[test]
    fn unknown_outcome_is_decided_by_the_table() {
        assert_eq!(outcome([lost(), table(3, "new")]), "done in 3");
        assert_eq!(outcome([lost(), table(1, "old"), table(2, "new")]), "done in 2");
        assert_eq!(outcome([lost(), table(1, "old"), refused(), table(2, "new")]), "done in 2");
        assert_eq!(outcome([lost(), table(2, "old")]), "edit 2");
    }

    #[test]
    fn undecided_outcome_stays_unknown() {
        assert_eq!(outcome([lost(), table(3, "other")]), "Unknown");
        assert_eq!(outcome([lost(), refused()]), "Unknown");
        let unchanged = || table(1, "old");
        assert_eq!(outcome([lost(), unchanged(), refused(), unchanged(), lost(), unchanged()]), "Unknown");
    }
}
