//! The figures of a run: for each kind of operation, the number, the outcomes and the latencies.

use super::plan::Ended;
use super::script::Position;
use super::script::expect::{Metric, RunExpectation};
use super::series::Series;
use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};
use std::fmt::Write;
use std::time::Duration;
use synod_client::Cause;
use synod_command::{Verb, render};
use synod_paxos::time::Time;

/// Precision of latencies, in significant digits.
const LATENCY_FIGURES: u8 = 3;
/// The quantiles that are shown, with their names.
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999)];
/// Titles and widths of the table's count columns, including a blank before each number. With the operation's name and
/// the latencies, the table has at most 80 columns.
const COUNT_COLUMNS: [(&str, usize); 5] = [("ops", 9), ("done", 9), ("not done", 9), ("unknown", 8), ("ops/s", 7)];
/// Width of a latency column.
const LATENCY_COLUMNS: usize = 7;
/// Upper end of the histogram's first bar, in nanoseconds.
const BAR_NANOS: u64 = 1_000;
/// Ratio between the upper ends of two adjacent bars: the fourth root of two.
const BAR_FACTOR: f64 = 1.189_207_115_002_721;
/// Width of the longest bar, in columns.
const BAR_COLUMNS: u64 = 50;

/// The figures of one kind of operation, or of all.
#[derive(Clone, Debug)]
pub struct Figures {
    /// Operations that were done.
    pub done: u64,
    /// Operations that were done and whose answer was a no.
    pub no: u64,
    /// Operations that were certainly not done.
    pub not_done: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Latencies of the operations that were done, in nanoseconds.
    latencies: Histogram<u64>,
}

/// The figures of a run.
#[derive(Clone, Debug)]
pub struct Summary {
    /// In the order of [`Verb::all`].
    kinds: Vec<Figures>,
    series: Series,
    /// With a rate: delays between intended and actual start, in nanoseconds.
    late: Histogram<u64>,
    /// Intended start of the first counted operation.
    first: Option<Time>,
    /// End of the last one.
    last: Time,
    /// Errors of operations that were not done or are unknown: name, number, and the first message.
    causes: Vec<(Cause, u64, String)>,
}

impl Default for Figures {
    fn default() -> Figures {
        Figures {
            done: 0,
            no: 0,
            not_done: 0,
            unknown: 0,
            latencies: Histogram::new(LATENCY_FIGURES).expect("three figures are within its bounds"),
        }
    }
}

impl Default for Summary {
    fn default() -> Summary {
        Summary {
            kinds: Verb::all().map(|_| Figures::default()).collect(),
            series: Series::default(),
            late: Histogram::new(LATENCY_FIGURES).expect("three figures are within its bounds"),
            first: None,
            last: Time::ZERO,
            causes: Vec::new(),
        }
    }
}

impl Figures {
    /// Number of operations.
    pub fn ops(&self) -> u64 {
        self.done + self.not_done + self.unknown
    }

    fn add(&mut self, ended: &Ended, took: Duration) {
        match ended {
            Ended::Done(served) => {
                self.done += 1;
                self.no += u64::from(render::is_no(served));
                // The histogram resizes itself; only a latency of centuries could fail.
                let _ = self.latencies.record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
            }
            Ended::NotDone { .. } => self.not_done += 1,
            Ended::Unknown { .. } => self.unknown += 1,
        }
    }

    fn merge(&mut self, others: &Figures) {
        self.done += others.done;
        self.no += others.no;
        self.not_done += others.not_done;
        self.unknown += others.unknown;
        let taken = self.latencies.add(&others.latencies);
        taken.expect("a histogram that grows takes what another one of as many figures holds");
    }

    /// A quantile (0 to 1) of the latencies of completed operations, in microseconds. 0 if there are none.
    pub fn quantile_us(&self, quantile: f64) -> f64 {
        if self.latencies.is_empty() {
            return 0.0;
        }
        micros(self.latencies.value_at_quantile(quantile))
    }

    /// The highest latency of a completed operation, in microseconds.
    pub(crate) fn max_us(&self) -> f64 {
        micros(self.latencies.max())
    }

    /// The bars of the histogram: upper end in microseconds, and number of operations. Empty bars are left out.
    fn histogram(&self) -> Vec<(f64, u64)> {
        let bars = self.latencies.iter_log(BAR_NANOS, BAR_FACTOR);
        let bars = bars.map(|bar| (micros(bar.value_iterated_to()), bar.count_since_last_iteration()));
        bars.filter(|(_, count)| *count > 0).collect()
    }

