//! One user fills the reply cache, with writes under idempotency keys whose replies are large.
//! * `one-user-leaves-room`: Its further writes are refused, and another user's small commands succeed.
//!
//! Not here: the sums after each entry (`checks::reply_room`).

use super::connections::{MOMENT, REPLY_TIMEOUT, connect};
use super::phase::{ORDINARY, Service, key, require};
use crate::network::Host;
use crate::report::Violation;
use serde_json::json;
use synod_gateway::Port;

/// The event that is counted when small commands have succeeded while another user's share of the cache is full.
pub(super) const EVENT: &str = "fills the room for replies";
const RULE: &str = "one-user-leaves-room";
/// The real size of the reply cache at a node with a small quota.
const ROOM_BYTES: usize = 12 << 20;
/// The real size of each reply.
const REPLY_BYTES: usize = 2 << 20;

impl Service<'_> {
    /// Lets one user fill the reply cache until a write is refused, and checks that another user's small commands
    /// succeed.
    pub(super) fn fill_reply_room(&mut self) -> Result<(), Violation> {
        let reply_bytes = self.scale.bytes(REPLY_BYTES);
        let page = key("reply");
        let node = self.any_member();
        let [client] = self.connect_to([node])?;
        self.ask(client, &["SET", &page, &"r".repeat(reply_bytes)], ORDINARY)?;
        self.world.run_for(10 * MOMENT)?; // the connections that have just closed release their replies

        // Earlier clients may have left cached replies behind. Large replies may fill three quarters of the cache, so
        // it is enlarged until that share has grown by those bytes.
        let machines = self.world.cluster.nodes.iter().filter_map(|node| node.machine());
        let left = machines.map(|machine| machine.state().kept_reply_bytes()).max().unwrap_or(0);
        let room = self.scale.bytes(ROOM_BYTES) + left as usize / 3 * 4;
        self.world.cluster.limit_reply_room(room as u64);

        let refusals = self.marked("refused for kept replies");
        let open = |_| connect(&mut self.world.cluster, self.host + 1, node, Port::Api);
        let writers = Vec::from_iter((0..room / reply_bytes).map(open));
        self.world.run_for(MOMENT)?;
        let body =
            json!({ "then": [{ "op": "get", "key": page }, { "op": "put", "key": key("replied"), "value": "" }] });
        let body = body.to_string();
        let cluster = &mut self.world.cluster;
        for writer in writers {
            let head = format!("Host: localhost\r\nContent-Type: application/json\r\nIdempotency-Key: room/{writer}");
            let bytes = format!("POST /v1/txn HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            cluster.send(writer, Host::Client(self.host + 1), bytes.into(), cluster.now);
        }

        let deadline = cluster.now + REPLY_TIMEOUT;
        while self.marked("refused for kept replies") == refusals {
            let text = || format!("one user's replies take a whole room of {room} B, and no write is refused");
            require(self.world.cluster.now < deadline, RULE, text)?;
            self.world.run_for(MOMENT)?;
        }

        self.ask_small_commands(client, RULE)?;
        self.ask(client, &["DEL", &page], RULE)?;
        self.world.cluster.limit_reply_room(u64::MAX);
        self.mark(EVENT);
        Ok(())
    }
}
