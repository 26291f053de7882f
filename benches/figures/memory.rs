//! Measures the growth of a node's resident memory by the number of keys, without and with a time to live.

use crate::figure::{head, row, shown};
use crate::subject::{NodeFlags, Subject};
use std::time::Duration;
use synod_workload::generator::KEY_BYTES;

/// The keys.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of keys before the measurement; the same number is then added
    #[arg(long, env = "KEYS", default_value_t = 1_000_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, env = "SIZE", default_value_t = 256)]
    value_bytes: u64,
    /// Pause before each measurement in seconds, in which nodes finish their background work
    #[arg(long, env = "REST", default_value_t = 5)]
    rest: u64,
    #[command(flatten)]
    flags: NodeFlags,
}

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let growth = measure(args);
    println!(
        "{}",
        head(&[
            "node",
            "MiB before",
            "MiB behind",
            "growth by bytes of keys and values",
            "bytes of a time to live (at most 48)"
        ])
    );
    for Growth { node, before, behind, ratio, ttl_bytes } in growth {
        let mib = |bytes: u64| shown(bytes as f64 / f64::from(1 << 20));
        let cells = [node.to_string(), mib(before), mib(behind), shown(ratio), shown(ttl_bytes)];
        println!("{}", row(cells));
    }
}

/// The growth of one node.
struct Growth {
    node: u16,
    /// Resident bytes before and after the keys were added.
    before: u64,
    behind: u64,
    /// The growth divided by the added bytes of keys and values.
    ratio: f64,
    /// How much more a key takes that expires.
    ttl_bytes: f64,
}

fn measure(args: &Args) -> Vec<Growth> {
    let flags = args.flags.list();
    let mut subject = Subject::start(3, &flags);
    fill(&mut subject, args.keys, args.value_bytes, "a");
    let before = resident(&mut subject, args.rest);
    fill(&mut subject, args.keys, args.value_bytes, "b");
    let behind = resident(&mut subject, args.rest);
    fill_with(&mut subject, args.keys, args.value_bytes, "c", "--ttl 1day");
    let with_ttl = resident(&mut subject, args.rest);
    let added = args.keys * (KEY_BYTES as u64 + args.value_bytes);
    let nodes = before.into_iter().zip(behind).zip(with_ttl);
    let growth = nodes.map(|(((node, before), (_, behind)), (_, with_ttl))| {
        let grown = behind as f64 - before as f64;
        Growth {
            node,
            before,
            behind,
            ratio: grown / added as f64,
            ttl_bytes: (with_ttl as f64 - behind as f64 - grown) / args.keys as f64,
        }
    });
    growth.collect()
}

/// Writes `keys` keys with a prefix, each once.
pub(crate) fn fill(subject: &mut Subject, keys: u64, value_bytes: u64, prefix: &str) {
    fill_with(subject, keys, value_bytes, prefix, "");
}

/// The same, with flags of `put`.
fn fill_with(subject: &mut Subject, keys: u64, value_bytes: u64, prefix: &str, flags: &str) {
    let script = "param keys 1\nparam bytes 1\nparam each 1\nkeys k in-order $keys prefix PREFIX\nvalues v unique $bytes\n\
                  clients 16 c pipeline 32\n  repeat $each\n    put $k $v FLAGS\n  end\nend\n";
    let each = keys.div_ceil(16 * 32);
    let parameters = [("keys", keys.to_string()), ("bytes", value_bytes.to_string()), ("each", each.to_string())];
    subject.run(&script.replace("PREFIX", prefix).replace("FLAGS", flags), &parameters);
}

/// Resident memory of each node after a pause of `rest` seconds.
pub(crate) fn resident(subject: &mut Subject, rest: u64) -> Vec<(u16, u64)> {
    subject.cluster.rest(Duration::from_secs(rest));
    let ids = subject.cluster.ids();
    let of = |id: u16| {
        let status = subject.cluster.status(id).expect("the node answers");
        (id, status["resident_bytes"].as_u64().expect("the system tells it"))
    };
    ids.into_iter().map(of).collect()
}