    fn metric(&self, metric: Metric, elapsed: Duration) -> f64 {
        match metric {
            Metric::Ops => self.ops() as f64,
            Metric::OpsPerSecond => self.ops_per_s(elapsed),
            Metric::Done => self.done as f64,
            Metric::No => self.no as f64,
            Metric::NotDone => self.not_done as f64,
            Metric::Unknown => self.unknown as f64,
            // Without any latency, no limit is met.
            Metric::Max | Metric::Quantile(_) if self.latencies.is_empty() => f64::NAN,
            Metric::Max => self.max_us(),
            Metric::Quantile(thousandths) => self.quantile_us(f64::from(thousandths) / 100_000.0),
        }
    }

    /// Completed operations per second.
    pub fn ops_per_s(&self, elapsed: Duration) -> f64 {
        match elapsed.as_secs_f64() {
            0.0 => 0.0,
            seconds => self.done as f64 / seconds,
        }
    }

    fn json(&self, elapsed: Duration) -> Map<String, Value> {
        let mut latency = Map::new();
        for (name, quantile) in QUANTILES {
            latency.insert(name.into(), json!(rounded(self.quantile_us(quantile))));
        }
        latency.insert("max".into(), json!(rounded(self.max_us())));

        let mut object = Map::new();
        object.insert("ops".into(), json!(self.ops()));
        object.insert("ops_per_s".into(), json!(rounded(self.ops_per_s(elapsed))));
        object.insert("done".into(), json!(self.done));
        object.insert("no".into(), json!(self.no));
        object.insert("not_done".into(), json!(self.not_done));
        object.insert("unknown".into(), json!(self.unknown));
        object.insert("latency_us".into(), Value::Object(latency));
        object
    }

    fn row(&self, name: &str, elapsed: Duration) -> String {
        let ops_per_s = self.ops_per_s(elapsed).round() as u64;
        let counts = [self.ops(), self.done, self.not_done, self.unknown, ops_per_s];
        let quantiles = QUANTILES.map(|(_, quantile)| self.quantile_us(quantile));
        let latencies = quantiles.into_iter().chain([self.max_us()]).map(format_us);
        let counts = counts.iter().zip(COUNT_COLUMNS);
        let mut cells: Vec<String> = counts.map(|(count, (_, width))| format_count(*count, width)).collect();
        cells.extend(latencies);
        row(name, cells.iter().map(String::as_str))
    }
}

impl Summary {
    /// Adds a counted operation.
    pub fn add(&mut self, kind: Verb, intended: Time, now: Time, ended: &Ended) {
        let took = now.since(intended);
        self.kinds[kind as usize].add(ended, took);
        self.series.add(now, took, matches!(ended, Ended::Done(_)));
        self.first = Some(self.first.map_or(intended, |first| first.min(intended)));
        self.last = self.last.max(now);
        if let Ended::NotDone { cause, why } | Ended::Unknown { cause, why } = ended {
            self.add_cause(*cause, why);
        }
    }

    /// Adds the delay between the intended and the actual start of a counted operation. Without a rate it is always 0,
    /// which is ignored.
    pub(crate) fn add_late(&mut self, late: Duration) {
        if !late.is_zero() {
            // The histogram resizes itself; only a delay of centuries could fail.
            let _ = self.late.record(u64::try_from(late.as_nanos()).unwrap_or(u64::MAX));
        }
    }

    /// A quantile (0 to 1) of the delays of starts, in microseconds. 0 if there are none. An operation starts late if
    /// the one before it has not ended, during the pause after a refusal, or if the generator is busy.
    pub(crate) fn late_us(&self, quantile: f64) -> f64 {
        if self.late.is_empty() {
            return 0.0;
        }
        micros(self.late.value_at_quantile(quantile))
    }

    fn add_cause(&mut self, cause: Cause, why: &str) {
        match self.causes.iter_mut().find(|(known, _, _)| *known == cause) {
            Some((_, count, _)) => *count += 1,
            None => self.causes.push((cause, 1, why.to_owned())),
        }
    }

    /// The figures of all operations together.
    pub fn all(&self) -> Figures {
        let mut all = Figures::default();
        for figures in &self.kinds {
            all.merge(figures);
        }
        all
    }

