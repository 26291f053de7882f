//! The page that the debug port shows in a browser: one self-contained document, put together when Synod is built.
//!
//! * It asks only its own node, for `/trace.json` and `/do`. [`security_policy`] makes the browser enforce that.
//! * What users wrote is only ever text: the scripts never parse it as HTML (`page-shows-text`).
//! * The parts share one scope, in the order below. Each has one subject, and uses only the parts before it.
//!
//! Not here: who may get the page ([`request`](super::request)), and the trace that it draws.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

macro_rules! style {
    () => {
        include_str!("style.css")
    };
}

macro_rules! script {
    () => {
        concat!(
            include_str!("base.js"),
            include_str!("history.js"),
            include_str!("layout.js"),
            include_str!("diagram.js"),
            include_str!("detail.js"),
            include_str!("cluster.js"),
            include_str!("replay.js"),
            include_str!("log.js"),
            include_str!("tour.js"),
            include_str!("main.js")
        )
    };
}

/// The document. It contains nothing about the node or its data.
pub(crate) const HTML: &str = concat!(
    "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>Synod</title>\n\
     <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
     <meta name=\"color-scheme\" content=\"light dark\">\n<link rel=\"icon\" href=\"data:,\">\n<style>",
    style!(),
    "</style>\n",
    include_str!("index.html"),
    "<script type=\"module\">",
    script!(),
    "</script>\n</html>\n"
);

/// The value of the header `Content-Security-Policy` for [`HTML`]: its own style and script, requests to its own node,
/// and no frame around it.
pub(crate) fn security_policy() -> String {
    let hash = |text: &str| STANDARD.encode(digest(&SHA256, text.as_bytes()));
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; img-src data:; connect-src 'self'; base-uri \
         'none'; form-action 'none'; frame-ancestors 'none'",
        hash(script!()),
        hash(style!())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_needs_nothing_else_and_never_reads_text_as_html() {
        for part in [style!(), script!()] {
            assert!(!part.contains("</s"), "this would end the element");
        }
        for outside in ["src=", "@import", "url(", "<iframe", "import("] {
            assert!(!HTML.contains(outside), "{outside}");
        }
        for parser in [
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "DOMParser",
            "eval(",
        ] {
            assert!(!HTML.contains(parser), "{parser}");
        }
    }
}
