//! Requests and replies as the bytes of each text port.

use super::limits::FREE_BYTES;
use super::refusals::{Cause, Refusal};
use crate::clients::operations::KEY_PREFIX;
use synod_gateway::Port;
use synod_gateway::limits::SMALL_ANSWER_BYTES;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// The protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Http,
    Debug,
}

/// A request of a resident, which is a client with a long-lived connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    /// Sets the resident's key to a value that no other write has. The number also selects the command.
    Put(u64),
    Get,
    /// Creates the list that [`Refusal`]s name. Only Redis can.
    Push,
    Refused(&'static Refusal),
}

/// A whole reply.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) text: String,
    pub(super) is_error: bool,
}

/// The value of a [`Request::Put`] begins with this.
const VALUE_PREFIX: &str = "value-";

impl Dialect {
    pub(super) const ALL: [Dialect; 3] = [Dialect::Redis, Dialect::Http, Dialect::Debug];

    pub(super) fn port(self) -> Port {
        [Port::Redis, Port::Api, Port::Debug][self as usize]
    }

    /// The bytes of a request by the resident with this name. `serial` makes its value unique, as the checker requires.
    pub(super) fn encode(self, request: Request, name: usize, serial: u64) -> String {
        let form = match (request, self) {
            (Request::Put(number), Dialect::Redis) => {
                ["SET KEY VALUE", "GETSET KEY VALUE", "EVAL return(redis.call('set',KEYS[1],ARGV[1])) 1 KEY VALUE"]
                    [number as usize % 3]
            }
            (Request::Put(_), Dialect::Http) => "PUT /v1/keys/KEY VALUE",
            (Request::Put(_), Dialect::Debug) => "put KEY VALUE",
            (Request::Get, _) => ["GET KEY", "GET /v1/keys/KEY", "get KEY"][self as usize],
            (Request::Push, _) => "LPUSH LIST WORD",
            (Request::Refused(refusal), _) => refusal.request(self),
        };

        // In an unhealthy cluster, a request that should be refused may run after all. So it uses a separate key, and
        // not the one whose value is checked.
        let is_apart = matches!(request, Request::Refused(refusal) if refusal.cause != Cause::Request);
        let key = format!("{KEY_PREFIX}-service/{name}{}", if is_apart { "-apart" } else { "" });
        let word = |word: &str| match (word, request) {
            ("VALUE", Request::Put(number)) => format!("{VALUE_PREFIX}{number}-of-{name}"),
            ("WORD", _) => format!("word-{serial}-of-{name}"),
            ("LARGE", _) => "x".repeat(FREE_BYTES as usize * 3 / 2),
            // `KEYS` belongs to a script, and is not the placeholder `KEY`.
            _ if word.contains("KEYS") => word.into(),
            _ => (word.replace("KEY", &key))
                .replace("LIST", &format!("{KEY_PREFIX}-service/list"))
                .replace("WIDE", &format!("{serial}-of-{name}-{}", "w".repeat(SMALL_ANSWER_BYTES)))
                .replace("LONG", &"k".repeat(KEY_BYTES_MAX + 1)),
        };
        let words: Vec<String> = form.split(' ').map(word).collect();

        match self {
            Dialect::Redis => resp(&words),
            Dialect::Debug => words.join(" ") + "\n",
            Dialect::Http => {
                let body = words.get(2).map_or("", String::as_str);
                let header = match request {
                    Request::Put(number) if number % 3 == 0 => format!("Idempotency-Key: {name}/{number}\r\n"),
                    _ if body.starts_with('{') => "Content-Type: application/json\r\n".into(),
                    _ => String::new(),
                };
                let line = words[..2].join(" ");
                let length = body.len();
                format!("{line} HTTP/1.1\r\nHost: localhost\r\n{header}Content-Length: {length}\r\n\r\n{body}")
            }
        }
    }

    /// Removes the first reply from the input, if it is whole.
    pub(super) fn take_reply(self, input: &mut Vec<u8>) -> Option<Reply> {
        let text = str::from_utf8(input).ok()?;
        let lines = text.split_inclusive('\n').take_while(|line| line.ends_with('\n'));
        let mut lines = lines.scan(0, |end, line| {
            *end += line.len();
            Some((*end, line))
        });

        let (end, is_error) = match self {
            Dialect::Redis => match lines.next()? {
                (_, line) if line.starts_with('$') && line != "$-1\r\n" => (lines.next()?.0, false),
                (end, line) => (end, line.starts_with('-')),
            },
            // Every body is one line of JSON.
            Dialect::Http => {
                let (end, _) = lines.skip_while(|(_, line)| *line != "\r\n").nth(1)?;
                (end, !text.starts_with("HTTP/1.1 2"))
            }
            Dialect::Debug => {
                let (end, line) = lines.find(|(_, line)| line.starts_with("OK") || line.starts_with("ERR"))?;
                (end, line.starts_with("ERR"))
            }
        };

        let text = text[..end].to_string();
        input.drain(..end);
        Some(Reply { text, is_error })
    }
}

impl Reply {
    /// The number of the [`Request::Put`] whose value it shows.
    pub(super) fn value(&self) -> Option<u64> {
        let (_, rest) = self.text.split_once(VALUE_PREFIX)?;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    }
}

/// A Redis command.
pub(super) fn resp(words: &[impl AsRef<str>]) -> String {
    let bulk = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let bulks: String = words.iter().map(AsRef::as_ref).map(bulk).collect();
    format!("*{}\r\n{bulks}", words.len())
}
