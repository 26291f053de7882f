//! How nodes keep each other informed of their numbers of subscribers, with SUBSCRIBERS frames.
//!
//! Each node has a *table* of its subscriber counts, and a copy of every peer's table, so commands can count without
//! asking the peers. A node requests the tables when it starts. After that, frames are sent only if there are
//! subscribers or a PUBSUB command. A frame is a *report*, and its *stamp* is a time that rises with each step of the
//! sender. A *run* is a number that identifies one start of a node. Frames may be lost, repeated and reordered.
//! Invariants:
//! * `subscription-is-counted`: A subscription is confirmed only after the leader and a majority count it. Any other voter is
//!   awaited too, unless it has stopped answering.
//! * `silent-subscribers-count`: A node drops a silent peer's copy only after that peer's lease. A node closes its
//!   subscribers when the leader and a majority have answered no report that it sent within its lease.
//! * `counts-are-complete`: PUBSUB first hears from all voters and all peers with subscribers, or from a majority of
//!   which none has a newer copy of a silent node's table, or may have lost one in a restart. Otherwise it fails.
//!
//! # What commands wait for
//!
//! * `SUBSCRIBE`, `UNSUBSCRIBE` and their variants wait until the leader and a majority have the new count. Any other
//!   voter gets 500 ms, unless it has already missed that time. If no majority answers, the connection is closed.
//! * `PUBLISH` never waits, and counts the subscribers that the leader knows of. So does `PUBSUB` in a script, except
//!   that under `EVAL_RO` it counts those that the client's node knows of.
//! * Any other `PUBSUB` counts at the client's node. It waits for all voters, and for each read replica that has
//!   subscribers. After 500 ms, a majority is enough.
//!
//! # Nodes that do not answer
//!
//! A node may keep its subscribers only while the leader and a majority answer it. If they have not answered for a whole
//! *lease*, it closes the subscribers' connections, also when it wakes from a pause. The lease is seven seconds plus
//! `--redis-timeout`, and at least ten seconds.
//!
//! The other nodes count a silent node's subscribers for an eighth longer than the lease, so that a count is too
//! high rather than too low. They stop counting at once if the node's port refuses connections, because its process has
//! then usually ended. `PUBSUB` fails for as long as another node still counts those subscribers.
//!
//! A node that starts asks the others for their counts. Until another node has answered or has refused the connection, the
//! new node does not know that node's subscribers. This lasts for at most the lease plus an eighth. Meanwhile,
//! `PUBSUB` fails in the new node's scripts. Outside scripts, it fails only if no majority knows the silent node's
//! subscribers.
//!
//! Not here: the tables (`count_table`), and the commands that wait (`session::pubsub`, `session::peers`).
//!
//! `docs/reference/redis.md` has the rules that users see.

use super::channels::Topic;
use super::count_table::{CopiedTable, OwnTable};
use super::limits::SUBSCRIBER_LEADERLESS_MAX;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::{SubscriberReport, TableVersion};
use synod_redis::subscribers::SubscriberCounts;

/// The interval between steps while the exchange is active, and between reports to a peer for which a command waits.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Time between two reports that renew the lease. A peer that takes this long to answer is *late*.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// How much longer the lease lasts than subscribers wait for a leader. The margin lets it outlast an announced pause.
const LEASE_MARGIN: Duration = Duration::from_secs(7);

/// How this node can reach a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Link {
    /// On this connection.
    Open(u64),
    /// Not at all, but it may be running.
    #[default]
    Down,
    /// Its address refuses connections. So it has no subscribers, unless another node still hears from it.
    Absent,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct Peers {
    pub(super) own: NodeId,
    pub(super) leader: Option<NodeId>,
    pub(super) voters: Vec<NodeId>,
    pub(super) links: BTreeMap<NodeId, Link>,
}

/// How a wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The peers count this node's subscribers, or the totals here are complete.
    Done,
    /// The totals lack subscribers of a partial table, so the peers must be asked.
    AskPeers,
    /// The named node may have subscribers that are missing from this node's totals.
    Unreachable(NodeId),
}

/// What a connection waits for.
#[derive(Clone, Copy, Debug)]
enum Wait {
    /// The peers have this version of the own table.
    Counted { version: u64, may_give_up: bool },
    /// The peers have answered a report with at least this stamp.
    Current { stamp: u64 },
}

