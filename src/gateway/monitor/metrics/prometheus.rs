//! Writes the metrics of `table` in Prometheus' text format, for `/metrics`.

use super::table::{METRICS, Metric, Rows};
use super::{Histogram, Observation};
use std::fmt::{self, Display, Write};

/// The text of `/metrics`.
pub(crate) fn render(now: &Observation<'_>) -> String {
    let mut page = Page::default();
    for metric in METRICS {
        match *metric {
            Metric::DebugPort(..) | Metric::DebugGroup(..) => {}
            Metric::Both(_, name, read, help) => page.single(name, help, NO_LABELS, read(now.metrics, now.gauges)),
            Metric::Group(_, name, label, read, help) => {
                page.labelled(name, help, label, read(now.metrics, now.gauges));
            }
            Metric::Scraped(name, read, help) => page.single(name, help, NO_LABELS, read(now)),
            Metric::Labelled(name, label, read, help) => page.labelled(name, help, label, read(now)),
            Metric::Seconds(name, label, read, help) => {
                let rows = read(now).into_iter().map(|(of, span)| (of, span.as_secs_f64()));
                page.labelled(name, help, label, rows.collect());
            }
            Metric::Info(name, read, help) => page.single(name, help, &read(now), 1),
            Metric::Optional(name, read, help) => {
                if let Some(value) = read(now) {
                    page.single(name, help, NO_LABELS, value);
                }
            }
            Metric::Timed(name, timings, help) => {
                page.family(name, "histogram", help);
                for (kind, read) in timings {
                    page.histogram(name, kind.map(|kind| ("kind", kind)), read(now.metrics));
                }
            }
        }
    }
    page.0
}

fn kind(name: &str) -> &'static str {
    if name.ends_with("_total") { "counter" } else { "gauge" }
}

/// The text so far. Writing to a String cannot fail.
#[derive(Default)]
struct Page(String);

impl Page {
    /// The head of all samples with this name.
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, impl Display)], value: impl Display) {
        self.0.push_str(name);
        for (place, (label, of)) in labels.iter().enumerate() {
            let _ = write!(self.0, "{}{label}=\"{}\"", if place == 0 { '{' } else { ',' }, Escaped(of));
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(self.0, "{end} {value}");
    }

    fn single(&mut self, name: &str, help: &str, labels: &[(&str, impl Display)], value: impl Display) {
        self.family(name, kind(name), help);
        self.sample(name, labels, value);
    }

    /// One sample for each value of `label`.
    fn labelled(&mut self, name: &str, help: &str, label: &str, rows: Rows<impl Display>) {
        self.family(name, kind(name), help);
        for (of, value) in rows {
            self.sample(name, &[(label, of)], value);
        }
    }

    fn histogram(&mut self, name: &str, label: Option<(&str, &str)>, histogram: &Histogram) {
        let labels: Vec<(&str, String)> = label.iter().map(|(name, of)| (*name, (*of).to_string())).collect();
        let count = histogram.count();
        let bounds = histogram.cumulative().map(|(bound, count)| (bound.to_string(), count));
        for (bound, count) in bounds.chain([("+Inf".to_string(), count)]) {
            let labels = [&labels[..], &[("le", bound)]].concat();
            self.sample(&format!("{name}_bucket"), &labels, count);
        }
        self.sample(&format!("{name}_sum"), &labels, histogram.sum().as_secs_f64());
        self.sample(&format!("{name}_count"), &labels, count);
    }
}

const NO_LABELS: &[(&str, &str)] = &[];

/// The value of a label, in which quotes, backslashes and line ends are escaped.
struct Escaped<T>(T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for char in self.0.to_string().chars() {
            match char {
                '"' | '\\' => write!(f, "\\{char}")?,
                '\n' => f.write_str("\\n")?,
                _ => f.write_char(char)?,
            }
        }
        Ok(())
    }
}
