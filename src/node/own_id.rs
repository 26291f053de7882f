//! The value of `--id`: which entry of `--cluster` is this node. With `auto` and `{id}`, all nodes of a cluster can have
//! the same command line, as the pods of a StatefulSet must.

use super::cluster_list::{ClusterList, Member, split_port};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use synod_paxos::NodeId;

const PLACEHOLDER: &str = "{id}";

/// How a node finds its entry in `--cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnId {
    /// By its id.
    Given(NodeId),
    /// By the first label of its host name. This needs no DNS, which may not know a new container yet.
    Auto,
    /// The number at the end of that label, plus one: a StatefulSet counts its pods from 0.
    Ordinal,
}

/// Why `--id` selects no entry of `--cluster`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum IdError {
    #[error("--id {} is not in --cluster, which lists{}", id.0, ids(listed))]
    NotListed { id: NodeId, listed: Vec<NodeId> },
    #[error(
        "--id auto: the host name {host_name:?} matches no entry of --cluster or --join; add an entry \
         ID=HOST:PORT whose host is {:?} up to its first dot, or give the id as a number",
        first_label(host_name)
    )]
    NoMatch { host_name: String },
    #[error(
        "--id auto: the host name {host_name:?} matches several entries of --cluster, those with the ids{}; give the \
         id as a number",
        ids(matches)
    )]
    SeveralMatches { host_name: String, matches: Vec<NodeId> },
    #[error("--id ordinal: the host name {host_name:?} does not end in a number below 65535; give the id as a number")]
    NoOrdinal { host_name: String },
}

impl OwnId {
    /// The id, unless it takes a list to tell.
    pub(crate) fn number(self, host_name: &str) -> Result<Option<NodeId>, IdError> {
        match self {
            OwnId::Given(id) => Ok(Some(id)),
            OwnId::Auto => Ok(None),
            OwnId::Ordinal => {
                let ordinal = first_label(host_name).rsplit(|letter: char| !letter.is_ascii_digit()).next();
                let id = ordinal.and_then(|digits| digits.parse::<u16>().ok()?.checked_add(1));
                let host_name = host_name.to_owned();
                id.map(|id| Some(NodeId(id))).ok_or(IdError::NoOrdinal { host_name })
            }
        }
    }

    /// The entry of this node, on a machine with this name.
    pub(crate) fn find<'a>(self, cluster: &'a ClusterList, host_name: &str) -> Result<&'a Member, IdError> {
        let members = cluster.members().iter();
        if let Some(id) = self.number(host_name)? {
            let listed = members.map(|member| member.node).collect();
            return cluster.member(id).ok_or(IdError::NotListed { id, listed });
        }

        let matches: Vec<&Member> = members.filter(|member| is_on_host(member, host_name)).collect();
        let host_name = host_name.to_owned();
        match matches[..] {
            [own] => Ok(own),
            [] => Err(IdError::NoMatch { host_name }),
            _ => {
                Err(IdError::SeveralMatches { host_name, matches: matches.iter().map(|member| member.node).collect() })
            }
        }
    }
}

/// The ids of `nodes`, each after a space.
fn ids(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| format!(" {}", node.0)).collect()
}

fn is_on_host(member: &Member, host_name: &str) -> bool {
    split_port(&member.address).is_some_and(|(host, _)| {
        host.parse::<Ipv4Addr>().is_err() && first_label(host).eq_ignore_ascii_case(first_label(host_name))
    })
}

fn first_label(name: &str) -> &str {
    name.split_once('.').map_or(name, |(first, _)| first)
}

/// The name of this machine or container.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether `path` stands for a different file on each node. A file that really has `{id}` in its name is used as it is.
pub fn is_per_node(path: &Path) -> bool {
    path.to_str().is_some_and(|text| text.contains(PLACEHOLDER)) && !path.exists()
}

/// Replaces `{id}` in `path`.
pub(crate) fn fill_in(path: &Path, node: NodeId) -> PathBuf {
    if is_per_node(path) {
        path.to_string_lossy().replace(PLACEHOLDER, &node.0.to_string()).into()
    } else {
        path.to_owned()
    }
}

impl FromStr for OwnId {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<OwnId, &'static str> {
        if let Ok(id @ 1..) = word.parse() {
            return Ok(OwnId::Given(NodeId(id)));
        }
        match word {
            "auto" => Ok(OwnId::Auto),
            "ordinal" => Ok(OwnId::Ordinal),
            _ => Err("expected a node id from 1 to 65535, `auto` or `ordinal`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auto(list: &str, host_name: &str) -> Result<u16, String> {
        let cluster = list.parse().unwrap();
        let found = OwnId::Auto.find(&cluster, host_name);
        found.map(|own| own.node.0).map_err(|error| error.to_string())
    }

    #[test]
    fn auto_compares_whole_first_labels() {
        let list = "1=synod-1.synod:7001,2=synod-10.synod:7001,3=DB3:7001,4=10.0.0.4:7001,5=[::1]:7001";
        assert_eq!(auto(list, "synod-1"), Ok(1));
        assert_eq!(auto(list, "synod-10.other.example"), Ok(2));
        assert_eq!(auto(list, "db3.example"), Ok(3));
        for host_name in ["synod", "synod-100", "10", ""] {
            let error = auto(list, host_name).unwrap_err();
            assert!(error.contains(&format!("{host_name:?} matches no entry")), "{error}");
        }
    }

    #[test]
    fn ordinal_counts_from_the_number_that_ends_the_first_label() {
        let id = |host_name| OwnId::Ordinal.number(host_name).ok().flatten().map(|node| node.0);
        let names = ["synod-0", "db2-11.eu1.example", "synod", "synod-65535"];
        assert_eq!(names.map(id), [Some(1), Some(12), None, None]);
    }

    #[test]
    fn auto_refuses_to_choose_between_entries() {
        for list in ["1=db.east:7001,2=db.west:7001", "1=db:7001,2=db:7002"] {
            let error = auto(list, "db.east").unwrap_err();
            assert!(error.contains("with the ids 1 2;"), "{error}");
        }
    }

    #[test]
    fn a_file_with_the_placeholder_in_its_name_is_still_found() {
        let directory = tempfile::tempdir().unwrap();
        let given = directory.path().join("{id}-{id}.crt");
        assert_eq!(fill_in(&given, NodeId(12)), directory.path().join("12-12.crt"));
        std::fs::write(&given, "").unwrap();
        assert_eq!(fill_in(&given, NodeId(12)), given);
    }
}
