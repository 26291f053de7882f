//! The version of Redis that Synod reports, and the parts of INFO that are the same at every node.
//!
//! Not here: the figures of a node (`synod-redis-front`).

use bytes::Bytes;

/// The section `Replication`.
pub const REPLICATION: &str =
    "role:master\nconnected_slaves:0\nmaster_failover_state:no-failover\nrepl_backlog_active:0\n";
/// The section `Cluster`.
pub const CLUSTER: &str = "cluster_enabled:0\n";

/// The version of Redis that clients and scripts see. They use the features of that version, and no later ones.
pub const REDIS_VERSION: &str = "8.0.0";

/// The first lines of the section `Server`.
pub fn server() -> String {
    // Redisson takes a server without `os` for Windows.
    let system = match std::env::consts::OS {
        "linux" => "Linux",
        "macos" => "Darwin",
        other => other,
    };
    format!(
        "redis_version:{REDIS_VERSION}\nserver_name:synod\nsynod_version:{}\nredis_mode:standalone\nos:{system} {}\narch_bits:64\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::ARCH,
    )
}

/// The text of these sections, or of those with the wanted names.
pub fn chosen_sections(sections: &[(&str, String)], wanted: &[Bytes]) -> String {
    let is_wanted = |name: &str| {
        let names = ["all", "default", "everything", name].map(str::as_bytes);
        let names_it = |section: &Bytes| names.iter().any(|word| section.eq_ignore_ascii_case(word));
        wanted.is_empty() || wanted.iter().any(names_it)
    };
    let shown = sections.iter().filter(|(name, _)| is_wanted(name));
    let shown: Vec<String> = shown.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    shown.join("\n").replace('\n', "\r\n")
}
