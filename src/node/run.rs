//! A node from start to end: combines directory, sockets and machine, and runs turns until it is asked to stop.

use super::cluster_name::{self, MistypedName};
use super::limits::SHUTDOWN_TIMEOUT;
use super::memory_meter::MemoryMeter;
use super::ownership;
use super::restart;
use super::rlimit;
use super::secured_directory::{self, LessSecure};
use super::server::{Server, ServerError};
use super::signals::Signals;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use synod_engine::env::Environment;
use synod_engine::fatal::Fatal;
use synod_engine::machine::{Machine, Settings};
use synod_engine::recover::{self, RecoverError, RecoveryEvent};
use synod_engine::start_memory::MemoryShortage;
use synod_engine::storage::scrub::Pace;
use synod_engine::storage::{Disk, OpenError, Options};
use synod_engine::thresholds::Thresholds;
use synod_engine::turn::{Flow, Turn};
use synod_gateway::Port;
use synod_gateway::access::Password;
use synod_gateway::config::{Config, TlsMode};
use synod_gateway::settings;
use synod_paxos::rules::Rules;
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::units::round_size;

/// Longest time that an ending node waits for its sockets to accept the last replies.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_millis(200);
/// Pause between two attempts to write them.
const LAST_REPLIES_PAUSE: Duration = Duration::from_millis(5);

