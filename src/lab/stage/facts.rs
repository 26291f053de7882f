//! Output that a script asks for by name: facts about a node, and the details of answers.

use super::{Stage, StageResult};
use synod_engine::kv::{Answer, Done};
use synod_paxos::NodeId;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_proto::wire::{Code, HelloKind, Outcome, Reply, Served};

impl Stage {
    /// Whether the script lets a node act as an older build.
    pub fn has_older_build(&self) -> bool {
        self.nodes.values().any(|node| node.settings.version < PROTOCOL_VERSION_MAX)
    }

    pub(super) fn show_facts(&mut self, id: NodeId, names: &[&str]) -> StageResult {
        let node = &self.nodes[&id];
        let machine = node.machine.as_ref().expect("a node that runs");
        let status = machine.status(node.now);
        let state = machine.state();

        let fact = |name: &&str| {
            let fact = match (*name, machine.identity().hello_to(None).kind) {
                ("version", _) => format!("{} known={}", status.version, machine.upgrade_view().cluster_version()),
                ("floor", _) => machine.upgrade_view().floor_obstacle().unwrap_or("reached".into()),
                ("upgrade", _) if status.upgrade_proposed => "proposed".into(),
                ("upgrade", _) => status.upgrade_obstacle.clone().unwrap_or("no obstacle".into()),
                ("hello", HelloKind::Node(hello)) => format!("version={} time={}ms", hello.version, hello.log_time.0),
                ("keys", _) => format!("{} leases={} clients={}", status.keys, status.leases, status.client_records),
                ("time", _) => format!("{}ms slot={}", state.log_time().0, status.applied),
                ("batches", _) => {
                    let is_within = machine.bounded().iter().all(|size| size.held <= size.most);
                    format!("open={} queued={} bounded={is_within}", status.open_slots, status.queued_writes)
                }
                ("quota", _) => format!("{} of {}", status.quota.lowest.0.bytes, status.quota.lowest.1),
                ("writable", _) => machine.write_obstacle(node.now).map_or("yes", Code::name).into(),
                ("addresses", _) => {
                    let members = state.configurations().current().into_iter().flat_map(|current| &current.members);
                    format!("config={} [{}]", status.config, list(members.map(|member| member.address.clone())))
                }
                _ => return Err(format!("there is no fact {name:?}")),
            };
            Ok(format!("{name}: {fact}"))
        };

        let facts = names.iter().map(fact).collect::<StageResult<Vec<_>>>()?;
        self.report(format!("{id} {}", facts.join("; ")));
        Ok(())
    }
}

/// What the usual line of a reply leaves out.
pub(super) fn of_reply(reply: &Reply) -> Option<String> {
    let details = match &reply.outcome {
        Outcome::NotDone { code: Code::NotSupported | Code::Refused, .. } => return None,
        Outcome::NotDone { detail, .. } => detail.clone(),
        Outcome::Done(Served::Done(Done { answer: Answer::Page(page), .. })) => format!("count={}", page.count),
        Outcome::Done(Served::Members(view)) => {
            list(view.members.iter().map(|member| format!("{} {}", member.address, member.problem)))
        }
        Outcome::Done(Served::Nodes(cluster)) => {
            let nodes =
                cluster.nodes.iter().map(|at| format!("{} {:?} {} {}", at.node, at.role, at.advertise, at.debug));
            format!("version={} config={} {}", cluster.version, cluster.config, list(nodes))
        }
        _ => return None,
    };
    Some(details).filter(|details| !details.is_empty())
}

fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items.map(|item| item.trim().to_owned())).join(", ")
}
