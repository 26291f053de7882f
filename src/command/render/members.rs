//! The members, as the CLI and the HTTP API show them.

use serde_json::{Value, json};
use synod_paxos::MemberRole;
use synod_proto::wire::MembersView;

/// How many voters may fail while the others keep a majority.
pub fn may_fail(view: &MembersView) -> usize {
    view.members.iter().filter(|member| member.role == MemberRole::Voter).count().saturating_sub(1) / 2
}

/// The name of a role in text and JSON.
pub fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
    }
}

/// The members as a JSON object.
pub fn members_json(view: &MembersView) -> Value {
    let non_empty = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let members = view.members.iter().map(|member| {
        json!({
            "id": member.node.0,
            "address": member.address,
            "role": role_name(member.role),
            "target": member.target.map_or("removed", role_name),
            "preferred": member.is_preferred,
            "lag": member.lag,
            "problem": non_empty(&member.problem),
            "outdated_list": member.has_outdated_list,
        })
    });

    json!({
        "config": view.config,
        "complete": view.is_complete,
        "leader": view.leader.map(|node| node.0),
        "may_fail": may_fail(view),
        "waits_for": non_empty(&view.waits_for),
        "members": members.collect::<Vec<Value>>(),
    })
}
