//! The playground's own parts of the web UI. The scripts share one scope, in the order below.

use std::sync::LazyLock;
use synod_gateway::page::{Document, Parts};

pub(super) static PAGE: LazyLock<Document> = LazyLock::new(|| {
    Document::new(&Parts {
        body: include_str!("body.html"),
        style: concat!(include_str!("style.css"), include_str!("story.css"), include_str!("picture.css")),
        script: concat!(
            include_str!("recording.js"),
            include_str!("course.js"),
            include_str!("controls.js"),
            include_str!("cluster.js"),
            include_str!("guide.js"),
            include_str!("picture.js"),
            include_str!("story.js"),
            include_str!("place.js"),
            include_str!("main.js")
        ),
    })
});

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_needs_nothing_else_and_never_reads_text_as_html() {
        synod_gateway::page::check(&super::PAGE);
    }
}