/// The exchange with one peer.
#[derive(Debug, Default)]
struct Contact {
    link: Link,
    /// The run and the stamp of the peer's last report.
    run: u64,
    stamp: u64,
    copy: CopiedTable,
    /// Whether this node lacks the peer's table since its own start. It may have acknowledged subscriptions of the peer
    /// in an earlier run, and forgotten them.
    is_unknown: bool,
    expires_at: Time,
    has_gap: bool,
    is_owed_answer: bool,
    /// Its copies of the tables of others.
    copies: Vec<TableVersion>,
    /// The version of the own table that was sent to it, and the one that it has.
    sent: u64,
    held: u64,
    /// The first stamp after this node last resent changes to the peer. If the peer reports a gap in answer to an
    /// earlier stamp, that resend already covers it.
    repeated_at: u64,
    /// The time and stamp of the last report that wanted an answer.
    asked: Option<(Time, u64)>,
    unanswered_since: Option<Time>,
    /// Three stamps of this node. `answered` is the last one that the peer has answered. `renewed` is the last at which
    /// the peer's copy of this node's table had no gap, and `current` the last at which this node's copy of its table
    /// had none.
    answered: u64,
    renewed: u64,
    current: u64,
}

/// The own table, the copies, and the connections that wait for either.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// Differs for every start.
    run: u64,
    /// The cluster as it was seen for the last step.
    pub(super) peers: Peers,
    /// The reports to send, with their connections. The owner takes them out.
    pub(super) outbox: Vec<(u64, SubscriberReport)>,
    /// The sums of all tables.
    pub(super) totals: SubscriberCounts,
    table: OwnTable,
    contacts: BTreeMap<NodeId, Contact>,
    /// The time of the first step.
    started_at: Option<Time>,
    /// The stamp of the last step.
    stamp: u64,
    /// When the lease was last renewed; `None`: there are no subscribers.
    lease_from: Option<Time>,
    /// Until when a peer may still count subscribers that are gone.
    copies_expire_at: Time,
    waits: BTreeMap<u64, (Wait, Time)>,
    verdicts: BTreeMap<u64, Verdict>,
    /// When the next step is due; `None`: there is nothing to watch.
    step_at: Option<Time>,
}

/// The result of a step.
#[derive(Debug, Default)]
pub(super) struct Stepped {
    /// The connections that must [take a verdict](Exchange::take_verdict).
    pub(super) decided: Vec<u64>,
    /// The peers may have stopped counting this node's subscribers, so those must be closed.
    pub(super) has_lost_lease: bool,
}

/// The entry that a report lists among its copies for a node whose table the sender [lacks](Contact::is_unknown). It
/// cannot be mistaken for a real copy, because no run is 0.
fn unknown(node: NodeId) -> TableVersion {
    TableVersion { node, run: 0, version: 0 }
}

impl Contact {
    fn unheard() -> Contact {
        Contact { is_unknown: true, ..Contact::default() }
    }

    fn is_late(&self, now: Time) -> bool {
        self.unanswered_since.is_some_and(|since| now.since(since) >= RENEW_EVERY)
    }

    /// Whether a wait that began at `since` still includes this peer, even if a majority can do without it.
    fn is_awaited(&self, since: Time, now: Time) -> bool {
        matches!(self.link, Link::Open(_)) && !self.is_late(now) && now.since(since) < RENEW_EVERY
    }

    fn version(&self, node: NodeId) -> TableVersion {
        TableVersion { node, run: self.run, version: self.copy.version }
    }
}

/// What connections do.
impl Exchange {
    /// Sets the number of this node's subscribers.
    pub(super) fn set(&mut self, topic: &Topic, count: usize) {
        self.table.set(topic, u32::try_from(count).unwrap_or(u32::MAX), &self.totals);
        self.step_at = Some(Time::ZERO);
    }

    /// Lets a name that was just set use the table's reserved space, if the rest of the table is full.
    pub(super) fn prefer(&mut self, topic: &Topic) {
        self.table.prefer(topic, &self.totals);
    }

    /// Whether a peer has subscribers that its copy lacks, so that it can be counted only by asking it.
    pub(super) fn is_partial(&self, node: NodeId) -> bool {
        self.contacts.get(&node).is_some_and(|contact| contact.copy.is_partial)
    }

    pub(super) fn copies(&self) -> impl Iterator<Item = (NodeId, &CopiedTable)> {
        self.contacts.iter().map(|(node, contact)| (*node, &contact.copy))
    }

    /// Changes with every [`Exchange::set`].
    pub(super) fn version(&self) -> u64 {
        self.table.version
    }

    /// Waits until the peers count this node's subscribers as they are now. With `may_give_up`, the wait ends at the
    /// command timeout. Otherwise only the end of the lease limits it.
    pub(super) fn await_counted(&mut self, connection: u64, may_give_up: bool, now: Time) {
        self.waits.insert(connection, (Wait::Counted { version: self.table.version, may_give_up }, now));
        self.step_at = Some(Time::ZERO);
    }

