//! A real Prometheus scrapes a cluster, and evaluates every query of the dashboard and of the alerts.

use super::http::{RULES, block};
use crate::support::http::Request;
use crate::support::process::Process;
use crate::support::run::Run;
use crate::support::{TLS, now, start_default_cluster};
use serde_json::Value;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;
use synod::client::Options;
use synod::client::blocking::Client;

pub(crate) const DASHBOARD: &str = include_str!("../../dist/grafana-dashboard.json");
/// Time for Prometheus to start, and to have data for every query.
const PATIENCE: Duration = Duration::from_secs(60);
/// What Grafana puts in the place of its variables.
const VARIABLES: [(&str, &str); 2] = [("$job", "synod"), ("$__rate_interval", "10s")];

/// A running server. Dropping it ends the process.
struct Prometheus {
    _process: Process,
    address: SocketAddr,
    _directory: tempfile::TempDir,
}

impl Prometheus {
    /// Starts it with the documented configuration, for nodes with these addresses.
    fn start(nodes: &[String]) -> Prometheus {
        let directory = tempfile::tempdir().unwrap();
        let documented = block("prometheus.yml");
        let (before, rest) = documented.split_once("targets: [").unwrap();
        let (_, after) = rest.split_once(']').unwrap();
        let global = "global: { scrape_interval: 1s, evaluation_interval: 1s }";
        let config = format!("{global}\n{before}targets: {nodes:?}{after}");
        std::fs::write(directory.path().join("prometheus.yml"), config).unwrap();
        std::fs::write(directory.path().join("synod-rules.yml"), RULES).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let program = std::env::var("PROMETHEUS").unwrap_or_else(|_| "prometheus".into());
        let process = Command::new(&program)
            .current_dir(directory.path())
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"])
            .arg(format!("--web.listen-address={address}"))
            .stdin(Stdio::null())
            .spawn();
        Prometheus {
            _process: Process(process.unwrap_or_else(|error| panic!("{program}: {error}"))),
            address,
            _directory: directory,
        }
    }

    /// The data that an address of its API returns. `None`: it does not answer yet.
    fn get(&self, path: &str) -> Option<Value> {
        let request = Request::new(&format!("GET /api/v1/{path}")).version_1_0().host(self.address);
        let response = request.send(TcpStream::connect(self.address).ok()?).ok()?;
        let answer: Value = serde_json::from_slice(&response.body).ok()?;
        assert!(answer["status"] == "success" || response.status == 503, "{path}: {answer}");
        answer.get("data").cloned()
    }

    /// Whether a query returns a number.
    fn has_data(&self, query: &str) -> bool {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("query?query={encoded}")).unwrap_or_default();
        let samples = data["result"].as_array().into_iter().flatten();
        let mut values = samples.filter_map(|sample| sample["value"][1].as_str());
        values.any(|value| value != "NaN")
    }
}

/// Every query of the dashboard.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let filled = |target: &Value| {
        let query = target["expr"].as_str().unwrap().to_owned();
        VARIABLES.into_iter().fold(query, |query, (name, value)| query.replace(name, value))
    };
    targets.map(filled).collect()
}

/// The expression of every alert, rewritten so that it always returns a number. In a healthy cluster, a
/// comparison or `unless` returns nothing, so comparisons get `bool`, and `unless` becomes `and`.
fn alert_queries() -> Vec<String> {
    let queries = RULES.split(" expr: ").skip(1).map(|rest| match rest.strip_prefix("|\n") {
        Some(block) => block.split_once(" for: ").unwrap().0,
        None => rest.lines().next().unwrap(),
    });
    let with_numbers = |query: &str| {
        let words = query.split_whitespace().map(|word| match word {
            "==" | "!=" | "<" | ">" | "<=" | ">=" => format!("{word} bool"),
            "unless" => "and".into(),
            _ => word.into(),
        });
        words.collect::<Vec<String>>().join(" ")
    };
    queries.map(with_numbers).collect()
}

#[test]
#[ignore = "needs prometheus: make test-prometheus"]
fn every_query_of_the_dashboard_and_of_the_alerts_returns_data() {
    let cluster = start_default_cluster(3, &[TLS]);
    cluster.synod(["settings", "set", "limit=key:1MiB", "--timeout=30s"]).run().ok();
    let ids = cluster.nodes.ids().into_iter();
    let nodes: Vec<String> = ids.map(|id| cluster.nodes.debug_address(id).to_string()).collect();
    let prometheus = Prometheus::start(&nodes);
    let security = cluster.nodes.security().unwrap();
    let mut client = Client::connect_with(&cluster.addresses(), Options::random().unwrap(), security).unwrap();

    let dashboard = dashboard_queries();
    let alerts = alert_queries();
    assert!(dashboard.len() >= 20 && alerts.len() >= 7, "{dashboard:?} {alerts:?}");
    let mut missing = [dashboard, alerts].concat();
    let until = now() + PATIENCE;
    while !missing.is_empty() {
        assert!(now() < until, "no data for:\n{}", missing.join("\n"));
        for _ in 0..20 {
            client.put("key", "value").unwrap();
            client.get("key").unwrap();
        }
        missing.retain(|query| !prometheus.has_data(query));
    }

    let is_healthy = |rules: &Value| {
        let rules = rules["groups"][0]["rules"].as_array().into_iter().flatten();
        let health: Vec<&Value> = rules.map(|rule| &rule["health"]).collect();
        assert!(health.iter().all(|health| *health != "err"), "{health:?}");
        !health.is_empty() && health.iter().all(|health| *health == "ok")
    };
    while !prometheus.get("rules").is_some_and(|rules| is_healthy(&rules)) {
        assert!(now() < until, "the alerts are not evaluated");
        std::thread::sleep(Duration::from_millis(100));
    }
}
