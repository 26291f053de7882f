//! `synod certs`: makes and renews the certificates of a cluster.
//!
//! Not here: the files ([`synod_node::certs`]).

use super::{CliError, CliResult, Exit};
use clap::{Args, Subcommand};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use synod_client::tls::date;
use synod_command::console::{print, print_note, report};
use synod_node::certs::{CertsError, Folder, Holder, parse_host};
use synod_node::cluster_list::{ClusterList, split_port};

/// Create and renew TLS certificates (see docs/security.md)
#[derive(Args, Clone, Debug)]
pub(super) struct CertsArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Create a CA, a certificate for each node, and one for the user `admin`
    ///
    /// The CA is valid for 20 years, and the certificates for 800 days. A node's certificate is valid for its own host,
    /// `localhost` and the loopback addresses.
    Init {
        /// Output directory; it must not contain any of the files yet
        #[arg(value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
        /// The nodes, as in --cluster of synodd: 1=db1.example:7001,2=db2.example:7001,3=db3.example:7001
        #[arg(long, value_name = "LIST")]
        nodes: ClusterList,
        /// Cluster name, as in --cluster-name of synodd. Every certificate contains it, and Go programs reject one
        /// unless the name looks like a host name, such as prod-eu
        #[arg(long, env = "SYNOD_CLUSTER_NAME", value_name = "NAME", default_value = "synod", value_parser = parse_name)]
        cluster_name: String,
        /// A further host name or IP address for every node's certificate, such as a load balancer's; may be repeated
        #[arg(long = "host", value_name = "NAME", value_delimiter = ',', value_parser = parse_host)]
        hosts: Vec<String>,
    },
    /// Create the certificate of a further node, or of one that has moved to another address
    Node {
        /// The nodes, as in `synod members add`: 4=db4.example:7001
        #[arg(required = true, value_name = "ID=HOST:PORT")]
        nodes: Vec<ClusterList>,
        /// The directory that `init` created
        #[arg(long = "dir", value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
    },
    /// Create a user certificate; `synod user add NAME --no-secret` gives it its rights
    User {
        /// User name: letters, digits, and . _ @ -
        name: String,
        /// The directory that `init` created
        #[arg(long = "dir", value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
    },
    /// Renew the certificates and keys of all nodes and users
    ///
    /// The old files are kept as `*.old`. Copy the new ones over the deployed files. A node reloads all three once they
    /// have been unchanged for 2 s, or on SIGHUP, and closes connections whose certificate it no longer accepts. If the
    /// files do not match, it keeps the old ones. Each start and reload logs the beginning of the certificates' SHA-256
    /// fingerprints.
    Renew {
        /// The directory that `init` created
        #[arg(value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
        /// First step of a CA rotation: trust a new CA in addition to the old one
        #[arg(long)]
        new_ca: bool,
        /// Last step of a CA rotation: stop trusting the old CA
        #[arg(long, conflicts_with = "new_ca")]
        drop_old_ca: bool,
        /// Add a host name or IP address to every node's certificate, also in later renewals; may be repeated
        #[arg(long = "host", value_name = "NAME", value_delimiter = ',', value_parser = parse_host)]
        #[arg(conflicts_with_all = ["new_ca", "drop_old_ca"])]
        hosts: Vec<String>,
        /// Remove a name that --host has added
        #[arg(long = "drop-host", value_name = "NAME", value_delimiter = ',', value_parser = parse_host)]
        #[arg(conflicts_with_all = ["new_ca", "drop_old_ca"])]
        dropped_hosts: Vec<String>,
    },
}

fn parse_name(name: &str) -> Result<String, &'static str> {
    match name.len() {
        1..=255 => Ok(name.into()),
        _ => Err("a name must have 1 to 255 bytes"),
    }
}

/// Whether Go's `crypto/x509` accepts this cluster name, which is the host of the URI in each certificate. Nodes and
/// clients compare that URI byte by byte, so it cannot be spelled differently.
fn is_like_host_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_~".contains(&byte);
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(is_plain))
}

pub(super) fn execute(args: &CertsArgs) -> CliResult {
    #[expect(clippy::disallowed_methods, reason = "certificates have dates")]
    let now = SystemTime::now();
    let text = act(&args.action, now).map_err(|error| match error {
        CertsError::Refused(_) => CliError::usage(error),
        CertsError::File { .. } => CliError::not_done(error),
    })?;
    print(text.as_bytes())?;
    Ok(Exit::Done)
}

