//! Random frames between nodes, and random records.

use super::members::{announcement, configuration};
use super::requests::{bytes, command, command_of_client, reply, request};
use crate::kv::Stamp;
use crate::wire::bytes::COUNT_MAX;
use crate::wire::hello::{self, Base, HelloKind, NodeHello, RedisAddresses};
use crate::wire::message::ErrorCode;
use crate::wire::transfer::CHUNK_BYTES;
use crate::wire::{Frame, Hello, Progress, Record, RosterEntry, Secret, Transfer, body};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use synod_paxos::message::{
    AcceptedEntry, Confirmation, Heartbeat, HeartbeatAck, HeartbeatId, Promise, ReadPositionId, RecoverAnswer,
};
use synod_paxos::{Ballot, Entry, Incarnation, LogTime, Message, NodeId, PeerIdentity, Slot, Start, Voter};

// The larger strategies are boxed. Nested by value, they would need more stack than a test thread has, without
// optimisation.

pub(super) fn count() -> impl Strategy<Value = u64> {
    prop_oneof![0..1000u64, 0..=COUNT_MAX]
}

pub(super) fn slot() -> impl Strategy<Value = Slot> {
    count().prop_map(Slot)
}

fn open_slot() -> impl Strategy<Value = Slot> {
    (1..=COUNT_MAX).prop_map(Slot)
}

pub(super) fn node() -> impl Strategy<Value = NodeId> {
    (1..=u16::MAX).prop_map(NodeId)
}

fn ballot() -> impl Strategy<Value = Ballot> {
    (count(), any::<u16>()).prop_map(|(round, node)| Ballot { round, node: NodeId(node) })
}

fn incarnation() -> impl Strategy<Value = Incarnation> {
    (1..1000u32, any::<u64>()).prop_map(|(generation, token)| Incarnation { generation, token })
}

fn start() -> impl Strategy<Value = Start> {
    (count(), any::<u64>()).prop_map(|(counter, token)| Start { counter, token })
}

fn base() -> impl Strategy<Value = Base> {
    (slot(), any::<u64>()).prop_map(|(slot, digest)| Base { slot, digest })
}

fn voter() -> impl Strategy<Value = Voter> {
    (incarnation(), btree_map(node(), 0..1000u32, 0..8))
        .prop_map(|(incarnation, generations)| Voter { incarnation, generations: generations.into_iter().collect() })
}

pub(super) fn roster() -> impl Strategy<Value = Vec<RosterEntry>> {
    btree_map(node(), (incarnation(), base()), 0..8).prop_map(|nodes| {
        let entry = |(node, (incarnation, base))| RosterEntry { node, incarnation, base };
        nodes.into_iter().map(entry).collect()
    })
}

pub(super) fn entry() -> BoxedStrategy<Entry> {
    let batch = (count(), vec(command(), 0..5)).prop_map(|(stamp, commands)| body::batch(LogTime(stamp), &commands));
    let batch_with_time = (count(), count(), vec(prop_oneof![command(), command_of_client()], 0..5)).prop_map(
        |(stamp, unix_ms, commands)| {
            let mut batch = body::Batch::new(LogTime(stamp), Some(unix_ms), 0);
            for command in &commands {
                batch.push(command);
            }
            batch.seal()
        },
    );
    let version = (count(), any::<u16>()).prop_map(|(stamp, version)| body::version(LogTime(stamp), version));
    let unknown = (5..=u8::MAX, any::<u8>(), count(), bytes(20)).prop_map(|(kind, format, stamp, rest)| {
        let body = [&[kind, format][..], &stamp.to_be_bytes(), &rest].concat();
        let crc = crc32fast::hash(&body);
        body::parse(body.into(), crc).expect("the head is whole")
    });
    let noop = count().prop_map(|stamp| body::noop(LogTime(stamp)));
    let noop_with_ballot = (stamp(), count()).prop_map(|(stamp, unix_ms)| body::stamped_noop(stamp, unix_ms));
    let config = (stamp(), configuration()).prop_map(|(stamp, next)| body::config(stamp.ballot, &next));
    prop_oneof![config, batch, batch_with_time, version, noop, noop_with_ballot, unknown].boxed()
}

pub(super) fn promise() -> impl Strategy<Value = Promise> {
    let accepted = btree_map(open_slot(), (ballot(), any::<bool>(), entry()), 0..4);
    let ends = (any::<u32>(), any::<bool>(), slot(), count());
    (ballot(), ends, voter(), accepted).prop_map(|(ballot, ends, voter, accepted)| {
        let (attempt, is_last, chosen_upto, log_time) = ends;
        let first = accepted.keys().next().copied().unwrap_or(Slot(1));
        let last = accepted.keys().next_back().copied().unwrap_or(Slot::ZERO);
        let reported = |(slot, (ballot, chosen, entry))| AcceptedEntry { slot, ballot, chosen, entry };
        Promise {
            ballot,
            attempt,
            first,
            last,
            is_last,
            chosen_upto,
            log_time: LogTime(log_time),
            voter,
            accepted: accepted.into_iter().map(reported).collect(),
        }
    })
}

