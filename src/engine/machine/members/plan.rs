//! The members after a request, as a function of the members before it.
//!
//! A change with new voters takes two configurations. The first adds them as learners and records every member's target
//! role. The second, which the leader proposes by itself, applies all targets at once. So the voters never pass through a
//! set that was not requested.
//!
//! A removed member that serves Redis clients stays for one more configuration, as a learner without a target. It is then
//! *leaving*: it drains its clients while it can still forward their writes.
//!
//! Not here: whether the nodes are fit for the change (`checks`).

use crate::machine::refusals::names;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{Member, MemberRole, NodeId};
use synod_proto::wire::members::NewMember;

/// Why the members cannot become what a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Another change waits for its new voters.
    InProgress,
    /// The request makes no sense for these members, for this reason.
    Invalid(String),
}

/// Adds and removes members.
pub(super) fn change(before: &[Member], add: &[NewMember], remove: &[NodeId]) -> Result<Vec<Member>, Refusal> {
    check_replacement(before, add, remove).map_err(Refusal::Invalid)?;

    let mut members = before.to_vec();
    for member in members.iter_mut().filter(|member| remove.contains(&member.node)) {
        member.target = None;
    }
    for NewMember { node, address, role } in add {
        let place = members.binary_search_by_key(node, |member| member.node);
        let place = place.unwrap_or_else(|place| {
            members.insert(place, Member::new(*node, String::new(), MemberRole::Learner));
            members[place].is_new = true;
            place
        });
        members[place].address.clone_from(address);
        members[place].target = Some(*role);
    }
    check(&members, add).map_err(Refusal::Invalid)?;

    // While a change waits for a new voter, no other change may begin. Only addresses may differ, so that the
    // address of the new voter can be corrected.
    let targets = |members: &[Member]| Vec::from_iter(members.iter().map(|member| (member.node, member.target)));
    if before.iter().any(is_joining) && targets(before) != targets(&members) {
        return Err(Refusal::InProgress);
    }
    // A change without new voters need not wait for anyone to catch up, so the members get their roles at once.
    Ok(if members.iter().any(is_joining) { members } else { finish(&members) })
}

/// Refuses a replacement whose "new" node is already a member with that role. The request would then only remove a
/// member, which suggests a mistyped id.
fn check_replacement(before: &[Member], add: &[NewMember], remove: &[NodeId]) -> Result<(), String> {
    let leaving = before.iter().filter(|member| member.target.is_some());
    let leaving = Vec::from_iter(leaving.map(|member| member.node).filter(|node| remove.contains(node)));
    let has_role = |new: &&NewMember| {
        let mut members = before.iter();
        members.any(|member| member.node == new.node && member.role == new.role && !member.is_changing())
    };

    match add.iter().find(has_role) {
        Some(NewMember { node, .. }) if !leaving.is_empty() => Err(format!(
            "{node} is a member already, so this would only remove {0}: check the ids, or run `synod members remove {0}`",
            names(&leaving)
        )),
        _ => Ok(()),
    }
}

/// Checks the members after a change: their number, that no added node shares an address, and that a voter remains.
fn check(members: &[Member], add: &[NewMember]) -> Result<(), String> {
    if members.len() > MEMBERS_MAX {
        return Err(format!("a cluster has at most {MEMBERS_MAX} members"));
    }
    for NewMember { node, address, .. } in add {
        let mut others = members.iter().filter(|member| member.node != *node);
        if let Some(owner) = others.find(|member| member.address.eq_ignore_ascii_case(address)) {
            let NodeId(id) = owner.node;
            return Err(match owner.target {
                Some(_) => format!("{address} is the address of n{id}"),
                None => format!(
                    "{address} is the address of n{id}. A new machine there needs no change of members: start it with --id \
                     {id} and an empty directory. Or run `synod members remove {id}` first, and then add {node}"
                ),
            });
        }
    }

    if members.iter().any(|member| member.target == Some(MemberRole::Voter)) {
        return Ok(());
    }
    Err(match &voters(members)[..] {
        [last] => format!("{last} is the last voter"),
        several => format!("{} are the last voters", names(several)),
    })
}

