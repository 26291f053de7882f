//! The flags that all subcommands share.

use super::tls::TlsFlags;
use clap::{Args, ValueEnum};
use serde_json::Value;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::time::Duration;
use synod_client::blocking::Client;
use synod_client::options::ENDPOINTS_DEFAULT;
use synod_client::probe::{NoStatus, Survey};
use synod_client::{Options, Security};
use synod_command::console::ProgressLine;
use synod_node::environment;
use synod_proto::units::parse_positive_duration;

/// Time between two updates of a progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of all subcommands.
#[derive(Args, Clone, Debug)]
#[command(mut_args(environment::clean))]
pub(super) struct Global {
    /// Node addresses, as a comma-separated list of HOST:PORT
    #[arg(long, global = true, env = "SYNOD_ENDPOINTS", default_value = ENDPOINTS_DEFAULT, value_delimiter = ',', value_parser = parse_endpoint)]
    pub(super) endpoints: Vec<String>,
    /// Timeout for each operation, including retries
    #[arg(long, global = true, env = "SYNOD_TIMEOUT", default_value = "5s", value_parser = parse_positive_duration)]
    pub(super) timeout: Duration,
    /// Whether `--timeout` is on the command line. Only then does it limit a transfer that is making progress, or the
    /// wait for a change of members.
    #[arg(skip)]
    pub(super) has_timeout_flag: bool,
    /// Format of the results: text, or json for one object on one line
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value_t = Output::Text, hide_possible_values = true)]
    pub(super) output: Output,
    /// Print only the bytes of a value, without a newline
    #[arg(long, global = true)]
    pub(super) raw: bool,
    /// Take KEY and VALUE literally, including `-` and text that begins with @. Flags must come before them
    #[arg(long, global = true)]
    pub(super) literal: bool,
    /// Take the new value of put or cas as the name of a file, and store that file's contents
    #[arg(long = "file", id = "file_value", global = true)]
    pub(super) is_value_file: bool,
    #[command(flatten)]
    pub(super) tls: TlsFlags,
}

/// Format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    /// Human-readable text.
    Text,
    /// One JSON object on one line.
    Json,
}

impl Global {
    /// The client options that these flags describe.
    ///
    /// # Errors
    /// The system's source of randomness failed.
    pub(super) fn options(&self) -> io::Result<Options> {
        let mut options = Options::random()?;
        options.timeout = self.timeout;
        Ok(options)
    }

    /// How these flags protect connections.
    ///
    /// # Errors
    /// A flag is missing, or a file cannot be used (`InvalidInput`).
    pub(super) fn security(&self) -> io::Result<&Security> {
        self.tls.security()
    }

    /// A client of the cluster.
    ///
    /// # Errors
    /// As [`Global::options`] and [`Global::security`], or the system cannot create a poll.
    pub(super) fn client(&self) -> io::Result<Client> {
        let mut client = Client::connect_with(&self.endpoints, self.options()?, self.security()?.clone())?;
        client.set_waits_for_transfers(!self.has_timeout_flag);
        Ok(client)
    }

    /// A client that asks only the node at `address`.
    pub(super) fn client_of_node(&self, address: &str) -> io::Result<Client> {
        let mut options = self.options()?;
        options.follow_leader = false;
        let mut client = Client::connect_with(&[address], options, self.security()?.clone())?;
        client.set_waits_for_transfers(!self.has_timeout_flag);
        Ok(client)
    }

    /// The status of each of these nodes, or why there is none.
    pub(super) fn statuses(&self, endpoints: &[String], timeout: Duration) -> io::Result<Vec<Result<Value, NoStatus>>> {
        self.security()?.node_statuses(endpoints, &self.options()?, timeout)
    }

    /// Begins to look for the nodes. Each step gets `timeout`, or `--timeout` if that is shorter.
    ///
    /// # Errors
    /// As [`Global::security`], or the system refuses a thread.
    pub(super) fn survey(&self, timeout: Duration) -> io::Result<Survey> {
        Survey::begin(&self.endpoints, timeout.min(self.timeout), self.security()?)
    }

