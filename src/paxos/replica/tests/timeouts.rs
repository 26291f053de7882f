//! Waits that grow on overloaded links, and the wait of a leader that has stepped aside.

use super::cluster::LEASE;
use super::*;
use crate::election_timeout::ElectionTimeout;

/// A timeout of 100 ms that three ballots have raised to 900 ms. Heartbeats then arrive for `calm_ms`.
fn after_calm(calm_ms: u64) -> ElectionTimeout {
    let mut timeout = ElectionTimeout::new(ms(100));
    for at in [0, 200, 400, 600] {
        timeout.on_ballot(Time::from_millis(at));
    }
    for at in (600..=600 + calm_ms).step_by(50) {
        timeout.on_contact(Time::from_millis(at));
    }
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
fn silence_after_regular_heartbeats_keeps_the_timeout() {
    for (calm_ms, timeout_ms) in [(150, 300), (200, 100)] {
        let mut timeout = ElectionTimeout::new(ms(100));
        for at in [0, 200] {
            timeout.on_ballot(Time::from_millis(at));
        }
        for at in (200..=200 + calm_ms).step_by(50) {
            timeout.on_contact(Time::from_millis(at));
        }
        timeout.on_ballot(Time::from_millis(600));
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
fn fixed_timeout_does_not_grow() {
    let mut cluster = Cluster::led(config(3));
    cluster[2].fix_election_timeout();
    campaign_in_silence(&mut cluster);
    assert_eq!(cluster[2].election.timeout(), ms(300));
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

#[test]
fn duel_logs_the_waits_that_it_keeps() {
    let mut cluster = Cluster::led(config(3));
    cluster.step(2, |replica, now, out| replica.set_duel(now, true, out));
    cluster.campaign(2);
    cluster.step(2, |replica, now, out| replica.lose_election(now, "refused".into(), out));
    assert_eq!(cluster.logged(2, "backoff=0ms: refused; the duel skips the backoff"), 1);
    assert_eq!(cluster.logged(2, "ends the duel"), 0);
    cluster.step(2, |replica, now, out| replica.set_duel(now, false, out));
    let wait = cluster[2].election.deadline().since(cluster.now);
    assert_eq!(cluster.logged(2, &format!("ends the duel, backoff={}ms", wait.as_millis())), 1);
}

#[test]
fn winner_of_a_duel_backs_off_only_if_it_is_outbid_at_once() {
    for (lead_ms, backoffs) in [(299, 1), (300, 0)] {
        let mut cluster = Cluster::led(config(3));
        cluster.step(1, |replica, now, out| [true, false].map(|is_on| replica.set_duel(now, is_on, out)));
        cluster.skip(ms(lead_ms));
        cluster.step(1, |replica, now, out| replica.on_leader_contact(now, Ballot { round: 9, node: NodeId(2) }, out));
        assert_eq!(cluster.logged(1, "ends the duel"), backoffs);
    }
}
