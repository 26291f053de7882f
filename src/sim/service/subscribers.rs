//! Subscribers come and go at all members, and each change is counted at once at any of them.
//! * `subscription-is-counted`: PUBLISH and PUBSUB give the exact number.
//! * `acknowledged-message-arrives`: A subscriber has all messages before the reply to its UNSUBSCRIBE.

use super::connections::{MOMENT, connect};
use super::phase::{ORDINARY, Service, require};
use crate::report::Violation;
use synod_gateway::Port;
use synod_workload::redis::Reply;

pub(super) const EVENT: &str = "subscribers counted at all members";
const CHANNEL: &str = "news";

impl Service<'_> {
    /// Subscribes and unsubscribes one client at each member, and checks the number of subscribers after each change.
    pub(super) fn check_subscribers(&mut self) -> Result<(), Violation> {
        let mut open = || {
            let members = self.world.cluster.majority().into_iter();
            Vec::from_iter(members.map(|node| connect(&mut self.world.cluster, self.host, node, Port::Redis)))
        };
        let subscribers = open();
        let publishers = open();
        self.world.run_for(MOMENT)?;

        for (index, subscriber) in subscribers.iter().enumerate() {
            self.ask(*subscriber, &["SUBSCRIBE", CHANNEL], ORDINARY)?;
            self.check_count(&publishers, index + 1)?;
        }

        // `check_count` publishes one message after each change. Each subscriber was there for as many changes as there
        // are subscribers, so it must have that many messages.
        for (index, subscriber) in subscribers.iter().enumerate() {
            self.send(*subscriber, &["UNSUBSCRIBE"]);
            let text = self.read_until(*subscriber, ORDINARY, |text| text.contains("unsubscribe"))?;
            let is_complete = text.matches("message").count() == subscribers.len();
            require(is_complete, "acknowledged-message-arrives", || format!("a subscriber gets only {text:?}"))?;
            self.check_count(&publishers, subscribers.len() - index - 1)?;
        }

        self.world.cluster.shared.counts.borrow_mut().mark(EVENT);
        Ok(())
    }

    fn check_count(&mut self, publishers: &[u64], count: usize) -> Result<(), Violation> {
        let count = Reply::Number(count as i64);
        let listed = Reply::Array(vec![Reply::Bulk(CHANNEL.into()), count.clone()]);
        let mut commands = [(["PUBLISH", CHANNEL, "1"], count), (["PUBSUB", "NUMSUB", CHANNEL], listed)];
        self.rng.shuffle(&mut commands);
        for (words, expected) in commands {
            let publisher = publishers[self.rng.usize(..publishers.len())];
            let reply = self.ask(publisher, &words, ORDINARY)?;
            let text = || format!("{} gets {reply} instead of {expected}", words[0]);
            require(reply == expected, "subscription-is-counted", text)?;
        }
        Ok(())
    }
}