    /// Waits until the totals have all subscriptions that were confirmed before now.
    pub(super) fn await_current(&mut self, connection: u64, now: Time) {
        self.waits.insert(connection, (Wait::Current { stamp: self.stamp + 1 }, now));
        self.step_at = Some(Time::ZERO);
    }

    pub(super) fn take_verdict(&mut self, connection: u64) -> Option<Verdict> {
        self.verdicts.remove(&connection)
    }

    pub(super) fn forget(&mut self, connection: u64) {
        self.waits.remove(&connection);
        self.verdicts.remove(&connection);
    }
}

/// What peers and time do.
impl Exchange {
    /// Starts the exchange. `run` identifies this start of the node, and must not be 0. The first step asks the peers
    /// for their tables.
    pub(crate) fn start(&mut self, run: u64) {
        self.run = run;
        self.step_at = Some(Time::ZERO);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.step_at
    }

    #[inline]
    pub(super) fn is_due(&self, now: Time) -> bool {
        self.step_at.is_some_and(|at| at <= now)
    }

    /// Takes in a peer's report: the changes to the peer's table, and its answer to a report of this node.
    pub(crate) fn on_report(&mut self, from: NodeId, report: SubscriberReport, now: Time) {
        let contact = self.contacts.entry(from).or_insert_with(Contact::unheard);
        if contact.run != report.run {
            // This is the first report of this run of the peer, so what was known of an earlier run is void.
            contact.copy.clear(&self.totals);
            contact.run = report.run;
            contact.held = 0;
        } else if report.stamp <= contact.stamp {
            // The report is a duplicate, or a later one has overtaken it.
            return;
        }

        // `silent-subscribers-count`: the copy outlasts the peer's lease, so that a count is too high rather than too
        // low.
        let lease = Duration::from_millis(report.lease_ms.into());
        contact.stamp = report.stamp;
        contact.expires_at = now + lease + lease / 8;

        // Changes apply only to a copy that has reached their base. A base of 0 means that the report has the whole
        // table.
        contact.has_gap = report.base > contact.copy.version;
        contact.is_owed_answer |= report.wants_answer || contact.has_gap;
        if !contact.has_gap {
            if report.base == 0 {
                contact.copy.clear(&self.totals);
            }
            contact.copy.update(report.counts, &self.totals);
            contact.is_unknown = false;
            contact.copy.version = report.version;
            contact.copy.is_partial = report.is_partial;
        }

        // The rest of the report answers a report of this node. An answer to a report of an earlier run is ignored.
        if report.heard_run == self.run && report.heard_stamp <= self.stamp {
            let stamp = report.heard_stamp;
            if std::mem::replace(&mut contact.answered, stamp) < stamp {
                contact.unanswered_since = None;
            }
            contact.held = report.held;
            contact.copies = report.copies;
            if !contact.has_gap {
                contact.current = stamp;
            }

            if !report.has_gap {
                contact.renewed = stamp;
            } else if stamp >= contact.repeated_at {
                // The peer has missed changes, so send them again from the version that it holds.
                contact.sent = report.held;
                contact.repeated_at = self.stamp + 1;
                contact.is_owed_answer = true;
            }
        }

        // The report may have ended a wait or asked for an answer, so the next step is due at once.
        self.step_at = Some(Time::ZERO);
    }

