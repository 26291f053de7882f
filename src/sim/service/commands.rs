//! Redis commands that the phase sends one by one.

use super::connections::{MOMENT, connect};
use super::dialect::resp;
use super::phase::{Service, key, require};
use crate::network::Host;
use crate::report::Violation;
use synod_gateway::Port;
use synod_workload::redis::{ParseError, Reply};

impl Service<'_> {
    /// Opens a Redis connection to each of these nodes.
    pub(super) fn connect_to<const N: usize>(&mut self, nodes: [usize; N]) -> Result<[u64; N], Violation> {
        let connections = nodes.map(|node| connect(&mut self.world.cluster, self.host, node, Port::Redis));
        self.world.run_for(MOMENT)?;
        Ok(connections)
    }

    /// Runs a command. An error or a missing reply breaks `rule`.
    pub(super) fn ask(&mut self, connection: u64, words: &[&str], rule: &'static str) -> Result<Reply, Violation> {
        self.send(connection, words);
        let reply = self.reply(connection, rule)?;
        require(reply.code().is_none(), rule, || format!("{} gets {reply}", words[0]))?;
        Ok(reply)
    }

    pub(super) fn send(&mut self, connection: u64, words: &[&str]) {
        let cluster = &mut self.world.cluster;
        cluster.send(connection, Host::Client(self.host), resp(words).into(), cluster.now);
    }

    /// Waits for the reply to the last command. A missing one breaks `rule`.
    pub(super) fn reply(&mut self, connection: u64, rule: &'static str) -> Result<Reply, Violation> {
        let text = self.read_until(connection, rule, |text| Reply::parse(text) != Err(ParseError::Incomplete))?;
        self.world.cluster.sockets.insert(connection, Vec::new());
        let reply = Reply::parse(&text).map(|(reply, _)| reply);
        reply.map_err(|_| Violation { rule: "redis-linearizable", text: format!("{text:?} is no reply") })
    }

    /// Small commands of each kind must succeed.
    pub(super) fn ask_small_commands(&mut self, connection: u64, rule: &'static str) -> Result<(), Violation> {
        let counter = key("count");
        let commands: [&[&str]; 3] = [&["PING"], &["INCR", &counter], &["GET", &counter]];
        commands.into_iter().try_for_each(|words| self.ask(connection, words, rule).map(drop))
    }
}
