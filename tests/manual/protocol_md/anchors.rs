//! Links from outside to a section of `protocol.md` keep working, even if another page has that section.

const PAGE: &str = include_str!("../../../protocol.md");

/// The anchors that the page had in the last release, except for those of deleted sections.
const RELEASED: &str = "
    the-synod-protocol a-robust-client frames tls hello ping-and-pong request reply operations reads writes
    transactions queries watches leases collections recent-history large-values status nodes members finish-upgrade
    error backups between-nodes shared-fields entries authors keyed-writes programs chains how-nodes-connect
    which-address-a-node-dials node-features founding joining prepare promise accept accepted nack prevote heartbeat
    fetch-and-chosen hand_over-and-release pause forward long-writes-and-replies read_position progress free_memory
    subscribers debug snapshots-between-nodes lost-state recover forgotten changing-members read-leases log-time
    timers versions glossary";

#[test]
fn released_anchors_lead_to_their_sections() {
    let headings = PAGE.lines().filter_map(|line| line.strip_prefix('#')?.split_once(' '));
    let headings = Vec::from_iter(headings.map(|(_, title)| title.to_lowercase().replace(' ', "-")));
    for anchor in RELEASED.split_whitespace() {
        let link = PAGE.split_once(&format!("<a id=\"{anchor}\"></a>[")).and_then(|(_, rest)| rest.split_once(')'));
        let is_forwarded = link.is_some_and(|(link, _)| link.ends_with(&format!(".md#{anchor}")));
        assert!(is_forwarded || headings.iter().any(|heading| heading == anchor), "protocol.md lacks #{anchor}");
    }
}