    /// Renews the lease, ends waits and sends the reports that are due. [`Exchange::peers`] must be up to date, and
    /// `timeout` is the command timeout.
    pub(super) fn step(&mut self, now: Time, timeout: Duration) -> Stepped {
        let lease = timeout.max(SUBSCRIBER_LEADERLESS_MAX) + LEASE_MARGIN;
        self.stamp = now.0.max(self.stamp + 1);

        // A node is young until every lease that it may have renewed for a peer before its own start has ended. Until
        // then, a peer from which it has not heard may have subscribers that this node acknowledged and forgot.
        let is_young = now.since(*self.started_at.get_or_insert(now)) < lease + lease / 8;
        self.update_contacts(now, is_young);
        let has_lost_lease = self.renew_lease(now, lease);

        // Decides whether a connection's wait is over. `None` means that it goes on waiting.
        let verdict = |(connection, (wait, since)): (&u64, &(Wait, Time))| {
            let verdict = match *wait {
                Wait::Counted { may_give_up: true, .. } if now.since(*since) >= timeout => Verdict::Done,
                Wait::Counted { version, .. } if !has_lost_lease && self.is_counted(version, *since, now) => {
                    Verdict::Done
                }
                Wait::Counted { .. } => return None,
                Wait::Current { stamp } => match self.missing_node(stamp, *since, now) {
                    None if self.has_partial_copies() => Verdict::AskPeers,
                    None => Verdict::Done,
                    Some(node) if now.since(*since) >= timeout => Verdict::Unreachable(node),
                    Some(_) => return None,
                },
            };
            Some((*connection, verdict))
        };
        let verdicts: BTreeMap<u64, Verdict> = self.waits.iter().filter_map(verdict).collect();
        self.waits.retain(|connection, _| !verdicts.contains_key(connection));

        self.send(now, lease);

        // Steps go on for as long as a copy can expire, a table is unknown or a connection waits.
        let has_copies = self.contacts.values().any(|contact| !contact.copy.is_empty());
        let is_learning = self.has_unknown_peers() || is_young && self.contacts.len() + 1 < self.peers.voters.len();
        let is_active = has_copies || is_learning || now < self.copies_expire_at || !self.waits.is_empty();
        self.step_at = is_active.then(|| now + RETRY_EVERY);

        let decided = verdicts.keys().copied().collect();
        self.verdicts.extend(verdicts);
        Stepped { decided, has_lost_lease }
    }

    fn has_partial_copies(&self) -> bool {
        self.contacts.values().any(|contact| contact.copy.is_partial)
    }

    fn has_unknown_peers(&self) -> bool {
        self.contacts.values().any(|contact| contact.is_unknown)
    }

    /// Notes new links, and drops the copies whose subscribers must be gone.
    fn update_contacts(&mut self, now: Time, is_young: bool) {
        for node in self.peers.links.keys() {
            self.contacts.entry(*node).or_insert_with(Contact::unheard);
        }

        self.contacts.retain(|node, contact| {
            let link = self.peers.links.get(node).copied();
            let current = link.unwrap_or_default();
            if contact.link != current {
                contact.link = current;
                // A report that was sent on an earlier link may never be answered, so forget that one was sent.
                contact.asked = None;
                contact.unanswered_since = None;
            }

            // A peer stops being unknown once this node is no longer young (see `step`), or if the peer can have no
            // table.
            let has_no_table = contact.link == Link::Absent;
            contact.is_unknown &= is_young && !has_no_table;
            let is_gone = now >= contact.expires_at || has_no_table;
            if is_gone && !contact.copy.is_empty() {
                contact.copy.clear(&self.totals);
            }
            link.is_some() || !contact.copy.is_empty()
        });

        self.totals.set_partial(self.has_partial_copies());
        self.totals.set_unknown_node(self.has_unknown_peers());
    }

    /// The highest value that a majority of the voters has reached. This node counts as having reached every value.
    fn at_majority(&self, value: impl Fn(&Contact) -> u64) -> u64 {
        let mut values: Vec<u64> = self.peers.voters.iter().map(|node| self.at(*node, &value)).collect();
        values.sort_unstable();
        values.iter().rev().nth(values.len() / 2).copied().unwrap_or(0)
    }

    /// The same if the leader must be part of it.
    fn at_leader_and_majority(&self, value: impl Fn(&Contact) -> u64) -> u64 {
        match self.peers.leader {
            _ if self.peers.links.is_empty() => u64::MAX,
            Some(leader) => self.at(leader, &value).min(self.at_majority(value)),
            None => 0,
        }
    }

    fn at(&self, node: NodeId, value: impl Fn(&Contact) -> u64) -> u64 {
        if node == self.peers.own {
            return u64::MAX;
        }
        self.contacts.get(&node).map_or(0, value)
    }

    /// Returns whether the lease has run out.
    fn renew_lease(&mut self, now: Time, lease: Duration) -> bool {
        if self.table.is_empty() {
            self.lease_from = None;
            return false;
        }
        let renewed = Time(self.at_leader_and_majority(|contact| contact.renewed)).min(now);
        let from = self.lease_from.unwrap_or(now).max(renewed);
        self.lease_from = Some(from);
        self.copies_expire_at = now + 2 * lease;
        now.since(from) >= lease
    }

    fn is_counted(&self, version: u64, since: Time, now: Time) -> bool {
        let mut voters = self.peers.voters.iter().filter_map(|node| self.contacts.get(node));
        self.at_leader_and_majority(|contact| contact.held) >= version
            && voters.all(|contact| contact.held >= version || !contact.is_awaited(since, now))
    }