    /// The figures of one kind.
    pub fn of(&self, kind: Verb) -> &Figures {
        &self.kinds[kind as usize]
    }

    /// Time from the first intended start to the last end.
    pub fn elapsed(&self) -> Duration {
        self.first.map_or(Duration::ZERO, |first| self.last.since(first))
    }

    /// The most frequent error.
    pub fn main_cause(&self) -> Option<Cause> {
        let most = self.causes.iter().max_by_key(|(_, count, _)| *count);
        most.map(|(cause, _, _)| *cause)
    }

    /// The conditions on the run that do not hold, each as one line of text.
    pub fn unmet(&self, expectations: &[(Position, RunExpectation)]) -> Vec<String> {
        let mut unmet = Vec::new();
        let all = self.all();
        for (at, expectation) in expectations {
            let figures = match expectation.operation {
                Some(verb) => self.of(verb),
                None => &all,
            };
            let found = figures.metric(expectation.metric, self.elapsed());

            if expectation.comparison.holds(found, expectation.limit) {
                continue;
            }

            let found = if found.is_nan() {
                "nothing, because no operation completed".to_owned()
            } else if matches!(expectation.metric, Metric::Max | Metric::Quantile(_)) {
                format_us(found)
            } else {
                rounded(found).to_string()
            };
            unmet.push(format!("{at}: expected {}, but it was {found}", expectation.text));
        }
        unmet
    }

    /// The figures as a table.
    pub fn text(&self) -> String {
        let titles = COUNT_COLUMNS.into_iter().map(|(title, _)| title);
        let mut text = row("", titles.chain(["p50", "p90", "p99", "p99.9", "max"]));
        text.push('\n');

        let elapsed = self.elapsed();
        for kind in shown_order() {
            if self.of(kind).ops() > 0 {
                text.push_str(&self.of(kind).row(kind.name(), elapsed));
                text.push('\n');
            }
        }
        text.push_str(&self.all().row("all", elapsed));
        text.push('\n');

        if !self.late.is_empty() {
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| format_us(self.late_us(quantile)));
            writeln!(text, "late  delay of starts: p50 {p50}, p99 {p99}, max {max}")
                .expect("writing to a String cannot fail");
        }
        for (cause, count, words) in &self.causes {
            let cause = cause.name();
            writeln!(text, "{count} times {cause}, first: {words}").expect("writing to a String cannot fail");
        }
        text
    }

    /// The figures of each second as a table.
    pub fn series_text(&self) -> String {
        let mut text =
            format!("{:>6}{:>10}{:>10}{:>10}{:>10}{:>10}\n", "second", "done", "failed", "p50", "p99", "max");
        for (number, second) in self.series.seconds().iter().enumerate() {
            let [p50, p99, max] = [second.p50_us, second.p99_us, second.max_us].map(format_us);
            let done = second.done;
            let failed = second.failed;
            writeln!(text, "{number:>6}{done:>10}{failed:>10}{p50:>10}{p99:>10}{max:>10}")
                .expect("writing to a String cannot fail");
        }
        text
    }

    /// The latencies of all completed operations as a bar chart.
    pub fn histogram_text(&self) -> String {
        let bars = self.all().histogram();
        let highest = bars.iter().map(|(_, count)| *count).max().unwrap_or(1);
        let mut text = String::new();
        for (up_to, count) in bars {
            let bar = "#".repeat((count * BAR_COLUMNS).div_ceil(highest) as usize);
            writeln!(text, "up to {:>7}{count:>10}  {bar}", format_us(up_to)).expect("writing to a String cannot fail");
        }
        text
    }

    /// The figures as JSON: of all operations, and under `operations` of each kind.
    pub fn json(&self) -> Map<String, Value> {
        let elapsed = self.elapsed();
        let all = self.all();
        let mut object = all.json(elapsed);
        object.insert("elapsed_s".into(), json!(rounded(elapsed.as_secs_f64())));

        let kinds = shown_order().filter(|kind| self.of(*kind).ops() > 0);
        let kinds = kinds.map(|kind| (kind.name().to_owned(), Value::Object(self.of(kind).json(elapsed))));
        object.insert("operations".into(), Value::Object(kinds.collect()));

        if !self.late.is_empty() {
            let late = [("p50", 0.5), ("p99", 0.99), ("max", 1.0)];
            let late = late.map(|(name, quantile)| (name.to_owned(), json!(rounded(self.late_us(quantile)))));
            object.insert("late_us".into(), Value::Object(late.into_iter().collect()));
        }

        let causes = self.causes.iter().map(|(cause, count, _)| (cause.name().to_owned(), json!(count)));
        object.insert("causes".into(), Value::Object(causes.collect()));
        object.insert("histogram_us".into(), json!(all.histogram()));
        object.insert("seconds".into(), self.series.json());
        object
    }
}

