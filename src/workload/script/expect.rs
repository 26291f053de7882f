//! The conditions of `expect`, on the last result and on the whole run.

use super::error::{Position, ScriptError, ScriptErrorKind};
use super::lexer::Word;
use super::template::Template;
use std::fmt;
use synod_client::Cause;
use synod_command::{AnswerKind, Verb};
use synod_proto::units::parse_duration;
use synod_proto::wire::Code;

/// Names of the outcomes.
pub(crate) const CLASSES: [&str; 3] = ["done", "not_done", "unknown"];

/// Whether a command counts in the figures of a run. The duration of the others says nothing about the cluster.
pub(crate) fn is_measured(verb: Verb) -> bool {
    match verb {
        Verb::Get | Verb::Put | Verb::Del | Verb::Cas | Verb::List | Verb::Incr | Verb::Expire | Verb::Ttl => true,
        Verb::Lease | Verb::Txn | Verb::FinishUpgrade => true,
        Verb::Watch | Verb::Settle => false,
    }
}

/// Whether `expect` can name this answer.
fn is_expectable(kind: AnswerKind) -> bool {
    use AnswerKind::*;
    match kind {
        Found | Written | Exists | NotFound | CasFailed | Page | Txn | NotHeld | Version => true,
        Number | Failed | NotANumber | Overflow => true,
        Granted | Renewed | Revoked | NoLease | LeaseExists | LeaseFull | HeldLock => true,
        Opened | Closed | Never | Status | NotReady | Nodes | Changes | Compacted | Unwatched => false,
        Done | Length | NotADecimal | TooLarge | RolledBack => false,
    }
}

/// A comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `=` or `==`
    Equal,
    /// `!=`
    NotEqual,
}

/// A condition on the last result of the same client.
#[derive(Clone, Debug, PartialEq)]
pub enum Expectation {
    /// The outcome has this name.
    Class(&'static str),
    /// Done, and the answer is not a no.
    Yes,
    /// Done, and the answer is a no.
    No,
    /// Done, with this answer.
    Answer(AnswerKind),
    /// Not done or unknown, because of this error.
    Cause(Cause),
    /// The key was absent.
    Absent,
    /// The value compares like this. `=` and `!=` compare text, the others numbers.
    Value { comparison: Comparison, with: Template },
}

/// A figure of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// Number of operations.
    Ops,
    /// Completed operations per second.
    OpsPerSecond,
    /// Number of completed operations.
    Done,
    /// Number of completed operations whose answer was a no.
    No,
    /// Number of operations that were certainly not done.
    NotDone,
    /// Number of operations with an unknown outcome.
    Unknown,
    /// The highest latency.
    Max,
    /// A percentile of the latencies, in thousandths of a percent.
    Quantile(u32),
}

/// A condition on the figures of the whole run.
#[derive(Clone, Debug, PartialEq)]
pub struct RunExpectation {
    /// The command whose figures are compared. `None`: all commands.
    pub operation: Option<Verb>,
    pub metric: Metric,
    pub comparison: Comparison,
    /// In microseconds for latencies.
    pub limit: f64,
    /// The condition as written in the script.
    pub text: String,
}

const METRICS: [(&str, Metric); 12] = [
    ("ops", Metric::Ops),
    ("ops_per_s", Metric::OpsPerSecond),
    ("done", Metric::Done),
    ("no", Metric::No),
    ("not_done", Metric::NotDone),
    ("unknown", Metric::Unknown),
    ("p50", Metric::Quantile(50_000)),
    ("p90", Metric::Quantile(90_000)),
    ("p99", Metric::Quantile(99_000)),
    ("p999", Metric::Quantile(99_900)),
    ("p99.9", Metric::Quantile(99_900)),
    ("max", Metric::Max),
];

impl Comparison {
    fn parse(word: &str) -> Option<Comparison> {
        Some(match word {
            "<" => Comparison::Less,
            "<=" => Comparison::LessOrEqual,
            ">" => Comparison::Greater,
            ">=" => Comparison::GreaterOrEqual,
            "=" | "==" => Comparison::Equal,
            "!=" => Comparison::NotEqual,
            _ => return None,
        })
    }

    /// Whether the comparison of `a` with `b` is true.
    pub fn holds<T: PartialOrd>(self, a: T, b: T) -> bool {
        match self {
            Comparison::Less => a < b,
            Comparison::LessOrEqual => a <= b,
            Comparison::Greater => a > b,
            Comparison::GreaterOrEqual => a >= b,
            Comparison::Equal => a == b,
            Comparison::NotEqual => a != b,
        }
    }

