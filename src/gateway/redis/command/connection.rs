//! Commands on the connection and the node, and those of transactions.

use super::keys::database;
use super::{Command, ConnectionCommand, Login, Parsed, ReplyMode, TransactionCommand, Words, is, keys, whole};
use crate::redis::channels::Channel;
use crate::redis::error::{self, Error};
use crate::redis::number;
use crate::redis::resp::Protocol;
use bytes::Bytes;

pub(super) fn hello(words: Words<'_>) -> Parsed {
    let (mut protocol, mut login, mut name) = (None, None, None);
    let mut options = words.iter();
    if let Some(version) = options.next() {
        protocol = match number::parse(version) {
            Some(2) => Some(Protocol::Resp2),
            Some(3) => Some(Protocol::Resp3),
            Some(_) => return Err(Error::new("NOPROTO unsupported protocol version")),
            None => {
                let text = "ERR Protocol version is not an integer or out of range";
                return Err(Error::new(text));
            }
        };
    }
    while let Some(option) = options.next() {
        let value = options.next();
        if let (true, Some(user), Some(password)) = (is(option, "AUTH"), value, options.as_slice().first()) {
            login = Some(Login {
                user: Some(user.clone()),
                password: password.clone(),
            });
            options.next();
        } else if let (true, Some(value)) = (is(option, "SETNAME"), value) {
            name = Some(client_name(value)?);
        } else {
            let option = String::from_utf8_lossy(option);
            return Err(Error::new(format!("ERR Syntax error in HELLO option '{option}'")));
        }
    }
    Ok(ConnectionCommand::Hello { protocol, login, name }.into())
}

pub(super) fn auth(words: Words<'_>) -> Parsed {
    let (user, password) = match words {
        [password] => (None, password),
        [user, password] => (Some(user.clone()), password),
        _ => return Err(error::SYNTAX),
    };
    let password = password.clone();
    Ok(ConnectionCommand::Auth(Login { user, password }).into())
}

pub(super) fn ping(words: Words<'_>) -> Parsed {
    match words {
        [] | [_] => {
            let message = words.first().cloned();
            Ok(ConnectionCommand::Ping { message }.into())
        }
        _ => Err(Error::arity("ping")),
    }
}

pub(super) fn echo(words: Words<'_>) -> Parsed {
    let message = words[0].clone();
    Ok(ConnectionCommand::Echo { message }.into())
}

pub(super) fn select(words: Words<'_>) -> Parsed {
    database(&words[0])?;
    Ok(ConnectionCommand::Select.into())
}

pub(super) fn quit(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Quit.into())
}

pub(super) fn reset(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Reset.into())
}

pub(super) fn role(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Role.into())
}

pub(super) fn time(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Time.into())
}

pub(super) fn wait(words: Words<'_>) -> Parsed {
    whole(&words[0])?;
    match number::parse(&words[1]) {
        None => Err(Error::new("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(Error::new("ERR timeout is negative")),
        Some(_) => Ok(ConnectionCommand::Wait.into()),
    }
}

pub(super) fn info(words: Words<'_>) -> Parsed {
    let sections = words.to_vec();
    Ok(ConnectionCommand::Info { sections }.into())
}

pub(super) fn command(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::CommandInfo { names: vec![] }.into())
}

pub(super) fn command_count(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::CommandCount.into())
}

pub(super) fn command_list(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::CommandList.into())
}

pub(super) fn command_info(words: Words<'_>) -> Parsed {
    let names = words.to_vec();
    Ok(ConnectionCommand::CommandInfo { names }.into())
}

pub(super) fn command_docs(words: Words<'_>) -> Parsed {
    let names = words.to_vec();
    Ok(ConnectionCommand::CommandDocs { names }.into())
}

pub(super) fn config_get(words: Words<'_>) -> Parsed {
    let patterns = words.to_vec();
    Ok(ConnectionCommand::ConfigGet { patterns }.into())
}

/// Notifications are always on, and nothing else can be set.
pub(super) fn config_set(words: Words<'_>) -> Parsed {
    let (pairs, []) = words.as_chunks::<2>() else {
        return Err(Error::arity("config|set"));
    };
    match pairs.iter().find(|[name, _]| !is(name, "notify-keyspace-events")) {
        None => Ok(ConnectionCommand::Accepted.into()),
        Some([name, _]) => {
            let name = String::from_utf8_lossy(name);
            let text = format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'");
            Err(Error::new(text))
        }
    }
}

pub(super) fn subscribe(words: Words<'_>) -> Parsed {
    Ok(channels(words, false))
}

pub(super) fn psubscribe(words: Words<'_>) -> Parsed {
    Ok(channels(words, true))
}

fn channels(names: Words<'_>, is_pattern: bool) -> Command {
    let channel = |name: &Bytes| Channel {
        name: name.clone(),
        is_pattern,
    };
    let channels = names.iter().map(channel).collect();
    ConnectionCommand::Subscribe { channels }.into()
}

