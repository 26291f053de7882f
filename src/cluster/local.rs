//! Runs nodes as child processes, each with its own data directory. A node ends when its launcher does.

mod error;
mod options;
mod process;

pub use error::ClusterError;
pub use options::{API_ADDRESS, Options, REDIS_ADDRESS, SENTINEL_ADDRESS};

use process::NodeProcess;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io::{self};
use std::iter;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant, SystemTime};
use synod_client::Security;
use synod_client::probe::DEBUG_PORT_OFFSET;
use synod_client::tls::Files;
use synod_engine::storage::files::volatile_file_system;
use synod_node::certs::{CertsError, Folder, Holder};

/// A node's Redis port is its client port plus this number.
const REDIS_PORT_OFFSET: u16 = 200;
/// A node's Sentinel port is its client port plus this number.
const SENTINEL_PORT_OFFSET: u16 = 300;
/// A node's HTTP API port is its client port plus this number. 400 is left to `--http-listen`.
const API_PORT_OFFSET: u16 = 500;
/// Time for a clean end before a node is killed. A node needs at most one second.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Default timeout for a command at a debug port.
const DEBUG_TIMEOUT: Duration = Duration::from_millis(500);
/// These variables describe one particular node, such as that of the container in which a test fixture runs.
const NODE_VARIABLES: [&str; 8] = [
    "SYNOD_JOIN",
    "SYNOD_LISTEN",
    "SYNOD_ADVERTISE",
    "SYNOD_DEBUG_LISTEN",
    "SYNOD_HTTP_LISTEN",
    "SYNOD_SENTINEL_LISTEN",
    "SYNOD_REDIS_ADVERTISE",
    "SYNOD_STARTED_FILE",
];
/// All nodes of a cluster on this machine. Dropping it kills the running ones.
pub struct LocalCluster {
    options: Options,
    /// The nodes in `--cluster` or `--join`.
    listed: Vec<u16>,
    uses_join: bool,
    /// Variables that the nodes do not inherit.
    hidden_variables: &'static [&'static str],
    /// Log lines that contain this text are dropped.
    hidden_warning: Option<&'static str>,
    certificates: Option<Folder>,
    nodes: BTreeMap<u16, NodeProcess>,
    debug_timeout: Duration,
}

impl LocalCluster {
    /// Checks that all ports are free, then starts all nodes.
    ///
    /// # Errors
    /// [`ClusterError`]. No node is left running.
    pub fn start(options: Options) -> Result<LocalCluster, ClusterError> {
        let all = options.nodes;
        LocalCluster::start_founders(options, all)
    }

    /// Like [`LocalCluster::start`], but the nodes inherit no addresses from the environment.
    pub fn start_fixture(options: Options) -> Result<LocalCluster, ClusterError> {
        let all = options.nodes;
        LocalCluster::launch(options, all, false, &NODE_VARIABLES)
    }

    /// Like [`LocalCluster::start`], but only the first `founders` nodes are listed and started. The others get ports and
    /// certificates, so that they can join later.
    pub fn start_founders(options: Options, founders: u16) -> Result<LocalCluster, ClusterError> {
        LocalCluster::launch(options, founders, false, &[])
    }

