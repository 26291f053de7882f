//! Layout of a [`LeaderLoad`]: a load that continues the version 2^64 − 1, which no key has. Its kind names the step.
//!
//! A move has one element with the source and its version, and may have a second one with the target and its version.
//! Any other load of that version stays a load, and fails as such.

use crate::kv::command::KEY_BYTES_MAX;
use crate::kv::{LeaderLoad, Load, LoadStep, Op};
use bytes::Bytes;
use std::num::NonZeroU64;

const VERSION: Option<NonZeroU64> = Some(NonZeroU64::MAX);

const PUSH_LEFT: u8 = 128;
const MOVE: u8 = 129;
const MEASURE: u8 = 130;
const BEGIN_HASH: u8 = 131;
const CONTINUE_HASH: u8 = 132;
const MERGE_HASH: u8 = 133;

impl LeaderLoad {
    /// The load that has the same bytes.
    pub fn to_load(&self) -> Load {
        let element = |key: &Bytes, version: u64| (key.clone(), Bytes::copy_from_slice(&version.to_be_bytes()));
        let mut elements = self.elements.clone();
        let kind = match &self.step {
            LoadStep::Add(kind) => *kind,
            LoadStep::PushLeft => PUSH_LEFT,
            LoadStep::Move { source, version, target_version } => {
                elements = vec![element(source, *version)];
                elements.extend(target_version.map(|version| element(&self.key, version.get())));
                MOVE
            }
            LoadStep::Measure => MEASURE,
            LoadStep::BeginHash => BEGIN_HASH,
            LoadStep::ContinueHash => CONTINUE_HASH,
            LoadStep::MergeHash => MERGE_HASH,
        };
        Load { key: self.key.clone(), kind, continues: VERSION, if_absent: self.if_absent, ttl: self.ttl, elements }
    }
}

/// The operation that a client means by `load`.
pub(super) fn op_of(load: Load) -> Op {
    let Some(step) = step_of(&load) else { return Op::Load(load.into()) };
    let Load { key, kind, if_absent, ttl, elements, .. } = load;
    let elements = if kind == MOVE { Vec::new() } else { elements };
    Op::LeaderLoad(LeaderLoad { key, step, if_absent, ttl, elements }.into())
}

fn step_of(load: &Load) -> Option<LoadStep> {
    if load.continues != VERSION {
        return None;
    }
    Some(match load.kind {
        1..=4 => LoadStep::Add(load.kind), // every type but the stream
        PUSH_LEFT => LoadStep::PushLeft,
        MOVE => move_of(load)?,
        MEASURE => LoadStep::Measure,
        BEGIN_HASH => LoadStep::BeginHash,
        CONTINUE_HASH => LoadStep::ContinueHash,
        MERGE_HASH => LoadStep::MergeHash,
        _ => return None,
    })
}

fn move_of(load: &Load) -> Option<LoadStep> {
    let version_in = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    let ((source, version), rest) = load.elements.split_first()?;
    let target_version = match rest {
        [] => None,
        [(key, version)] if *key == load.key => Some(NonZeroU64::new(version_in(version)?)?),
        _ => return None,
    };

    let step = LoadStep::Move { source: source.clone(), version: version_in(version)?, target_version };
    (1..=KEY_BYTES_MAX).contains(&source.len()).then_some(step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Ttl;

    fn load(kind: u8, elements: &[(&'static str, &[u8])]) -> Load {
        let elements = elements.iter().map(|(key, value)| ((*key).into(), Bytes::copy_from_slice(value))).collect();
        Load {
            key: "target".into(),
            kind,
            continues: NonZeroU64::new(u64::MAX),
            if_absent: true,
            ttl: Ttl::After(5),
            elements,
        }
    }

    #[test]
    fn each_step_has_its_kind() {
        let source = ("source", &3_u64.to_be_bytes()[..]);
        let target = ("target", &7_u64.to_be_bytes()[..]);
        let move_to =
            |version| LoadStep::Move { source: "source".into(), version: 3, target_version: NonZeroU64::new(version) };
        for (load, step) in [
            (load(1, &[source]), LoadStep::Add(1)),
            (load(4, &[source]), LoadStep::Add(4)),
            (load(128, &[source]), LoadStep::PushLeft),
            (load(129, &[source]), move_to(0)),
            (load(129, &[source, target]), move_to(7)),
            (load(130, &[]), LoadStep::Measure),
            (load(131, &[source]), LoadStep::BeginHash),
            (load(132, &[source]), LoadStep::ContinueHash),
            (load(133, &[source]), LoadStep::MergeHash),
        ] {
            let Op::LeaderLoad(decoded) = op_of(load.clone()) else { panic!("{load:?}") };
            assert_eq!((decoded.to_load(), decoded.step), (load, step));
        }
    }

    #[test]
    fn an_invalid_step_stays_a_load() {
        let version = &7_u64.to_be_bytes()[..];
        let source = ("source", version);
        for load in [
            Load { continues: None, ..load(1, &[]) },
            load(5, &[]),
            load(134, &[]),
            load(MOVE, &[]),
            load(MOVE, &[("", version)]),
            load(MOVE, &[("source", &[7])]),
            load(MOVE, &[source, ("other", version)]),
            load(MOVE, &[source, ("target", &[0; 8])]),
            load(MOVE, &[source, ("target", &[7])]),
            load(MOVE, &[source, ("target", version), ("target", version)]),
        ] {
            assert_eq!(op_of(load.clone()), Op::Load(load.into()));
        }
    }
}
