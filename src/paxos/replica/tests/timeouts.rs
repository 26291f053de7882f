//! Waits that grow on overloaded links, and the wait of a leader that has stepped aside.

use super::cluster::LEASE;
use super::*;
use crate::election_timeout::ElectionTimeout;

/// A timeout of 100 ms that three ballots have raised to 900 ms. Heartbeats then arrive for `calm_ms`.
fn after_calm(calm_ms: u64) -> ElectionTimeout {
    let mut timeout = ElectionTimeout::new(ms(100));
    [0, 200, 400, 600].into_iter().for_each(|at| timeout.on_ballot(Time::from_millis(at)));
    (600..=600 + calm_ms).step_by(50).for_each(|at| timeout.on_contact(Time::from_millis(at)));
    timeout
}

/// Lets n2 campaign twice, each time after 400 ms without a message.
fn campaign_in_silence(cluster: &mut Cluster) {
    for _ in 0..2 {
        cluster.skip(ms(400));
        cluster.campaign(2);
    }
}

#[test]
fn election_timeout_shrinks_in_steps() {
    for (calm_ms, timeout_ms) in [(7_950, 900), (8_000, 300), (11_150, 300), (11_200, 100)] {
        assert_eq!(after_calm(calm_ms).get(), ms(timeout_ms), "after {calm_ms} ms");
    }
}

#[test]
fn long_calm_forgets_an_overload() {
    for (calm_ms, timeout_ms) in [(12_750, 300), (12_800, 100)] {
        let mut timeout = after_calm(calm_ms);
        timeout.on_ballot(Time::from_millis(20_000));
        assert_eq!(timeout.get(), ms(timeout_ms), "after {calm_ms} ms");
    }
}

#[test]
fn grown_timeout_delays_a_candidates_retries() {
    let mut cluster = Cluster::led(config(3));
    campaign_in_silence(&mut cluster);
    assert_eq!(cluster.timer(2, "resend_prepare"), Some(ms(100 + 600)));
    let backoff = cluster.step(2, |replica, now, _| replica.election.back_off(now));
    assert!((ms(600)..=ms(660)).contains(&backoff), "{backoff:?}");
}

#[test]
fn announced_pause_keeps_the_timeout() {
    let mut cluster = Cluster::led(config(3));
    cluster.inject(1, 2, Message::Pause { ms: 500 });
    campaign_in_silence(&mut cluster);
    assert_eq!(cluster[2].election.timeout(), ms(300));
}

#[test]
fn leader_that_stepped_aside_campaigns_late() {
    let mut cluster = Cluster::led(Config { read_lease_ppm: Some(200), ..config(3) });
    cluster.step(1, |replica, now, out| replica.step_aside(now, NodeId(2), "it is sick", out));
    cluster.skip(20 * ms(300) + LEASE - ms(1));
    for pre_votes in [0, 1] {
        cluster.step(1, Replica::start_pre_vote);
        assert_eq!(cluster.logged(1, "asks for a pre-vote"), pre_votes);
        cluster.skip(ms(1));
    }
}

#[test]
fn recovery_backs_off_to_a_limit() {
    let mut cluster = Cluster::led(config(3));
    cluster.lose_state(3, 0);
    for wait_ms in [300, 300, 600, 900, 1_200, 1_200] {
        assert_eq!(cluster[3].recovery_deadline(), Some(cluster.now + ms(wait_ms)));
        cluster.run_alone(3, ms(wait_ms));
    }
}
