//! The `synodd` server: one node.

use clap::FromArgMatches;
use clap::error::ErrorKind;
use std::process::ExitCode;
use synod_node::flags::{self, Arguments};
use synod_node::signals::Signals;
use synod_node::{Node, help, logging, restart, service_manager};

const EXIT_FATAL: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_SYSTEM: u8 = 4;

/// For someone who has started the image without any settings.
const SINGLE_NODE: &str = "for a cluster of one node, set SYNOD_ID=1 and SYNOD_CLUSTER=1=localhost:7001; SYNOD_REDIS_LISTEN \
                           adds a Redis port; in a container, the node needs TLS or SYNOD_INSECURE=true \
                           (docs/deployment.md, \"A single container\")";

fn main() -> ExitCode {
    restart::name_process();
    let arguments = match help::definition().try_get_matches().and_then(|matches| Arguments::from_arg_matches(&matches))
    {
        Ok(arguments) => arguments,
        // `--help` and `--version` are not errors, and go to standard output.
        Err(asked) if !asked.use_stderr() => asked.exit(),
        // Someone who gives no arguments at all also gets the settings for a cluster of one node.
        Err(error) if error.kind() == ErrorKind::MissingRequiredArgument && std::env::args_os().len() == 1 => {
            return fail_usage(&format!("{}; {SINGLE_NODE}", flags::one_line(&error)));
        }
        Err(error) => return fail_usage(&flags::one_line(&error)),
    };
    let config = match arguments.into_config() {
        Ok(config) => config,
        Err(error) => return fail_usage(&error),
    };

    let set_up = || -> std::io::Result<Signals> {
        let signals = Signals::install(config.survives_sighup())?;
        logging::start()?;
        Ok(signals)
    };
    let signals = match set_up() {
        Ok(signals) => signals,
        Err(error) => return fail(EXIT_SYSTEM, &format!("cannot create a thread or file descriptor: {error}")),
    };
    for warning in &flags::unknown_variables(std::env::vars_os()) {
        log::warn!("{warning}");
    }

    let mut node = match Node::open_when_there_is_space(&config) {
        Ok(Some(node)) => node,
        // The process that launched this node ended while the node was waiting for disk space.
        Ok(None) => {
            log::logger().flush();
            return ExitCode::SUCCESS;
        }
        Err(error) => return fail(error.exit_code(), &error),
    };
    if let Err(error) = node.take_signals(signals) {
        return fail(error.exit_code(), &error);
    }

    service_manager::announce_start(config.started_file.as_deref());
    let ended = node.run();
    match ended {
        Ok(()) => {
            log::logger().flush();
            ExitCode::SUCCESS
        }
        Err(error) => fail(EXIT_FATAL, &error),
    }
}

/// A misspelled variable may be why a setting is missing, so those are named first.
fn fail_usage(error: &dyn std::fmt::Display) -> ExitCode {
    for warning in flags::unknown_variables(std::env::vars_os()) {
        logging::write_failure(&format!("synodd: {warning}"));
    }
    fail(EXIT_USAGE, error)
}

/// Prints one line on standard error, independent of the log level.
fn fail(code: u8, error: &dyn std::fmt::Display) -> ExitCode {
    logging::write_failure(&format!("synodd: {error}"));
    ExitCode::from(code)
}
