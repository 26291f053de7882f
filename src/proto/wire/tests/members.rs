//! Random configurations, announcements, and requests and replies about members.

use crate::wire::members::{MemberView, NewMember};
use crate::wire::{InitRequest, MembersOp, MembersRequest, MembersView};
use proptest::collection::{btree_map, btree_set};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use synod_paxos::ballot::CONFIG_MAX;
use synod_paxos::{Announcement, Configuration, Incarnation, Member, MemberRole, NodeId, Slot};

const ADDRESS: &str = "[a-z]{1,9}:7[0-9]{3}";

fn nodes(ids: std::ops::Range<u16>, least: usize) -> impl Strategy<Value = Vec<NodeId>> {
    btree_set(ids.prop_map(NodeId), least..5).prop_map(Vec::from_iter)
}

fn role() -> impl Strategy<Value = MemberRole> {
    select(vec![MemberRole::Voter, MemberRole::Learner])
}

pub(super) fn init() -> impl Strategy<Value = InitRequest> {
    (any::<bool>(), super::values::roster(), ADDRESS).prop_map(|(is_trial, roster, address)| InitRequest {
        is_trial,
        founders: roster.into_iter().map(|entry| (entry, address.clone())).collect(),
    })
}

pub(super) fn announcement() -> impl Strategy<Value = Option<Announcement>> {
    let fields = (2..=CONFIG_MAX, (1..1_u64 << 60).prop_map(Slot), nodes(1..99, 1), nodes(99..200, 0));
    option::of(fields.prop_map(|(number, first, voters, learners)| Announcement { number, first, voters, learners }))
}

/// Node 1 is a voter that stays one.
pub(super) fn configuration() -> impl Strategy<Value = Configuration> {
    let others = btree_map(2..=u16::MAX, (ADDRESS, role(), option::of(role()), any::<([bool; 2], u32, u64)>()), 0..5);
    (2..=CONFIG_MAX, (1..1_u64 << 60).prop_map(Slot), others).prop_map(|(number, first, mut members)| {
        members.insert(1, (String::new(), MemberRole::Voter, Some(MemberRole::Voter), Default::default()));
        let members =
            members.into_iter().map(|(id, (address, role, target, ([is_new, is_preferred], generation, token)))| {
                Member {
                    target,
                    incarnation: (role == MemberRole::Voter).then_some(Incarnation { generation, token }),
                    is_new,
                    is_preferred,
                    ..Member::new(NodeId(id), address, role)
                }
            });
        Configuration { number, first, members: members.collect() }
    })
}

pub(super) fn request() -> impl Strategy<Value = MembersRequest> {
    let change = (nodes(1..99, 0), ADDRESS, role(), nodes(99..200, 0)).prop_map(|(add, address, role, remove)| {
        let new = |node| NewMember { node, address: address.clone(), role };
        MembersOp::Change { add: add.into_iter().map(new).collect(), remove }
    });
    let op = prop_oneof![
        select(vec![MembersOp::List, MembersOp::Cancel, MembersOp::Leader(NodeId(7))]),
        nodes(1..99, 0).prop_map(MembersOp::Prefer),
        change,
    ];
    (any::<u64>(), op).prop_map(|(config, op)| MembersRequest { config, op })
}

pub(super) fn view() -> impl Strategy<Value = MembersView> {
    let state = (any::<[bool; 2]>(), option::of(0..1_u64 << 60), ".{0,20}");
    (configuration(), option::of((1..=u16::MAX).prop_map(NodeId)), state).prop_map(
        |(of, leader, (flags, lag, text))| {
            let view = |member: Member| MemberView {
                node: member.node,
                address: member.address,
                role: member.role,
                target: member.target,
                is_preferred: member.is_preferred,
                has_outdated_list: flags[0],
                lag,
                problem: text.clone(),
            };
            MembersView {
                config: of.number,
                is_complete: flags[1],
                leader,
                members: of.members.into_iter().map(view).collect(),
                waits_for: text,
            }
        },
    )
}
