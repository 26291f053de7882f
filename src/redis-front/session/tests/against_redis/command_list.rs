//! Synod has every command that Redis 8.8 lists, except for those that are named here with a reason.

use crate::command::catalog::subcommands;
use crate::command::table::description;
use bytes::Bytes;
use synod_redis::table;
use synod_redis::testing::{Server, Value, words};

/// One line for each command and subcommand: its name, its group, its first version, and its arity.
const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/session/tests/against_redis/commands.txt");

/// Commands up to Redis 8.0 that Synod lacks. A name includes its subcommands.
const ABSENT: &[(&str, &str)] = &[
    ("every node has all keys, so there is no cluster mode", "asking cluster readonly readwrite"),
    ("the front takes it as another name of RESTORE, without a row of its own", "restore-asking"),
    ("a node does not connect to other servers for a client", "migrate"),
    ("databases are key prefixes", "swapdb"),
    ("users are in the users file", "acl"),
    ("modules are native code for Redis", "module"),
    ("every write is on disk", "bgrewriteaof bgsave lastsave save"),
    ("Paxos replicates the data", "failover psync replconf replicaof slaveof sync"),
    ("flags and signals control a node", "client|pause client|unpause config|resetstat config|rewrite shutdown"),
    (
        "they show the internals of Redis",
        "debug latency lolwut memory|doctor memory|malloc-stats memory|purge memory|stats monitor pfdebug pfselftest script|debug",
    ),
];

#[test]
fn every_absent_command_has_a_reason() {
    let excused = Vec::from_iter(ABSENT.iter().flat_map(|(_, names)| names.split(' ')));
    let list = std::fs::read_to_string(LIST).unwrap();
    assert!(list.lines().count() > 300);
    let mut mistakes = Vec::new();
    for line in list.lines() {
        let [name, group, since, arity] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        let root = name.split('|').next().unwrap();
        let is_excused = excused.contains(&name) || excused.contains(&root);
        let mistake = match description(name.as_bytes()) {
            Some(_) if is_excused => "exists, but is listed as absent",
            Some(_) if name == "hello" => continue, // the front takes its options
            Some(_) if table::by_name(name.as_bytes()).is_none_or(|spec| spec.arity.to_string() == arity) => continue,
            Some(_) => "has another arity",
            None if is_excused => continue,
            None if name.ends_with("|help") && subcommands(root).next().is_some() => continue, // the front derives it
            None if since > "8.0.0" || group == "module" => {
                let refusal = table::find(&words(root)).unwrap_err().0;
                if refusal.contains(if group == "module" { "Redis module" } else { "newer than Redis 8.0" }) {
                    continue;
                }
                "is refused without its reason"
            }
            None => "is missing",
        };
        mistakes.push(format!("{name} {mistake}"));
    }
    assert_eq!(mistakes, [""; 0]);
}

#[test]
#[ignore = "needs redis-server 8.8: make test-clients"]
fn a_real_server_gives_the_recorded_list() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start_redis8(directory.path());
    let mut redis = server.connect();
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).to_lowercase();
    let mut lines = Vec::new();
    for name in redis.call(&words("COMMAND LIST")).strings().iter().map(text) {
        let docs = redis.call(&words(&format!("COMMAND DOCS {name}")));
        let fact = |wanted: &str| docs.items()[1].items().chunks(2).find(|pair| pair[0].strings() == [wanted]);
        let shown = |pair: Option<&[Value]>| pair.map_or("-".into(), |pair| text(&pair[1].strings()[0]));
        let arity = redis.call(&words(&format!("COMMAND INFO {name}"))).items()[0].items()[1].integer().unwrap();
        if fact("subcommands").is_none() {
            lines.push(format!("{name} {} {} {arity}\n", shown(fact("group")), shown(fact("since"))));
        }
    }
    lines.sort();
    if std::env::var_os("RECORD").is_some() {
        std::fs::write(LIST, lines.concat()).unwrap();
    }
    assert_eq!(std::fs::read_to_string(LIST).unwrap(), lines.concat(), "run `make redis-recordings`");
}
