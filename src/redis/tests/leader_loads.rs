//! The move that watches its target.

use crate::leader_load;
use crate::program::Outcome;
use crate::testing::Store;
use std::num::NonZeroU64;
use synod_proto::kv::{LeaderLoad, LoadStep, Ttl};

#[test]
fn move_spares_a_target_that_has_changed() {
    for (meanwhile, is_moved, left) in [("TTL target", true, 1), ("RPUSH target c", false, 3), ("DEL target", false, 0)]
    {
        let mut store = Store::default();
        store.ask("RPUSH target a b");
        let target_version = NonZeroU64::new(store.log.state.revision());
        let step = LoadStep::Move { source: "source".into(), version: 0, target_version };
        let load = LeaderLoad { key: "target".into(), step, if_absent: false, ttl: Ttl::Never, elements: Vec::new() };
        store.ask("RPUSH source old");
        store.ask(meanwhile);

        let program = leader_load::program(&load, None);
        let outcomes = store.run(Vec::from_iter(program.units.into_iter().map(|unit| unit.body)));
        assert_eq!(outcomes != [Outcome::Aborted], is_moved, "{meanwhile}");
        let mut length = |key| store.call(vec!["LLEN".into(), key]).integer().unwrap();
        assert_eq!([length("target".into()), length("source".into())], [left, i64::from(!is_moved)], "{meanwhile}");
    }
}
