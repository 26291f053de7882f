//! `synod cluster`: runs a cluster on this machine until Ctrl-C.

use super::local::{ClusterError, LocalCluster, Options};
use super::torture;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use std::io::{self, IsTerminal, Read};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;
use synod_command::console;
use synod_node::environment;
use synod_proto::units;

/// Time for the nodes to connect, found the cluster and elect a leader.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait for log lines before the next check for Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of log lines that are held back while the cluster starts.
const HELD_LINES_MAX: usize = 10_000;

/// Run a local cluster: until Ctrl-C, or for a command or script
///
/// The command of --exec runs in /bin/sh, without the secrets and certificates of your other clusters. If the cluster
/// does not start, the command does not run, and the exit code is not 0.
///
/// With --run and --exec, the exit code is normally the command's. If the script fails, it is the script's, and the
/// command gets SIGTERM, and SIGKILL after 10 s. If the command ends first, the rest of the script is skipped, unless
/// the command has succeeded and the script has an `expect`. A --check that fails or is undecided also fails the run.
#[derive(Args, Clone, Debug)]
#[command(mut_args(environment::clean))]
pub struct ClusterArgs {
    /// Start an empty cluster on free ports, and delete its data at the end
    #[arg(long, conflicts_with_all = ["data_dir", "torture"])]
    pub temporary: bool,

    /// Run this shell command once all nodes are ready, and exit with its code. It gets SYNOD_ENDPOINTS, SYNOD_URLS and
    /// REDIS_URL. With --run, the script runs at the same time
    #[arg(long, value_name = "COMMAND", conflicts_with = "torture", value_parser = NonEmptyStringValueParser::new())]
    pub exec: Option<String>,

    /// Number of nodes
    #[arg(long, default_value_t = 3, env = "SYNOD_NODES", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub nodes: u16,

    /// Port of node 1; the other nodes follow. Debug ports are 100 higher, Redis ports 200, and the HTTP API 500
    #[arg(long, default_value_t = 7001, env = "SYNOD_BASE_PORT", value_parser = parse_base_port)]
    pub base_port: u16,

    /// Where the nodes keep their data [default: data/N-nodes]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Require TLS; creates certificates in the data directory, for the nodes and for the user `admin`
    #[arg(long)]
    pub tls: bool,

    /// Kill, pause, isolate and slow down nodes under load for this long, check the clients' results, and exit
    #[arg(long, value_name = "DURATION", value_parser = units::parse_positive_duration)]
    pub torture: Option<Duration>,

    /// Run a workload script, which may `kill` and `start` nodes, and exit
    #[arg(long, value_name = "FILE", conflicts_with = "torture")]
    pub run: Option<PathBuf>,

    /// Seed for --torture or --run [default: random, and printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,

    /// With --run: record every operation for `synod check`
    #[arg(long, value_name = "FILE", requires = "run")]
    pub history: Option<PathBuf>,

    /// With --run: check that the results are linearizable; exit with 1 if not, or 4 if undecided
    #[arg(long, requires = "run")]
    pub check: bool,

    /// With --run: time limit for --check
    #[arg(long, value_name = "TIME", requires = "run", default_value = "60s", value_parser = units::parse_positive_duration)]
    pub check_time: Duration,

    /// Extra flags for every node, after `--`; `--sentinel-listen '{sentinel}'` opens Sentinel ports, 300 above the nodes' own
    #[arg(last = true, value_name = "SYNODD FLAGS")]
    pub flags: Vec<String>,

    /// Whether `--base-port` is on the command line. A temporary cluster ignores the flag's variable.
    #[arg(skip)]
    pub has_port_flag: bool,
}

impl ClusterArgs {
    /// Whether standard output gets the statistics of a script.
    pub fn prints_statistics(&self) -> bool {
        self.run.is_some() && self.exec.is_none()
    }
}

fn parse_base_port(text: &str) -> Result<u16, &'static str> {
    let port = text.parse().ok().filter(|port| (1..=65_000).contains(port));
    port.ok_or("expected a port from 1 to 65000; --temporary chooses free ports")
}

/// Runs the command, and returns its exit code.
pub fn run(args: &ClusterArgs) -> u8 {
    let result = match args.torture {
        Some(duration) => torture(args, duration),
        None => run_until_interrupted(args),
    };
    result.unwrap_or_else(|error| report(&error))
}