    /// A progress line, which is shown only at a terminal and not beside JSON.
    pub(super) fn progress(&self) -> ProgressLine {
        ProgressLine::new(io::stderr().is_terminal() && self.output == Output::Text, PROGRESS_INTERVAL)
    }

    /// The variables that lead another `synod` to the same cluster.
    pub(super) fn variables(&self) -> Vec<(&'static str, OsString)> {
        let endpoints = ("SYNOD_ENDPOINTS", self.endpoints.join(",").into());
        let variables = [endpoints].into_iter().chain(self.tls.variables());
        variables.chain(super::inherit::variables(self)).collect()
    }
}

/// The flags, quoted for a shell, that a suggested command needs to reach the same cluster: those whose values differ
/// from the environment's.
pub(super) fn cluster_flags(global: &Global) -> Vec<String> {
    flags_beyond(global, &|name| std::env::var_os(name))
}

fn flags_beyond(global: &Global, variable: &dyn Fn(&str) -> Option<OsString>) -> Vec<String> {
    let endpoints = OsString::from(global.endpoints.join(","));
    let implied = variable("SYNOD_ENDPOINTS").unwrap_or_else(|| ENDPOINTS_DEFAULT.into());
    let files = global.tls.files().map(|(flag, name, file)| (flag, file.as_os_str(), variable(name)));
    let pin = global.tls.cluster_id.map(|id| OsString::from(id.to_string()));
    let pin = pin.iter().map(|id| ("--cluster-id", &**id, variable("SYNOD_CLUSTER_ID")));
    let flags = [("--endpoints", &*endpoints, Some(implied))].into_iter().chain(pin).chain(files);

    let given = flags.filter(|(_, value, implied)| implied.as_deref() != Some(value));
    let shown = given.map(|(flag, value, _)| {
        let value = value.to_string_lossy();
        format!("{flag} {}", shlex::try_quote(&value).unwrap_or_default())
    });
    shown.collect()
}

/// Checks the form `HOST:PORT`. The name is resolved only when a connection is opened.
pub(super) fn parse_endpoint(text: &str) -> Result<String, String> {
    let text = text.trim();
    let wrong = |what: &str| Err(format!("{what}; an endpoint is HOST:PORT, such as 127.0.0.1:7001"));

    if let Some((scheme, _)) = text.split_once("://") {
        return wrong(&format!("leave out {scheme}://"));
    }
    if text.contains('/') {
        return wrong("an endpoint has no path");
    }
    if text.contains(char::is_whitespace) {
        return wrong("separate endpoints with commas, not spaces");
    }

    let Some((host, port)) = text.rsplit_once(':') else {
        return wrong(if text.is_empty() { "it is empty" } else { "the port is missing" });
    };
    if host.is_empty() {
        return wrong("the host is missing");
    }
    if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
        return wrong("write an IPv6 address in brackets: [::1]:7001");
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(text.to_string()),
        Ok(0) | Err(_) => wrong("the port must be a number from 1 to 65535"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;

    #[test]
    fn a_suggested_command_gets_the_flags_that_the_environment_lacks() {
        let definition = Global::augment_args(clap::Command::new("synod"));
        let matches = definition.get_matches_from("synod --endpoints a:1 --tls-ca ca;1".split(' '));
        let global = Global::from_arg_matches(&matches).expect("it parses");
        let flags = |name: &str, value: &str| flags_beyond(&global, &|asked| (asked == name).then(|| value.into()));
        assert_eq!(flags("SYNOD_ENDPOINTS", "b:1"), ["--endpoints a:1", "--tls-ca 'ca;1'"]);
        assert_eq!(flags("SYNOD_ENDPOINTS", "a:1"), ["--tls-ca 'ca;1'"]);
        assert_eq!(flags("SYNOD_TLS_CA", "ca;1"), ["--endpoints a:1"]);
    }
}
