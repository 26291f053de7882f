//! `accepted-data-comes-out`: Whatever the run has left can be exported and imported, and popped at a full quota.

use super::export::Export;
use super::limits::LARGE_BYTES;
use super::phase::{ORDINARY, STEADY, Service, await_health, key, require};
use crate::node::StopCause;
use crate::report::Violation;
use bytes::Bytes;
use synod_client::tasks::removal::Removal;
use synod_engine::machine::Quota;
use synod_proto::kv::Range;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_redis::dump::Content;
use synod_redis::layout::Kind;
use synod_workload::redis::Reply;

/// The events that are counted when a run has imported its export, and when it has popped a large job at a full quota.
pub(super) const EVENTS: [&str; 2] = ["imports its export", "drains a full quota"];
pub(super) const RULE: &str = "accepted-data-comes-out";

impl Service<'_> {
    /// Exports and deletes all keys, and imports them. They get new names, or the checker would take a write for a repeated one.
    pub(super) fn replace_by_import(&mut self) -> Result<Export, Violation> {
        // The job is so large that a full quota would leave too little memory to pop it. The sorted set is added
        // because it has an index, and its import takes two parts.
        let node = self.any_member();
        let job = "j".repeat(self.scale.bytes(LARGE_BYTES));
        let member = "m".repeat(400);
        let [client] = self.connect_to([node])?;
        self.ask(client, &["RPUSH", &key("backlog"), "small", &job], ORDINARY)?;
        self.ask(client, &["ZADD", &key("scores"), "1", &member, "2", &member[1..]], ORDINARY)?;

        let renamed = |(name, content): (Bytes, _)| (key(&format!("copy/{}", name.escape_ascii())).into(), content);
        let export = Export::from_iter(self.export()?.into_iter().map(renamed));
        self.run_task(&mut Removal::new(Range::default()))?;
        self.import(&export)?;

        let again = self.export()?;
        let mut names = export.keys().chain(again.keys());
        if let Some(name) = names.find(|name| export.get(*name) != again.get(*name)) {
            return Err(Violation { rule: RULE, text: format!("{} differs after its import", name.escape_ascii()) });
        }
        self.mark(EVENTS[0]);
        Ok(export)
    }

    /// Restarts all nodes with a quota that the strings alone fill.
    pub(super) fn restart_at_full_quota(&mut self, export: &Export) -> Result<(), Violation> {
        let strings = export.values().map(|content| if let Content::String(value) = content { value.len() } else { 0 });
        let quota = Quota { bytes: strings.sum::<usize>() as u64, is_explicit: true };
        for node in 0..self.world.cluster.nodes.len() {
            self.world.cluster.nodes[node].set_quota(quota);
            self.world.cluster.stop_process(node, StopCause::Killed);
        }
        await_health(self.world, PROTOCOL_VERSION_MAX)
    }

    /// Shows that the quota is full, and pops all elements of all lists.
    pub(super) fn drain(&mut self, export: &Export) -> Result<(), Violation> {
        let node = self.any_member();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [client] = self.connect_to([node])?;
        self.send(client, &["SET", &key("growth"), "refused"]);
        let reply = self.reply(client, RULE)?;
        require(reply.code() == Some("OOM"), "data-fits-quota", || format!("at a full quota, SET gets {reply}"))?;

        for (name, content) in export {
            let Content::Collection(Kind::List, jobs) = content else { continue };
            let popped = self.ask(client, &["LPOP", &text(name), &jobs.len().to_string()], RULE)?;
            let is_same = popped == Reply::Array(jobs.iter().map(|(_, job)| Reply::Bulk(text(job))).collect());
            require(is_same, RULE, || format!("LPOP returns other jobs than the export of {} has", text(name)))?;
            if jobs.iter().any(|(_, job)| job.len() == self.scale.bytes(LARGE_BYTES)) {
                self.mark(EVENTS[1]);
            }
        }

        // The directories are checked next. A snapshot may just have replaced a much larger one, which is not removed yet.
        self.world.run_for(STEADY)
    }
}
