//! The options of a run, as a value and as flags of `synod sim`.

use super::faults::FaultSet;
use super::prng::{Prng, Stream};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use synod_paxos::rules::{Rules, UnknownRule};
use synod_proto::units::format_duration;

/// Default duration of the faults.
pub(crate) const FAULT_DURATION: Duration = Duration::from_secs(30);

/// The options of a run. The same options make the same run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Everything else is drawn from it.
    pub seed: u64,
    /// The kinds of faults that the seed may draw.
    pub faults: FaultSet,
    /// How long faults are injected (`--storm`).
    pub fault_duration: Duration,
    /// Size of the cluster; `None`: drawn.
    pub nodes: Option<usize>,
    /// Largest number of clients; `None`: as drawn.
    pub clients: Option<usize>,
    /// Largest number of concurrent operations of a client; `None`: as drawn.
    pub lanes: Option<usize>,
    /// Number of clients that watch a range; `None`: drawn.
    pub watchers: Option<usize>,
    /// Number of clients that take turns at a lock; `None`: drawn.
    pub lockers: Option<usize>,
    /// Number of Redis clients, at most [`synod_workload::redis::CLIENTS_MAX`]; `None`: drawn.
    pub redis_clients: Option<usize>,
    /// Number of HTTP clients; `None`: drawn.
    pub http_clients: Option<usize>,
    /// Whether clients are users whose rights change; `None`: drawn.
    pub users: Option<bool>,
    /// Whether clients use leases; `None`: drawn.
    pub leases: Option<bool>,
    /// Whether an operator changes the members; `None`: drawn. Some nodes are spare machines then.
    pub members: Option<bool>,
    /// Whether nodes have `--join`, and `synod init` founds the cluster; `None`: drawn.
    pub join: Option<bool>,
    /// Whether the run ends with the service phase. With `Some(true)`, the phase provokes every kind of refusal. With
    /// `None`, it provokes only a few, and runs only if all kinds of faults are enabled.
    pub service: Option<bool>,
    /// Kinds that stay in the plan but are not injected. Unlike kinds that are missing from `faults`, they do not
    /// change the rest of the plan.
    pub mute: FaultSet,
    /// Inject only the faults of the plan with these numbers.
    pub keep_faults: Option<BTreeSet<u32>>,
    /// Run only these operations while faults are injected, and one per lane afterwards.
    pub keep_ops: Option<BTreeSet<OpId>>,
    /// Selects other deliveries of single frames. Everything else stays as the seed draws it.
    pub luck: u32,
    /// Length of the read leases; zero: none; `None`: drawn.
    pub read_lease: Option<Duration>,
    /// The rules that the nodes keep. The checker always keeps all of them.
    pub rules: Rules,
    /// Rules of the checker that are ignored, so that a run continues to the consequences.
    pub overlook: BTreeSet<String>,
}

/// Identifies an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpId {
    /// Index of the client.
    pub client: u32,
    /// Lane of the client.
    pub lane: u32,
    /// Number of the operation on its lane, over all replacements of the client.
    pub number: u32,
}