fn heartbeat() -> impl Strategy<Value = Message> {
    let numbers = (count(), any::<u32>(), count(), any::<u64>());
    let log_time = option::of(count().prop_map(LogTime));
    (ballot(), slot(), slot(), numbers, log_time).prop_map(|(ballot, chosen_upto, applied, numbers, log_time)| {
        let (round, confirmed_ms, echo_ms, digest) = numbers;
        Message::Heartbeat(Heartbeat {
            ballot,
            round,
            chosen_upto,
            confirmed_ms,
            echo_ms,
            applied,
            digest,
            agreed: chosen_upto,
            agreed_digest: !digest,
            log_time,
        })
    })
}

fn heartbeat_ack() -> impl Strategy<Value = Message> {
    let numbers = (count(), count(), any::<u64>(), any::<u64>(), option::of(count()));
    (ballot(), slot(), slot(), numbers, voter()).prop_map(|(ballot, chosen_upto, applied, numbers, voter)| {
        let (round, clock_ms, free_bytes, digest, unix_ms) = numbers;
        Message::HeartbeatAck(HeartbeatAck {
            ballot,
            round,
            chosen_upto,
            clock_ms,
            free_bytes,
            applied,
            digest,
            voter,
            unix_ms,
        })
    })
}

fn position_answer() -> impl Strategy<Value = Message> {
    let log_time = option::of(count().prop_map(LogTime));
    (position_ask(), ballot(), slot(), log_time).prop_map(|(ask, ballot, chosen_upto, log_time)| {
        Message::ReadPositionAnswer { ask, ballot, chosen_upto, log_time }
    })
}

fn forward() -> impl Strategy<Value = Frame> {
    let heartbeat = option::of((ballot(), count()).prop_map(|(ballot, round)| HeartbeatId { ballot, round }));
    (vec(any::<u8>(), 0..8), request(), heartbeat, 0..3u64).prop_map(|(principal, request, heartbeat, slot)| {
        Frame::Forward { principal, request, users_slot: Slot(if heartbeat.is_some() { slot } else { 0 }), heartbeat }
    })
}

/// The stamp of an entry of format 3.
pub(super) fn stamp() -> impl Strategy<Value = Stamp> {
    let used = ballot().prop_filter("no leader has ballot zero", |ballot| *ballot != Ballot::ZERO);
    (count(), used, count()).prop_map(|(time, ballot, latest_unix_ms)| Stamp {
        time: LogTime(time),
        ballot,
        latest_unix_ms,
    })
}

fn phase_messages() -> BoxedStrategy<Message> {
    let prepare = (ballot(), any::<u32>(), count(), open_slot())
        .prop_map(|(ballot, attempt, config, from_slot)| Message::Prepare { ballot, attempt, config, from_slot });
    let accept =
        (ballot(), count(), open_slot(), slot(), entry()).prop_map(|(ballot, config, slot, chosen_upto, entry)| {
            Message::Accept { ballot, config, slot, chosen_upto, entry }
        });
    let accepted = (ballot(), 1..COUNT_MAX / 2, 0..1000u64, voter()).prop_map(|(ballot, first, more, voter)| {
        Message::Accepted { ballot, first: Slot(first), last: Slot(first + more), voter }
    });
    let nack = (ballot(), ballot()).prop_map(|(ballot, promised)| Message::Nack { ballot, promised });
    prop_oneof![prepare, promise().prop_map(Message::Promise), accept, accepted, nack].boxed()
}

fn recover_answer() -> BoxedStrategy<Message> {
    let life = (incarnation(), start()).prop_map(|(incarnation, start)| PeerIdentity { incarnation, start });
    let lives = btree_map(node(), life, 0..5);
    (any::<u64>(), ballot(), lives, promise())
        .prop_map(|(nonce, highest, lives, promise)| {
            Message::RecoverAnswer(RecoverAnswer { nonce, highest, lives: lives.into_iter().collect(), promise })
        })
        .boxed()
}

