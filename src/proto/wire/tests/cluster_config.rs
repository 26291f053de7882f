//! Generated tables of users and settings, and their bounds.

use crate::cluster_config::*;
use crate::kv::EntryContent;
use crate::wire::body;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use synod_paxos::{NodeId, Slot};

fn settings() -> impl Strategy<Value = ClusterSettings> {
    let scope = prop_oneof![
        vec(any::<u8>(), 0..9).prop_map(|prefix| Scope::Prefix(prefix.into())),
        (0..16u8).prop_map(Scope::Database)
    ];
    let limits = vec((scope, 0..1u64 << 62).prop_map(|(scope, bytes)| Limit { scope, bytes }), 0..3);
    let lists = (vec(".{0,5}", 0..3), limits, vec(".{0,5}", 0..3));
    let rest = (any::<[bool; 3]>(), 1..=REDIS_STEPS_MAX, 1..=REDIS_BYTES_MAX, option::of(".{0,5}"));
    (lists, rest).prop_map(|((evict, limits, redis_redeliver), (switches, redis_steps, redis_bytes, events))| {
        let [count_downtime, redis_flush, redis_scripts] = switches;
        ClusterSettings {
            evict,
            limits,
            count_downtime,
            redis_redeliver,
            redis_flush,
            redis_scripts,
            redis_steps,
            redis_bytes,
            redis_keyspace_events: events,
        }
    })
}

fn config() -> impl Strategy<Value = ClusterConfig> {
    (".{0,20}", ".{0,9}", settings(), settings(), ".{0,9}").prop_map(
        |(users, users_history, settings, founding, applied_settings)| ClusterConfig {
            users,
            users_history,
            settings,
            founding,
            applied_settings,
        },
    )
}

pub(super) fn stored() -> impl Strategy<Value = StoredConfig> {
    (0..99u64, 0..99u64, config()).prop_map(|(slot, users_slot, config)| StoredConfig {
        slot: Slot(slot),
        users_slot: Slot(users_slot),
        config,
    })
}

pub(super) fn request() -> impl Strategy<Value = ConfigRequest> {
    let replacement = stored().prop_map(|stored| Replacement { slot: stored.slot, config: stored.config.into() });
    (any::<bool>(), option::of((1..=u16::MAX).prop_map(NodeId)), option::of(replacement))
        .prop_map(|(as_voter, voter, replacement)| ConfigRequest { as_voter, voter, replacement })
}

proptest! {
    #[test]
    fn entries_carry_the_table(config in config(), stamp in super::values::stamp()) {
        let entry = body::cluster_config(stamp.ballot, &config);
        prop_assert_eq!(body::content::<Bytes>(&entry), Ok(EntryContent::ClusterConfig(config.clone().into())));

        let entry = body::stamped_version(stamp, 0, 9, Some(&config));
        prop_assert_eq!(body::content::<Bytes>(&entry), Ok(EntryContent::Version(9, Some(config.clone().into()))));
        prop_assert!(body::content::<Bytes>(&body::stamped_version(stamp, 0, 8, Some(&config))).is_err());
    }
}

#[test]
fn check_refuses_what_nodes_cannot_decode() {
    let empty = ClusterConfig::default();
    let with_users = |bytes| ClusterConfig { users: "u".repeat(bytes), ..empty.clone() };
    let room = CONFIG_BYTES_MAX - empty.encode().len();
    assert_eq!(with_users(room).check(), Ok(()));
    assert!(with_users(room + 1).check().is_err());

    let too_many = ClusterSettings { evict: vec![String::new(); LIST_VALUES_MAX + 1], ..ClusterSettings::default() };
    for settings in [too_many, ClusterSettings { redis_steps: 0, ..ClusterSettings::default() }] {
        assert!(ClusterConfig { settings, ..empty.clone() }.check().is_err());
    }
}

#[test]
fn users_slot_follows_only_the_users() {
    let with_users = |users: &str| ClusterConfig { users: users.into(), ..ClusterConfig::default() };
    let mut stored = None;
    let mut slots = Vec::new();
    for (slot, users) in (1..).zip(["", "", "a", "a", ""]) {
        let next = StoredConfig::after(stored.as_ref(), Slot(slot), with_users(users));
        slots.push(next.users_slot.0);
        stored = Some(next);
    }
    assert_eq!(slots, [0, 0, 3, 3, 5]);
}