    fn launch(
        options: Options,
        founders: u16,
        uses_join: bool,
        hidden_variables: &'static [&'static str],
    ) -> Result<LocalCluster, ClusterError> {
        let mut cluster = LocalCluster {
            uses_join,
            hidden_variables,
            hidden_warning: None,
            listed: (1..=founders).collect(),
            nodes: BTreeMap::new(),
            certificates: None,
            debug_timeout: DEBUG_TIMEOUT,
            options,
        };

        // Check the ports of all nodes before any node starts.
        let has = |name| cluster.options.flags.iter().any(|flag| flag == name);
        let [has_redis, has_sentinel, has_api] = [REDIS_ADDRESS, SENTINEL_ADDRESS, API_ADDRESS].map(has);
        for id in cluster.ids() {
            let redis = has_redis.then(|| (cluster.redis_address(id).port(), "Redis clients"));
            let sentinel = has_sentinel.then(|| (cluster.sentinel_address(id).port(), "questions to a Sentinel"));
            let api = has_api.then(|| (cluster.api_address(id).port(), "the HTTP API"));
            let ports = [(cluster.port(id), "peers and clients"), (cluster.debug_port(id), "the debug port")];
            for (port, purpose) in ports.into_iter().chain(redis).chain(sentinel).chain(api) {
                if probe_port(port).is_err() {
                    return Err(ClusterError::PortTaken { port, purpose });
                }
            }
        }

        if cluster.options.is_tls {
            cluster.certificates = Some(cluster.open_certificates().map_err(ClusterError::Certificates)?);
        }
        for id in 1..=founders {
            cluster.start_node(id)?;
        }
        Ok(cluster)
    }

    /// Opens the certificates, or makes them at the first start.
    fn open_certificates(&self) -> Result<Folder, CertsError> {
        let path = self.options.data_dir.join("certs");
        if path.exists() {
            return Folder::open(&path);
        }
        let nodes = self.members(&self.ids()).parse().map_err(CertsError::Refused)?;
        #[expect(clippy::disallowed_methods, reason = "certificates have dates")]
        let now = SystemTime::now();
        Folder::create(&path, "synod", nodes, now)
    }

    /// The certificates of the nodes and of some users. `None` without TLS.
    pub fn certificates(&self) -> Option<&Folder> {
        self.certificates.as_ref()
    }

    /// Shell commands that give `synod` the certificate of the user `admin`. Empty without TLS.
    pub(crate) fn exports(&self) -> String {
        let certificates = self.certificates.as_ref();
        certificates.map_or_else(String::new, |folder| folder.exports(&Holder::User("admin".into())))
    }

    /// The variables that `LocalCluster::exports` sets.
    pub fn tls_variables(&self) -> Vec<(&'static str, PathBuf)> {
        let Some(folder) = &self.certificates else { return Vec::new() };
        let Files { ca, own } = folder.files(&Holder::User("admin".into()));
        let files = iter::once(ca).chain(own.into_iter().flat_map(<[PathBuf; 2]>::from));
        let files = files.map(|file| std::path::absolute(&file).unwrap_or(file));
        ["SYNOD_TLS_CA", "SYNOD_TLS_CERT", "SYNOD_TLS_KEY"].into_iter().zip(files).collect()
    }

    /// The variables that lead `synod`, the libraries and Redis clients to this cluster.
    pub fn address_variables(&self, leader: u16) -> Vec<(&'static str, String)> {
        let secure = if self.options.is_tls { "s" } else { "" };
        let url =
            |scheme: &str, flag: &str, id: u16| Some(format!("{scheme}{secure}://{}", self.flag_value(id, flag)?));
        let urls: Option<Vec<String>> = self.listed.iter().map(|id| url("http", "--api-listen", *id)).collect();
        let mut variables = vec![("SYNOD_ENDPOINTS", self.endpoints())];
        variables.extend(urls.map(|urls| ("SYNOD_URLS", urls.join(","))));
        variables.extend(url("redis", "--redis-listen", self.follower_of(leader)).map(|url| ("REDIS_URL", url)));
        variables
    }

    /// A node whose address keeps working when the user stops the leader, unless the leader is the only node.
    pub(crate) fn follower_of(&self, leader: u16) -> u16 {
        self.ids().into_iter().find(|id| *id != leader).unwrap_or(leader)
    }

    fn flag_value(&self, id: u16, name: &str) -> Option<String> {
        let flags = self.flags(id);
        let words = flags.iter().flat_map(|flag| flag.splitn(2, '='));
        words.skip_while(|word| *word != name).nth(1).map(str::to_owned)
    }

    /// How clients connect: as the user `admin`, or in plain text.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub fn security(&self) -> io::Result<Security> {
        let Some(folder) = &self.certificates else {
            return Ok(Security::default());
        };
        let Files { ca, own } = folder.files(&Holder::User("admin".into()));
        Security::tls(ca, own).map_err(io::Error::other)
    }

    /// The node ids, ascending.
    pub fn ids(&self) -> Vec<u16> {
        (1..=self.options.nodes).collect()
    }

    /// The address of node `id` for peers and clients.
    pub fn address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port(id)).into()
    }

    /// The address of node `id`'s debug port.
    pub fn debug_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.debug_port(id)).into()
    }

    /// The address of node `id` for Redis clients, if a flag makes it listen there.
    pub fn redis_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port(id) + REDIS_PORT_OFFSET).into()
    }

    /// The address of node `id`'s HTTP API, if a flag makes it listen there.
    pub fn api_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port(id) + API_PORT_OFFSET).into()
    }

    /// Whether the nodes listen at [`LocalCluster::redis_address`].
    pub(crate) fn has_redis_ports(&self) -> bool {
        self.options.flags.iter().any(|flag| flag.ends_with(REDIS_ADDRESS))
    }

    /// Whether the nodes listen at [`LocalCluster::sentinel_address`].
    pub(crate) fn has_sentinel_ports(&self) -> bool {
        self.options.flags.iter().any(|flag| flag.ends_with(SENTINEL_ADDRESS))
    }

    /// The address where node `id` answers like a Sentinel, if a flag makes it listen there.
    pub fn sentinel_address(&self, id: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port(id) + SENTINEL_PORT_OFFSET).into()
    }

    /// The listed nodes in the format of `--endpoints`.
    pub fn endpoints(&self) -> String {
        let addresses: Vec<String> = self.listed.iter().map(|id| self.address(*id).to_string()).collect();
        addresses.join(",")
    }

    /// The data directory of node `id`.
    pub fn data_dir(&self, id: u16) -> PathBuf {
        self.options.data_dir.join(id.to_string())
    }

    /// Whether node `id` is running, as of the last [`LocalCluster::pump`].
    pub fn is_running(&self, id: u16) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.child.is_some())
    }

    /// The process id of node `id`. `None` if it is not running.
    pub fn pid(&self, id: u16) -> Option<u32> {
        self.nodes.get(&id)?.child.as_ref().map(Child::id)
    }

    /// Nodes that are started from now on run this binary, perhaps that of another version.
    pub fn set_synodd(&mut self, synodd: PathBuf) {
        self.options.synodd = synodd;
    }

    /// Nodes that are started from now on have these additional flags ([`Options::flags`]).
    pub fn set_flags(&mut self, flags: Vec<String>) {
        self.options.flags = flags;
    }

    /// Nodes that are started from now on have `--join` instead of `--cluster`, or the reverse.
    pub fn set_uses_join(&mut self, uses_join: bool) {
        self.uses_join = uses_join;
    }

    /// Nodes that are started from now on have these nodes in `--cluster` or `--join`.
    pub fn set_listed(&mut self, ids: Vec<u16>) {
        self.listed = ids;
    }

    /// For a temporary cluster, hides the nodes' warning that their file system will lose the data.
    pub fn set_temporary(&mut self, is_temporary: bool) {
        let file_system = if is_temporary { volatile_file_system(&self.options.data_dir) } else { None };
        self.hidden_warning = file_system.map(|(name, _)| name);
    }

    /// Sets how long [`LocalCluster::ask`] and [`LocalCluster::status`] wait for a node. The default is half a second.
    pub fn set_debug_timeout(&mut self, timeout: Duration) {
        self.debug_timeout = timeout;
    }

    /// Starts node `id`, which must not be running, with the data in its directory.
    pub fn start_node(&mut self, id: u16) -> Result<(), ClusterError> {
        let cannot_run = |source| ClusterError::CannotRun { program: self.options.synodd.clone(), source };
        let mut command = Command::new(&self.options.synodd);
        for name in self.hidden_variables {
            command.env_remove(name);
        }
        command
            .args(self.flags(id))
            .arg("--exit-with-parent")
            // Inherited values of these variables are meant for a client, or for another cluster.
            .env_remove("SYNOD_TLS_CA")
            .env_remove("SYNOD_TLS_CERT")
            .env_remove("SYNOD_TLS_KEY")
            .env_remove("SYNOD_TLS_MODE")
            .env_remove("SYNOD_USERS")
            .env_remove("SYNOD_REDIS_PASSWORD")
            .env_remove("SYNOD_REDIS_PASSWORD_FILE")
            .env_remove("SYNOD_REDIS_PLAINTEXT")
            // The node ends when this pipe closes, even if the launcher is killed.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            // Ctrl-C must reach only the launcher, which then stops the nodes in the right order.
            .process_group(0);
        let mut child = command.spawn().map_err(cannot_run)?;

        let log = child.stderr.take().expect("stderr is piped, see above");
        fcntl_getfl(&log)
            .and_then(|flags| fcntl_setfl(&log, flags | OFlags::NONBLOCK))
            .map_err(|error| ClusterError::Io(error.into()))?;

        // Log lines of the node's earlier process that were not read yet are kept.
        let mut unread = Vec::new();
        if let Some(earlier) = self.nodes.get_mut(&id) {
            earlier.read_log(|line| unread.extend(line.bytes().chain(*b"\n")));
        }
        self.nodes.insert(id, NodeProcess { child: Some(child), log: Some(log), unread });
        Ok(())
    }

    /// Kills node `id` with SIGKILL. Returns false if it is not running.
    pub fn kill_node(&mut self, id: u16) -> bool {
        let Some(mut child) = self.nodes.get_mut(&id).and_then(|node| node.child.take()) else {
            return false;
        };
        // Both can only fail if the process has already ended.
        let _ = child.kill();
        let _ = child.wait();
        true
    }

    /// Sends a signal to node `id`. Returns false if it is not running.
    pub fn signal(&self, id: u16, signal: Signal) -> bool {
        let pid = self.pid(id).and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
    }

    /// Waits at most `wait` for log lines, and passes each with its node to `line`. Returns the nodes that have ended.
    pub fn pump(&mut self, wait: Duration, mut line: impl FnMut(u16, &str)) -> io::Result<Vec<(u16, ExitStatus)>> {
        let logs: Vec<&ChildStderr> = self.nodes.values().filter_map(|node| node.log.as_ref()).collect();
        let mut fds: Vec<PollFd<'_>> = logs.iter().map(|log| PollFd::new(*log, PollFlags::IN)).collect();
        let timeout = rustix::event::Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: wait.subsec_nanos().into() };
        match poll(&mut fds, Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }

        let mut ended = Vec::new();
        for (id, node) in &mut self.nodes {
            if let Some(child) = &mut node.child
                && let Some(status) = child.try_wait()?
            {
                node.child = None;
                ended.push((*id, status));
            }
            // The log is read after the check for an exit, so that a node's last lines come before the news of its end.
            node.read_log(|text| {
                if self.hidden_warning.is_none_or(|warning| !text.contains(warning)) {
                    line(*id, text);
                }
            });
        }
        Ok(ended)
    }

    /// Sends one line to node `id`'s debug port, and returns the whole reply.
    ///
    /// # Errors
    /// The node does not reply in time.
    pub fn ask(&self, id: u16, line: &str) -> io::Result<String> {
        self.security()?.ask_debug(&self.debug_address(id).to_string(), line, self.debug_timeout)
    }

    /// The status of node `id`, as in `json status`. `None` if it does not reply.
    pub fn status(&self, id: u16) -> Option<serde_json::Value> {
        let answer = self.ask(id, "json status").ok()?;
        answer.lines().find_map(|line| serde_json::from_str(line).ok())
    }

    /// The node that is leader and in contact with a quorum.
    pub fn leader(&self) -> Option<u16> {
        self.ids().into_iter().filter(|id| self.is_running(*id)).find(|id| {
            let status = self.status(*id).unwrap_or_default();
            status["role"] == "leader" && status["has_quorum"] == true
        })
    }

    /// Waits until there is a leader. Log lines are passed on meanwhile.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] after `limit`; [`ClusterError::Ended`] if a node ends.
    pub fn wait_for_leader(&mut self, limit: Duration, line: impl FnMut(u16, &str)) -> Result<u16, ClusterError> {
        self.wait_for_leader_unless(limit, || false, line)
    }

    /// Like [`LocalCluster::wait_for_leader`], but ends when `is_interrupted` returns true.
    ///
    /// # Errors
    /// As there, and [`ClusterError::Interrupted`].
    pub(crate) fn wait_for_leader_unless(
        &mut self,
        limit: Duration,
        is_interrupted: impl FnMut() -> bool,
        line: impl FnMut(u16, &str),
    ) -> Result<u16, ClusterError> {
        self.wait_for_nodes(&[], limit, is_interrupted, line)
    }

    /// Waits until there is a leader and the nodes `ids` are ready, or `is_interrupted` returns true. Returns the leader.
    pub(crate) fn wait_for_nodes(
        &mut self,
        ids: &[u16],
        limit: Duration,
        mut is_interrupted: impl FnMut() -> bool,
        mut line: impl FnMut(u16, &str),
    ) -> Result<u16, ClusterError> {
        let mut obstacle = ClusterError::NoLeader;
        #[expect(clippy::disallowed_methods, reason = "the launcher is at the edge: it reads the clock")]
        let now = Instant::now;
        let until = now() + limit;

        while now() < until {
            if is_interrupted() {
                return Err(ClusterError::Interrupted);
            }
            if let Some((id, status)) = self.pump(Duration::from_millis(50), &mut line).map_err(ClusterError::Io)?.pop()
            {
                return Err(ClusterError::Ended { id, status });
            }

            obstacle = match (self.leader(), ids.iter().find(|id| !self.is_ready(**id))) {
                (Some(leader), None) => return Ok(leader),
                (Some(_), Some(id)) => ClusterError::NotReady { id: *id },
                (None, _) => ClusterError::NoLeader,
            };
        }
        Err(obstacle)
    }

    fn is_ready(&self, id: u16) -> bool {
        self.ask(id, "ready").is_ok_and(|reply| reply.lines().any(|line| line == "OK"))
    }

    /// Stops all nodes with SIGTERM and waits for them. The leader is first, so that it can hand over its leadership.
    /// Nodes are killed after 3 s, or as soon as `is_killed` returns true.
    pub fn stop(&mut self, mut is_killed: impl FnMut() -> bool, mut line: impl FnMut(u16, &str)) -> io::Result<()> {
        for id in self.ids() {
            self.signal(id, Signal::CONT); // a stopped process does not react to SIGTERM
        }
        if let Some(leader) = self.leader() {
            self.terminate(&[leader], &mut is_killed, &mut line)?;
        }
        self.terminate(&self.ids(), &mut is_killed, &mut line)?;
        self.pump(Duration::ZERO, &mut line)?;
        self.kill_all();
        Ok(())
    }

    /// Sends SIGTERM to some nodes, and waits for them up to `STOP_TIMEOUT`.
    fn terminate(
        &mut self,
        ids: &[u16],
        mut is_killed: impl FnMut() -> bool,
        mut line: impl FnMut(u16, &str),
    ) -> io::Result<()> {
        for id in ids {
            self.signal(*id, Signal::TERM);
        }
        #[expect(clippy::disallowed_methods, reason = "the launcher is at the edge: it reads the clock")]
        let now = Instant::now;
        let until = now() + STOP_TIMEOUT;
        while ids.iter().any(|id| self.is_running(*id)) && now() < until && !is_killed() {
            self.pump(Duration::from_millis(20), &mut line)?;
        }
        Ok(())
    }

    /// Kills all running nodes.
    pub fn kill_all(&mut self) {
        for id in self.ids() {
            self.kill_node(id);
        }
    }

    fn port(&self, id: u16) -> u16 {
        self.options.base_port + id - 1
    }

    fn debug_port(&self, id: u16) -> u16 {
        self.port(id) + DEBUG_PORT_OFFSET
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Fails unless a node could listen at this port. The probe itself does not listen: if another thread starts a process, that
/// holds a copy of the socket for a moment, and a listening copy would keep the node from its port.
pub(super) fn probe_port(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn open_probe_does_not_take_the_port() {
        let probe = probe_port(0).unwrap();
        let address = probe.local_addr().unwrap().as_socket().unwrap();
        let _node = std::net::TcpListener::bind(address).unwrap();
        assert!(probe_port(address.port()).is_err());
    }
}
