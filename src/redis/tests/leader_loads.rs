//! The move that watches its target.

use crate::leader_load::{self, MOVE};
use crate::program::Outcome;
use crate::testing::Store;
use synod_proto::kv::{Load, Ttl};

fn move_to_target() -> Load {
    let elements = vec![("source".into(), vec![0; 8].into())];
    let continues = Some(leader_load::VERSION);
    Load { key: "target".into(), kind: MOVE, continues, if_absent: false, ttl: Ttl::Never, elements }
}

#[test]
fn move_spares_a_target_that_has_changed() {
    for (meanwhile, is_moved, left) in [("TTL target", true, 1), ("RPUSH target c", false, 3), ("DEL target", false, 0)]
    {
        let mut store = Store::default();
        store.ask("RPUSH target a b");
        let mut load = move_to_target();
        leader_load::watch_target(&mut load, store.log.state.revision());
        store.ask("RPUSH source old");
        store.ask(meanwhile);

        let program = leader_load::program(&load, None).unwrap();
        let outcomes = store.run(Vec::from_iter(program.units.into_iter().map(|unit| unit.body)));
        assert_eq!(outcomes != [Outcome::Aborted], is_moved, "{meanwhile}");
        let mut length = |key| store.call(vec!["LLEN".into(), key]).integer().unwrap();
        assert_eq!([length("target".into()), length("source".into())], [left, i64::from(!is_moved)], "{meanwhile}");
    }
}

#[test]
fn move_with_an_invalid_second_element_is_no_leader_load() {
    let version = 7_u64.to_be_bytes().to_vec();
    for (key, version, copies) in
        [("other", version.clone(), 1), ("target", vec![0; 8], 1), ("target", vec![7], 1), ("target", version, 2)]
    {
        let mut load = move_to_target();
        load.elements.extend(vec![(key.into(), version.into()); copies]);
        assert!(leader_load::program(&load, None).is_none(), "{:?}", load.elements);
    }
}
