//! A client-side cache on one RESP3 connection with CLIENT TRACKING. It keeps what GET returns until it is invalidated.

use super::command::{Command, DataCommand};
use super::conversation::Conversation;
use super::reply::{ParseError, Reply};
use super::{LINEARIZABLE, WrongReply};
use std::collections::BTreeMap;
use synod_paxos::time::Time;

/// The cache of one connection.
#[derive(Debug, Default)]
pub struct Cache {
    /// Received text that is not yet a whole reply.
    input: String,
    /// For each reply to [`Cache::GREETING`] so far, whether it was a success.
    greeted: Vec<bool>,
    /// For each key, the replies since its last invalidation. A real client would use the first.
    entries: BTreeMap<String, Vec<Reply>>,
    /// Number of entries that invalidations have removed.
    pub invalidated: u64,
}

impl Cache {
    /// What the client sends before its first conversation.
    pub const GREETING: &str = "HELLO 3\r\nCLIENT TRACKING ON\r\n";

    /// Takes bytes from the node, and passes the replies among them on to the conversation.
    pub fn receive(
        &mut self,
        bytes: &[u8],
        mut conversation: Option<&mut Conversation>,
        now: Time,
    ) -> Result<(), WrongReply> {
        self.input += &String::from_utf8_lossy(bytes);
        loop {
            let wrong = || WrongReply { rule: LINEARIZABLE, text: format!("{:?} answers no command", self.input) };
            let (reply, rest) = match Reply::parse(&self.input) {
                Ok(parsed) => parsed,
                Err(ParseError::Incomplete) => return Ok(()),
                Err(ParseError::Invalid) => return Err(wrong()),
            };

            match (reply, &mut conversation) {
                // A push (`>`) is an invalidation: of all keys if it has a null, and otherwise of the listed ones.
                (Reply::Array(push), _) if self.input.starts_with('>') => {
                    let before = self.entries.len();
                    match &push[..] {
                        [_, Reply::Null] => self.entries.clear(),
                        [_, Reply::Array(keys)] => {
                            self.entries.retain(|key, _| !keys.contains(&Reply::Bulk(key.clone())));
                        }
                        _ => return Err(wrong()),
                    }
                    self.invalidated += (before - self.entries.len()) as u64;
                }
                // The first two replies answer the greeting, which switches on RESP3 and tracking.
                (reply, _) if self.greeted.len() < 2 => self.greeted.push(reply.code().is_none()),
                (reply, Some(conversation)) => {
                    if let Command::Data(DataCommand::Get(key)) = conversation.accept(reply.clone(), now)?
                        && matches!(reply, Reply::Bulk(_) | Reply::Null)
                        && self.greeted == [true; 2]
                    {
                        self.entries.entry(conversation.key_name(key)).or_default().push(reply);
                    }
                }
                (_, None) => return Err(wrong()),
            }

            self.input = rest.into();
        }
    }

    /// Checks the entries against the current values, once nobody has written for a while.
    pub fn check(&self, value_of: impl Fn(&str) -> Option<String>) -> Result<(), WrongReply> {
        for (key, replies) in &self.entries {
            let current = value_of(key).map_or(Reply::Null, Reply::Bulk);
            if let Some(cached) = replies.iter().find(|cached| **cached != current) {
                let text = format!("a Redis client has cached {cached} for {key}, which holds {current}");
                return Err(WrongReply { rule: "cached-read-is-invalidated", text });
            }
        }
        Ok(())
    }
}
