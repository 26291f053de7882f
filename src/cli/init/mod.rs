//! `synod init`: founds a cluster on nodes that were started with `--join`.
//!
//! It reads each node's HELLO, asks all whether they would accept the resulting roster, and then sends it to them in the
//! order of their ids. So of two commands with common nodes, one stops at the first of those. One run authorises one
//! roster: if a node is emptied meanwhile, or restarts before it has the roster, the command ends.

mod plan;
mod record;

use super::{CliError, CliResult, Exit, Global, Output, status};
use clap::Args;
use plan::{Cluster, Named, Step, Terms};
use record::Record;
use serde_json::json;
use std::error::Error;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use synod_client::blocking::Client;
use synod_client::probe::Stream;
use synod_client::source::Source;
use synod_client::status::StatusView;
use synod_client::{ClusterId, Security};
use synod_command::console::{counted, print_note, report};
use synod_node::cluster_list::ClusterList;
use synod_proto::kv::Range;
use synod_proto::wire::hello::FEATURE_JOIN;
use synod_proto::wire::{Code, InitRequest, MembersRequest, Outcome, RequestOp, Served};

/// How long the command tries, unless `--timeout` is on the command line. Nodes may still be starting.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time for one step of a connection. A node answers the request after a survey, whose probes may take 8 s with TLS.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(25);
/// How long the command waits for a new cluster to switch to the newest protocol version.
const TABLE_WAIT: Duration = Duration::from_secs(3);
/// The command says what it waits for after this time.
const QUIET: Duration = Duration::from_secs(2);

/// Initialize a cluster on nodes that were started with --join
///
/// All named nodes must run, and be empty or restored from one backup. The command is safe to interrupt and to repeat: if
/// the cluster exists, it changes nothing. It tries for 30 s unless --timeout is given. In a cluster with users, it
/// requires the admin right.
#[derive(Args, Clone, Debug)]
pub(super) struct InitArgs {
    /// All nodes of the new cluster, as words or separated by commas
    #[arg(required = true, value_name = "ID=HOST:PORT")]
    nodes: Vec<String>,
    /// Refuse to initialize an empty store
    #[arg(long)]
    restored: bool,
    /// Initialize an empty store only once: write the cluster's id to this file, and initialize no other while the file
    /// exists. For scripts that run at every deployment; keep the file outside the data directories
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
}

/// Why an attempt has not succeeded.
enum Setback {
    /// The next attempt may succeed.
    NotYet(String),
    Final(CliError),
}

impl From<CliError> for Setback {
    fn from(error: CliError) -> Setback {
        Setback::Final(error)
    }
}

/// One run of the command.
struct Init<'a> {
    global: &'a Global,
    args: &'a InitArgs,
    list: ClusterList,
    deadline: Instant,
    /// The cluster whose roster this run has sent.
    authorised: Option<u64>,
    has_reached_node: bool,
}

#[expect(clippy::disallowed_methods, reason = "a tool's own deadline")]
pub(super) fn execute(global: &Global, args: &InitArgs) -> CliResult {
    let list = args.nodes.join(",").parse();
    let list = list.map_err(|why: String| io::Error::new(ErrorKind::InvalidInput, why))?;
    global.security()?;

    let began = Instant::now();
    let patience = if global.has_timeout_flag {
        global.timeout
    } else {
        global.timeout.max(PATIENCE)
    };
    let mut init = Init { global, args, list, deadline: began + patience, authorised: None, has_reached_node: false };

    let mut noted = String::new();
    loop {
        match init.attempt() {
            Ok((cluster, keys)) => return Ok(init.report(&cluster, keys)),
            Err(Setback::Final(error)) => return Err(error),
            Err(Setback::NotYet(reason)) if init.left().is_zero() => return Err(init.timed_out(&reason)),
            Err(Setback::NotYet(reason)) if began.elapsed() >= QUIET && reason != noted => {
                print_note(format_args!("waiting: {reason}"));
                noted = reason;
            }
            Err(Setback::NotYet(_)) => {}
        }

        // Each attempt opens a connection to every node.
        std::thread::sleep(PAUSE.max(began.elapsed().min(STEP_TIMEOUT) / 20));
    }
}

