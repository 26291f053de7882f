//! `synod completions` and `synod man`: files for shells and for `man`, from the definition of the command line.
//!
//! `make install` writes them to the usual directories.

use super::args::definition;
use super::{CliError, CliResult, Exit, help};
use clap::builder::{Resettable, StyledStr};
use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use synod_command::console::print;

const SECTION: &str = "1";
const MANUAL: &str = "The manual is in /usr/share/doc/synod/docs or /usr/local/share/doc/synod/docs.";

/// Print a shell completion script
#[derive(Args, Clone, Debug)]
pub(super) struct CompletionsArgs {
    /// The shell to generate it for
    #[arg(value_enum)]
    pub(super) shell: Shell,
}

/// Print a manual page, or write all of them to a directory
#[derive(Args, Clone, Debug)]
pub(super) struct ManArgs {
    /// `synod`, `synodd` or a command such as `put` or `lease-run`; view the output with `man -l -`
    #[arg(value_name = "PAGE", default_value = "synod")]
    pub(super) page: String,
    /// Write all pages to this directory, which is created if it does not exist
    #[arg(long, value_name = "DIR", conflicts_with = "page")]
    pub(super) dir: Option<PathBuf>,
}

/// Prints the completion script.
pub(super) fn print_completions(args: &CompletionsArgs) -> CliResult {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition(), "synod", &mut script);
    print(&script)?;
    Ok(Exit::Done)
}

/// Prints one manual page, or writes all.
///
/// # Errors
/// Standard output or a file cannot be written.
pub(super) fn write_man(args: &ManArgs) -> CliResult {
    let pages = definitions();
    if let Some(directory) = &args.dir {
        write_all(pages, directory).map_err(|error| {
            let words = format!("{}: {error}", directory.display());
            io::Error::new(error.kind(), words)
        })?;
        return Ok(Exit::Done);
    }

    let names = [args.page.clone(), format!("synod-{}", args.page)];
    let Some(page) = pages.into_iter().find(|page| names.contains(&name(page))) else {
        return Err(CliError::usage(format!(
            "there is no manual page {:?}; `synod --help` lists the commands",
            args.page
        )));
    };
    print(&render(page)?)?;
    Ok(Exit::Done)
}

/// The definition of each page.
fn definitions() -> Vec<Command> {
    let mut synod = definition().disable_help_subcommand(true);
    synod.build();
    let commands = descendants(&synod);
    [synod, synod_node::help::definition()].into_iter().chain(commands).collect()
}

/// The commands below this one, at any depth: a page refers to those of its subcommands, such as `synod-lease-run`.
fn descendants(parent: &Command) -> Vec<Command> {
    let shown = parent.get_subcommands().filter(|command| !command.is_hide_set());
    let with_own = |command: &Command| [vec![command.clone()], descendants(command)].concat();
    shown.flat_map(with_own).collect()
}

/// The name of the page: `synod-put`.
fn name(definition: &Command) -> String {
    definition.get_display_name().unwrap_or(definition.get_name()).to_owned()
}

fn write_all(pages: Vec<Command>, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for page in pages {
        fs::write(directory.join(format!("{}.{SECTION}", name(&page))), render(page)?)?;
    }
    Ok(())
}

/// Renders the manual page of one command.
fn render(definition: Command) -> io::Result<Vec<u8>> {
    let examples = help::examples(definition.get_bin_name().unwrap_or(definition.get_name()));
    let notes = definition.get_after_help().map(ToString::to_string).unwrap_or_default();

    // `Man` would reflow the tables in the notes like a paragraph. So they are removed here, and appended unfilled
    // below.
    let definition = definition.after_help(Resettable::<StyledStr>::Reset);
    let mut page = Vec::new();
    // A date would differ with each build, so the version stands in its place.
    let man = Man::new(definition).section(SECTION).date(env!("CARGO_PKG_VERSION"));
    man.source("Synod").manual("Synod Manual").render(&mut page)?;

    let notes = notes.strip_prefix("Exit codes:\n").map_or(("NOTES", &*notes), |codes| ("EXIT CODES", codes));
    let sections = [("EXAMPLES", examples), notes, ("SEE ALSO", MANUAL)];
    for (heading, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        let mut roff = Roff::new();
        roff.control("SH", [heading]).control("nf", []);
        for line in lines.lines() {
            roff.text([roman(line)]);
        }
        page.extend(roff.control("fi", []).to_roff().bytes());
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;
    use std::io::Write;
    use std::process::{Command as Process, Stdio};

    fn script(shell: Shell) -> String {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut definition(), "synod", &mut script);
        String::from_utf8(script).unwrap()
    }

    #[test]
    fn the_script_of_each_shell_names_all_commands_and_flags() {
        for shell in Shell::value_variants() {
            let script = script(*shell);
            for command in definition().get_subcommands() {
                assert!(script.contains(command.get_name()), "{shell}: {}", command.get_name());
            }
            assert!(script.contains("if-absent"), "{shell}");
        }
    }

    /// Shells that are not installed are left out.
    #[test]
    fn shells_can_read_their_scripts() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let program = Process::new(shell.to_string()).arg("-n").stdin(Stdio::piped()).spawn();
            let Ok(mut program) = program else { continue };
            let mut stdin = program.stdin.take().unwrap();
            stdin.write_all(script(shell).as_bytes()).unwrap();
            drop(stdin);
            assert!(program.wait().unwrap().success(), "{shell}");
        }
    }

    #[test]
    fn each_command_and_the_node_have_a_manual_page() {
        let directory = tempfile::tempdir().unwrap();
        write_all(definitions(), directory.path()).unwrap();
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).expect(name);
        for command in definition().get_subcommands() {
            let page = read(&format!("synod-{}.1", command.get_name()));
            assert!(page.contains(".SH SYNOPSIS") && page.contains(".SH EXAMPLES"), "{page}");
        }
        assert!(read("synod-lease-keep-alive.1").contains("once"));
        let page = read("synod.1");
        assert!(page.contains(".SH \"EXIT CODES\"\n.nf\n"), "{page}");
        assert!(read("synodd.1").contains("SYNOD_DATA_DIR"));
    }
}
