//! The same browser rules for a server that is not a node, and has routes of its own.

use super::{HeadError, Hosts, Response, body_length, read};

/// A complete request from the server's own page, or from a program.
#[derive(Debug)]
pub struct PageRequest<'a> {
    /// `GET` and the like.
    pub method: &'a str,
    /// Without the query.
    pub path: &'a str,
    /// Only a POST has one.
    pub body: &'a [u8],
}

/// As [`parse`](super::parse), for any path, and with a body of at most `body_bytes_max`.
pub fn parse<'a>(
    input: &'a [u8],
    has_ended: bool,
    hosts: &Hosts,
    body_bytes_max: usize,
) -> Option<Result<PageRequest<'a>, String>> {
    let refuse = |error| match error {
        HeadError::HostForeign => Response::forbidden("this Host is not known here: use an IP address or localhost"),
        other => other.into(),
    };

    read(input, has_ended, hosts, refuse, |head, rest| {
        let length = body_length(head)?;
        if length > body_bytes_max {
            let words = format!("the body is too long: the maximum is {body_bytes_max} bytes");
            return Err(Response::text("413 Content Too Large", &words));
        }
        Ok(rest.get(..length).map(|body| PageRequest { method: head.method, path: head.target.path, body }))
    })
}

/// The response to a request that has no route.
pub fn not_found() -> Response {
    Response::text("404 Not Found", "no such page")
}
