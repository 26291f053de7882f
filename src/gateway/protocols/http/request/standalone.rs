//! The same browser rules for a server that is not a node, and has routes of its own.

use super::{HEAD_BYTES_MAX, HEADERS_MAX, Hosts, Refusal, Response, Target, check_site, single};
use httparse::{Request, Status};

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
    let found = match read(input, hosts, body_bytes_max) {
        Ok(None) if has_ended && !input.is_empty() => Err(Refusal::Incomplete.response()),
        found => found,
    };
    found.map_err(|refusal| refusal.encode(input.starts_with(b"HEAD "))).transpose()
}

/// The response to a request that has no route.
pub fn not_found() -> Response {
    Response::text("404 Not Found", "no such page")
}

fn read<'a>(input: &'a [u8], hosts: &Hosts, body_bytes_max: usize) -> Result<Option<PageRequest<'a>>, Response> {
    let head = &input[..input.len().min(HEAD_BYTES_MAX)];
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    let head_bytes = match request.parse(head) {
        Ok(Status::Complete(head_bytes)) => head_bytes,
        Ok(Status::Partial) if head.len() < HEAD_BYTES_MAX => return Ok(None),
        Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => return Err(Refusal::TooLarge.response()),
        Err(_) => return Err(Refusal::Malformed.response()),
    };
    let (method, target) = (request.method.unwrap_or_default(), request.path.unwrap_or_default());
    let path = Target::of(target).path;
    check_site(&request, hosts).map_err(|refusal| match refusal {
        Refusal::HostForeign => Response::forbidden("this Host is not known here: use an IP address or localhost"),
        other => other.response(),
    })?;
    let length = body_length(&request).map_err(Refusal::response)?;
    if length > body_bytes_max {
        let words = format!("the body is too long: the maximum is {body_bytes_max} bytes");
        return Err(Response::text("413 Content Too Large", &words));
    }
    let body = input[head_bytes..].get(..length);
    Ok(body.map(|body| PageRequest { method, path, body }))
}

/// Checks `page-sends-its-header`.
fn body_length(request: &Request<'_, '_>) -> Result<usize, Refusal> {
    if request.method != Some("POST") {
        return Ok(0);
    }
    if single(request.headers, "x-synod")? != Some("page") {
        return Err(Refusal::NotThePage);
    }
    let length = single(request.headers, "content-length")?.ok_or(Refusal::LengthMissing)?;
    length.parse().map_err(|_| Refusal::Malformed)
}