impl Options {
    /// A normal run: all kinds of faults, for half a minute.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            faults: FaultSet::ALL,
            fault_duration: FAULT_DURATION,
            nodes: None,
            clients: None,
            lanes: None,
            watchers: None,
            lockers: None,
            redis_clients: None,
            http_clients: None,
            users: None,
            leases: None,
            members: None,
            join: None,
            service: None,
            mute: FaultSet::NONE,
            keep_faults: None,
            keep_ops: None,
            luck: 0,
            read_lease: None,
            rules: Rules::KEPT,
            overlook: BTreeSet::new(),
        }
    }

    /// These options, with nodes that also break the rule of this name.
    pub fn breaking(mut self, name: &str) -> Result<Options, UnknownRule> {
        self.rules = self.rules.without(name)?;
        Ok(self)
    }

    pub(crate) fn keeps_all_rules(&self) -> bool {
        self.rules == Rules::KEPT
    }

    /// Size of the cluster.
    pub fn size(&self) -> usize {
        let mut rng = Prng::new(self.seed).stream(Stream::Shape, 0, 0);
        let drawn = [1, 3, 3, 3, 3, 5, 5, 7][rng.usize(0..8)];
        self.nodes.unwrap_or(drawn)
    }

    /// Whether an operator changes the members. By default, only some of the runs with all kinds of faults have one.
    pub fn changes_members(&self) -> bool {
        let drawn = Prng::new(self.seed).stream(Stream::Operator, 0, 0).u8(0..4) == 0;
        self.members.unwrap_or(drawn && self.faults == FaultSet::ALL) && self.size() > 1
    }

    /// Whether nodes have `--join`. By default, they do in a third of the runs with all kinds of faults.
    pub(crate) fn uses_join(&self) -> bool {
        let drawn = Prng::new(self.seed).stream(Stream::Joining, 0, 1).u8(0..3) == 0;
        self.join.unwrap_or(drawn && self.faults == FaultSet::ALL)
    }

    /// Whether clients use leases. By default, half of the runs with all kinds of faults do.
    pub fn has_leases(&self) -> bool {
        let drawn = Prng::new(self.seed).stream(Stream::Shape, 1, 0).bool();
        self.leases.unwrap_or(drawn && self.faults == FaultSet::ALL)
    }

    /// Whether the run ends with the service phase. By default, every run with all kinds of faults does.
    pub(crate) fn has_service_phase(&self) -> bool {
        self.service.unwrap_or(self.faults == FaultSet::ALL)
    }

    /// Whether a fault of the plan is injected.
    pub(crate) fn keeps_fault(&self, number: u32) -> bool {
        self.keep_faults.as_ref().is_none_or(|kept| kept.contains(&number))
    }

    /// Whether an operation is run.
    pub(crate) fn keeps_op(&self, id: OpId) -> bool {
        self.keep_ops.as_ref().is_none_or(|kept| kept.contains(&id))
    }

    /// The flags of `synod sim` for these options, without the seed. Defaults have no flag.
    pub fn flags(&self) -> String {
        let mut flags = Vec::new();
        if self.faults == FaultSet::NONE {
            flags.push(format!("--without {}", FaultSet::ALL));
        } else if self.faults != FaultSet::ALL {
            flags.push(format!("--only {}", self.faults));
        }

        let broken = self.rules.broken();
        if !broken.is_empty() {
            flags.push(format!("--break {}", broken.join(",")));
        }
        if !self.overlook.is_empty() {
            flags.push(format!("--overlook {}", list(&self.overlook)));
        }

        if self.fault_duration != FAULT_DURATION {
            flags.push(format!("--storm {}", format_duration(self.fault_duration)));
        }
        let bounds = [
            ("--nodes", self.nodes),
            ("--clients", self.clients),
            ("--lanes", self.lanes),
            ("--watchers", self.watchers),
            ("--lockers", self.lockers),
            ("--redis-clients", self.redis_clients),
            ("--http-clients", self.http_clients),
        ];
        for (flag, bound) in bounds {
            flags.extend(bound.map(|bound| format!("{flag} {bound}")));
        }

        flags.extend(self.users.map(|users| format!("--users {users}")));
        flags.extend(self.leases.map(|leases| format!("--leases {leases}")));
        flags.extend(self.members.map(|members| format!("--members {members}")));
        flags.extend(self.join.map(|join| format!("--join {join}")));
        flags.extend(self.service.map(|service| format!("--service {service}")));
        flags.extend(self.read_lease.map(|lease| format!("--read-lease {}", format_duration(lease))));

        if self.luck > 0 {
            flags.push(format!("--luck {}", self.luck));
        }
        if self.mute != FaultSet::NONE {
            flags.push(format!("--mute {}", self.mute));
        }
        let kept = self.keep_faults.as_ref();
        flags.extend(kept.map(|kept| format!("--keep-faults {}", list(kept))));
        let kept = self.keep_ops.as_ref();
        flags.extend(kept.map(|kept| format!("--keep-ops {}", list(kept))));

        flags.join(" ")
    }

    /// The command that repeats this run.
    pub fn command(&self) -> String {
        let command = format!("synod sim --seed {} {}", self.seed, self.flags());
        command.trim_end().to_string()
    }
}

impl fmt::Display for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.client, self.lane, self.number)
    }
}

impl FromStr for OpId {
    type Err = String;

    fn from_str(text: &str) -> Result<OpId, String> {
        let bad = || format!("{text:?} names no operation: client, lane and number belong there, as in 0.1.7");
        let numbers: Result<Vec<u32>, _> = text.split('.').map(str::parse).collect();
        match numbers.map_err(|_| bad())?[..] {
            [client, lane, number] => Ok(OpId { client, lane, number }),
            _ => Err(bad()),
        }
    }
}

/// An empty list in a flag.
const EMPTY: &str = "none";

fn list<T: fmt::Display>(kept: &BTreeSet<T>) -> String {
    let words: Vec<String> = kept.iter().map(T::to_string).collect();
    if words.is_empty() { EMPTY.into() } else { words.join(",") }
}

/// Reads a list of numbers or operations, as [`Options::flags`] writes it.
pub fn parse_list<T>(text: &str) -> Result<BTreeSet<T>, String>
where
    T: FromStr + Ord,
    T::Err: fmt::Display,
{
    if text == EMPTY {
        return Ok(BTreeSet::new());
    }
    let words = text.split(',');
    words.map(|word| word.parse().map_err(|error: T::Err| format!("{word:?}: {error}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_survives_formatting_and_parsing_and_invalid_ones_are_refused() {
        let ops: BTreeSet<OpId> = parse_list("0.1.7,3.0.12").expect("two operations");
        assert_eq!(list(&ops), "0.1.7,3.0.12");
        assert_eq!(parse_list::<u32>("none"), Ok(BTreeSet::new()));
        assert_eq!(list::<u32>(&BTreeSet::new()), "none");
        for bad in ["", "1.2", "1.2.3.4", "a.b.c", "1,,2"] {
            assert!(parse_list::<OpId>(bad).is_err(), "{bad}");
        }
        assert!(parse_list::<u32>("1,,2").is_err());
    }

    #[test]
    fn a_default_run_has_no_flags() {
        assert_eq!(Options::new(5).command(), "synod sim --seed 5");
    }
}