/// Carries out a `certs` command, and returns the text that tells the user what to do next.
fn act(action: &Action, now: SystemTime) -> Result<String, CertsError> {
    match action {
        Action::Init { folder: path, nodes, cluster_name, hosts } => {
            let folder = Folder::create_with_hosts(path, cluster_name, nodes.clone(), hosts, now)?;
            if !is_like_host_name(cluster_name) {
                print_note(format_args!(
                    "warning: programs in Go, such as go-redis and Prometheus, cannot parse these certificates, because \
                     the cluster name {cluster_name:?} is not like a host name. If you need them, choose a name of \
                     letters, digits, - and _"
                ));
            }
            after_init(path, &folder)
        }
        Action::Node { nodes, folder: path } => add_nodes(path, nodes, now),
        Action::User { name, folder: path } => {
            let folder = Folder::open(path)?;
            let user = folder.add_user(name, now)?;
            let until = date(folder.expires(&user)?);
            Ok(format!("user {name} has a certificate until {until}:\n{}", folder.exports(&user)))
        }
        Action::Renew { folder: path, new_ca, drop_old_ca, hosts, dropped_hosts } => {
            let mut folder = Folder::open(path)?;
            let dir = path.to_string_lossy();
            let dir = shlex::try_quote(&dir).unwrap_or_default();

            if *new_ca {
                let copied = copy("ca.crt", &folder.begin_ca(now)?);
                return Ok(format!(
                    "Round 1 of 3: nodes and clients will trust both the new CA and the old one.\n{copied}\
                     When all have it, round 2 makes new certificates:  synod certs renew {dir}\n\
                     When all have those, round 3 drops the old CA:     synod certs renew {dir} --drop-old-ca\n"
                ));
            }
            if *drop_old_ca {
                let copied = copy("ca.crt", &folder.end_ca()?);
                return Ok(format!("Round 3 of 3: the old CA will no longer be trusted.\n{copied}"));
            }

            folder.change_hosts(hosts, dropped_hosts)?;
            let holders = folder.renew(now)?;
            let until = holders.first().map(|holder| folder.expires(holder)).transpose()?;
            let until = until.map(date).unwrap_or_default();
            let copied = copy("tls.crt and tls.key", &holders);
            Ok(format!(
                "All certificates were renewed, and are valid until {until}.\n{}{copied}",
                shared_hosts(&folder)
            ))
        }
    }
}

/// Issues the certificates of further nodes. Prints a line as soon as a node has its own, because the next one may be
/// refused.
fn add_nodes(path: &Path, lists: &[ClusterList], now: SystemTime) -> Result<String, CertsError> {
    let mut folder = Folder::open(path)?;
    for member in lists.iter().flat_map(ClusterList::members) {
        if let Some(replaced) = folder.add_node(member, now)? {
            print_note(format_args!(
                "warning: {} was the address of node {}, whose certificate stays valid but will not be renewed",
                member.address, replaced.0
            ));
        }

        let holder = Holder::Node(member.node);
        let until = date(folder.expires(&holder)?);
        let place = path.join(holder.folder());
        let host = split_port(&member.address).map_or("", |(host, _)| host);
        let node = member.node.0;
        let place = place.display();
        report(format!("node {node} has a certificate until {until}: copy {place} to {host}\n").as_bytes());
    }
    Ok(shared_hosts(&folder))
}

/// A line about the names that all nodes share, if there are any.
fn shared_hosts(folder: &Folder) -> String {
    match folder.hosts() {
        [] => String::new(),
        hosts => format!("Every node's certificate is also valid for {}.\n", hosts.join(", ")),
    }
}

fn after_init(path: &Path, folder: &Folder) -> Result<String, CertsError> {
    let admin = Holder::User("admin".into());
    let until = date(folder.expires(&admin)?);
    let mut text = format!("{} has the certificates of cluster {}, until {until}:\n", path.display(), folder.cluster());

    let mut line = |name: &str, what: &str| _ = writeln!(text, "  {name:<12} {what}");
    line("ca", "signs all others: keep it here, and not on a node");
    for member in folder.list().members() {
        let host = split_port(&member.address).map_or("", |(host, _)| host);
        line(&Holder::Node(member.node).folder(), &format!("copy it to {host}"));
    }
    line(&admin.folder(), "for the first client");

    text += &shared_hosts(folder);
    text += "\nEach node needs three more flags, with the files from its folder:\n  \
             synodd … --tls-ca ca.crt --tls-cert tls.crt --tls-key tls.key\n";
    text += "\nA client needs them, too, as flags or as variables:\n";
    text += &folder.exports(&admin);
    text += "\nEvery user's certificate has all rights, until you add the first user to the running cluster:\n  \
             synod user add shop own=shop/\n";
    Ok(text)
}

/// What to copy after a renewal.
fn copy(files: &str, holders: &[Holder]) -> String {
    let folders: Vec<String> = holders.iter().map(Holder::folder).collect();
    format!(
        "Copy {files} from each folder to its machine: {}.\nA running node reloads them within 10 s, and logs what has changed.\n\
         Under systemd with synodd-tls.conf, it does not: run restart-node on each machine before you go on.\n",
        folders.join(", ")
    )
}
