//! What Sentinel clients notice of a node that is stopped cleanly.

use super::{Redis, wait_until_the_leader_is_named};
use crate::support::redis::REDIS_FLAGS;
use crate::support::{read_some, start_cluster};
use rustix::process::Signal;

const ASK_FOR_MASTER: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME synod";

#[test]
fn no_sentinel_port_sends_a_client_back_to_a_stopped_leader() {
    let mut cluster = start_cluster(3, &[&REDIS_FLAGS[..], &["--allow-faults"]].concat());
    let leader = wait_until_the_leader_is_named(&mut cluster);
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    // The followers learn everything later than the client does.
    for (from, to) in [(leader, followers[0]), (leader, followers[1]), followers.into(), (followers[1], followers[0])] {
        assert!(cluster.ask(from, &format!("fault delay {to} 30ms")).unwrap().contains("delay"));
    }
    let sentinels = followers.map(|id| Redis::connect(cluster.sentinel_address(id)));
    let mut client = Redis::connect(cluster.redis_address(leader));
    assert_eq!(client.talk("SET k v"), "+OK");

    assert!(cluster.signal(leader, Signal::TERM));
    assert_eq!(read_some(&mut client.0, &mut [0]).unwrap(), 0, "it is closed");
    for mut sentinel in sentinels {
        let named = sentinel.talk(ASK_FOR_MASTER);
        let is_named = |id: &u16| named.ends_with(&format!(" {}", cluster.redis_address(*id).port()));
        assert!(followers.iter().any(is_named), "{named}");
    }
}

#[test]
fn a_stopped_follower_is_not_announced() {
    let mut cluster = start_cluster(3, &REDIS_FLAGS);
    let leader = wait_until_the_leader_is_named(&mut cluster);
    let stopped = leader % 3 + 1;
    let subscribers = [leader, stopped % 3 + 1].map(|id| {
        let mut subscriber = Redis::connect(cluster.sentinel_address(id));
        subscriber.talk("HELLO 3");
        subscriber.talk("SUBSCRIBE +switch-master");
        subscriber
    });

    assert!(cluster.signal(stopped, Signal::TERM));
    cluster.wait_for_end(stopped);
    for mut subscriber in subscribers {
        // A message would come before the first reply that shows the loss.
        cluster.wait_for("the port has noticed the stop", |_| {
            let heard = subscriber.talk("SENTINEL SENTINELS synod");
            assert!(!heard.contains("+switch-master"), "{heard}");
            heard.contains("s_down")
        });
    }
}
