//! What an embedder relies on: tickets, and a replica with fixed members.

use super::*;
use crate::{Declined, FixedConfig, Ticket, Verdict};

fn begin_write(cluster: &mut Cluster, id: u16, body: &'static [u8]) -> Result<Ticket, Declined> {
    cluster.step(id, |replica, now, out| replica.begin_write(now, entry(body), out))
}

#[test]
fn follower_issues_no_ticket() {
    let mut cluster = Cluster::led(config(3));
    assert_eq!(cluster.step(2, Replica::begin_read), Err(Declined::NotLeader));
    assert_eq!(begin_write(&mut cluster, 2, b"a"), Err(Declined::NotLeader));
}

#[test]
fn write_is_ready_once_applied() {
    let mut cluster = Cluster::led(config(3));
    let ticket = begin_write(&mut cluster, 1, b"a").unwrap();
    assert_eq!((ticket.slot(), cluster[1].judge(ticket)), (Slot(1), Verdict::Wait));
    cluster.deliver(&[1, 2, 1]);
    assert_eq!(cluster[1].judge(ticket), Verdict::Ready);
}

#[test]
fn replaced_write_stays_lost_when_its_node_leads_again() {
    let mut cluster = Cluster::led(config(3));
    cluster.cut_off = vec![1];
    let ticket = begin_write(&mut cluster, 1, b"a").unwrap();
    cluster.elect(2);
    cluster.commit(2, b"b");
    cluster.cut_off.clear();
    cluster.commit(2, b"c");
    assert_eq!((cluster.applied(1), cluster[1].judge(ticket)), (2, Verdict::Lost));
    cluster.elect(1);
    assert_eq!(cluster[1].judge(ticket), Verdict::Lost);
}

#[test]
fn writes_are_declined_at_the_end_of_the_window() {
    let mut cluster = Cluster::led(Config { alpha: 2, ..config(3) });
    let is_begun = [b"a", b"b"].map(|body| begin_write(&mut cluster, 1, body).is_ok());
    assert_eq!(is_begun, [true, true]);
    assert_eq!(begin_write(&mut cluster, 1, b"c"), Err(Declined::Busy));
    assert!(cluster.step(1, Replica::begin_read).is_ok(), "a full window stops no read");
    cluster.deliver_until_quiet();
    assert!(begin_write(&mut cluster, 1, b"c").is_ok());
}

#[test]
fn writes_are_declined_while_many_bytes_are_open() {
    let mut cluster = Cluster::led(Config { backlog_bytes: 2000, ..config(3) });
    assert!(begin_write(&mut cluster, 1, &[0; 999]).is_ok());
    assert!(begin_write(&mut cluster, 1, b"a").is_ok());
    assert_eq!(begin_write(&mut cluster, 1, b"b"), Err(Declined::Busy));
}

#[test]
fn read_waits_for_a_quorum() {
    let mut cluster = Cluster::led(config(3));
    let ticket = cluster.step(1, Replica::begin_read).unwrap();
    assert_eq!(cluster[1].judge(ticket), Verdict::Wait);
    cluster.deliver(&[1, 2, 1]);
    assert_eq!(cluster[1].judge(ticket), Verdict::Ready);
}

#[test]
fn read_waits_for_no_open_write() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.take("ACCEPT");
    let ticket = cluster.step(1, Replica::begin_read).unwrap();
    cluster.deliver_until_quiet();
    assert_eq!((cluster.applied(1), cluster[1].judge(ticket)), (0, Verdict::Ready));
}

#[test]
fn read_waits_for_what_the_last_leader_has_acknowledged() {
    let mut cluster = Cluster::led(config(3));
    cluster.propose(1, entry(b"a"));
    cluster.deliver_until_quiet();
    cluster.cut_off = vec![1];
    cluster.campaign(2);
    cluster.deliver(&[2, 3, 2]);
    cluster.take("ACCEPT");

    let ticket = cluster.step(2, Replica::begin_read).unwrap();
    cluster.deliver_until_quiet();
    assert_eq!((cluster[2].confirmed_round(), cluster[2].judge(ticket)), (2, Verdict::Wait));
    cluster.run(ms(200));
    assert_eq!((cluster.applied(2), cluster[2].judge(ticket)), (1, Verdict::Ready));
}

/// n1 of `voters` nodes, which has just started with these records.
fn fixed(voters: u16, records: &[Write]) -> Replica {
    let members = (1..=voters).map(|id| (NodeId(id), Incarnation::first(id.into()))).collect();
    let config = FixedConfig { node: NodeId(1), members, timing: Timing::default(), seed: 1, noop: config(1).noop };
    Replica::with_fixed_members(config, records.to_vec(), Time::ZERO)
}

#[test]
fn fixed_members_count_only_the_named_incarnations() {
    for (token, campaigns) in [(2, true), (7, false)] {
        let mut replica = fixed(3, &[]);
        let mut out = Outbox::default();
        let now = replica.deadline().unwrap();
        replica.on_deadline(now, &mut out);

        let voter = crate::Voter { incarnation: Incarnation::first(token), generations: [].into() };
        let answer = Message::PreVoteAnswer { attempt: 1, granted: true, highest: Ballot::ZERO, voter };
        replica.on_message(now, NodeId(2), answer, &mut out);
        assert_eq!(replica.promise_count().is_some(), campaigns);
    }
}

/// Releases and syncs until the replica asks for nothing more, without [`Replica::on_gathered`].
fn finish_turn(replica: &mut Replica, now: Time, out: &mut Outbox, disk: &mut Vec<Write>) {
    loop {
        replica.release(now, out);
        while replica.next_to_apply().is_some() {}
        if out.is_empty() {
            return;
        }
        for output in out.drain() {
            if let Output::Write(record) = output {
                disk.push(record);
            }
        }
        out.note_synced(out.written());
    }
}

#[test]
fn watermark_is_logged_without_on_gathered() {
    let mut replica = fixed(1, &[]);
    let mut out = Outbox::default();
    let mut disk = Vec::new();
    let now = replica.deadline().unwrap();
    replica.on_deadline(now, &mut out);
    finish_turn(&mut replica, now, &mut out, &mut disk);

    for _ in 0..10 {
        let ticket = replica.begin_write(now, entry(b"a"), &mut out).unwrap();
        finish_turn(&mut replica, now, &mut out, &mut disk);
        assert_eq!(replica.judge(ticket), Verdict::Ready);
    }
    assert_eq!(fixed(1, &disk).learner().chosen_upto(), Slot(9), "the last watermark would need a sync of its own");
}

#[test]
fn on_gathered_logs_one_watermark_for_a_turn() {
    let mut replica = fixed(3, &[]);
    let mut out = Outbox::default();
    replica.on_gathered(&mut out);
    for slot in 1..=3 {
        replica.on_message(Time::ZERO, NodeId(2), chosen(slot, b"a"), &mut out);
        replica.release(Time::ZERO, &mut out);
    }
    replica.on_gathered(&mut out);

    let watermarks: Vec<Output> = out.drain().filter(|it| matches!(it, Output::Write(Write::ChosenUpto(_)))).collect();
    assert_eq!(watermarks, [Output::Write(Write::ChosenUpto(Slot(3)))]);
}