/// One node in this process.
pub struct Node {
    pub(super) turn: Turn<Disk>,
    pub(super) server: Server,
    /// For a [restart].
    redis_password: Option<Password>,
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error("{0}")]
    Directory(#[source] OpenError),
    /// The data directory belongs to another user. The text names the owner and the next step.
    #[error("{0}; {1}")]
    OtherOwner(#[source] OpenError, String),
    /// The node had more security at its last start.
    #[error("{0}")]
    LessSecure(#[source] LessSecure),
    /// A new directory would get a cluster name that is probably a mistake.
    #[error("{0}")]
    MistypedName(#[source] MistypedName),
    /// A flag differs from the value with which the cluster has created its settings.
    #[error("{0}")]
    ChangedFlag(String),
    /// The sockets cannot be used.
    #[error("{0}")]
    Server(#[source] ServerError),
    /// The system provides no random numbers, which identities need.
    #[error("cannot get random numbers: {0}")]
    Randomness(getrandom::Error),
    /// The log is complete, but contains a chosen entry that this build cannot apply.
    #[error("the log cannot be applied: {0}")]
    CannotApply(String),
    /// The directory belongs to a node with other options.
    #[error("{0}")]
    OptionsMismatch(String),
    /// The data does not fit into memory.
    #[error("{0}")]
    Memory(#[source] MemoryShortage),
    /// The machine stopped at its start.
    #[error("{0}")]
    Fatal(#[source] Fatal),
}

/// A node above its quota starts all the same, so that keys can be deleted.
fn log_quota(machine: &Machine) {
    let quota = machine.limits().quota();
    let used = round_size(quota.usage);
    let own = round_size(quota.own);
    if quota.usage > quota.own {
        log::warn!("the data takes {used}, above the memory quota of {own}: delete keys, or raise --quota");
    } else {
        log::info!("the data takes {used} of the memory quota of {own}");
    }
}

/// Shows what each value of `evict` covers, before this node can lead.
fn log_cache(machine: &Machine) {
    let state = machine.state();
    for prefix in machine.evictor().prefixes() {
        if let Some(advice) = prefix.mistake() {
            log::warn!("--evict {prefix} looks like a mistake, and is ignored: {advice}");
            continue;
        }
        let start = prefix.as_bytes();
        let keys = state.stored_from(start).take_while(|(key, _)| key.starts_with(start)).count();
        log::info!("evict={prefix} covers {keys} of {} keys, which may be deleted near the quota", state.keys());
    }
}

/// Warns of a weak or probably mistyped Redis password, of a probably mistyped job queue, and of `--allow-faults`.
fn warn_of_risky_flags(config: &Config) {
    for queue in settings::queues(&config.founding.values) {
        if let Some(advice) = queue.mistake() {
            log::warn!(
                "--redis-redeliver {queue} looks like a mistake, because it covers only the lists whose names begin with it: {advice}"
            );
        }
    }

    if let Some(weakness) = config.redis_password.and_then(|password| password.weakness()) {
        log::warn!("{weakness}");
    }
    if config.redis_password.is_some_and(|password| password.has_outer_space()) {
        log::warn!(
            "the Redis password begins or ends with a space or a line break, which clients must send too: remove it \
             unless you intend that"
        );
    }

    if config.allow_faults {
        log::warn!(
            "--allow-faults: any admin, or any client if there are no users, can crash this node, through the client port \
             too; use it only for tests"
        );
    }
    if let Some(failures) = config.acceptor_failures {
        log::warn!("--acceptor-failures {failures}: this node stops voting at random; use it only for tests");
    }
}

/// One line with the node's addresses, and whether TLS and users are on.
fn describe_ports(config: &Config, server: &Server, table: Option<&StoredConfig>) -> String {
    let ports = server.listening().map(|(port, address)| format!("{address} ({port})"));
    let tls = match config.tls.as_ref().map(|tls| tls.mode) {
        None => "off",
        Some(TlsMode::Allow) => "optional",
        Some(TlsMode::Require) => "required",
    };
    let exceptions = match &Port::plaintext(config)[..] {
        [] => String::new(),
        plain => format!(", except on {}", plain.join(" and ")),
    };
    let users = match (table, &config.users) {
        (Some(stored), _) if !stored.config.users.is_empty() => "from the cluster".into(),
        (_, Some(file)) if server.has_users() => format!("from {file:?}"),
        _ => "off".into(),
    };

    format!(
        "listening on {}; advertised as {}; TLS {tls}{exceptions}; users {users}",
        ports.collect::<Vec<_>>().join(", "),
        config.advertise
    )
}

impl Node {
    /// Opens the addresses and the directory, and recovers from the log. The first turn may follow.
    ///
    /// # Errors
    /// [`StartError`]: nothing is left running.
    pub fn open(mut config: Config) -> Result<Node, StartError> {
        // This precedes the check of the addresses, whose refusal would suggest `--insecure` for a lost TLS setting.
        let disk = Disk::new(&config.data_dir);
        secured_directory::check(&disk, &config)?;
        cluster_name::check(&config).map_err(StartError::MistypedName)?;

        let wanted = config.max_connections;
        let room = rlimit::raise(wanted);
        config.max_connections = room.clients;
        if room.clients < wanted {
            let cut = room.clients;
            log::warn!("--max-connections {wanted} is reduced to {cut} by the open file limit");
        }

        if let Some(failures) = &mut config.acceptor_failures
            && failures.seed.is_none()
        {
            failures.seed = Some(getrandom::u32().map_err(StartError::Randomness)?.into());
        }

        // The addresses come first: a node that cannot listen must not use up a start of its directory.
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(StartError::Randomness)?;
        let mut server = Server::open(&config, room.sockets, secret).map_err(StartError::Server)?;

        let seed = getrandom::u64().map_err(StartError::Randomness)?;
        let mut turn = open_directory(disk.clone(), &config, seed)?;
        let table = turn.machine().state().cluster_config().cloned();
        secured_directory::check_table(&disk, &config, table.as_deref())?;
        if let Some(stored) = &table
            && let changed @ [_, ..] = &config.founding.changed(&stored.config)[..]
        {
            return Err(StartError::ChangedFlag(changed.join("; ")));
        }
        secured_directory::record(&disk, &config).map_err(StartError::Directory)?;
        turn.set_executor(server.executor());
        let mut thresholds = Thresholds::REAL;
        thresholds.unpaced_bytes = config.unpaced_bytes;
        turn.set_thresholds(thresholds);

        log_quota(turn.machine());
        warn_of_risky_flags(&config);

        // The start passes the state's users and settings on.
        turn.start(&mut server).map_err(StartError::Fatal)?;
        log::info!("{}", describe_ports(&config, &server, table.as_deref()));
        log_cache(turn.machine());
        Ok(Node { turn, server, redis_password: config.redis_password })
    }

    /// Handles the signals of this process. For `synodd`, not for tests.
    pub fn take_signals(&mut self, signals: Signals) -> Result<(), StartError> {
        self.server.take_signals(signals).map_err(StartError::Server)
    }

    /// The address for peers and clients.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.server.address(Port::Binary).ok_or(std::io::ErrorKind::NotConnected.into())
    }

    /// The sockets.
    pub fn server(&self) -> &Server {
        &self.server
    }

    #[cfg(test)]
    pub(super) fn server_mut(&mut self) -> &mut Server {
        &mut self.server
    }

    #[cfg(test)]
    pub(super) fn with_server<T>(&mut self, call: impl FnOnce(&mut Server, &Machine) -> T) -> T {
        call(&mut self.server, self.turn.machine())
    }

    /// The machine.
    pub fn machine(&self) -> &Machine {
        self.turn.machine()
    }

    /// Requests a clean end, as SIGTERM does.
    pub fn end(&mut self, why: &str) {
        self.server.end(why);
    }

    /// Runs one turn of the loop. True if it was the last.
    ///
    /// # Errors
    /// [`Fatal`]: the process must end.
    pub fn turn(&mut self) -> Result<bool, Fatal> {
        let flow = self.turn.run(&mut self.server)?;
        let ending_since = self.server.ending_since();
        let overdue = ending_since.is_some_and(|since| self.server.now().since(since) >= SHUTDOWN_TIMEOUT);
        Ok(flow == Flow::Finished || overdue)
    }

    /// Runs turns until a requested clean end is complete. Everything that was written is synced then. A node that must
    /// [restart] replaces the process, so this is for `synodd`, not for tests.
    ///
    /// # Errors
    /// [`Fatal`]: the process must end, non-zero.
    pub fn run(mut self) -> Result<(), Fatal> {
        match self.run_to_end() {
            Err(Fatal::NeedsRestart) => self.restart(),
            ended => ended,
        }
    }

    fn run_to_end(&mut self) -> Result<(), Fatal> {
        while !self.turn()? {}
        self.send_last_replies()
    }

    /// Continues from a fetched snapshot in a new start, unless the node was asked to end. The new start would not know that.
    fn restart(&mut self) -> Result<(), Fatal> {
        log::info!(
            "the fetched snapshot does not fit into memory beside the old data, so this node restarts to load it"
        );
        log::logger().flush();
        if self.server.is_asked_to_end() {
            log::info!("ended");
            return Ok(());
        }

        let Err(error) = restart::execute_again(self.redis_password);
        log::error!("this node cannot restart itself: {error}");
        Err(Fatal::NeedsRestart)
    }

    /// Sends the last replies. The turns that this takes also sync the remaining records.
    fn send_last_replies(&mut self) -> Result<(), Fatal> {
        let until = self.server.now() + LAST_REPLIES_TIMEOUT;
        loop {
            self.server.flush();
            if self.server.is_flushed() || self.server.now() >= until {
                self.turn.finish(&mut self.server)?;
                log::info!("ended");
                return Ok(());
            }
            std::thread::sleep(LAST_REPLIES_PAUSE);
            self.turn.run(&mut self.server)?;
        }
    }
}

/// Opens the directory and recovers a machine from it.
#[expect(clippy::disallowed_methods, reason = "the duration of a start is logged")]
fn open_directory(disk: Disk, config: &Config, seed: u64) -> Result<Turn<Disk>, StartError> {
    let options = Options {
        segment_bytes: u32::try_from(config.segment_bytes).unwrap_or(u32::MAX),
        snapshot_bytes: config.snapshot_bytes,
        scrub: Pace { bytes_per_second: config.scrub_bytes_per_second, ..Pace::default() },
        ..Options::new(config.node, config.cluster_name.clone(), seed)
    };
    let settings = Settings {
        seed,
        rules: Rules::KEPT, // a node that serves clients never breaks a rule
        ..config.settings()
    };

    if let Some(bytes) = synod_platform::memory_limit() {
        log::info!("this node may use {} of memory, and now loads its data", round_size(bytes));
        // If the kernel kills the node meanwhile, this line is the only hint.
        log::logger().flush();
    }
    let mut meter = MemoryMeter::open().map(MemoryMeter::for_start);
    let mut measure = || meter.as_mut().and_then(|measure| measure());

    let mut records: u64 = 0;
    let began = Instant::now();
    let opened = recover::recover_within(disk, &options, settings, &mut measure, |reading| match reading {
        RecoveryEvent::Record(_) => records += 1,
        RecoveryEvent::LogLost => records = 0,
    });
    let (turn, identity) = opened.map_err(|why| match why {
        RecoverError::Directory(error) => match ownership::advice(&error, &config.data_dir) {
            Some(advice) => StartError::OtherOwner(error, advice),
            None => StartError::Directory(error),
        },
        RecoverError::CannotApply(reason) => StartError::CannotApply(reason),
        RecoverError::OptionsMismatch(reason) => StartError::OptionsMismatch(reason),
        RecoverError::Memory(shortage) => StartError::Memory(shortage),
    })?;

    let NodeId(id) = config.node;
    log::info!(
        "synodd {} node {id} of cluster {:?}, incarnation {}, start {}",
        env!("CARGO_PKG_VERSION"),
        config.cluster_name,
        identity.incarnation,
        identity.start().counter
    );

    let machine = turn.machine();
    let snapshot = match machine.consensus().restored() {
        Slot::ZERO => "no snapshot".into(),
        slot => format!("the snapshot of slot {slot}"),
    };
    log::info!(
        "{} up to slot {} read back from {} in {} ms: {snapshot} and {records} records",
        synod_proto::units::counted(machine.state().keys() as u64 - machine.state().flushed_keys(), "key"),
        machine.state().applied(),
        config.data_dir.display(),
        began.elapsed().as_millis()
    );
    Ok(turn)
}

impl StartError {
    /// The exit code of `synodd`; `--help` lists them.
    pub fn exit_code(&self) -> u8 {
        match self {
            StartError::LessSecure(_)
            | StartError::MistypedName(_)
            | StartError::ChangedFlag(_)
            | StartError::Server(
                ServerError::NotLoopback(_)
                | ServerError::Parent(_)
                | ServerError::Certificates(_)
                | ServerError::Users(_),
            ) => 2,
            // A supervisor does not restart a node after exit code 3, and these errors may be temporary.
            StartError::Directory(error) if error.is_no_space() || error.is_io_error() => 1,
            StartError::Directory(_)
            | StartError::OtherOwner(..)
            | StartError::CannotApply(_)
            | StartError::OptionsMismatch(_) => 3,
            StartError::Server(_) | StartError::Randomness(_) => 4,
            StartError::Memory(_) | StartError::Fatal(_) => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;
    use synod_engine::storage::Failure;

    #[test]
    fn a_start_on_a_failing_disk_has_an_exit_code_after_which_it_is_repeated() {
        for (errno, code) in [(Errno::IO, 1), (Errno::NOSPC, 1), (Errno::ACCESS, 3)] {
            let failed = ["read", "write", "sync"].map(|op| Failure::new(op, "data/IDENTITY", errno.into()).into());
            let unlocked = OpenError::CannotWrite { directory: "data".into(), source: errno.into() };
            for error in failed.into_iter().chain([unlocked]).map(StartError::Directory) {
                assert_eq!(error.exit_code(), code, "{error}");
            }
        }
    }
}
