//! `synod lesson`: breaks one rule of the protocol and shows what goes wrong. Exit code 0 if it was shown, 1 if no
//! check noticed.

use crate::playground::lesson::{Played, page};
use clap::Args;
use clap::builder::PossibleValuesParser;
use std::io;
use std::process::ExitCode;
use synod_command::console::{print, print_error};
use synod_sim::lessons::{LESSONS, list};

/// Break a Paxos rule on purpose and see what goes wrong; without a name, list the lessons
#[derive(Args, Clone, Debug)]
pub(super) struct LessonArgs {
    /// Name of the rule to break
    #[arg(value_parser = PossibleValuesParser::new(LESSONS.iter().map(|lesson| lesson.name)), hide_possible_values = true)]
    pub(super) name: Option<String>,
    /// Show every command and message of the run, and a Mermaid diagram
    #[arg(long, requires = "name")]
    pub(super) whole: bool,
    /// Run all lessons and print them as one Markdown page
    #[arg(long, conflicts_with = "name")]
    pub(super) page: bool,
}

pub(super) fn execute(args: &LessonArgs) -> io::Result<ExitCode> {
    if args.name.is_none() && !args.page {
        print(list().as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut lessons = Vec::new();
    for lesson in LESSONS.iter().filter(|lesson| args.name.as_ref().is_none_or(|name| name == lesson.name)) {
        match Played::new(lesson) {
            Ok(played) => lessons.push(played),
            Err(error) => {
                print_error(&format!("the script of {} does not play: {error}", lesson.name));
                return Ok(ExitCode::FAILURE);
            }
        }
    }

    let text = if args.page {
        page(&lessons)
    } else {
        lessons.iter().map(|played| played.story(args.whole)).collect()
    };
    print(text.as_bytes())?;
    Ok(if lessons.iter().all(Played::is_shown) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
