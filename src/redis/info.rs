//! The version of Redis that Synod reports, and the parts of INFO that are the same at every node.
//!
//! Not here: the figures of a node (`synod-gateway`).

use crate::spec::is;
use bytes::Bytes;

/// The version of Redis that clients and scripts see. They use the features of that version, and no later ones.
pub const REDIS_VERSION: &str = "7.2.4";
/// The section `Replication`.
pub const REPLICATION: &str = "role:master\nconnected_slaves:0\n";
/// The section `Cluster`.
pub const CLUSTER: &str = "cluster_enabled:0\n";

/// The first lines of the section `Server`.
pub fn server() -> String {
    format!(
        "redis_version:{REDIS_VERSION}\nserver_name:synod\nsynod_version:{}\nredis_mode:standalone\narch_bits:64\n",
        env!("CARGO_PKG_VERSION"),
    )
}

/// The text of these sections, or of those with the wanted names.
pub fn chosen_sections(sections: &[(&str, String)], wanted: &[Bytes]) -> String {
    let is_wanted = |name: &str| {
        let names_it = |section: &Bytes| ["all", "default", "everything", name].iter().any(|word| is(section, word));
        wanted.is_empty() || wanted.iter().any(names_it)
    };
    let shown = sections.iter().filter(|(name, _)| is_wanted(name));
    let shown: Vec<String> = shown.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    shown.join("\n").replace('\n', "\r\n")
}
