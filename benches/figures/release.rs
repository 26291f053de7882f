//! This build and an older one by turns, under the loads of the targets.

use crate::figure::{Spread, head, row};
use crate::machine::JsonFile;
use crate::matrix;
use crate::subject::{Spans, Subject};
use crate::support;
use crate::targets;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The older build, and the measurements.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Directory with `synodd` of the older build
    #[arg(long, env = "SYNOD_RELEASE_DIR", value_name = "DIR")]
    release: PathBuf,
    /// Measurements of each build in a row
    #[arg(long, env = "PAIRS", default_value_t = 12)]
    pairs: usize,
    #[command(flatten)]
    spans: Spans,
    #[command(flatten)]
    json: JsonFile,
}

/// Target: the rate of this build as a share of the older one's.
const SHARE_MIN: f64 = 0.95;

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let older = args.release.join("synodd");
    let mut builds = [Path::new(support::SYNODD), &older].map(|synodd| Subject::start_build(synodd, 3, &[]));
    println!("{}", head(&["what", "this build, /s", "older build, /s", "share", "wanted", "met"]));
    let rows = targets::rates().map(|(name, preset, shape)| {
        let load = matrix::load(preset, shape);
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..args.pairs {
            // Each build is the first one in half of the rounds.
            for place in [round % 2, (round + 1) % 2] {
                rates[place].push(builds[place].measure(load, args.spans).ops_per_s);
            }
        }
        print(name, rates)
    });
    let rows: Vec<Value> = rows.collect();
    args.json.write(&json!({ "rows": rows }));
}

fn print(name: &str, [this, older]: [Vec<f64>; 2]) -> Value {
    let share: Spread = this.iter().zip(&older).map(|(this, older)| this / older).collect();
    let [this, older] = [this, older].map(|rates| rates.into_iter().collect::<Spread>());
    let is_met = share.median() >= SHARE_MIN;
    let cells = [name.to_owned(), this.cell(), older.cell(), share.cell()];
    let verdict = [format!(">= {SHARE_MIN}"), if is_met { "yes" } else { "no" }.to_owned()];
    println!("{}", row(cells.into_iter().chain(verdict)));
    json!({ "what": name, "this": this.json(), "older": older.json(), "share": share.json(), "met": is_met })
}
