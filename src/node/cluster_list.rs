//! The value of `--cluster`: nodes and their addresses.

use std::str::FromStr;
pub use synod_gateway::config::{Member, split_port};
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;

/// A parsed list `ID=HOST:PORT,...`, in ascending order of id. Ids and addresses are distinct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterList(Vec<Member>);

impl ClusterList {
    /// The members, ascending by id.
    pub fn members(&self) -> &[Member] {
        &self.0
    }

    /// The members, ascending by id.
    pub fn into_members(self) -> Vec<Member> {
        self.0
    }

    /// The member with the id `node`, if it is listed.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.0.iter().find(|member| member.node == node)
    }
}

impl FromStr for ClusterList {
    type Err = String;

    fn from_str(list: &str) -> Result<ClusterList, String> {
        let mut members: Vec<Member> = Vec::new();
        for item in list.split(',') {
            let member = parse_member(item.trim())?;
            if members.iter().any(|other| other.node == member.node) {
                return Err(format!("id {} stands twice", member.node.0));
            }
            if members.iter().any(|other| other.address == member.address) {
                return Err(format!("address {} stands twice", member.address));
            }
            members.push(member);
        }
        if members.len() > MEMBERS_MAX {
            return Err(format!(
                "{} nodes; at most {MEMBERS_MAX} can found a cluster",
                members.len()
            ));
        }
        members.sort_by_key(|member| member.node);
        Ok(ClusterList(members))
    }
}

fn parse_member(item: &str) -> Result<Member, String> {
    let (id, address) = item
        .split_once('=')
        .ok_or_else(|| format!("'{item}' is not ID=HOST:PORT"))?;
    let node = match id.parse::<u16>() {
        Ok(id) if id > 0 => NodeId(id),
        _ => return Err(format!("'{id}' is no node id (1..=65535)")),
    };
    if split_port(address).is_none() {
        return Err(format!("'{address}' is not HOST:PORT"));
    }
    Ok(Member {
        node,
        address: address.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_host_and_port() {
        for good in ["a:1", "127.0.0.1:7001", "[::1]:7001", "db-1.example:65535"] {
            assert!(split_port(good).is_some(), "{good}");
        }
        for bad in ["a", "a:", ":7001", "a:0", "a:65536", "::1:7001", "a b:1"] {
            assert!(split_port(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn a_list_is_sorted_by_id() {
        let list: ClusterList = "3=c:1,1=a:1,2=b:1".parse().unwrap();
        let ids: Vec<u16> = list.members().iter().map(|member| member.node.0).collect();
        assert_eq!(ids, [1, 2, 3]);
    }
}
