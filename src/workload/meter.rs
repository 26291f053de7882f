//! Measures the CPU time of the load generator and of every node while operations are counted.
//!
//! Throughput means little if the generator is the bottleneck. Each node is asked for its STATUS twice: at the first
//! counted operation, and after the last one. A status contains the node's CPU time and uptime, so the rate is right
//! even if the request waited in a full queue. A thread sends the requests, because the event loop of the clients must
//! not block.

use super::summary::rounded;
use serde_json::{Map, Value, json};
use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use synod_client::status::StatusView;
use synod_client::{Options, Security};
use synod_paxos::time::Time;
use synod_platform::process;

/// Timeout for a node's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest line of the text output, in columns.
const TEXT_COLUMNS: usize = 80;

/// Fewest operations of a run whose text shows the CPU time per operation. With fewer, idle work dominates that figure.
const COSTED_OPERATIONS_MIN: f64 = 10_000.0;

/// CPU time used during a span of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuUsage {
    /// CPU time of all threads.
    pub cpu: Duration,
    /// Length of the span.
    pub span: Duration,
}

/// The resources that one node used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCost {
    pub endpoint: String,
    /// `None` if the node did not respond.
    pub id: Option<u64>,
    /// `None` if the node did not respond, or was restarted during the run.
    pub used: Option<CpuUsage>,
    /// Resident memory at the end of the run. `None` if the node did not respond.
    pub resident_bytes: Option<u64>,
}

/// The resources that a run used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Costs {
    /// This process.
    pub generator: CpuUsage,
    /// One entry for each endpoint.
    pub nodes: Vec<NodeCost>,
}

/// Takes a sample at the beginning and another at the end.
#[derive(Debug)]
pub(super) struct Meter {
    endpoints: Vec<String>,
    options: Options,
    security: Security,
    begun: Option<Sample>,
}

#[derive(Debug)]
struct Sample {
    at: Time,
    own: Duration,
    nodes: JoinHandle<io::Result<Vec<Result<Value, String>>>>,
}

impl Meter {
    pub(super) fn new(endpoints: &[String], options: &Options, security: &Security) -> Meter {
        Meter { endpoints: endpoints.to_vec(), options: options.clone(), security: security.clone(), begun: None }
    }

    /// Takes the first sample, when the first counted operation is about to be sent. Later calls do nothing.
    pub(super) fn begin(&mut self, now: Time) -> io::Result<()> {
        if self.begun.is_none() {
            self.begun = Some(self.sample(now)?);
        }
        Ok(())
    }

    /// Takes the second sample, after the last operation. `None` if no operation was counted.
    ///
    /// # Errors
    /// The operating system refuses a thread, or the thread failed.
    pub(super) fn end(&mut self, now: Time) -> io::Result<Option<Costs>> {
        let Some(first) = self.begun.take() else {
            return Ok(None);
        };
        let last = self.sample(now)?;
        let generator = CpuUsage { cpu: last.own.saturating_sub(first.own), span: last.at.since(first.at) };
        let first = join_statuses(first.nodes)?;
        let last = join_statuses(last.nodes)?;
        let samples = self.endpoints.iter().zip(first.iter().zip(&last));
        let nodes = samples.map(|(endpoint, (first, last))| NodeCost::between(endpoint, first, last));
        Ok(Some(Costs { generator, nodes: nodes.collect() }))
    }

    fn sample(&self, at: Time) -> io::Result<Sample> {
        let endpoints = self.endpoints.clone();
        let options = self.options.clone();
        let security = self.security.clone();
        let own = process::cpu_time();
        let thread = thread::Builder::new().name("status".into());
        let nodes = thread.spawn(move || security.statuses(&endpoints, &options, STATUS_TIMEOUT))?;
        Ok(Sample { at, own, nodes })
    }
}

fn join_statuses(thread: JoinHandle<io::Result<Vec<Result<Value, String>>>>) -> io::Result<Vec<Value>> {
    let answers = thread.join().map_err(|_| io::Error::other("the thread that polls the nodes failed"))?;
    Ok(answers?.into_iter().map(Result::unwrap_or_default).collect())
}

impl NodeCost {
    /// The difference between two samples of a node. Null stands for a missing response.
    fn between(endpoint: &str, first: &Value, last: &Value) -> NodeCost {
        let has_answered = !last.is_null();
        let first = StatusView::from_json(first);
        let last = StatusView::from_json(last);

        let cpu = first.cpu_us.map(Duration::from_micros).zip(last.cpu_us.map(Duration::from_micros));
        let span = Duration::from_millis(last.uptime_ms.saturating_sub(first.uptime_ms));
        let used = match cpu {
            // Both figures start again at zero when a node restarts.
            Some((before, after)) if before <= after && !span.is_zero() => Some(CpuUsage { cpu: after - before, span }),
            _ => None,
        };

        NodeCost {
            endpoint: endpoint.to_owned(),
            id: has_answered.then_some(last.id.into()),
            used,
            resident_bytes: last.resident_bytes,
        }
    }
}

impl CpuUsage {
    /// The CPU time as a share of one core.
    pub fn share(&self) -> f64 {
        match self.span.as_secs_f64() {
            0.0 => 0.0,
            span => self.cpu.as_secs_f64() / span,
        }
    }
}

