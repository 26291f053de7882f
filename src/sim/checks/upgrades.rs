//! Checks the change to another version of the protocol: every member must know the new one.

use super::Checks;
use super::verdict::CheckResult;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, EntryKind, NodeId, Slot};
use synod_proto::kv::EntryContent;
use synod_proto::wire::body;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

/// A leader notices within this time that a member is gone or has another build: a connection without a sign of life is
/// closed after three seconds by the leader's clock, which may be slow.
const NOTICED_AFTER: Duration = Duration::from_secs(10);

/// The current build of each node.
#[derive(Debug)]
pub(super) struct Builds(Vec<Running>);

#[derive(Clone, Debug, Default)]
struct Running {
    /// The highest version that the process knows; 0: the node is down.
    version: u16,
    /// When the last process of each version ended.
    ended: BTreeMap<u16, Time>,
}

impl Running {
    /// Whether a process that knows `version` runs, or did so a moment ago.
    fn has_known(&self, version: u16, now: Time) -> bool {
        let mut ended = self.ended.range(version..);
        self.version >= version || ended.any(|(_, at)| now.since(*at) < NOTICED_AFTER)
    }
}

impl Builds {
    pub(super) fn new(nodes: usize) -> Builds {
        Builds(vec![Running::default(); nodes])
    }

    fn set(&mut self, node: NodeId, version: u16, now: Time) {
        let running = &mut self.0[usize::from(node.0) - 1];
        let before = std::mem::replace(&mut running.version, version);
        running.ended.insert(before, now);
    }
}

impl Checks {
    /// A process of a node starts. `version`: the highest that it knows.
    pub(crate) fn on_start(&mut self, node: NodeId, version: u16, now: Time) {
        self.builds.set(node, version, now);
    }

    /// The process of a node has ended.
    pub(crate) fn on_stop(&mut self, node: NodeId, now: Time) {
        self.builds.set(node, 0, now);
    }

    /// Checks an entry that changes the version of the protocol. When it is first proposed, every member except the
    /// read replicas must be running and know the new version, or must have done so a moment ago.
    pub(super) fn check_upgrade(
        &self,
        leader: NodeId,
        ballot: Ballot,
        slot: Slot,
        entry: &Entry,
        now: Time,
    ) -> CheckResult {
        if entry.kind != EntryKind::Version {
            return Ok(());
        }
        let Ok(EntryContent::Version(version, _)) = body::content::<bytes::Bytes>(entry) else {
            return Ok(());
        };
        if version <= PROTOCOL_VERSION_MIN {
            return Ok(()); // every build knows it
        }
        let mut proposed = self.proposed.range((slot, Ballot::ZERO)..(slot.next(), Ballot::ZERO));
        if proposed.any(|(_, crc)| *crc == entry.crc) {
            return Ok(());
        }

        // An absent read replica does not count.
        let members = self.configurations.numbered(ballot.config()).into_iter().flat_map(|config| &config.members);
        let mut needed = members.filter(|member| !member.is_read_replica()).map(|member| member.node);
        let build_of = |node: NodeId| &self.builds.0[usize::from(node.0) - 1];
        let Some(missing) = needed.find(|node| !build_of(*node).has_known(version, now)) else {
            return Ok(());
        };

        let text = match build_of(missing).version {
            0 => format!("{leader} proposes version {version}, and {missing} is down"),
            known => format!(
                "{leader} proposes version {version}, and the build of {missing} knows {known}: it cannot apply this entry"
            ),
        };
        self.report("upgrade-with-all", text)
    }
}
