//! The subscriptions of all connections of a node, and the messages that are due to each.
//!
//! `publish-in-log-order`: a subscriber gets each message that this node applies after its subscription began, once and
//! in the order of the log. If the node has forgotten one, for instance because it installed a snapshot, the subscriber
//! is disconnected.
//!
//! Messages come from two lists of the state: the notices of programs, and the changes of native writes and expiry.
//!
//! Not here: writing them to a connection (`session::pubsub`).

use super::channels::Topic;
use super::count_exchange::Exchange;
use super::notifications::{Choices, Event, Flags};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::kv::{Notice, NoticeContent, Recorded, State};
use synod_paxos::Slot;
use synod_redis::subscribers::Kind;
use synod_redis::{database, receipts};

/// After this many matches and deliveries, the remaining log entries are left for the next turn.
const TURN_WORK_MAX: usize = 50_000;
/// Delivering this many bytes counts as one more delivery.
const BYTES_PER_WORK: usize = 256;

/// A point in the history of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The last slot whose notices are before it.
    pub slot: Slot,
    /// The last revision whose changes are before it.
    pub revision: u64,
}

/// A message for one connection.
#[derive(Debug)]
pub(super) struct Delivery {
    /// The subscription that it matches.
    pub(super) to: Topic,
    pub(super) channel: Bytes,
    pub(super) message: Bytes,
}

/// One connection's subscription to a channel or pattern.
#[derive(Debug, Default)]
pub(super) struct Subscription {
    /// It gets the messages after this position.
    pub(super) since: Position,
    /// The user whose choice of keyspace events applies. `None`: an admin.
    pub(super) user: Option<String>,
}

/// The subscriptions to one channel or pattern, by connection.
type Connections = BTreeMap<u64, Subscription>;

/// Whether a subscription gets a message.
type Filter<'a> = &'a dyn Fn(&Subscription) -> bool;

/// All subscriptions.
#[derive(Debug, Default)]
pub struct Subscribers {
    by_kind: [BTreeMap<Bytes, Connections>; 3],
    /// The number of channels and patterns on which keyspace notifications may arrive.
    keyspace_channels: usize,
    /// The numbers of subscribers, here and at the peers.
    pub(crate) exchange: Exchange,
    /// Everything up to here was delivered.
    position: Position,
    /// The connections that wait until the messages up to a position are delivered.
    awaited: BTreeMap<u64, Position>,
    inboxes: BTreeMap<u64, Vec<Delivery>>,
    /// The work of the current turn.
    work: usize,
    /// notify-keyspace-events.
    pub(super) flags: Choices,
}

/// The node has forgotten messages that were not delivered.
#[derive(Debug)]
pub(super) struct Gap;

impl Position {
    /// The end of what was applied.
    pub fn of(state: &State) -> Position {
        Position { slot: state.applied(), revision: state.revision() }
    }
}

impl Subscribers {
    fn is_empty(&self) -> bool {
        self.by_kind.iter().all(BTreeMap::is_empty)
    }

    fn of_kind(&self, kind: Kind) -> &BTreeMap<Bytes, Connections> {
        &self.by_kind[kind as usize]
    }

    /// The names of one kind that have subscribers at this node.
    pub(super) fn names(&self, kind: Kind) -> impl ExactSizeIterator<Item = &Bytes> {
        self.of_kind(kind).keys()
    }

    /// The subscribers of exactly this name at this node.
    pub(super) fn count(&self, kind: Kind, name: &[u8]) -> usize {
        self.of_kind(kind).get(name).map_or(0, Connections::len)
    }

    /// Sets notify-keyspace-events for a user, or with `None` for the node.
    pub(super) fn set_flags(&mut self, user: Option<String>, flags: impl Into<Option<Flags>>) {
        self.flags.set(user, flags.into());
        self.exchange.totals.want_new_keys(self.flags.distinct.iter().any(|flags| flags.has(Event::NEW.class)));
    }

    /// All connections that have a subscription.
    pub(super) fn connections(&self) -> BTreeSet<u64> {
        self.by_kind.iter().flat_map(BTreeMap::values).flat_map(Connections::keys).copied().collect()
    }

    /// Begins a subscription. Its position must be at least `applied`, the last one that the node has applied.
    pub(super) fn add(&mut self, connection: u64, topic: &Topic, subscription: Subscription, applied: Position) {
        if self.is_empty() {
            self.position = applied;
        }
        let connections = self.by_kind[topic.kind as usize].entry(topic.name.clone()).or_default();
        connections.insert(connection, subscription);
        self.exchange.set(topic, connections.len());
        if connections.len() == 1 && topic.kind != Kind::Shard {
            self.keyspace_channels += usize::from(topic.channel().is_keyspace());
        }
    }

