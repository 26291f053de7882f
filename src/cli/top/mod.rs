//! `synod top`: what the nodes do now, in a table that renews itself on a terminal.
//!
//! One thread asks the nodes, another reads keys, and the main thread draws. So `q` works at once, also while a node does
//! not answer.
//!
//! * `table`: the figures of the nodes. `screen`: the terminal.
//! * `busiest`: the tables below the nodes, with `clients` and `sign_ins` for two of them, and `cells` for their text.
//!
//! Not here: the state of each node in detail ([`super::status`]), and advice ([`super::doctor`]).

mod busiest;
mod cells;
mod clients;
mod screen;
mod sign_ins;
mod table;

use super::observe::{Observation, observe};
use super::{CliResult, Exit, Global, Output};
pub(super) use busiest::Busiest;
use clap::Args;
use screen::Screen;
use std::io::{self, IsTerminal, Read};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;
use synod_command::console::print;
use synod_command::text::escape;
use synod_proto::units::parse_positive_duration;
use table::Table;

/// Show the live load of the nodes, and the busiest clients and keys; press `q` to quit
///
/// On a terminal, the table refreshes continuously. In a pipe, with --once or with --output json, it is printed once.
/// Rates and mean latencies cover the time since the previous refresh. Clients cover the last 5 to 10 seconds, and keys
/// are a sample of the latest requests in that time.
/// A client's row sums its connections. Slow Redis commands are listed too, and so are clients that do not read or
/// that fail to sign in. With users, this requires the monitor right.
#[derive(Args, Clone, Debug)]
pub(super) struct TopArgs {
    /// Print one table and exit
    #[arg(long)]
    pub(super) once: bool,
    /// Refresh interval, over which rates and latencies are measured
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_positive_duration)]
    pub(super) interval: Duration,
}

/// The table needs only counters.
const NO_EVENTS: usize = 0;

/// What the main thread waits for.
enum Event {
    Observed(io::Result<Box<(Observation, Option<Busiest>)>>),
    Quit,
}

pub(super) fn execute(global: &Global, args: &TopArgs) -> CliResult {
    let is_smart = std::env::var_os("TERM").is_some_and(|term| !term.is_empty() && term != "dumb");
    let is_live = !args.once && global.output == Output::Text && is_smart && io::stdout().is_terminal();
    if is_live {
        show(global.clone(), args.interval)
    } else {
        print_once(global, args.interval)
    }
}

fn print_once(global: &Global, interval: Duration) -> CliResult {
    let mut before = None;
    let mut now = observe(global, NO_EVENTS)?;
    // Rates are computed from the difference between two observations.
    if now.is_any_up() {
        thread::sleep(interval);
        before = Some(std::mem::replace(&mut now, observe(global, NO_EVENTS)?));
    }

    let table = Table::new(before.as_ref(), &now);
    let busiest = Busiest::ask(global, &now)?;
    let text = match global.output {
        Output::Json => {
            let mut output = table.to_json();
            if let Some(busiest) = &busiest {
                busiest.add_to(&mut output);
            }
            escape::json(output)
        }
        Output::Text => lines(&table, busiest.as_ref()).join("\n"),
    };

    print(format!("{text}\n").as_bytes())?;
    Ok(code(&now))
}

/// Draws a table after each observation, until a key ends it.
fn show(global: Global, interval: Duration) -> CliResult {
    let (sender, events) = mpsc::channel();
    let screen = Screen::open()?;

    let quit = sender.clone();
    thread::Builder::new().name("keys".into()).spawn(move || read_keys(&quit))?;
    thread::Builder::new().name("nodes".into()).spawn(move || observe_often(&global, interval, &sender))?;

    let mut before = None;
    while let Ok(Event::Observed(now)) = events.recv() {
        let (now, busiest) = *now?;
        let mut lines = lines(&Table::new(before.as_ref(), &now), busiest.as_ref());
        lines.extend([String::new(), "q: end".into()]);
        screen.draw(&lines)?;
        before = Some(now);
    }

    Ok(before.as_ref().map_or(Exit::Done, code))
}

fn lines(table: &Table<'_>, busiest: Option<&Busiest>) -> Vec<String> {
    [table.lines(), busiest.map(Busiest::lines).unwrap_or_default()].concat()
}

/// Sends observations until the main thread has ended.
fn observe_often(global: &Global, interval: Duration, events: &Sender<Event>) {
    let look = || {
        let now = observe(global, NO_EVENTS)?;
        Busiest::ask(global, &now).map(|busiest| Box::new((now, busiest)))
    };
    while events.send(Event::Observed(look())).is_ok() {
        thread::sleep(interval);
    }
}

/// Waits for `q`. Without a keyboard, only a signal ends the command.
fn read_keys(events: &Sender<Event>) {
    let mut key = [0];
    while io::stdin().is_terminal() && io::stdin().read(&mut key).is_ok_and(|count| count == 1) {
        if matches!(&key, b"q" | b"Q") {
            let _ = events.send(Event::Quit); // fails if the main thread has ended
            return;
        }
    }
}

fn code(now: &Observation) -> Exit {
    if now.is_any_up() { Exit::Done } else { Exit::Unreachable }
}
