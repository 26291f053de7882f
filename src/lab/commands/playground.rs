//! `synod playground`: serves the web UI over a simulated cluster, until Ctrl-C.

use super::EXIT_USAGE;
use crate::playground::server::Server;
use clap::Args;
use clap::builder::PossibleValuesParser;
use std::io;
use std::panic;
use std::process::ExitCode;
use synod_command::console::{print, print_error};
use synod_sim::lessons::LESSONS;

/// Learn Paxos in the browser: deliver, drop or delay each message of a simulated cluster
///
/// The playground opens with a story for beginners, and has exercises, challenges and the lessons. It needs no running nodes,
/// writes no files, and listens only on 127.0.0.1.
#[derive(Args, Clone, Debug)]
pub(super) struct PlaygroundArgs {
    /// Port to listen on; 0 picks a free one
    #[arg(long, default_value_t = 7900)]
    pub(super) port: u16,
    /// Print the address of this lesson (see `synod lesson`)
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(LESSONS.iter().map(|lesson| lesson.name)), hide_possible_values = true)]
    pub(super) lesson: Option<String>,
}

/// Runs the command. It returns only if it cannot start.
pub(super) fn execute(args: &PlaygroundArgs) -> io::Result<ExitCode> {
    let server = match Server::bind(args.port) {
        Ok(server) => server,
        Err(error) => {
            print_error(&format!("cannot listen on 127.0.0.1:{}: {error}; choose another port with --port", args.port));
            return Ok(ExitCode::from(EXIT_USAGE));
        }
    };

    // With a rule switched off, a node may fail an assertion. The page reports it.
    panic::set_hook(Box::new(|_| {}));

    let place = args.lesson.as_ref().map_or(String::new(), |name| format!("#lesson/{name}"));
    let url = format!("http://{}/", server.address()?);
    let mut text = format!("Open {url}{place} in a browser. Ctrl-C stops the playground.\n");
    if args.lesson.is_none() {
        text += &format!("To skip the story, open {url}#exercises\n");
    }
    print(text.as_bytes())?;

    server.serve()
}