impl Init<'_> {
    #[expect(clippy::disallowed_methods, reason = "a tool's own deadline")]
    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// The last attempt gets enough time to name a cause.
    fn step_timeout(&self) -> Duration {
        self.left().clamp(Duration::from_secs(1), STEP_TIMEOUT)
    }

    /// Returns the cluster and its number of keys, once it serves.
    fn attempt(&mut self) -> Result<(Cluster, u64), Setback> {
        let (nodes, mut sources) = self.connect()?;
        let terms = Terms { needs_backup: self.args.restored, allows_other_members: self.args.record.is_some() };
        match plan::next_step(&nodes, terms)? {
            Step::Wait(reason) => Err(Setback::NotYet(reason)),
            Step::Found(request, id) => {
                self.found(&mut sources, request, id)?;
                let reason = "the nodes have the roster, but have not confirmed it to each other: check that they reach \
                              each other, and their logs";
                Err(Setback::NotYet(reason.into()))
            }
            Step::Exists(cluster) => self.await_service(&mut sources, cluster),
        }
    }

    /// The named nodes, and the connections to those that answer.
    fn connect(&mut self) -> Result<(Vec<Named>, Vec<Source>), Setback> {
        let security = self.global.security().map_err(refused)?;

        let mut nodes = Vec::new();
        let mut sources = Vec::new();
        for member in self.list.members() {
            let hello = match Source::connect_with(&member.address, self.step_timeout(), security) {
                Ok(source) => {
                    let hello = source.hello();
                    sources.push(source);
                    Ok(hello)
                }
                Err(error) if Stream::is_refusal(&error) || error.kind() == ErrorKind::InvalidData => {
                    return Err(Setback::Final(CliError::new(Exit::Protocol, format!("{}: {error}", member.address))));
                }
                Err(error) => Err(error.to_string()),
            };
            nodes.push(Named { node: member.node, address: member.address.clone(), hello });
        }

        self.has_reached_node |= !sources.is_empty();
        Ok((nodes, sources))
    }

    /// Sends the roster to the nodes. On the first attempt, a trial precedes it, so that a refusal is found before any
    /// node has the roster.
    fn found(&mut self, sources: &mut [Source], mut request: InitRequest, id: u64) -> Result<(), Setback> {
        let record = self.record();
        let hellos = Vec::from_iter(sources.iter().map(Source::hello));

        match self.authorised {
            Some(authorised) if authorised != id => {
                let reason = "a data directory was replaced while this command ran: run `synod doctor`; if a node has only \
                              restarted, run this command again";
                return Err(unknown(reason));
            }
            Some(_) => {}
            None => {
                if let Some(record) = &record {
                    record.check_founding(id, &hellos, self.args.restored)?;
                }
                self.check_pin(id)?;
                request.is_trial = true;
                // All are asked, so that they look up their names at the same time.
                let answers = Vec::from_iter(sources.iter_mut().map(|source| send(source, &request)));
                answers.into_iter().collect::<Result<(), Setback>>()?;
                self.authorised = Some(id);
            }
        }

        request.is_trial = false;
        // With a record file, the cluster's id is written to it before the last founder gets the roster. Until then,
        // one founder is held back.
        let held_back = match record {
            Some(record) => record.write_or_hold_back(id, &hellos),
            None => Ok(None),
        };
        let sent = held_back.map_err(Setback::Final).and_then(|held_back| {
            let mut receivers = sources.iter_mut().enumerate().filter(|(index, _)| Some(*index) != held_back);
            receivers.try_for_each(|(_, source)| send(source, &request))
        });
        // Some nodes may have the roster by now, so a failure no longer means that nothing was done.
        sent.map_err(|setback| match setback {
            Setback::Final(error) => unknown(error),
            not_yet => not_yet,
        })
    }

    fn record(&self) -> Option<Record> {
        self.args.record.clone().map(Record)
    }

    fn check_pin(&self, id: u64) -> Result<(), Setback> {
        match self.global.security().ok().and_then(Security::cluster_id) {
            Some(pinned) if Some(pinned) != ClusterId::new(id) => Err(refused(format!(
                "no node knows the pinned cluster {pinned}, and a new or restored cluster gets a new id: leave out \
                 --cluster-id and SYNOD_CLUSTER_ID to initialize one"
            ))),
            _ => Ok(()),
        }
    }

    /// Waits until all founders that run know the cluster, it serves, and it has stored the addresses of its members.
    fn await_service(&self, sources: &mut [Source], cluster: Cluster) -> Result<(Cluster, u64), Setback> {
        if let Some(record) = self.record() {
            record.note_existing(&cluster)?;
        }
        self.repeat_addresses(sources, &cluster);

        let is_founded = format!("cluster {:016x} is initialized", cluster.id);
        if let Some(node) = cluster.unaware.first() {
            let reason = format!("{is_founded}, but {node} has not heard of it: check its log");
            return Err(Setback::NotYet(reason));
        }

        let keys = self
            .count_keys(&cluster.addresses)
            .map_err(|error| unknown(format!("{is_founded}, but does not serve: {error}; run `synod doctor`")))?;

        // Until the addresses are stored, a change of members would find its configuration outdated.
        while self.authorised == Some(cluster.id) && !sources.iter_mut().all(has_addresses) && !self.left().is_zero() {
            std::thread::sleep(PAUSE);
        }
        if self.authorised == Some(cluster.id) {
            self.await_table(&cluster.addresses);
        }
        Ok((cluster, keys))
    }

    /// Waits briefly for the newest protocol version, without which `synod user` and `synod settings` fail. It needs nodes
    /// that agree on their flags and users.
    #[expect(clippy::disallowed_methods, reason = "a tool's own deadline")]
    fn await_table(&self, addresses: &[String]) {
        let began = Instant::now();
        loop {
            let answers = self.global.statuses(addresses, self.step_timeout()).unwrap_or_default();
            let answers = Vec::from_iter(answers.into_iter().map(|answer| Ok(StatusView::from_json(&answer?))));
            let Some(line) = status::upgrade(&answers) else { return };
            if began.elapsed() >= TABLE_WAIT || self.left().is_zero() {
                return print_note(format_args!("warning: {}", line.trim_end()));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// A founder that has restarted before the first configuration was chosen may not know where the others are.
    fn repeat_addresses(&self, sources: &mut [Source], cluster: &Cluster) {
        let roster = cluster.roster.iter();
        let founders = roster.map(|entry| Some((*entry, self.list.member(entry.node)?.address.clone())));
        let Some(founders) = founders.collect() else { return };
        let request = InitRequest { is_trial: false, founders };
        for source in sources {
            let hello = source.hello();
            if hello.features & FEATURE_JOIN != 0 && hello.cluster_id == cluster.id {
                drop(send(source, &request)); // the cluster may well work without
            }
        }
    }

    fn count_keys(&self, addresses: &[String]) -> Result<u64, Box<dyn Error>> {
        let mut options = self.global.options()?;
        options.timeout = self.left().max(Duration::from_secs(1));
        let mut client = Client::connect_with(addresses, options, self.global.security()?.clone())?;
        Ok(client.count(Range::of_prefix(""))?)
    }

    fn timed_out(&self, reason: &str) -> CliError {
        match (self.authorised, self.has_reached_node) {
            (Some(_), _) => CliError::new(Exit::Unknown, format!("{reason}; run this command again to finish")),
            (None, true) => CliError::not_done(format!("nothing was changed: {reason}")),
            (None, false) => CliError::new(Exit::Unreachable, format!("nothing was changed: {reason}")),
        }
    }

    fn report(&self, cluster: &Cluster, keys: u64) -> Exit {
        let id = format!("{:016x}", cluster.id);
        let is_new = self.authorised == Some(cluster.id);
        let slot = cluster.restored_slot();
        let nodes: Vec<u16> = cluster.members.iter().map(|node| node.0).collect();
        let names = Vec::from_iter(nodes.iter().map(u16::to_string)).join(" ");
        let count = counted(keys, "key");

        let line = match (self.global.output, is_new, slot) {
            (Output::Json, ..) => json!({
                "cluster_id": id,
                "nodes": nodes,
                "already_founded": !is_new,
                "restored_slot": (slot > 0).then_some(slot),
                "keys": keys,
            })
            .to_string(),
            (_, true, 0) => format!("cluster {id} is initialized with nodes {names}: the store is empty"),
            (_, true, _) => {
                format!(
                    "cluster {id} is initialized with nodes {names}: the store is restored from slot {slot}, with {count}"
                )
            }
            (_, false, 0) => {
                format!("cluster {id} is already initialized, with nodes {names}: it began empty, and has {count}")
            }
            (_, false, _) => format!(
                "cluster {id} is already initialized, with nodes {names}: it was restored from slot {slot}, and has {count}"
            ),
        };

        report(format!("{line}\n").as_bytes());
        Exit::Done
    }
}

fn refused(reason: impl Display) -> Setback {
    Setback::Final(CliError::not_done(reason))
}

fn unknown(reason: impl Display) -> Setback {
    Setback::Final(CliError::new(Exit::Unknown, reason))
}

fn send(source: &mut Source, request: &InitRequest) -> Result<(), Setback> {
    let node = source.node_id();
    match source.request(RequestOp::Init(Box::new(request.clone()))) {
        Ok(Outcome::Done(_)) => Ok(()),
        Ok(Outcome::NotDone { code, detail, .. }) => match code {
            Code::Busy | Code::ShuttingDown => Err(Setback::NotYet(format!("{node} cannot accept yet: {detail}"))),
            _ => Err(refused(format!("{node} refuses: {detail}"))),
        },
        Ok(Outcome::Unknown { code }) => Err(Setback::NotYet(format!("{node}: {}", code.name()))),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(refused(format!("{node} refuses: {error}"))),
        Err(error) => Err(Setback::NotYet(format!("{node}: {error}"))),
    }
}

/// Whether the cluster has completed the configuration with its addresses, or this node cannot tell. A single node
/// stores no addresses.
fn has_addresses(source: &mut Source) -> bool {
    match source.request(RequestOp::Members(Box::new(MembersRequest::LIST))) {
        Ok(Outcome::Done(Served::Members(view))) => (view.config > 1 || view.members.len() == 1) && view.is_complete,
        Ok(Outcome::NotDone { code, .. }) => code == Code::NotSupported,
        _ => true,
    }
}