/// Prints an error, and returns its exit code.
pub fn report(error: &ClusterError) -> u8 {
    console::print_note(format_args!("synod cluster: {error}"));
    match error {
        ClusterError::PortTaken { .. }
        | ClusterError::CannotRun { .. }
        | ClusterError::Certificates(_)
        | ClusterError::Secured { .. } => 2,
        ClusterError::Interrupted => 130,
        ClusterError::Ended { .. } | ClusterError::NoLeader | ClusterError::NotReady { .. } | ClusterError::Io(_) => 5,
    }
}

/// Counts SIGINT, SIGTERM and SIGHUP: the first one stops the cluster cleanly, the second one kills it. A signal
/// handler writes a byte to a socket for each.
pub(super) struct Interrupts {
    reader: UnixStream,
    count: usize,
}

impl Interrupts {
    pub(super) fn listen() -> io::Result<Interrupts> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
            console::signals::remember(signal)?;
            signal_hook::low_level::pipe::register(signal, writer.try_clone()?)?;
        }
        Ok(Interrupts { reader, count: 0 })
    }

    /// Number of signals so far.
    pub(super) fn count(&mut self) -> usize {
        let mut bytes = [0; 16];
        while let Ok(more @ 1..) = self.reader.read(&mut bytes) {
            self.count += more;
        }
        self.count
    }
}

/// The cluster's options for these flags.
pub fn options(args: &ClusterArgs) -> Result<Options, ClusterError> {
    let own = std::env::current_exe().map_err(ClusterError::Io)?;
    let mut flags = vec!["--allow-faults".to_string()];
    flags.extend(args.flags.iter().cloned());

    let mut options = Options {
        nodes: args.nodes,
        base_port: args.base_port,
        data_dir: args.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("data/{}-nodes", args.nodes))),
        synodd: own.with_file_name("synodd"),
        flags,
        is_tls: args.tls,
    };
    options.serve_redis();
    options.serve_api();

    // The nodes would refuse to start too, but their advice names flags and variables that this command does not take.
    let has_tls_flag = args.flags.iter().any(|flag| flag.starts_with("--tls-"));
    if !args.tls && !has_tls_flag && synod_node::has_required_tls(&options.data_dir.join("1")) {
        return Err(ClusterError::Secured { synod: own, nodes: args.nodes, data_dir: options.data_dir });
    }
    Ok(options)
}

fn start(args: &ClusterArgs, is_fixture: bool) -> Result<LocalCluster, ClusterError> {
    let mut options = options(args)?;

    // A data directory of 0.14.0 has its users in this file, until its upgrade is finished.
    let users = options.data_dir.join("users");
    let decides = |flag: &String| flag.starts_with("--users") || flag.starts_with("--tls-mode");
    if args.tls && users.exists() && !args.flags.iter().any(decides) {
        options.flags.extend(["--users".into(), users.display().to_string()]);
    }

    let start = if is_fixture { LocalCluster::start_fixture } else { LocalCluster::start };
    start(options)
}

/// Starts a cluster, and waits until all its nodes are ready. Also returns the leader.
pub fn start_ready(
    args: &ClusterArgs,
    is_interrupted: impl FnMut() -> bool,
) -> Result<(LocalCluster, u16), ClusterError> {
    let mut cluster = start(args, true)?;
    cluster.set_temporary(args.temporary);
    let leader = wait_quietly(&mut cluster, true, is_interrupted)?;
    Ok((cluster, leader))
}

/// Waits for a leader, and for a test fixture until all nodes are ready. The routine lines of a start would push other
/// output off the screen, so they are shown only if the start fails.
pub fn wait_quietly(
    cluster: &mut LocalCluster,
    is_fixture: bool,
    is_interrupted: impl FnMut() -> bool,
) -> Result<u16, ClusterError> {
    let ids = if is_fixture { cluster.ids() } else { Vec::new() };
    let mut log = LogPrinter::default();
    let mut held = Vec::new();
    let started = cluster.wait_for_nodes(&ids, LEADER_TIMEOUT, is_interrupted, |id, line| {
        if is_routine(line, is_fixture) && held.len() < HELD_LINES_MAX {
            held.push((id, line.to_string()));
        } else {
            log.print(id, line);
        }
    });

    if !matches!(started, Ok(_) | Err(ClusterError::Interrupted)) {
        for (id, line) in &held {
            log.print(*id, line);
        }
    }
    started
}