/// Gives every member its target role.
pub(super) fn finish(before: &[Member]) -> Vec<Member> {
    let members = before.iter();
    members.filter_map(|member| Some(with_final_role(member, member.target?))).collect()
}

/// Keeps those members of `before` as leaving ones that `next` would drop, and that must drain first.
pub(super) fn keep_leaving(
    before: &[Member],
    mut next: Vec<Member>,
    must_drain: impl Fn(NodeId) -> bool,
) -> Vec<Member> {
    for Member { node, address, .. } in before.iter().filter(|member| must_drain(member.node)) {
        if let Err(place) = next.binary_search_by_key(node, |member| member.node) {
            next.insert(place, Member { target: None, ..Member::new(*node, address.clone(), MemberRole::Learner) });
        }
    }
    next
}

/// Whether `node` stays a member only to drain its clients.
pub(super) fn is_leaving(members: &[Member], node: NodeId) -> bool {
    members.iter().any(|member| member.node == node && member.target.is_none()) && !members.iter().any(is_joining)
}

/// Removes the members that the change in progress has added, and resets the targets of the others.
pub(super) fn cancel(before: &[Member]) -> Vec<Member> {
    let members = before.iter().filter(|member| !member.is_new);
    members.map(|member| with_final_role(member, member.role)).collect()
}

/// Sets the preferred leaders.
pub(super) fn prefer(before: &[Member], preferred: &[NodeId]) -> Result<Vec<Member>, Refusal> {
    for node in preferred {
        check_voter(before, *node).map_err(Refusal::Invalid)?;
    }
    let mut members = before.to_vec();
    for member in &mut members {
        member.is_preferred = preferred.contains(&member.node);
    }
    Ok(members)
}

/// Checks that `node` could lead.
pub(super) fn check_voter(members: &[Member], node: NodeId) -> Result<(), String> {
    match members.iter().find(|member| member.node == node) {
        Some(member) if member.is_voter() => Ok(()),
        Some(_) => Err(format!("{node} cannot lead: it is a non-voting member")),
        None => Err(format!("{node} is not a member: check `synod members`")),
    }
}

fn with_final_role(member: &Member, role: MemberRole) -> Member {
    Member {
        is_preferred: member.is_preferred && role == MemberRole::Voter,
        incarnation: member.incarnation,
        ..Member::new(member.node, member.address.clone(), role)
    }
}

/// Whether it is a learner that waits to become a voter.
pub(super) fn is_joining(member: &Member) -> bool {
    !member.is_voter() && member.target == Some(MemberRole::Voter)
}

