//! Replies to questions about the service, with the fields that clients read.

use super::view::{Place, View, host_and_port};
use crate::error::Error;
use crate::resp::Reply;
use crate::session::Facts;
use bytes::Bytes;
use synod_redis::info::{REDIS_VERSION, chosen_sections};

/// The reply to SENTINEL. `words` begins with the subcommand.
pub(super) fn sentinel(words: &[Bytes], view: &View, facts: &Facts) -> Reply {
    let Some((subcommand, arguments)) = words.split_first() else {
        return Error::arity("sentinel").into();
    };

    let name = subcommand.to_ascii_lowercase();
    let count = match &name[..] {
        b"masters" | b"myid" => 0,
        b"master" | b"get-master-addr-by-name" | b"sentinels" | b"replicas" | b"slaves" | b"ckquorum" => 1,
        _ => return Error::unknown_subcommand("sentinel", subcommand).into(),
    };
    if arguments.len() != count {
        return Error::arity(&format!("sentinel|{}", String::from_utf8_lossy(&name))).into();
    }

    let is_known = arguments.first().is_none_or(|service| *service == view.service);
    match &name[..] {
        b"get-master-addr-by-name" => match view.chosen() {
            Some(place) if is_known => {
                let (host, port) = host_and_port(&place.addresses.store);
                Reply::Array(vec![Reply::text(host), Reply::text(port)])
            }
            _ => Reply::NullArray,
        },
        _ if !is_known => Error::new("ERR No such master with that name").into(),
        b"masters" => Reply::Array(view.chosen().map(|place| master(place, view)).into_iter().collect()),
        b"master" => match view.chosen() {
            Some(place) => master(place, view),
            None => Error::new("ERR no node is known to serve clients at present").into(),
        },
        b"sentinels" => Reply::Array(view.other_sentinels().map(other_sentinel).collect()),
        // Every node has the role of a master.
        b"replicas" | b"slaves" => Reply::Array(vec![]),
        b"ckquorum" => quorum(view),
        // Only MYID is left.
        _ => Reply::text(run_id(facts.run_id)),
    }
}

/// Whether SENTINEL with these `words` tells a client where to connect.
pub(super) fn names_master(words: &[Bytes]) -> bool {
    let Some(subcommand) = words.first() else { return false };
    matches!(&subcommand.to_ascii_lowercase()[..], b"get-master-addr-by-name" | b"master" | b"masters")
}

/// The text of INFO.
pub(super) fn info(view: &View, facts: &Facts, wanted: &[Bytes]) -> Reply {
    let server = format!(
        "redis_version:{REDIS_VERSION}\nserver_name:synod\nredis_mode:sentinel\nrun_id:{}\nuptime_in_seconds:{}\n",
        run_id(facts.run_id),
        facts.uptime.as_secs(),
    );

    let (status, address) = match view.chosen() {
        Some(place) => ("ok", &place.addresses.store[..]),
        None => ("odown", ":0"),
    };
    let sentinel = format!(
        "sentinel_masters:1\nsentinel_tilt:0\nmaster0:name={},status={status},address={address},slaves=0,sentinels={}\n",
        view.service,
        1 + view.other_sentinels().count(),
    );

    Reply::Text(chosen_sections(&[("Server", server), ("Sentinel", sentinel)], wanted))
}

fn master(place: &Place, view: &View) -> Reply {
    let mut fields = instance(view.service.clone(), place.node, &place.addresses.store, "master");
    let others = view.other_sentinels().count();
    fields.extend([
        ("role-reported", "master".into()),
        ("config-epoch", "0".into()),
        ("num-slaves", "0".into()),
        ("num-other-sentinels", others.to_string()),
        ("quorum", view.majority().to_string()),
    ]);
    map(fields)
}

fn other_sentinel(place: &Place) -> Reply {
    let flags = if place.is_connected { "sentinel" } else { "s_down,sentinel,disconnected" };
    map(instance(run_id(place.node.into()), place.node, &place.addresses.sentinel, flags))
}

/// The fields that describe every server.
fn instance(name: String, node: u16, address: &str, flags: &str) -> Vec<(&'static str, String)> {
    let (host, port) = host_and_port(address);
    vec![
        ("name", name),
        ("ip", host.into()),
        ("port", port.into()),
        ("runid", run_id(node.into())),
        ("flags", flags.into()),
        ("link-pending-commands", "0".into()),
        ("link-refcount", "1".into()),
        ("last-ping-sent", "0".into()),
        ("last-ok-ping-reply", "0".into()),
        ("last-ping-reply", "0".into()),
        ("down-after-milliseconds", "5000".into()),
    ]
}

fn map(fields: Vec<(&'static str, String)>) -> Reply {
    Reply::fields(fields.into_iter().map(|(name, value)| (name, Reply::text(value))).collect())
}

fn quorum(view: &View) -> Reply {
    let usable = view.connected();
    if view.has_leader {
        Reply::Line(format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached"))
    } else {
        Error::new(format!("NOQUORUM {usable} usable Sentinels. This node has no contact with a leader")).into()
    }
}

/// 40 hexadecimal digits, as clients expect.
fn run_id(number: u128) -> String {
    format!("{number:040x}")
}
