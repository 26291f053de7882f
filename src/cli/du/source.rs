//! The nodes that can measure the keys. If one fails, or runs a version without `du`, the next one continues.

use crate::{CliError, CliResult, Exit, Global, exit};
use std::ops::RangeInclusive;
use synod_client::blocking::Window;
use synod_client::probe::{DebugError, DebugPort, PROBE_TIMEOUT};
use synod_client::status::StatusView;
use synod_command::console::print_note;
use synod_command::render::quote;
use synod_gateway::views::sizes::SizesView;
use synod_platform::boottime;
use synod_proto::kv::query::PAGE_KEYS_MAX;

/// The keys of a page. The replies are short, so a node nearby gets no rest between two pages, and they must be small. Far
/// away, each page costs a round trip.
const PAGE_KEYS: RangeInclusive<usize> = PAGE_KEYS_MAX / 10..=PAGE_KEYS_MAX;

pub(super) struct Source {
    /// The nodes at the endpoints that have not failed. The last one is asked.
    nodes: Vec<(DebugPort, StatusView)>,
    errors: Vec<DebugError>,
    has_warned: bool,
}

impl Source {
    /// Connects to the nodes at the endpoints, and orders them so that the best one to ask comes last.
    pub(super) fn open(global: &Global) -> CliResult<Source> {
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        let ids = survey.first_nodes();
        if ids.is_empty() {
            survey.complete()?; // names the cluster that has answered instead of the pinned one
            let error = DebugError::NoEndpoint(survey.silent_endpoints().join("; "));
            return Err(CliError::new(Exit::Unreachable, format!("{error}; {}", exit::CHECK_ENDPOINTS)));
        }

        let mut source = Source { nodes: Vec::new(), errors: Vec::new(), has_warned: false };
        for id in ids {
            let opened = survey.open(id).and_then(|mut port| {
                port.set_timeout(global.timeout)?;
                let status = StatusView::from_json(&port.json("status")?);
                Ok((port, status))
            });
            match opened {
                Ok(node) => source.nodes.push(node),
                Err(error) => source.errors.push(error),
            }
        }

        // Among nodes with the newest data, a follower delays fewer requests than the leader.
        source.nodes.sort_by_key(|(_, status)| (is_current(status), status.applied, !status.is_leader()));
        Ok(source)
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &StatusView> {
        self.nodes.iter().map(|(_, status)| status)
    }

    /// Measures all keys with the prefix, in pages whose size suits the link.
    pub(super) fn each_page(
        &mut self,
        global: &Global,
        prefix: &[u8],
        mut visit: impl FnMut(SizesView),
    ) -> CliResult<()> {
        let mut window = Window::new(PAGE_KEYS, global.timeout);
        let mut next = Some(Vec::new());
        while let Some(start) = next {
            let began = boottime();
            let page = self.page(prefix, &start, window.size())?;
            window.on_answer(window.size(), boottime() - began);

            next = page.next.clone();
            visit(page);
        }
        Ok(())
    }

    /// Measures up to `keys` keys with this prefix, from `start` on.
    pub(super) fn page(&mut self, prefix: &[u8], start: &[u8], keys: usize) -> CliResult<SizesView> {
        while let Some((port, status)) = self.nodes.last_mut() {
            match port.json(&format!("du {} {} {keys}", quote(prefix), quote(start))) {
                Ok(page) => {
                    let id = status.id;
                    if !is_current(status) && !std::mem::replace(&mut self.has_warned, true) {
                        print_note(format!(
                            "synod: warning: node {id} lags or has no quorum, so the sizes may be outdated"
                        ));
                    }

                    let advances = |page: &SizesView| page.next.as_deref().is_none_or(|next| next > start);
                    let page = serde_json::from_value(page).ok().filter(advances);
                    return page
                        .ok_or_else(|| CliError::new(Exit::Protocol, format!("node {id} has sent malformed sizes")));
                }
                Err(error) => self.errors.push(error),
            }
            self.nodes.pop();
        }

        let mut reasons = Vec::from_iter(self.errors.iter().map(reason));
        reasons.dedup();
        let is_refused = self.errors.iter().any(DebugError::is_refusal);
        Err(CliError::new(if is_refused { Exit::NotDone } else { Exit::Unreachable }, reasons.join("; ")))
    }
}

fn is_current(status: &StatusView) -> bool {
    status.has_quorum && !status.lagging && !status.has_lost_state()
}

/// A refusal does not name its node, because all nodes usually give the same one.
fn reason(error: &DebugError) -> String {
    match error {
        DebugError::Refused { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}