/// Formats a row of the table.
fn row<'a>(name: &str, cells: impl Iterator<Item = &'a str>) -> String {
    let widths = COUNT_COLUMNS.into_iter().map(|(_, width)| width);
    let widths = widths.chain(std::iter::repeat(LATENCY_COLUMNS));
    let mut row = name.to_owned();
    let mut end = 3;
    for (cell, width) in cells.zip(widths) {
        end += width;
        // A long name takes blanks of the next columns.
        let width = end.saturating_sub(row.chars().count()).max(cell.chars().count() + 1);
        write!(row, "{cell:>width$}").expect("writing to a String cannot fail");
    }
    row
}

/// Formats a count in fewer than `width` characters, if necessary in millions (M) or billions (G).
fn format_count(count: u64, width: usize) -> String {
    let exact = count.to_string();
    match exact.len() {
        length if length < width => exact,
        ..=10 => format!("{:.1}M", count as f64 / 1e6),
        _ => format!("{:.0}G", count as f64 / 1e9),
    }
}

fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1e3
}

/// Rounds to three decimal places, beyond which there is only noise.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

/// Formats microseconds with about three significant digits and a suitable unit.
fn format_us(micros: f64) -> String {
    let (number, unit) = match micros {
        // The limits apply to the rounded number: 999.7us is shown as 1.00ms.
        below if below < 999.5 => (below, "us"),
        below if below < 999.5e3 => (below / 1e3, "ms"),
        above => (above / 1e6, "s"),
    };
    match number {
        small if small < 9.995 => format!("{number:.2}{unit}"),
        middle if middle < 99.95 => format!("{number:.1}{unit}"),
        _ => format!("{number:.0}{unit}"),
    }
}

