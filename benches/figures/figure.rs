//! The figures of one measurement, and series of measurements with their median and range.

use hdrhistogram::Histogram;
use std::time::Duration;

pub(crate) const RATE: &str = "per second";

/// Named numbers. The first is the main figure, by which subjects are compared.
pub(crate) struct Figures(Vec<(&'static str, f64)>);

impl Figures {
    pub(crate) fn of(name: &'static str, number: f64) -> Figures {
        Figures(vec![(name, number)])
    }

    /// A rate, and the latencies that `quantile_ms` reports.
    pub(crate) fn of_load(rate: f64, quantile_ms: impl Fn(f64) -> f64) -> Figures {
        let quantiles = [("p50, ms", 0.5), ("p99, ms", 0.99), ("p99.9, ms", 0.999), ("longest, ms", 1.0)];
        quantiles.into_iter().fold(Figures::of(RATE, rate), |figures, (name, at)| figures.and(name, quantile_ms(at)))
    }

    pub(crate) fn and(mut self, name: &'static str, number: f64) -> Figures {
        self.0.push((name, number));
        self
    }

    /// Adds the CPU seconds per million operations, from the cores that the servers and the load generator kept busy.
    pub(crate) fn and_cpu(self, servers: f64, client: f64) -> Figures {
        let millions = self.get(RATE) / 1e6;
        self.and("servers' CPU, s/M", servers / millions).and("client's CPU, s/M", client / millions)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(name, _)| *name)
    }

    pub(crate) fn get(&self, name: &str) -> f64 {
        self.0.iter().find(|(own, _)| *own == name).unwrap_or_else(|| panic!("no figure is called {name}")).1
    }
}

/// Latencies of operations.
pub(crate) struct Latencies(Histogram<u64>);

impl Latencies {
    pub(crate) fn new() -> Latencies {
        Latencies(Histogram::new(3).expect("three figures are within its bounds"))
    }

    pub(crate) fn add(&mut self, took: Duration) {
        // The histogram resizes itself; only a latency of centuries could fail.
        let _ = self.0.record(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
    }

    /// A quantile in milliseconds.
    pub(crate) fn at(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e6
    }

    /// The figures of a load that ran for `span`.
    pub(crate) fn figures(&self, span: Duration) -> Figures {
        Figures::of_load(self.0.len() as f64 / span.as_secs_f64(), |quantile| self.at(quantile))
    }
}

impl FromIterator<Duration> for Latencies {
    fn from_iter<I: IntoIterator<Item = Duration>>(all: I) -> Latencies {
        let mut latencies = Latencies::new();
        for took in all {
            latencies.add(took);
        }
        latencies
    }
}

/// Several measurements of the same quantity, ascending.
pub(crate) struct Spread(Vec<f64>);

impl FromIterator<f64> for Spread {
    fn from_iter<I: IntoIterator<Item = f64>>(numbers: I) -> Spread {
        let mut numbers: Vec<f64> = numbers.into_iter().collect();
        numbers.sort_by(f64::total_cmp);
        Spread(numbers)
    }
}

impl Spread {
    /// NaN if there is no measurement.
    pub(crate) fn median(&self) -> f64 {
        match self.0.len() {
            0 => f64::NAN,
            count => f64::midpoint(self.0[(count - 1) / 2], self.0[count / 2]),
        }
    }

    pub(crate) fn max(&self) -> f64 {
        self.0.last().copied().unwrap_or(f64::NAN)
    }

    /// `median (minimum-maximum)`, or the only number.
    pub(crate) fn cell(&self) -> String {
        self.cell_around(self.median())
    }

    /// Like [`Spread::cell`], with another figure in place of the median.
    pub(crate) fn cell_around(&self, middle: f64) -> String {
        match self.0.as_slice() {
            [] | [_] => shown(self.median()),
            [least, .., most] => format!("{} ({}-{})", shown(middle), shown(*least), shown(*most)),
        }
    }
}

/// A number with about three significant digits.
pub(crate) fn shown(number: f64) -> String {
    match number.abs() {
        none if none.is_nan() => "-".into(),
        whole if whole >= 100.0 || whole.fract() == 0.0 => format!("{number:.0}"),
        10.0.. => format!("{number:.1}"),
        0.1.. => format!("{number:.2}"),
        _ => format!("{number:.3}"),
    }
}

pub(crate) fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}