    /// Looks for a node that may have subscribers which were confirmed before `stamp`, but are not in this node's
    /// totals. PUBSUB must wait for as long as there is one. `since` is when that wait began.
    fn missing_node(&self, stamp: u64, since: Time, now: Time) -> Option<NodeId> {
        let is_missing = |(node, contact): &(&NodeId, &Contact)| {
            // The copies of this peer's table that the other peers have listed in their answers since `stamp`. An entry
            // with run 0 is no copy: it says that its sender lacks the table.
            let heard = self.contacts.values().filter(|other| other.current >= stamp);
            let mut copies = heard.flat_map(|other| &other.copies).filter(|copy| copy.node == **node && copy.run != 0);

            match contact.link {
                _ if contact.current >= stamp => false,
                // The node refuses connections, so it is missing only if another peer still counts its subscribers. It
                // may have started again since the last dial, or a firewall may refuse only this node.
                Link::Absent => copies.next().is_some(),
                Link::Open(_) | Link::Down => {
                    // `counts-are-complete`: a voter vouches for the silent node if the voter has answered, and has
                    // not lost that node's table in a restart.
                    let vouched =
                        |other: &Contact| if other.copies.contains(&unknown(**node)) { 0 } else { other.current };
                    let vouches = |voter: &&NodeId| {
                        if **voter == self.peers.own {
                            !contact.is_unknown
                        } else {
                            self.at(**voter, vouched) >= stamp
                        }
                    };
                    let has_majority = 2 * self.peers.voters.iter().filter(vouches).count() > self.peers.voters.len();

                    // A silent peer is worth a short wait if it is a voter, or a read replica that has subscribers
                    // here. The majority knows of a read replica's new subscribers, but not that its last ones have
                    // left.
                    let matters = self.peers.voters.contains(node) || !contact.copy.is_empty();
                    let is_newer = |copy: &TableVersion| copy.run != contact.run || copy.version > contact.copy.version;
                    (matters && contact.is_awaited(since, now)) || !has_majority || copies.any(is_newer)
                }
            }
        };

        self.contacts.iter().find(is_missing).map(|(node, _)| *node)
    }

    /// Queues a report for each connected peer that is owed an answer, or whose answer this node wants.
    fn send(&mut self, now: Time, lease: Duration) {
        let stamp_of = |(wait, _): &(Wait, Time)| if let Wait::Current { stamp } = wait { Some(*stamp) } else { None };
        let wanted_stamp = self.waits.values().filter_map(stamp_of).max();
        let version = self.table.version;

        // Each report lists the copies that this node has or lacks, so that the peer can tell whether its own copy of a
        // silent node's table is the newest.
        let copy = |(node, contact): (&NodeId, &Contact)| {
            if contact.is_unknown {
                Some(unknown(*node))
            } else {
                (!contact.copy.is_empty()).then(|| contact.version(*node))
            }
        };
        let copies: Vec<TableVersion> = self.contacts.iter().filter_map(copy).collect();

        for contact in self.contacts.values_mut() {
            let Link::Open(connection) = contact.link else { continue };

            // A peer's outdated copy matters only while it may still count this node's subscribers, or a connection
            // waits.
            let is_behind = contact.held < version && (now < self.copies_expire_at || !self.waits.is_empty());
            let is_needed = is_behind || contact.is_unknown || wanted_stamp.is_some();
            // Whether it is time to ask again. A peer that is late, or of which nothing is needed, is asked only as
            // often as the lease is renewed.
            let is_time = |(at, stamp): (Time, u64)| {
                if contact.is_late(now) || !is_needed {
                    now.since(at) >= RENEW_EVERY
                } else {
                    contact.sent < version || Some(stamp) < wanted_stamp || now.since(at) >= RETRY_EVERY
                }
            };
            let wants_answer = (is_needed || !self.table.is_empty()) && contact.asked.is_none_or(is_time);
            if !std::mem::take(&mut contact.is_owed_answer) && !wants_answer {
                continue;
            }

            if wants_answer {
                contact.asked = Some((now, self.stamp));
                contact.unanswered_since.get_or_insert(now);
            }

            let (base, counts) = self.table.changes_after(contact.sent);
            let report = SubscriberReport {
                run: self.run,
                stamp: self.stamp,
                heard_run: contact.run,
                heard_stamp: contact.stamp,
                held: contact.copy.version,
                wants_answer: wants_answer || contact.sent < version,
                has_gap: contact.has_gap,
                is_partial: self.table.is_partial(),
                lease_ms: u32::try_from(lease.as_millis()).unwrap_or(u32::MAX),
                base,
                version,
                copies: copies.clone(),
                counts,
            };
            contact.sent = version;
            self.outbox.push((connection, report));
        }
    }
}

#[cfg(test)]
mod tests;