pub(super) fn unsubscribe(words: Words<'_>) -> Parsed {
    let (names, is_pattern) = (words.to_vec(), false);
    Ok(ConnectionCommand::Unsubscribe { names, is_pattern }.into())
}

pub(super) fn punsubscribe(words: Words<'_>) -> Parsed {
    let (names, is_pattern) = (words.to_vec(), true);
    Ok(ConnectionCommand::Unsubscribe { names, is_pattern }.into())
}

pub(super) fn client_id(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::ClientId.into())
}

pub(super) fn client_info(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::ClientInfo.into())
}

/// The types of connections that Redis has, with their flags in CLIENT LIST.
const CLIENT_TYPES: [(&str, &str); 5] = [
    ("normal", "N"),
    ("pubsub", "P"),
    ("master", "M"),
    ("replica", "S"),
    ("slave", "S"),
];

/// All connections are of type `normal`, or `pubsub` while they subscribe to something.
pub(super) fn client_list(words: Words<'_>) -> Parsed {
    let (mut ids, mut flag) = (None, None);
    match words {
        [] => {}
        [option, kind] if is(option, "TYPE") => {
            let Some((_, of_type)) = CLIENT_TYPES.iter().find(|(name, _)| is(kind, name)) else {
                let kind = String::from_utf8_lossy(kind);
                return Err(Error::new(format!("ERR Unknown client type '{kind}'")));
            };
            flag = Some(*of_type);
        }
        [option, numbers @ ..] if is(option, "ID") && !numbers.is_empty() => {
            let number = |word: &Bytes| number::parse(word).and_then(|number| u64::try_from(number).ok());
            let numbers = numbers
                .iter()
                .map(|word| number(word).ok_or(Error::new("ERR Invalid client ID")));
            ids = Some(numbers.collect::<Parsed<_>>()?);
        }
        _ => return Err(error::SYNTAX),
    }
    Ok(ConnectionCommand::ClientList { ids, flag }.into())
}

pub(super) fn client_getname(_: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::ClientGetName.into())
}

pub(super) fn client_setname(words: Words<'_>) -> Parsed {
    let name = client_name(&words[0])?;
    Ok(ConnectionCommand::ClientSetName { name }.into())
}

/// A name that stays one word in CLIENT LIST.
fn client_name(name: &Bytes) -> Parsed<Bytes> {
    match name.iter().all(u8::is_ascii_graphic) {
        true => Ok(name.clone()),
        false => {
            let text = "ERR Client names cannot contain spaces, newlines or special characters.";
            Err(Error::new(text))
        }
    }
}

pub(super) fn client_setinfo(words: Words<'_>) -> Parsed {
    let [name, value] = words else {
        return Err(Error::arity("client|setinfo"));
    };
    let is_version = is(name, "lib-ver");
    if !is_version && !is(name, "lib-name") {
        let name = String::from_utf8_lossy(name);
        return Err(Error::new(format!("ERR Unrecognized option '{name}'")));
    }
    if !value.iter().all(u8::is_ascii_graphic) {
        let name = String::from_utf8_lossy(name).to_lowercase();
        let text = format!("ERR {name} cannot contain spaces, newlines or special characters.");
        return Err(Error::new(text));
    }
    let value = value.clone();
    Ok(ConnectionCommand::ClientSetInfo { is_version, value }.into())
}

pub(super) fn client_reply(words: Words<'_>) -> Parsed {
    let table = [
        ("ON", ReplyMode::On),
        ("OFF", ReplyMode::Off),
        ("SKIP", ReplyMode::Skip),
    ];
    let found = table.into_iter().find(|(name, _)| is(&words[0], name));
    let (_, mode) = found.ok_or(error::SYNTAX)?;
    Ok(ConnectionCommand::ClientReply(mode).into())
}

/// CLIENT NO-EVICT and NO-TOUCH: this store evicts nothing, and keeps no time of the last access.
pub(super) fn client_switch(words: Words<'_>) -> Parsed {
    match is(&words[0], "ON") || is(&words[0], "OFF") {
        true => Ok(ConnectionCommand::Accepted.into()),
        false => Err(error::SYNTAX),
    }
}

pub(super) fn multi(_: Words<'_>) -> Parsed {
    Ok(TransactionCommand::Multi.into())
}

pub(super) fn exec(_: Words<'_>) -> Parsed {
    Ok(TransactionCommand::Exec.into())
}

pub(super) fn discard(_: Words<'_>) -> Parsed {
    Ok(TransactionCommand::Discard.into())
}

pub(super) fn watch(words: Words<'_>) -> Parsed {
    let keys = keys(words)?;
    Ok(TransactionCommand::Watch { keys }.into())
}

pub(super) fn unwatch(_: Words<'_>) -> Parsed {
    Ok(TransactionCommand::Unwatch.into())
}
