//! A table of mixes, clients, pipelines and value sizes. Each row is compared with the bare replication loop, measured
//! before and after it.

use crate::figure::{Figure, head, row, shown};
use crate::machine::{self, JsonFile, Machine};
use crate::reference::{Kind, References, Shape};
use crate::subject::{Load, NodeFlags, Spans, Subject};
use serde_json::{Value, json};
use std::time::Duration;
use synod_workload::presets::{PRESETS, Preset};

/// The part of the matrix to measure. The whole matrix takes about half an hour.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    spans: Spans,
    /// Presets of `synod bench`
    #[arg(long, env = "MIXES", default_value = "put get mixed", value_delimiter = ' ')]
    mixes: Vec<String>,
    /// Numbers of clients, each with its own connection
    #[arg(long, env = "CLIENTS", default_value = "1 16 64 256", value_delimiter = ' ')]
    clients: Vec<usize>,
    /// Numbers of operations in flight per client
    #[arg(long, env = "PIPELINES", default_value = "1", value_delimiter = ' ')]
    pipelines: Vec<usize>,
    /// Bytes of a value
    #[arg(long, env = "SIZES", default_value = "256", value_delimiter = ' ')]
    sizes: Vec<usize>,
    /// Number of nodes
    #[arg(long, env = "NODES", default_value_t = 3)]
    nodes: u16,
    #[command(flatten)]
    flags: NodeFlags,
    #[command(flatten)]
    json: JsonFile,
}

const COLUMNS: [&str; 13] = [
    "mix",
    "clients",
    "pipeline",
    "bytes",
    "ops/s",
    "p50 us",
    "p99 us",
    "p99.9 us",
    "max us",
    "nodes CPU s/M",
    "client CPU s/M",
    "of the bare loop",
    "of the ideal",
];

/// The duration of a reference measurement is that of a figure divided by this.
const REFERENCE_SHARE: u32 = 2;

/// The references of a row.
struct ReferenceFigures {
    bare: Figure,
    /// The theoretical limit for a single client. `None` if there are several.
    ideal: Option<f64>,
}

impl ReferenceFigures {
    fn measure(references: &mut References, shape: Shape, span: Duration) -> ReferenceFigures {
        let is_alone = shape.clients == 1 && shape.pipeline == 1;
        ReferenceFigures {
            bare: references.measure(Kind::Durable, shape, span / REFERENCE_SHARE),
            ideal: is_alone.then(|| machine::ideal_ops_per_s(references)),
        }
    }
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let flags = args.flags.list();
    let mixes: Vec<&'static str> = args.mixes.iter().map(|name| named(name)).collect();
    let mut references = References::new();
    let machine = Machine::inspect(&mut references);
    println!("{}\n\n{}", machine.line(), head(&COLUMNS));
    let mut rows = Vec::new();
    for value_bytes in &args.sizes {
        // Each size needs a new cluster, because the previous one may have gigabytes of data.
        let mut subject = Subject::start(args.nodes, &flags);
        for pipeline in &args.pipelines {
            for clients in &args.clients {
                let shape = Shape { clients: *clients, pipeline: *pipeline, value_bytes: *value_bytes };
                let mut measure = || ReferenceFigures::measure(&mut references, shape, args.spans.span());
                let mut before = measure();
                for preset in &mixes {
                    let figure = subject.measure(load(preset, shape), args.spans);
                    let behind = measure();
                    rows.push(print(preset, shape, &figure, [&before, &behind]));
                    before = behind;
                }
            }
        }
    }
    args.json.write(&json!({ "machine": machine.json(), "rows": rows }));
}

/// The preset with this name.
pub(crate) fn named(name: &str) -> &'static str {
    let names = PRESETS.map(|preset| preset.name).join(" ");
    Preset::named(name).unwrap_or_else(|| panic!("no preset is called {name}; there are: {names}")).name
}

/// The load of a preset with this shape.
pub(crate) fn load(preset: &'static str, shape: Shape) -> Load {
    Load { preset, clients: shape.clients, pipeline: shape.pipeline, value_bytes: shape.value_bytes }
}

fn print(preset: &str, shape: Shape, figure: &Figure, beside: [&ReferenceFigures; 2]) -> Value {
    let bare = beside.map(|beside| &beside.bare);
    let share = |of: f64| if of > 0.0 { figure.ops_per_s / of } else { f64::NAN };
    let of_bare = share(f64::midpoint(bare[0].ops_per_s, bare[1].ops_per_s));
    let of_ideal = match beside.map(|beside| beside.ideal) {
        [Some(before), Some(behind)] => share(f64::midpoint(before, behind)),
        _ => f64::NAN,
    };
    let Shape { clients, pipeline, value_bytes } = shape;
    let numbers = [
        figure.ops_per_s,
        figure.p50_us,
        figure.p99_us,
        figure.p999_us,
        figure.max_us,
        figure.servers_cpu,
        figure.client_cpu,
        of_bare,
        of_ideal,
    ];
    let names = [preset.to_owned(), clients.to_string(), pipeline.to_string(), value_bytes.to_string()];
    println!("{}", row(names.into_iter().chain(numbers.map(shown))));
    json!({
        "mix": preset,
        "clients": clients,
        "pipeline": pipeline,
        "value_bytes": value_bytes,
        "figure": figure.json(),
        "bare_loop": bare.map(Figure::json),
        "of_bare_loop": of_bare,
        "of_ideal": of_ideal,
    })
}