fn message() -> BoxedStrategy<Message> {
    let pre_vote = (any::<u32>(), ballot()).prop_map(|(attempt, highest)| Message::PreVote { attempt, highest });
    let answer = (any::<u32>(), any::<bool>(), ballot(), voter())
        .prop_map(|(attempt, granted, highest, voter)| Message::PreVoteAnswer { attempt, granted, highest, voter });
    let fetch = (open_slot(), open_slot()).prop_map(|(a, b)| Message::Fetch { from: a.min(b), to: a.max(b) });
    let chosen = (open_slot(), vec(entry(), 0..4), slot()).prop_map(|(first, entries, chosen_upto)| Message::Chosen {
        first,
        entries,
        chosen_upto,
    });
    let hand_over = ballot().prop_map(|ballot| Message::HandOver { ballot });
    let recover = (incarnation(), any::<u64>(), any::<u32>(), open_slot(), 1..4_u64).prop_map(
        |(incarnation, nonce, attempt, from_slot, config)| Message::Recover {
            config,
            incarnation,
            nonce,
            attempt,
            from_slot,
        },
    );
    let forgotten = (incarnation(), ballot(), open_slot()).prop_map(|(incarnation, ballot, slot)| Message::Forgotten {
        incarnation,
        ballot,
        slot,
    });
    let confirmation = (ballot(), voter()).prop_map(|(ballot, voter)| Confirmation { ballot, voter });
    let position = (position_ask(), option::of(confirmation))
        .prop_map(|(ask, confirmation)| Message::ReadPosition { ask, confirmation });
    prop_oneof![
        5 => phase_messages(),
        1 => pre_vote,
        1 => answer,
        1 => heartbeat(),
        1 => heartbeat_ack(),
        1 => fetch,
        1 => chosen,
        1 => hand_over,
        1 => ballot().prop_map(|ballot| Message::Release { ballot }),
        1 => any::<u32>().prop_map(|ms| Message::Pause { ms }),
        1 => position,
        1 => position_answer(),
        1 => recover,
        1 => recover_answer(),
        1 => forgotten
    ]
    .boxed()
}

fn position_ask() -> impl Strategy<Value = ReadPositionId> {
    (any::<u64>(), slot()).prop_map(|(start, number)| ReadPositionId { start, number: number.0 })
}

fn log_mark() -> impl Strategy<Value = hello::LogMark> {
    let parts = (incarnation(), start(), any::<u64>());
    parts.prop_map(|(incarnation, start, position)| hello::LogMark { incarnation, start, position })
}

fn node_hello() -> impl Strategy<Value = NodeHello> {
    let identity = (node(), incarnation(), start(), option::of((incarnation(), start())));
    let listed = btree_set(node(), 0..8);
    let addresses = (".{0,20}", ".{0,20}", ".{0,20}", ".{0,20}");
    let log = (any::<u16>(), count(), announcement(), option::of(node()), option::of(log_mark()));
    (identity, any::<bool>(), addresses, listed, base(), roster(), log).prop_map(
        |(
            identity,
            founded,
            (advertise, debug, store, sentinel),
            listed,
            base,
            roster,
            (version, log_time, config, receiver, log_mark),
        )| {
            NodeHello {
                node: identity.0,
                incarnation: identity.1,
                start: identity.2,
                remembered: identity.3,
                founded,
                advertise,
                debug,
                listed: listed.into_iter().collect(),
                base,
                roster,
                lease_ms: 0,
                version,
                log_time: LogTime(log_time),
                redis: RedisAddresses { store, sentinel },
                config,
                receiver,
                log_mark,
            }
        },
    )
}

/// Fits the fields that only some HELLOs have to the features and the version.
fn with_its_fields(features: u64, version_max: u16, mut kind: HelloKind) -> HelloKind {
    if let HelloKind::Node(node) = &mut kind {
        if features & hello::FEATURE_READ_LEASES != 0 {
            node.lease_ms = 500;
        }
        if version_max < 8 || node.receiver.is_none() {
            node.log_mark = None;
        }
    }
    kind
}

fn client_hello() -> BoxedStrategy<HelloKind> {
    let secret = option::of(any::<[u8; 20]>().prop_map(Secret::of_bits));
    secret.prop_map(|secret| HelloKind::Client { secret }).boxed()
}

fn any_hello() -> BoxedStrategy<Hello> {
    let kind = prop_oneof![client_hello(), node_hello().prop_map(|node| HelloKind::Node(Box::new(node)))];
    let version_max = hello::PROTOCOL_VERSION_MIN..=hello::PROTOCOL_VERSION_MAX;
    (version_max, any::<u64>(), kind, "[a-zäöü]{0,20}", any::<u64>())
        .prop_map(|(version_max, features, kind, cluster_name, cluster_id)| Hello {
            version_min: hello::PROTOCOL_VERSION_MIN,
            version_max,
            features,
            kind: with_its_fields(features, version_max, kind),
            cluster_name,
            cluster_id,
        })
        .boxed()
}

