//! CLIENT TRACKING and its family.

use super::{ConnectionCommand, Parsed, TrackingCommand, TrackingOptions, Words, is};
use crate::error::{self, Error};
use crate::number;
use bytes::Bytes;

pub(crate) const NO_TARGET: Error = error::fixed("ERR The client ID you want redirect to does not exist");

pub(super) fn tracking(words: Words<'_>) -> Parsed {
    let mut options = TrackingOptions::default();
    let mut rest = words[1..].iter();
    while let Some(option) = rest.next() {
        match &option.to_ascii_lowercase()[..] {
            b"bcast" => options.is_broadcast = true,
            b"optin" => options.is_opt_in = true,
            b"optout" => options.is_opt_out = true,
            b"noloop" => options.is_no_loop = true,
            b"prefix" => options.prefixes.push(Bytes::copy_from_slice(rest.next().ok_or(error::SYNTAX)?)),
            b"redirect" => {
                let id = rest.next().ok_or(error::SYNTAX)?;
                if options.redirect.is_some() {
                    return Err(Error::new("ERR A client can only redirect to a single other client"));
                }
                options.redirect = Some(u64::try_from(number::integer(id)?).map_err(|_| NO_TARGET)?);
            }
            _ => return Err(error::SYNTAX),
        }
    }

    match &words[0] {
        switch if is(switch, "ON") => command(TrackingCommand::On(options)),
        switch if is(switch, "OFF") => command(TrackingCommand::Off),
        _ => Err(error::SYNTAX),
    }
}

pub(super) fn caching(words: Words<'_>) -> Parsed {
    if is(&words[0], "YES") || is(&words[0], "NO") {
        command(TrackingCommand::Caching(is(&words[0], "YES")))
    } else {
        Err(error::SYNTAX)
    }
}

fn command(command: TrackingCommand) -> Parsed {
    Ok(ConnectionCommand::Tracking(command).into())
}