/// The ids of the voters.
pub(super) fn voters(members: &[Member]) -> Vec<NodeId> {
    let voters = members.iter().filter(|member| member.is_voter());
    voters.map(|member| member.node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberRole::{Learner, Voter};

    fn new(node: u16, role: MemberRole) -> NewMember {
        NewMember { node: NodeId(node), address: format!("db{node}:7001"), role }
    }

    /// Three voters, and the read replica n7.
    fn cluster() -> Vec<Member> {
        let members = [new(1, Voter), new(2, Voter), new(3, Voter), new(7, Learner)];
        members.map(|new| Member::new(new.node, new.address, new.role)).to_vec()
    }

    fn invalid(words: &str) -> Result<Vec<Member>, Refusal> {
        Err(Refusal::Invalid(words.into()))
    }

    #[test]
    fn a_replacement_keeps_the_old_voters_until_all_targets_apply() {
        let staged = change(&cluster(), &[new(4, Voter), new(7, Voter)], &[NodeId(3)]).expect("it is valid");
        assert_eq!(names(&voters(&staged)), "n1 n2 n3");
        assert_eq!(names(&voters(&finish(&staged))), "n1 n2 n4 n7");
        assert_eq!(cancel(&staged), cluster(), "the read replica stays");
    }

    #[test]
    fn a_change_without_new_voters_takes_one_configuration() {
        let members = change(&cluster(), &[new(2, Learner), new(8, Learner)], &[NodeId(3)]).expect("it is valid");
        assert_eq!(names(&voters(&members)), "n1");
        assert!(!members.iter().any(|member| member.is_changing() || member.is_new));
    }

    #[test]
    fn a_leaving_member_holds_up_no_other_change() {
        let remove = |before: &[Member], node| {
            keep_leaving(before, change(before, &[], &[NodeId(node)]).expect("it is valid"), |_| true)
        };
        let staged = remove(&cluster(), 3);
        assert_eq!(names(&voters(&staged)), "n1 n2");
        assert_eq!(remove(&staged, 3), staged);
        let both = remove(&staged, 7);
        assert_eq!([2, 3, 7].map(|node| is_leaving(&both, NodeId(node))), [false, true, true]);
    }

    #[test]
    fn a_replaced_member_serves_until_its_successor_votes() {
        let staged = change(&cluster(), &[new(4, Voter)], &[NodeId(3)]).expect("it is valid");
        assert!(!is_leaving(&staged, NodeId(3)));
        assert!(is_leaving(&keep_leaving(&staged, finish(&staged), |_| true), NodeId(3)));
    }

    #[test]
    fn a_repeated_request_changes_nothing_and_another_one_waits() {
        let add = |members: &[Member], new| change(members, &[new], &[NodeId(3)]);
        let staged = add(&cluster(), new(4, Voter)).expect("it is valid");
        assert_eq!(add(&staged, new(4, Voter)).as_ref(), Ok(&staged));
        assert_eq!(add(&finish(&staged), new(4, Voter)), Ok(finish(&staged)));
        assert_eq!(add(&staged, new(5, Voter)), Err(Refusal::InProgress));
        let address = "db4.example:7001".to_owned();
        let corrected = add(&staged, NewMember { address, ..new(4, Voter) }).expect("a typo can be corrected");
        assert_eq!(cancel(&corrected), cluster());
    }

    #[test]
    fn a_mistyped_id_does_not_turn_a_replacement_into_a_removal() {
        for (add, remove) in [
            (&[new(2, Voter)][..], &[NodeId(3)][..]),
            (&[new(4, Voter), new(1, Voter)], &[NodeId(2), NodeId(3)]),
            (&[new(7, Learner)], &[NodeId(3)]),
        ] {
            let refusal = format!("{:?}", change(&cluster(), add, remove).expect_err("it would shrink"));
            assert!(refusal.contains("is a member already"), "{refusal}");
        }
    }

    #[test]
    fn a_replacement_at_the_same_address_is_refused_with_two_ways_forward() {
        let node = NodeId(4);
        let refusal = change(&cluster(), &[NewMember { node, ..new(3, Voter) }], &[NodeId(3)]);
        let refusal = format!("{refusal:?}");
        assert!(refusal.contains("--id 3") && refusal.contains("members remove 3"), "{refusal}");
    }

    #[test]
    fn impossible_requests_are_refused_with_the_reason() {
        let node = NodeId(4);
        let taken = NewMember { node, ..new(2, Voter) };
        assert_eq!(change(&cluster(), &[taken], &[]), invalid("db2:7001 is the address of n2"));
        assert_eq!(change(&cluster()[..1], &[], &[NodeId(1)]), invalid("n1 is the last voter"));
        assert_eq!(prefer(&cluster(), &[NodeId(7)]), invalid("n7 cannot lead: it is a non-voting member"));
        let many: Vec<NewMember> = (10..71).map(|node| new(node, Learner)).collect();
        assert_eq!(change(&cluster(), &many, &[]), invalid("a cluster has at most 64 members"));
    }
}
