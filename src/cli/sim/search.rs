//! `synod sim --search`: one of the searches beside the random faults. A failure is not shrunk, and the other seeds still run.

use super::{SimArgs, execute, run_seeds};
use crate::cli::{CliResult, Exit};
use clap::Args;
use std::sync::atomic::{AtomicU64, Ordering};
use synod_command::console::counted;
use synod_sim::searches::Search;

/// Test simulated clusters under faults: the real code, with simulated time, network and disks
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct SimCommand {
    /// Instead of random faults, run this search: harm, sickness, full-disks or fields
    #[arg(long, value_name = "NAME", value_parser = Search::named, conflicts_with_all = flags_of_random_faults())]
    search: Option<Search>,
    #[command(flatten)]
    args: SimArgs,
}

/// A search draws everything from its seed, so it takes only the flags that choose seeds.
fn flags_of_random_faults() -> Vec<clap::Id> {
    let command = SimArgs::augment_args(clap::Command::new("sim"));
    let flags = command.get_arguments().map(|flag| flag.get_id().clone());
    flags.filter(|id| !["seed", "seeds", "from", "duration", "jobs"].contains(&id.as_str())).collect()
}

impl SimCommand {
    pub(in crate::cli) fn execute(&self) -> CliResult {
        let Some(search) = self.search else { return execute(&self.args) };

        let passed = AtomicU64::new(0);
        let failed = AtomicU64::new(0);
        let runs = run_seeds(&self.args, |runs, seed| match search.attempt(seed) {
            Ok(reached) => {
                passed.fetch_add(1, Ordering::Relaxed);
                runs.print_line(format_args!("seed {seed}: {reached}"));
            }
            Err(violation) => {
                failed.fetch_add(1, Ordering::Relaxed);
                runs.print_line(format_args!(
                    "seed {seed} FAILED: {violation}\nto run it again: {}",
                    search.command(seed)
                ));
            }
        })?;

        let failed = failed.into_inner();
        runs.print_line(format_args!("{} passed, and {failed} failed", counted(passed.into_inner(), "seed")));
        Ok(if failed > 0 { Exit::No } else { Exit::Done })
    }
}
