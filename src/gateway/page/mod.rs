//! The web UI: one self-contained document, which a node and the playground build from the same shared parts.
//!
//! * It asks only its own origin. [`Document::security_policy`] makes the browser enforce that.
//! * What users wrote is only ever text: the scripts never parse it as HTML (`page-shows-text`).
//! * `page-has-one-user`: A page holds the data of one user. Any other user gets a new page (`live/session.js`).
//! * `shared/` has the shell, the node cards, the sequence diagram and the detail panel. They draw a *scene*, which
//!   `shared/scene.js` describes, and do not know where it comes from.
//! * `live/` makes scenes from the traces of a real cluster, and `keys/` is the key browser.
//! * The scripts share one scope, in the order below. Each has one subject, and only declares or starts its own part.
//!
//! Not here: who may get the page ([`http`](crate::http)), and the trace that it draws ([`trace`](crate::trace)).
//!
//! `docs/reference/limits.md` has the rules that users see.

pub(crate) mod entries;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use std::sync::LazyLock;

const SHARED: Parts<'static> = Parts {
    body: include_str!("shared/shell.html"),
    style: include_str!("shared/style.css"),
    script: concat!(
        include_str!("shared/base.js"),
        include_str!("shared/cards.js"),
        include_str!("shared/scene.js"),
        include_str!("shared/labels.js"),
        include_str!("shared/layout.js"),
        include_str!("shared/shapes.js"),
        include_str!("shared/detail.js"),
        include_str!("shared/diagram.js"),
    ),
};

/// The page of a node. It contains nothing about the node or its data.
pub(crate) static LIVE: LazyLock<Document> = LazyLock::new(|| {
    Document::new(&Parts {
        body: concat!(include_str!("live/live.html"), include_str!("keys/keys.html")),
        style: concat!(include_str!("live/live.css"), include_str!("keys/keys.css")),
        script: concat!(
            include_str!("live/session.js"),
            include_str!("live/history.js"),
            include_str!("live/values.js"),
            include_str!("live/quota.js"),
            include_str!("live/health.js"),
            include_str!("live/links.js"),
            include_str!("live/requests.js"),
            include_str!("live/cluster.js"),
            include_str!("live/replay.js"),
            include_str!("live/log.js"),
            include_str!("live/steps.js"),
            include_str!("live/tour.js"),
            include_str!("live/poll.js"),
            include_str!("keys/bytes.js"),
            include_str!("keys/json.js"),
            include_str!("keys/api.js"),
            include_str!("keys/actions.js"),
            include_str!("keys/risks.js"),
            include_str!("keys/listing.js"),
            include_str!("keys/tree.js"),
            include_str!("keys/value.js"),
            include_str!("keys/editor.js"),
            include_str!("keys/elements.js"),
            include_str!("keys/difference.js"),
            include_str!("keys/marks.js"),
            include_str!("keys/changes.js"),
            include_str!("keys/deleted.js"),
            include_str!("keys/holders.js"),
            include_str!("keys/members.js"),
            include_str!("keys/sizes.js"),
            include_str!("keys/address.js"),
            include_str!("keys/browser.js"),
            include_str!("live/main.js"),
        ),
    })
});

/// What a page adds to the shared parts.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// Elements `<template data-into="ID">`. The content of each moves into the element of the shell with that id:
    /// `controls`, `tools`, `corner`, `below` or `guide`; or to the end of the `body`.
    pub body: &'a str,
    /// CSS.
    pub style: &'a str,
    /// JavaScript. It runs in a block of its own after the shared scripts, whose names it can use.
    pub script: &'a str,
}

/// A whole page.
#[derive(Clone, Debug)]
pub struct Document {
    /// The HTML, with its style and script.
    pub html: String,
    /// The value of the header `Content-Security-Policy`: this style and script, requests to the own origin, and no
    /// frame around the page.
    pub security_policy: String,
}

impl Document {
    /// The shared parts, followed by `own`.
    pub fn new(own: &Parts<'_>) -> Document {
        let style = [SHARED.style, own.style].concat();
        let script = format!("{}{{\n{}}}\n", SHARED.script, own.script);
        let hash = |text: &str| STANDARD.encode(digest(&SHA256, text.as_bytes()));

        Document {
            html: format!(
                "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>Synod</title>\n\
                 <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
                 <meta name=\"color-scheme\" content=\"light dark\">\n<link rel=\"icon\" href=\"data:,\">\n\
                 <style>{style}</style>\n{}{}<script type=\"module\">{script}</script>\n</html>\n",
                SHARED.body, own.body
            ),
            security_policy: format!(
                "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; img-src data:; connect-src 'self'; \
                 base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
                hash(&script),
                hash(&style)
            ),
        }
    }
}

/// For the test of each page.
///
/// # Panics
/// If the document refers to another resource, or could read text as HTML.
pub fn check(document: &Document) {
    for end in ["</style", "</script"] {
        assert_eq!(document.html.matches(end).count(), 1, "{end} would end the element");
    }
    let resources = ["src=", "@import", "url(", "<iframe", "import("];
    let parsers = ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser", "eval("];
    for forbidden in resources.into_iter().chain(parsers) {
        assert!(!document.html.contains(forbidden), "page-shows-text: {forbidden}");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_needs_nothing_else_and_never_reads_text_as_html() {
        super::check(&super::LIVE);
    }
}