/// All commands in the order of the figures: the most common ones first.
fn shown_order() -> impl Iterator<Item = Verb> {
    const FIRST: [Verb; 4] = [Verb::Get, Verb::Put, Verb::Del, Verb::Cas];
    FIRST.into_iter().chain(Verb::all().filter(|verb| !FIRST.contains(verb)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script;
    use std::collections::BTreeMap;
    use synod_paxos::Slot;
    use synod_proto::kv::{Answer, Done};
    use synod_proto::wire::Served;

    fn done(answer: Answer) -> Ended {
        Ended::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer }))
    }

    fn summary() -> Summary {
        let mut summary = Summary::default();
        for ms in 1..=1000 {
            let kind = if ms % 2 == 0 { Verb::Get } else { Verb::Put };
            summary.add(kind, Time::ZERO, Time::from_millis(ms), &done(Answer::NotFound));
        }
        let why = "the leader was lost".to_owned();
        let lost = Ended::Unknown { cause: Cause::Code(synod_proto::wire::Code::LeaderLost), why };
        summary.add(Verb::Cas, Time::ZERO, Time::from_millis(2000), &lost);
        summary
    }

    #[test]
    fn how_late_operations_began_is_told_where_a_rate_planned_them() {
        let mut summary = summary();
        summary.add_late(Duration::ZERO);
        assert!(!summary.text().contains("late"), "nothing was planned");
        assert!(!summary.json().contains_key("late_us"));
        for micros in 1..=100 {
            summary.add_late(Duration::from_micros(micros));
        }
        let json = Value::Object(summary.json());
        assert_eq!(json["late_us"]["p50"].as_f64().map(f64::round), Some(50.0));
        assert_eq!(json["late_us"]["max"].as_f64().map(f64::round), Some(100.0));
        assert!(summary.text().contains("delay of starts: p50 50."), "{}", summary.text());
    }

    #[test]
    fn figures_are_those_of_the_operations() {
        let json = Value::Object(summary().json());
        assert_eq!(json["ops"], 1001);
        assert_eq!(json["done"], 1000);
        assert_eq!(json["not_done"], 0);
        assert_eq!(json["unknown"], 1);
        assert_eq!(json["ops_per_s"], 500.0);
        assert_eq!(json["operations"]["get"]["done"], 500);
        assert_eq!(json["operations"]["cas"]["unknown"], 1);
        assert_eq!(json["causes"]["leader_lost"], 1);
        for (name, expected) in [("p50", 5e5), ("p90", 9e5), ("p99", 9.9e5), ("p999", 9.99e5), ("max", 1e6)] {
            let found = json["latency_us"][name].as_f64().unwrap();
            assert!((found / expected - 1.0).abs() < 0.002, "{name}: {found}");
        }
    }

    #[test]
    fn a_histogram_counts_every_operation_once() {
        let json = Value::Object(summary().json());
        let bars = json["histogram_us"].as_array().unwrap();
        assert_eq!(bars.iter().filter_map(|bar| bar[1].as_u64()).sum::<u64>(), 1000);
        assert!(bars.is_sorted_by(|a, b| a[0].as_f64() < b[0].as_f64()));
        assert_eq!(summary().histogram_text().lines().count(), bars.len());
        assert_eq!(json["seconds"]["done"], json!([999, 1, 0]));
        assert_eq!(json["seconds"]["failed"], json!([0, 0, 1]));
        assert_eq!(summary().series_text().lines().count(), 4);
    }

    #[test]
    fn the_total_stands_before_the_parts() {
        let text = Value::Object(summary().json()).to_string();
        assert!(
            text.starts_with(
                r#"{"ops":1001,"ops_per_s":500.0,"done":1000,"no":1000,"not_done":0,"unknown":1,"latency_us":{"p50""#
            ),
            "{text}"
        );
    }

    #[test]
    fn expectations_of_the_run_are_judged() {
        let text = "expect unknown < 1\nexpect unknown < 2\nexpect p99 < 50ms\nexpect get p50 <= 1s\nexpect ops_per_s >= 501\n\
                    expect del ops = 0\nexpect no > 1000\nexpect del p99 < 1s";
        let program = script::parse(text.as_bytes(), &BTreeMap::new()).unwrap();
        let unmet = summary().unmet(&program.expectations);
        assert_eq!(
            unmet,
            [
                "line 1, column 1: expected unknown < 1, but it was 1",
                "line 3, column 1: expected p99 < 50ms, but it was 990ms",
                "line 5, column 1: expected ops_per_s >= 501, but it was 500",
                "line 7, column 1: expected no > 1000, but it was 1000",
                "line 8, column 1: expected del p99 < 1s, but it was nothing, because no operation completed",
            ]
        );
    }

    #[test]
    fn tables_fit_eighty_columns_whatever_is_counted() {
        let mut figures = Figures { done: 99_999_999, not_done: 12_345_678, unknown: 1_234_567, ..Figures::default() };
        for nanos in [87_260, 999_700, 99_960_000, 5_000_000_000] {
            figures.latencies.record(nanos).unwrap();
        }
        let row = figures.row("get", Duration::from_secs(100));
        assert_eq!(row.split_whitespace().count(), 11, "{row}");
        assert!(row.len() <= 80, "{row}");
        for line in (summary().text() + &summary().series_text() + &summary().histogram_text()).lines() {
            assert!(line.len() <= 80, "{line}");
        }
        assert_eq!(format_count(99_999_999, 9), "99999999");
        assert_eq!(format_count(123_456_789, 9), "123.5M");
        assert_eq!(format_count(12_345_678_901, 9), "12G");
    }

    #[test]
    fn a_run_of_nothing_has_figures_too() {
        let json = Value::Object(Summary::default().json());
        assert_eq!(json["ops"], 0);
        assert_eq!(json["latency_us"]["p99"], 0.0);
        assert!(Summary::default().text().contains("all"));
    }

    #[test]
    fn times_are_shown_in_three_figures() {
        for (micros, shown) in [
            (0.0, "0.00us"),
            (9.994, "9.99us"),
            (87.26, "87.3us"),
            (9.996, "10.0us"),
            (99.96, "100us"),
            (999.0, "999us"),
            (999.7, "1.00ms"),
            (1234.0, "1.23ms"),
            (5_000_000.0, "5.00s"),
        ] {
            assert_eq!(format_us(micros), shown);
        }
    }
}