fn transfer() -> impl Strategy<Value = Transfer> {
    prop_oneof![
        (slot(), count(), any::<u64>()).prop_map(|(slot, bytes, content)| Transfer::Offer { slot, bytes, content }),
        slot().prop_map(|slot| Transfer::Inquiry { slot }),
        slot().prop_map(|slot| Transfer::Stored { slot }),
        (slot(), 0..1_u64 << 61, 1..=CHUNK_BYTES as u32).prop_map(|(slot, offset, length)| Transfer::Ask {
            slot,
            offset,
            length
        }),
        (slot(), count(), vec(any::<u8>(), 1..60)).prop_map(|(slot, offset, bytes)| Transfer::chunk(
            slot,
            offset,
            bytes.into()
        )),
    ]
}

fn progress() -> impl Strategy<Value = Progress> {
    let numbers = (count(), any::<u64>(), count(), any::<u64>(), any::<u32>());
    let connected = btree_set(1..=u16::MAX, 0..7);
    let tagged = (any::<bool>(), btree_set(1..=u16::MAX, 0..2), any::<bool>(), option::of(any::<(u64, u64)>()));
    let parts = (numbers, any::<[bool; 4]>(), connected, option::of(log_mark()), announcement(), tagged);
    parts.prop_map(|(numbers, health, connected, log_mark, config, (is_lowered, late, announces_trial, hashes))| {
        let (applied, free_bytes, clock_ms, quota_bytes, sync_median_us) = numbers;
        let [is_recovering, is_diverged, is_stopping, is_stalled] = health;
        Progress {
            applied: Slot(applied),
            free_bytes,
            is_recovering,
            is_diverged,
            is_stopping,
            is_stalled,
            clock_ms,
            quota: crate::wire::QuotaLimit { bytes: quota_bytes, is_lowered },
            late: late.into_iter().map(NodeId).collect(),
            announces_trial,
            founding: hashes.map(|(settings, users)| crate::cluster_config::FoundingHashes { settings, users }),
            sync_median_us,
            connected: connected.into_iter().map(NodeId).collect(),
            log_mark,
            config,
        }
    })
}

pub(super) fn any_frame() -> impl Strategy<Value = Frame> {
    let error = (select(ErrorCode::ALL.to_vec()), ".{0,30}").prop_map(|(code, detail)| Frame::Error { code, detail });
    let forward = forward();
    prop_oneof![
        2 => any_hello().prop_map(Frame::Hello),
        8 => message().prop_map(Frame::Paxos),
        1 => (any::<bool>(), roster()).prop_map(|(founded, roster)| Frame::Roster { founded, roster }),
        1 => progress().prop_map(Frame::Progress),
        1 => any::<(u64, u64)>().prop_map(|(bytes, usage)| Frame::FreeMemory { bytes, usage }),
        1 => (any::<[u64; 7]>(), any::<[bool; 3]>(), any::<u32>(), 0..3_u8).prop_map(|(numbers, flags, count, kind)| {
            use crate::wire::{SubscriberCount, SubscriberReport, TableVersion};
            let [run, stamp, heard_run, heard_stamp, held, base, version] = numbers;
            let [wants_answer, has_gap, is_partial] = flags;
            let copies = vec![TableVersion { node: NodeId(2), run: held, version: base }; kind.into()];
            let counts = vec![SubscriberCount { kind, name: "news".into(), count }; kind.into()];
            Frame::Subscribers(Box::new(SubscriberReport {
                run, stamp, heard_run, heard_stamp, held, wants_answer, has_gap, is_partial, lease_ms: count, base, version, copies, counts,
            }))
        }),
        1 => transfer().prop_map(Frame::Transfer),
        1 => forward,
        1 => reply().prop_map(Frame::ForwardReply),
        2 => request().prop_map(Frame::Request),
        2 => reply().prop_map(Frame::Reply),
        1 => any::<u64>().prop_map(|nonce| Frame::Ping { nonce }),
        1 => any::<u64>().prop_map(|nonce| Frame::Pong { nonce }),
        1 => error,
    ]
}

pub(super) fn any_record() -> impl Strategy<Value = Record> {
    prop_oneof![
        ballot().prop_map(Record::Promised),
        ballot().prop_map(Record::Used),
        (slot(), ballot(), entry()).prop_map(|(slot, ballot, entry)| Record::Accepted { slot, ballot, entry }),
        (slot(), entry()).prop_map(|(slot, entry)| Record::Learned { slot, entry }),
        slot().prop_map(Record::ChosenUpto),
        roster().prop_map(Record::Roster),
        Just(Record::Founded),
        any::<u32>().prop_map(Record::Lease),
        (node(), incarnation(), start()).prop_map(|(node, incarnation, start)| Record::Peer {
            node,
            incarnation,
            start
        }),
    ]
}