/// Starts the cluster, prints its log until Ctrl-C, and stops it. Returns the exit code.
fn run_until_interrupted(args: &ClusterArgs) -> Result<u8, ClusterError> {
    let mut interrupts = Interrupts::listen().map_err(ClusterError::Io)?;
    let mut cluster = start(args, args.temporary)?;
    cluster.set_temporary(args.temporary);
    let is_quiet = args.temporary && !io::stdout().is_terminal();
    let mut log = LogPrinter { is_quiet, ..LogPrinter::default() };

    // Only a temporary cluster waits for all nodes. With old data, a node may never become ready, and the user needs
    // the others to repair it.
    match wait_quietly(&mut cluster, args.temporary, || interrupts.count() > 0) {
        Ok(leader) => {
            let text = welcome(&cluster, leader, args.temporary);
            console::print(text.as_bytes()).map_err(ClusterError::Io)?;
        }
        Err(ClusterError::Interrupted) => {}
        Err(error) => return Err(error),
    }

    while interrupts.count() == 0 {
        for (id, status) in cluster.pump(POLL_INTERVAL, |id, line| log.print(id, line)).map_err(ClusterError::Io)? {
            log.print(id, &format!("ended: {status}; the others continue while they are a majority"));
            log.print(id, &format!("to start it again: {}", cluster.command_line(id)));
        }
        if cluster.ids().iter().all(|id| !cluster.is_running(*id)) {
            console::print_note("all nodes have ended");
            return Ok(1);
        }
    }

    if !is_quiet {
        let nodes = console::counted(args.nodes.into(), "node");
        console::print_note(format_args!("\nstopping {nodes} (Ctrl-C again kills at once)"));
    }
    let is_killed = || interrupts.count() > 1;
    cluster.stop(is_killed, |id, line| log.print(id, line)).map_err(ClusterError::Io)?;
    Ok(0)
}

/// Whether a log line may be hidden: it is at the level INFO, or warns that a test fixture is only for tests.
fn is_routine(line: &str, is_fixture: bool) -> bool {
    let (head, message) = line.split_once("] ").unwrap_or_default();
    let is_expected = head.contains("INFO ") || is_fixture && message.starts_with("--allow-faults:");
    is_expected && std::env::var_os("RUST_LOG").is_none()
}

/// Runs `--torture`, and returns the exit code.
fn torture(args: &ClusterArgs, duration: Duration) -> Result<u8, ClusterError> {
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
    let directory = args
        .data_dir
        .clone()
        .unwrap_or_else(|| std::env::temp_dir().join(format!("synod-torture-{seed}-{}", std::process::id())));
    console::print_note(format_args!("torture of {} nodes for {duration:?}, seed {seed}", args.nodes));
    let mut interrupts = Interrupts::listen().map_err(ClusterError::Io)?;

    let options = Options { data_dir: directory.clone(), ..options(args)? };
    let settings = torture::Settings { seed, duration, directory: directory.clone(), is_verbose: true };
    // The archiver is `synod`. It may be missing: another program that calls this function may have only `synodd`
    // beside it.
    let synod = Some(options.synodd.with_file_name("synod")).filter(|synod| synod.exists());
    let minimum = torture::Operations::default();
    let report = torture::run_with_archiver(options, &settings, minimum, synod.as_deref(), || interrupts.count() > 0);

    let code = match &report {
        Ok((report, archive)) if archive.as_ref().is_none_or(|archive| archive.violation.is_none()) => report.code(),
        _ => 1,
    };
    // A temporary directory is removed after a run that has passed (0) or was interrupted (130).
    if args.data_dir.is_none() && matches!(code, 0 | 130) {
        let _ = std::fs::remove_dir_all(&directory); // a leftover directory is harmless
    } else {
        console::print_note(format_args!("data, logs and the remaining histories are in {}", directory.display()));
    }

    let (report, archive) = report?;
    let archive = archive.map_or("no archive was checked\n".into(), |archive| archive.to_string());
    console::print(format!("{archive}{report}").as_bytes()).map_err(ClusterError::Io)?;
    Ok(code)
}