    /// Whether it is `=` or `!=`, which compare text and not numbers.
    pub(crate) fn is_equality(self) -> bool {
        matches!(self, Comparison::Equal | Comparison::NotEqual)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Comparison::Less => "<",
            Comparison::LessOrEqual => "<=",
            Comparison::Greater => ">",
            Comparison::GreaterOrEqual => ">=",
            Comparison::Equal => "=",
            Comparison::NotEqual => "!=",
        })
    }
}

/// Parses the arguments of `expect` as a condition on the run. `None`: they are a condition on a result.
pub(super) fn parse_run_condition(words: &[Word]) -> Result<Option<RunExpectation>, ScriptError> {
    let operation = words.first().and_then(|word| Verb::parse(&word.bytes)).filter(|verb| is_measured(*verb));
    let rest = if operation.is_some() { &words[1..] } else { words };
    let [metric, comparison, limit] = rest else {
        return Ok(None);
    };

    let found = METRICS.iter().find(|(name, _)| *name == metric.text);
    let (Some((_, kind)), Some(comparison)) = (found, Comparison::parse(&comparison.text)) else {
        return Ok(None);
    };

    let texts: Vec<&str> = words.iter().map(|word| word.text.as_str()).collect();
    Ok(Some(RunExpectation {
        operation,
        metric: *kind,
        comparison,
        limit: parse_limit(*kind, limit)?,
        text: texts.join(" "),
    }))
}

fn parse_limit(metric: Metric, word: &Word) -> Result<f64, ScriptError> {
    if matches!(metric, Metric::Max | Metric::Quantile(_)) {
        let duration =
            parse_duration(&word.text).map_err(|error| ScriptError::new(word.at, ScriptErrorKind::Unit(error)))?;
        return Ok(duration.as_secs_f64() * 1e6);
    }
    let number = word.text.parse().ok().filter(|number: &f64| number.is_finite());
    let usage = "a number, such as 20 or 0.5";
    number.ok_or_else(|| ScriptError::new(word.at, ScriptErrorKind::Usage { usage }))
}

/// Parses the arguments of `expect` as a condition on the last result.
pub(super) fn parse_result_condition(
    words: &[Word],
    at: Position,
    template: impl FnOnce(&Word) -> Result<Template, ScriptError>,
) -> Result<Expectation, ScriptError> {
    let unknown = |word: &Word| {
        let word_text = word.text.clone();
        ScriptError::new(word.at, ScriptErrorKind::UnknownExpectation { word: word_text })
    };

    match words {
        [] => {
            let usage = "expect done, expect value TEXT, expect unknown < 20, …";
            Err(ScriptError::new(at, ScriptErrorKind::Usage { usage }))
        }
        [word] => simple(&word.text).ok_or_else(|| unknown(word)),
        [what, with] if what.text == "value" => {
            Ok(Expectation::Value { comparison: Comparison::Equal, with: template(with)? })
        }
        [what, comparison, with] if what.text == "value" => Ok(Expectation::Value {
            comparison: Comparison::parse(&comparison.text).ok_or_else(|| unknown(comparison))?,
            with: template(with)?,
        }),
        [first, ..] => Err(unknown(first)),
    }
}

/// Parses a condition of one word: `ok`, `no`, `absent`, a class of outcomes, a kind of answer, or a cause of failure.
fn simple(word: &str) -> Option<Expectation> {
    match word {
        "ok" => return Some(Expectation::Yes),
        "no" => return Some(Expectation::No),
        "absent" => return Some(Expectation::Absent),
        _ => {}
    }

    let class = CLASSES.into_iter().find(|name| *name == word).map(Expectation::Class);
    let answer = || AnswerKind::parse(word).filter(|kind| is_expectable(*kind)).map(Expectation::Answer);
    let causes = [
        Cause::NoEndpoint,
        Cause::Protocol,
        Cause::ConnectionLost,
        Cause::Deadline,
        Cause::TooManyOperations,
        Cause::Closed,
        Cause::Compacted,
        Cause::ClusterReplaced,
    ];
    let mut causes = causes.into_iter().chain(Code::ALL.into_iter().map(Cause::Code));
    let cause = || causes.find(|cause| cause.name() == word).map(Expectation::Cause);
    class.or_else(answer).or_else(cause)
}

impl Expectation {
    /// The condition's name in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Expectation::Yes => "ok",
            Expectation::No => "no",
            Expectation::Absent => "absent",
            Expectation::Value { .. } => "value",
            Expectation::Answer(kind) => kind.name(),
            Expectation::Cause(cause) => cause.name(),
            Expectation::Class(name) => name,
        }
    }
}
