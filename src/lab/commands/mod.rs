//! The program `synod-lab`, to which `synod sim`, `synod lesson` and `synod playground` hand over.
//!
//! Its exit codes are those of `synod`.

mod lesson;
mod playground;
mod sim;

use clap::Parser;
use std::io;
use std::process::ExitCode;
use synod_command::console::{print_error, signals};
use synod_engine::version::VERSION;

const EXIT_USAGE: u8 = 2;
const EXIT_NOT_DONE: u8 = 3;

/// The simulator, the lessons and the playground of Synod, which `synod` runs as its own commands
#[derive(Debug, Parser)]
#[command(name = "synod-lab", bin_name = "synod", version = VERSION.as_str(), max_term_width = 120)]
enum Command {
    Sim(Box<sim::SimArgs>),
    Lesson(lesson::LessonArgs),
    Playground(playground::PlaygroundArgs),
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        print_error(&error.to_string());
        ExitCode::from(EXIT_NOT_DONE)
    })
}

fn run() -> io::Result<ExitCode> {
    signals::end_by_default()?;
    match Command::parse() {
        Command::Sim(args) => sim::execute(&args),
        Command::Lesson(args) => lesson::execute(&args),
        Command::Playground(args) => playground::execute(&args),
    }
}
