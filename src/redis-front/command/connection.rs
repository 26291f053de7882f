//! Commands on the connection itself: its settings, subscriptions and transactions.

use super::clients::client_name;
use super::{ConnectionCommand, Login, Parsed, TransactionCommand, Words, is};
use crate::channels::Channel;
use crate::error::{self, Error};
use crate::number;
use crate::resp::Protocol;
use synod_redis::database;

pub(super) fn hello(words: Words<'_>) -> Parsed {
    let mut protocol = None;
    let mut login = None;
    let mut name = None;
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
        if is(option, "AUTH")
            && let Some(user) = value
            && let Some(password) = options.as_slice().first()
        {
            login = Some(Login { user: Some(user.clone()), password: password.clone() });
            options.next();
        } else if is(option, "SETNAME")
            && let Some(value) = value
        {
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
    Ok(ConnectionCommand::Select(database::parse(&words[0])?).into())
}

pub(super) fn subscribe(words: Words<'_>, is_pattern: bool) -> Parsed {
    let channels = words.iter().map(|name| Channel { name: name.clone(), is_pattern }).collect();
    Ok(ConnectionCommand::Subscribe { channels }.into())
}

pub(super) fn unsubscribe(words: Words<'_>, is_pattern: bool) -> Parsed {
    Ok(ConnectionCommand::Unsubscribe { names: words.to_vec(), is_pattern }.into())
}

pub(super) fn ssubscribe(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::ShardSubscribe { names: words.to_vec() }.into())
}

pub(super) fn sunsubscribe(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::ShardUnsubscribe { names: words.to_vec() }.into())
}

pub(super) fn watch(words: Words<'_>) -> Parsed {
    let keys = words.to_vec();
    Ok(TransactionCommand::Watch { keys }.into())
}