/// The text that greets the user: the addresses of the nodes, and commands to try.
fn welcome(cluster: &LocalCluster, leader: u16, is_temporary: bool) -> String {
    let node = |id: u16| {
        let role = if id == leader { "  leader" } else { "" };
        let address = cluster.address(id);
        let debug = cluster.debug_address(id);
        let redis = cluster.redis_address(id);
        let api = cluster.api_address(id);
        let sentinel = cluster.has_sentinel_ports().then(|| format!("  sentinel {}", cluster.sentinel_address(id)));
        let sentinel = sentinel.unwrap_or_default();
        format!("node {id}  {address}  debug {debug}  redis {redis}{sentinel}  http {api}{role}\n")
    };
    let nodes: String = cluster.ids().into_iter().map(node).collect();

    let redis = cluster.redis_address(leader).port();
    let debug = cluster.debug_address(leader);
    let api = cluster.api_address(leader);
    let ip = debug.ip();
    let port = debug.port();
    let examples = match cluster.certificates() {
        None => {
            format!(
                "  printf 'status\\nquit\\n' | nc {ip} {port}
  redis-cli -p {redis} get color
  curl {api}/v1/keys/color\n"
            )
        }
        Some(_) => format!(
            "  synod debug {leader} status
  redis-cli -p {redis} --tls --cacert \"$SYNOD_TLS_CA\" --cert \"$SYNOD_TLS_CERT\" --key \"$SYNOD_TLS_KEY\" get color
  curl --cacert \"$SYNOD_TLS_CA\" --cert \"$SYNOD_TLS_CERT\" --key \"$SYNOD_TLS_KEY\" https://{api}/v1/keys/color
  synod user add shop own=shop/   # a user who is confined to that prefix; prints its secret\n"
        ),
    };

    let page = cluster.debug_address(cluster.follower_of(leader));
    // In a terminal that stays open, REDIS_URL would also redirect programs that have nothing to do with Synod.
    let variables =
        cluster.address_variables(leader).into_iter().filter(|(name, _)| is_temporary || *name != "REDIS_URL");
    let exports: String = variables.map(|(name, value)| format!("  export {name}={value}\n")).collect();
    let data = if is_temporary { "is then deleted" } else { "stays" };

    format!(
        "\n{nodes}\nwatch the nodes agree: http://{page}/\n\ntry, in another terminal:
{}{exports}{}  synod put color blue
  synod get color
{examples}Ctrl-C stops the cluster; its data {data}.\n\n",
        path_line(),
        cluster.exports(),
    )
}

/// A shell command that adds the directory of this `synod` to the PATH. Empty if it is unknown.
fn path_line() -> String {
    let own = std::env::current_exe().ok();
    let directory = own.as_deref().and_then(|path| path.parent()).and_then(|path| path.to_str());
    let quoted = directory.and_then(|path| shlex::try_quote(path).ok());
    quoted.map_or_else(String::new, |path| format!("  export PATH={path}:\"$PATH\"\n"))
}

/// Prints log lines with the node's name, coloured on a terminal.
pub struct LogPrinter {
    is_coloured: bool,
    is_quiet: bool,
}

impl Default for LogPrinter {
    fn default() -> LogPrinter {
        let is_refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        LogPrinter { is_coloured: io::stderr().is_terminal() && !is_refused, is_quiet: false }
    }
}

impl LogPrinter {
    /// A printer that leaves out routine lines.
    pub fn quiet() -> LogPrinter {
        LogPrinter { is_quiet: true, ..LogPrinter::default() }
    }

    /// Prints one log line of node `id` to standard error.
    pub fn print(&mut self, id: u16, line: &str) {
        const COLOURS: [u8; 6] = [36, 33, 35, 32, 34, 31];
        if self.is_quiet && is_routine(line, true) {
            return;
        }
        if self.is_coloured {
            let colour = COLOURS[usize::from(id - 1) % COLOURS.len()];
            console::print_note(format_args!("\x1b[{colour}mn{id}\x1b[0m {line}"));
        } else {
            console::print_note(format_args!("n{id} {line}"));
        }
    }
}