    /// Ends a subscription that was added.
    pub(super) fn remove(&mut self, connection: u64, topic: &Topic) {
        let by_name = &mut self.by_kind[topic.kind as usize];
        let Some(connections) = by_name.get_mut(&topic.name) else {
            return;
        };

        connections.remove(&connection);
        self.exchange.set(topic, connections.len());
        if connections.is_empty() && by_name.remove(&topic.name).is_some() && topic.kind != Kind::Shard {
            self.keyspace_channels -= usize::from(topic.channel().is_keyspace());
        }

        let left = self.keyspace_channels;
        assert!(!self.is_empty() || left == 0, "totals-match-contents: {left} channels without a subscriber");
    }

    /// Takes the messages for a connection.
    pub(super) fn take(&mut self, connection: u64) -> Vec<Delivery> {
        self.inboxes.remove(&connection).unwrap_or_default()
    }

    /// Whether all messages up to a position were distributed.
    pub(super) fn has_passed(&self, position: Position) -> bool {
        self.position.slot >= position.slot && self.position.revision >= position.revision
    }

    /// Makes [`advance`](Self::advance) return this connection once all messages up to `position` have been
    /// distributed.
    pub(super) fn await_position(&mut self, connection: u64, position: Position) {
        self.awaited.insert(connection, position);
    }

    /// Ends all waits of a connection.
    pub(super) fn forget(&mut self, connection: u64) {
        self.awaited.remove(&connection);
        self.exchange.forget(connection);
    }

    /// Whether the state may have messages that were not delivered.
    pub(super) fn is_behind(&self, state: &State) -> bool {
        !self.is_empty() && self.position != Position::of(state)
    }

    /// Distributes the next messages, and returns the connections that must [`take`](Self::take) some. Fails with `Gap`
    /// if the state has already forgotten messages that were not distributed.
    pub(super) fn advance(&mut self, state: &State) -> Result<Vec<u64>, Gap> {
        if !self.is_behind(state) {
            return Ok(Vec::new());
        }

        // Only keyspace channels report changes, so without them the changes need not be read.
        if self.keyspace_channels == 0 {
            self.position.revision = state.revision();
        }
        let lists = (state.notices_after(self.position.slot), state.changes_after(self.position.revision));
        let (Some(notices), Some(changes)) = lists else {
            self.position = Position::of(state);
            return Err(Gap);
        };

        // Merge the two lists in the order of the log. Once the turn's work is used up, stop before the next revision
        // or slot.
        let mut notices = notices.peekable();
        let mut changes = changes.peekable();
        let mut previous = None;
        self.work = 0;
        loop {
            let is_work_used_up = self.work > TURN_WORK_MAX;
            let before = notices.peek().map_or(u64::MAX, |notice| notice.revision);
            if let Some(change) = changes.next_if(|change| change.revision() <= before) {
                if is_work_used_up && change.revision() > self.position.revision && self.ends_slot(notices.peek()) {
                    break;
                }
                assert!(
                    change.revision() >= self.position.revision,
                    "publish-in-log-order: revision {} after {:?}",
                    change.revision(),
                    self.position
                );
                self.position.revision = change.revision();
                self.on_change(change);
            } else if let Some(notice) = notices.next() {
                if is_work_used_up && notice.slot > self.position.slot {
                    break;
                }
                assert!(
                    notice.slot >= self.position.slot,
                    "publish-in-log-order: slot {} after {:?}",
                    notice.slot,
                    self.position
                );
                self.position.slot = notice.slot;
                self.on_notice(notice, previous.replace(notice));
            } else {
                self.position = Position::of(state);
                break;
            }
        }

        let served = self.awaited.iter().filter(|(_, position)| self.has_passed(**position));
        Ok(self.inboxes.keys().chain(served.map(|(connection, _)| connection)).copied().collect())
    }

    /// Whether all notices of the last slot were delivered. The programs of one entry have different revisions.
    fn ends_slot(&self, next: Option<&&Notice>) -> bool {
        next.is_none_or(|next| next.slot > self.position.slot)
    }

