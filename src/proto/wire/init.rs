//! The request that founds a cluster on nodes that were started with `--join`.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{ADDRESS_BYTES_MAX, RosterEntry, put_roster, take_roster};
use super::members::split_port;
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;

/// Asks one node to found a cluster with exactly this roster. A copy that arrives after a founder has lost its data
/// directory founds nothing, because the roster names the lost incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitRequest {
    /// The node only answers whether it would accept.
    pub is_trial: bool,
    /// Each founder with its `host:port`, in ascending order of id.
    pub founders: Vec<(RosterEntry, String)>,
}

impl InitRequest {
    /// The roster without the addresses.
    pub fn roster(&self) -> Vec<RosterEntry> {
        self.founders.iter().map(|(entry, _)| *entry).collect()
    }

    /// Checks counts, ids, backups and addresses. Returns the reason if one is invalid.
    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=MEMBERS_MAX).contains(&self.founders.len()) {
            return Err(format!("a new cluster has 1 to {MEMBERS_MAX} nodes"));
        }

        let base = self.founders[0].0.base;
        let mut previous = NodeId(0);
        for (entry, address) in &self.founders {
            if entry.node <= previous {
                return Err("node ids must be at least 1, and in ascending order".into());
            }
            previous = entry.node;

            if entry.base != base {
                return Err("all nodes of a new cluster must hold the same backup, or none".into());
            }
            if address.len() > ADDRESS_BYTES_MAX || split_port(address).is_none() {
                return Err(format!("{address:?} of {} is not host:port", entry.node));
            }
        }
        Ok(())
    }
}

impl Field for InitRequest {
    fn put(&self, out: &mut Writer<'_>) {
        out.flag(self.is_trial);
        put_roster(&self.roster(), out);
        for (_, address) in &self.founders {
            out.text8(address);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let is_trial = from.flag(field)?;
        let roster = take_roster(from)?.into_iter();
        let founders = roster.map(|entry| Ok((entry, from.text8(ADDRESS_BYTES_MAX, "founder's address")?)));
        let founders = founders.collect::<Result<_, DecodeError>>()?;
        Ok(InitRequest { is_trial, founders })
    }
}
