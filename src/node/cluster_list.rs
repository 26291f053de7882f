//! The values of `--cluster` and `--join`: nodes and their addresses.

use std::str::FromStr;
pub use synod_gateway::config::{Member, split_port};
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;
use synod_proto::wire::hello::ADDRESS_BYTES_MAX;

/// A parsed list `ID=HOST:PORT,...`, in ascending order of id. Ids and addresses are distinct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterList(Vec<Member>);

/// A parsed list `HOST:PORT,...`. Entries may have ids, so that the value of `--cluster` is one too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinList {
    /// All addresses, each once.
    pub addresses: Vec<String>,
    /// The entries with ids. They only tell a node its own id and address.
    pub named: ClusterList,
}

impl FromStr for JoinList {
    type Err = String;

    fn from_str(list: &str) -> Result<JoinList, String> {
        let mut addresses = Vec::<String>::new();
        let mut named = Vec::new();
        for item in list.split(',').map(str::trim) {
            let address = item.split_once('=').map_or(item, |(_, address)| address);
            if split_port(address).is_none() || address.len() > ADDRESS_BYTES_MAX {
                return Err(format!("'{address}' is not HOST:PORT"));
            }
            if address != item {
                named.push(item);
            }
            if !addresses.iter().any(|known| known == address) {
                addresses.push(address.into());
            }
        }

        if addresses.len() > MEMBERS_MAX {
            return Err(format!("{} addresses; at most {MEMBERS_MAX} are allowed", addresses.len()));
        }
        let named = ClusterList::or_none(&named.join(","))?;
        Ok(JoinList { addresses, named })
    }
}

impl ClusterList {
    /// Parses a list that may be empty.
    pub(crate) fn or_none(list: &str) -> Result<ClusterList, String> {
        match list {
            "" => Ok(ClusterList::default()),
            _ => list.parse(),
        }
    }

    /// The members, ascending by id.
    pub fn members(&self) -> &[Member] {
        &self.0
    }

    /// The members, ascending by id.
    pub(crate) fn into_members(self) -> Vec<Member> {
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
                return Err(format!("duplicate node id {}", member.node.0));
            }
            if members.iter().any(|other| other.address == member.address) {
                return Err(format!("duplicate address {}", member.address));
            }
            members.push(member);
        }

        if members.len() > MEMBERS_MAX {
            return Err(format!("{} nodes; at most {MEMBERS_MAX} can initialize a cluster", members.len()));
        }
        members.sort_by_key(|member| member.node);
        Ok(ClusterList(members))
    }
}

fn parse_member(item: &str) -> Result<Member, String> {
    let (id, address) = item.split_once('=').ok_or_else(|| format!("'{item}' is not ID=HOST:PORT"))?;
    let node = match id.parse::<u16>() {
        Ok(id) if id > 0 => NodeId(id),
        _ => return Err(format!("'{id}' is not a node id (1 to 65535)")),
    };
    if split_port(address).is_none() {
        return Err(format!("'{address}' is not HOST:PORT"));
    }
    Ok(Member { node, address: address.to_string() })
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
