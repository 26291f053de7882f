//! `synod lesson`: breaks one rule of the protocol and shows what goes wrong. Exit code 0 if it was shown, 1 if no
//! check noticed.

use super::exit;
use clap::Args;
use clap::builder::PossibleValuesParser;
use std::io::{self, Write};
use std::panic;
use synod_lab::sim::lessons::{LESSONS, Lesson, list, page};
use synod_lab::sim::shrink::SmallestRun;
use synod_node::console::{print, print_error};

/// Break a Paxos rule on purpose and see what goes wrong; without a name, list the lessons
#[derive(Args, Clone, Debug)]
pub struct LessonArgs {
    /// Name of the rule to break
    #[arg(value_parser = PossibleValuesParser::new(LESSONS.iter().map(|lesson| lesson.name)), hide_possible_values = true)]
    pub name: Option<String>,
    /// Show every line of the run, and a Mermaid diagram of its steps
    #[arg(long, requires = "name")]
    pub whole: bool,
    /// Run all lessons and print them as one Markdown page
    #[arg(long, conflicts_with = "name")]
    pub page: bool,
}

/// Runs the command and returns the exit code.
pub fn run(args: &LessonArgs) -> io::Result<u8> {
    // A lesson may end in a failed assertion of the product. The checker reports it, so the panic message is
    // suppressed.
    panic::set_hook(Box::new(|_| {}));
    match args.name.as_deref().and_then(Lesson::named) {
        Some(lesson) => show(lesson, args.whole),
        None if args.page => print_page(),
        None => print(list().as_bytes()).map(|()| exit::DONE),
    }
}

fn show(lesson: &Lesson, is_whole: bool) -> io::Result<u8> {
    let Some(smallest) = smallest(lesson) else {
        return Ok(exit::NO);
    };
    let holds = lesson.holds(smallest.options.seed);
    print(lesson.story(&smallest, holds, is_whole).as_bytes())?;
    Ok(if holds { exit::DONE } else { exit::NO })
}

fn print_page() -> io::Result<u8> {
    let mut shown = Vec::new();
    for lesson in &LESSONS {
        let Some(smallest) = smallest(lesson) else {
            return Ok(exit::NO);
        };
        shown.push((lesson, smallest));
    }
    print(page(&shown).as_bytes())?;
    Ok(exit::DONE)
}

/// Finds the smallest run that shows the lesson. Reports progress on standard error, since the search may take seconds.
fn smallest(lesson: &Lesson) -> Option<SmallestRun> {
    let name = lesson.name;
    let mut progress = |line: &str| {
        // Without standard error there is no one to report to.
        let _ = writeln!(io::stderr(), "{name}: {line}");
    };
    progress("breaking the rule, and looking for a seed that shows it");
    let found = lesson.run(&mut progress);
    if found.is_none() {
        print_error(&format!("{name}: none of {} seeds shows it", lesson.seeds));
    }
    found
}