    /// Sends the keyspace notifications for one change of a key. A program's own changes are left to `on_notice`.
    fn on_change(&mut self, change: &Recorded) {
        let is_new = |to: &Subscription| change.revision() > to.since.revision;
        self.work += 1;
        let event = if change.has_expired() {
            Event::EXPIRED
        } else if change.is_by_program() {
            return; // the program's notices report the change instead
        } else if change.string().is_some() {
            Event::SET
        } else {
            Event::DEL
        };

        // `new` goes only to subscribers who have asked for it with notify-keyspace-events.
        if change.is_creation() {
            let is_default = false;
            self.notify(Event::NEW, change.key(), is_default, &is_new);
        }
        let is_default = true;
        self.notify(event, change.key(), is_default, &is_new);
    }

    /// Distributes what a program has emitted: a published message, or a keyspace event. `previous` is the notice
    /// before it.
    fn on_notice(&mut self, notice: &Notice, previous: Option<&Notice>) {
        let is_new = |to: &Subscription| notice.slot > to.since.slot;
        self.work += 1;
        let (key, code) = match &notice.what {
            NoticeContent::Message { channel, message } => return self.publish(channel, message, &is_new),
            NoticeContent::ShardMessage { channel, message } => {
                return self.deliver(&Topic { kind: Kind::Shard, name: channel.clone() }, channel, message, &is_new);
            }
            NoticeContent::Event { key, code } => (key, *code),
        };
        let Some(event) = event_of(code) else { return };

        // SET with a TTL has two events. Unless notify-keyspace-events is set, subscribers get only one `set` for it.
        let follows_set = |previous: &Notice| match &previous.what {
            NoticeContent::Event { key: other, code } => other == key && event_of(*code) == Some(Event::SET),
            NoticeContent::Message { .. } | NoticeContent::ShardMessage { .. } => false,
        };
        let is_same_program = |previous: &&Notice| previous.revision == notice.revision;
        let is_default = event.name != "expire" || !previous.filter(is_same_program).is_some_and(follows_set);
        self.notify(event, key, is_default, &is_new);
    }

    /// Publishes a keyspace event to the subscribers that pass `is_new`, each according to the notify-keyspace-events
    /// of its user. Subscribers for whom that was never set get the event only if `is_default`.
    fn notify(&mut self, event: Event, key: &[u8], is_default: bool, is_new: Filter<'_>) {
        if self.keyspace_channels == 0 || receipts::is_key(database::split(key).1) {
            return;
        }

        let choices = std::mem::take(&mut self.flags);
        // Publishes to those subscribers whose setting is exactly `choice`.
        let mut send = |choice: Option<Flags>, event| {
            for (channel, message) in choice.unwrap_or(Flags::DEFAULT).messages(event, key).iter().flatten() {
                self.publish(channel, message, &|to| is_new(to) && choices.of(&to.user) == choice);
            }
        };

        // Where neither the user nor the node has a setting, subscribers get the default events, under their
        // simplified names.
        let has_node_setting = choices.of(&None).is_some();
        if is_default && !has_node_setting {
            let no_setting = None;
            send(no_setting, event.simplified());
        }
        for flags in &choices.distinct {
            send(Some(*flags), event);
        }
        self.flags = choices;
    }

    fn publish(&mut self, channel: &Bytes, message: &Bytes, is_due: Filter<'_>) {
        let patterns = self.of_kind(Kind::Pattern);
        let matching = patterns.keys().filter(|pattern| synod_redis::glob::matches(pattern, channel));
        let matching: Vec<Topic> = matching.map(|name| Topic { kind: Kind::Pattern, name: name.clone() }).collect();
        self.work += patterns.len() * (1 + channel.len() / BYTES_PER_WORK);
        for topic in std::iter::once(Topic { kind: Kind::Channel, name: channel.clone() }).chain(matching) {
            self.deliver(&topic, channel, message, is_due);
        }
    }

    fn deliver(&mut self, to: &Topic, channel: &Bytes, message: &Bytes, is_due: Filter<'_>) {
        let connections = self.by_kind[to.kind as usize].get(&to.name);
        self.work += connections.map_or(0, |connections| connections.len());
        for (connection, _) in connections.into_iter().flatten().filter(|(_, subscription)| is_due(subscription)) {
            self.work += message.len() / BYTES_PER_WORK;
            let delivery = Delivery { to: to.clone(), channel: channel.clone(), message: message.clone() };
            self.inboxes.entry(*connection).or_default().push(delivery);
        }
    }
}

/// `None`: a later build has written this code.
fn event_of(code: u8) -> Option<Event> {
    let event = synod_redis::event::Event::from_code(code)?;
    Some(Event { name: event.name(), class: event.class() })
}
