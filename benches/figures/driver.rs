//! The driver of all tables: it measures rows, prints them as Markdown, checks their targets, and saves them as JSON.
//!
//! On a shared machine, single measurements differ by a third, and those of different hours by half. So the subjects of
//! a row alternate, and their ratio is that of their medians. Its range is that of the ratios within each round.

use crate::figure::{Figures, Spread, millis, shown};
use crate::now;
use serde_json::{Value, json};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

/// Set by Ctrl-C. The benchmark then panics, which ends its servers and removes their directories.
pub(crate) static INTERRUPT: LazyLock<Arc<AtomicBool>> =
    LazyLock::new(|| synod_command::console::signals::interrupt_flag().expect("the system takes a signal handler"));

#[derive(Clone, Copy)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// The name of a subject, and a bound for the first subject's main figure divided by this one's.
pub(crate) type Target = (&'static str, Bound);

/// A load that every subject runs.
pub(crate) struct Row<'a, L> {
    pub(crate) name: String,
    pub(crate) load: L,
    /// Those of absent subjects are skipped.
    pub(crate) targets: &'a [Target],
}

/// The result of a row: each subject, with its figures of each round.
pub(crate) struct Measured(Vec<(&'static str, Vec<Figures>)>);

impl Measured {
    /// A figure of the first subject.
    pub(crate) fn spread(&self, figure: &str) -> Spread {
        rounds(&self.0[0].1, figure).collect()
    }

    /// The first subject's median of a figure, divided by that of another subject.
    pub(crate) fn ratio(&self, subject: &str, figure: &str) -> f64 {
        self.spread(figure).median() / self.other(subject, figure).collect::<Spread>().median()
    }

    /// A figure of the first subject, divided by that of another in the same round.
    fn ratio_range(&self, subject: &str, figure: &str) -> Spread {
        rounds(&self.0[0].1, figure).zip(self.other(subject, figure)).map(|(own, other)| own / other).collect()
    }

    /// A figure in each round of a subject other than the first.
    fn other(&self, subject: &str, figure: &str) -> impl Iterator<Item = f64> {
        self.0[1..].iter().filter(move |(name, _)| *name == subject).flat_map(move |(_, all)| rounds(all, figure))
    }
}

fn rounds(rounds: &[Figures], figure: &str) -> impl Iterator<Item = f64> {
    rounds.iter().map(move |figures| figures.get(figure))
}

/// The median time to overwrite a page of a file and sync it.
fn sync_ms() -> f64 {
    const SYNCS: usize = 200;
    let file = tempfile::tempfile().expect("the disk has space for a file");

    let sync = |_| {
        let begun = now();
        file.write_all_at(&[7; 4096], 0).expect("the disk syncs");
        file.sync_data().expect("the disk syncs");
        millis(begun.elapsed())
    };
    (0..SYNCS).map(sync).collect::<Spread>().median()
}

/// Collects the results of one table after the other.
pub(crate) struct Driver {
    directory: PathBuf,
    machine: Value,
    /// The columns of the last printed line.
    columns: Vec<String>,
    rows: Vec<Value>,
    /// Single figures, which follow the rows.
    results: Vec<(String, f64, Option<Bound>)>,
}

impl Driver {
    /// Measures and prints the properties of this machine. Figures that were measured beside other load are noise.
    pub(crate) fn new(directory: &Path) -> Driver {
        let load_average = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        #[expect(clippy::disallowed_methods, reason = "figures are published with their date")]
        let date = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let machine = json!({
            "date": date,
            "version": env!("CARGO_PKG_VERSION"),
            "cores": std::thread::available_parallelism().map_or(0, usize::from),
            "load_average": load_average.split(' ').next(),
            "fdatasync_ms": sync_ms(),
        });
        println!("{machine}");
        std::fs::create_dir_all(directory).expect("the directory can be made");
        Driver { directory: directory.into(), machine, columns: Vec::new(), rows: Vec::new(), results: Vec::new() }
    }

    /// Runs a table, prints its results, and writes `NAME.json`.
    pub(crate) fn table(&mut self, name: &str, about: &str, run: impl FnOnce(&mut Driver)) {
        println!("\n## {name}: {about}");
        self.columns.clear();
        run(self);
        let mut results = Vec::new();
        for (what, measured, bound) in std::mem::take(&mut self.results) {
            let (target, is_met) = match bound {
                Some(Bound::AtLeast(least)) => (format!(">= {}", shown(least)), Some(measured >= least)),
                Some(Bound::AtMost(most)) => (format!("<= {}", shown(most)), Some(measured <= most)),
                None => (String::new(), None),
            };
            results.push(json!({ "what": what, "measured": measured, "target": target, "met": is_met }));
            let met = is_met.map_or("", |is_met| if is_met { "yes" } else { "no" }).into();
            self.print(&[("what", what), ("measured", shown(measured)), ("target", target), ("met", met)]);
        }
        let json = json!({ "machine": self.machine, "rows": std::mem::take(&mut self.rows), "results": results });
        let path = self.directory.join(format!("{name}.json"));
        std::fs::write(path, format!("{json:#}\n")).expect("the file can be written");
    }

    /// In each round, has every subject run the load of every row. The subjects also take turns at being first.
    pub(crate) fn rows<S, L>(
        &mut self,
        rounds: usize,
        subjects: &mut [(&'static str, S)],
        rows: &[Row<'_, L>],
        mut measure: impl FnMut(&mut S, &L) -> Figures,
    ) -> Vec<Measured> {
        let empty = |_| Measured(subjects.iter().map(|(name, _)| (*name, Vec::new())).collect());
        let mut all: Vec<Measured> = rows.iter().map(empty).collect();
        let count = subjects.len();
        for round in 0..rounds {
            for (row, measured) in rows.iter().zip(&mut all) {
                for subject in (round..round + count).map(|turn| turn % count) {
                    measured.0[subject].1.push(measure(&mut subjects[subject].1, &row.load));
                    assert!(!INTERRUPT.load(Ordering::Relaxed), "interrupted");
                }
            }
        }
        for (row, measured) in rows.iter().zip(&all) {
            self.report(&row.name, row.targets, measured);
        }
        all
    }

    /// The same for one row.
    pub(crate) fn row<S>(
        &mut self,
        rounds: usize,
        subjects: &mut [(&'static str, S)],
        (name, targets): (&str, &[Target]),
        mut measure: impl FnMut(&mut S) -> Figures,
    ) -> Measured {
        let row = Row { name: name.into(), load: (), targets };
        self.rows(rounds, subjects, &[row], |subject, ()| measure(subject)).remove(0)
    }

    /// The same with Synod as the only subject.
    pub(crate) fn alone(&mut self, rounds: usize, name: &str, mut measure: impl FnMut() -> Figures) -> Measured {
        self.row(rounds, &mut [("Synod", ())], (name, &[]), |()| measure())
    }

    /// Adds a figure that belongs to no row.
    pub(crate) fn note(&mut self, what: impl Into<String>, measured: f64) {
        self.results.push((what.into(), measured, None));
    }

    /// Adds a figure with a target.
    pub(crate) fn check(&mut self, what: impl Into<String>, measured: f64, bound: Bound) {
        self.results.push((what.into(), measured, Some(bound)));
    }

    /// Prints a line for each subject with the medians of its figures. The main figure and its ratio have their range, too.
    fn report(&mut self, load: &str, targets: &[Target], measured: &Measured) {
        for (subject, all) in &measured.0 {
            let Some(first) = all.first() else { return };
            let names: Vec<&str> = first.names().collect();
            let spread = |figure| rounds(all, figure).collect::<Spread>();
            let ratio = measured.ratio(subject, names[0]);
            let range = measured.ratio_range(subject, names[0]);
            let ratio_column = format!("{} / it", measured.0[0].0);
            let mut cells = vec![("load", load.into()), ("subject", subject.to_string())];
            cells.push((names[0], spread(names[0]).cell()));
            cells.extend((measured.0.len() > 1).then(|| (ratio_column.as_str(), range.cell_around(ratio))));
            cells.extend(names[1..].iter().map(|name| (*name, shown(spread(name).median()))));
            self.print(&cells);
            let figures: Value = names.iter().map(|name| (*name, Vec::from_iter(rounds(all, name)))).collect();
            self.rows.push(json!({ "load": load, "subject": subject, "rounds": figures }));
            for (_, bound) in targets.iter().filter(|(name, _)| name == subject) {
                self.check(format!("{load}: {} / {subject}", measured.0[0].0), ratio, *bound);
            }
        }
    }

    /// Prints a line of cells, each with its column. Other columns than before begin a new Markdown table.
    fn print(&mut self, line: &[(&str, String)]) {
        let (columns, cells): (Vec<String>, Vec<&str>) =
            line.iter().map(|(column, cell)| (column.to_string(), cell.as_str())).unzip();
        if columns != self.columns {
            println!("\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
            self.columns = columns;
        }
        println!("| {} |", cells.join(" | "));
    }
}