impl Costs {
    /// The CPU time of all nodes as a share of one core. `None` if it is unknown for a node.
    pub fn nodes_share(&self) -> Option<f64> {
        self.nodes.iter().map(|node| node.used.map(|used| used.share())).sum()
    }

    /// The costs as JSON. `ops_per_s`: the throughput that they are divided by.
    pub fn json(&self, ops_per_s: f64) -> Map<String, Value> {
        let nodes = self.nodes.iter().map(|node| {
            json!({
                "endpoint": node.endpoint,
                "id": node.id,
                "cpu_share": node.used.map(|used| rounded(used.share())),
                "resident_bytes": node.resident_bytes,
            })
        });
        let generator = json!({
            "cpu_share": rounded(self.generator.share()),
            "cpu_s_per_million": rounded(per_million(self.generator.share(), ops_per_s)),
        });

        Map::from_iter([
            ("generator".to_owned(), generator),
            ("nodes".to_owned(), nodes.collect::<Vec<_>>().into()),
            (
                "nodes_cpu_s_per_million".to_owned(),
                json!(self.nodes_share().map(|share| rounded(per_million(share, ops_per_s)))),
            ),
        ])
    }

    /// The costs as text of a few lines.
    pub fn text(&self, ops_per_s: f64) -> String {
        let mut text = format!("CPU   load generator {:.0}% of a core; nodes", 100.0 * self.generator.share());
        let mut line_begins = 0;
        for node in &self.nodes {
            let name = node.id.map_or(node.endpoint.clone(), |id| id.to_string());
            let share = match (node.used, node.id) {
                (Some(used), _) => format!("{:.0}%", 100.0 * used.share()),
                (None, Some(_)) => "was down".to_owned(),
                (None, None) => "no answer".to_owned(),
            };
            let cost = format!("  {name}: {share}");
            if text.len() - line_begins + cost.len() > TEXT_COLUMNS {
                text.push_str("\n    ");
                line_begins = text.len() - 4;
            }
            text.push_str(&cost);
        }
        text.push('\n');

        if ops_per_s * self.generator.span.as_secs_f64() >= COSTED_OPERATIONS_MIN {
            let million = |share| format!("{:.1}", per_million(share, ops_per_s));
            let generator = million(self.generator.share());
            let nodes = self.nodes_share().map(|share| format!(", nodes {}", million(share))).unwrap_or_default();
            text += &format!("      CPU seconds per million operations: load generator {generator}{nodes}\n");
        }
        text
    }
}

/// CPU seconds per million operations.
fn per_million(share: f64, ops_per_s: f64) -> f64 {
    if ops_per_s > 0.0 { share / ops_per_s * 1e6 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(cpu_us: u64, uptime_ms: u64) -> Value {
        json!({ "id": 2, "cpu_us": cpu_us, "uptime_ms": uptime_ms, "resident_bytes": 4096 })
    }

    #[test]
    fn a_node_that_was_started_anew_or_is_silent_has_no_cost() {
        let of = |first: &Value, last: &Value| NodeCost::between("a:1", first, last).used;
        let half = of(&status(1_000_000, 5_000), &status(2_000_000, 7_000));
        assert_eq!(half.map(|used| used.share()), Some(0.5));
        assert_eq!(of(&status(1_000_000, 5_000), &status(20_000, 90)), None);
        assert_eq!(of(&Value::Null, &status(2_000_000, 7_000)), None);
        assert_eq!(of(&status(2_000_000, 7_000), &Value::Null), None);
    }

    #[test]
    fn costs_are_told_for_a_million_operations() {
        let mut costs = Costs {
            generator: CpuUsage { cpu: Duration::from_secs(1), span: Duration::from_secs(4) },
            nodes: vec![NodeCost::between("a:1", &status(0, 0), &status(500_000, 1_000))],
        };
        let json = Value::Object(costs.json(10_000.0));
        assert_eq!(json["generator"]["cpu_share"], 0.25);
        assert_eq!(json["generator"]["cpu_s_per_million"], 25.0);
        assert_eq!(json["nodes_cpu_s_per_million"], 50.0);
        let shares = "CPU   load generator 25% of a core; nodes  2: 50%\n";
        let per_operation = "      CPU seconds per million operations: load generator 25.0, nodes 50.0\n";
        assert_eq!(costs.text(10_000.0), format!("{shares}{per_operation}"));
        assert_eq!(costs.text(100.0), shares, "a run of 400 operations");
        let silent = |port| NodeCost::between(&format!("node-{port}.example:7001"), &Value::Null, &Value::Null);
        costs.nodes.extend((2..9).map(silent));
        let text = costs.text(10_000.0);
        assert!(text.lines().all(|line| line.len() <= TEXT_COLUMNS), "{text}");
        assert!(text.contains("\n      node-"), "{text}");
        assert!(text.contains(":7001: no answer") && text.ends_with("load generator 25.0\n"), "{text}");
        let json = Value::Object(costs.json(10_000.0));
        assert!(json["nodes_cpu_s_per_million"].is_null(), "the sum is not known: {json}");
    }
}
