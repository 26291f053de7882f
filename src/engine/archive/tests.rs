use super::*;
use synod_paxos::Slot;

#[test]
fn a_log_continues_only_with_proof() {
    let end = Position { slot: Slot(10), unix_ms: 1, revision: 5, digest: 77, crc: 8 };
    for (cluster_id, slot, revision, digest, crc, link) in [
        (1, 10, 5, Some(77), None, Some(Link::Continued)),
        (1, 9000, 6, None, Some(8), Some(Link::Continued)),
        (1, 9000, 6, None, None, None),
        (1, 9000, 6, None, Some(9), Some(Link::Rewound)),
        (1, 9000, 4, None, None, Some(Link::Rewound)),
        (1, 10, 5, Some(78), Some(8), Some(Link::Rewound)),
        (1, 9, 5, None, None, Some(Link::Rewound)),
        (2, 10, 5, Some(77), Some(8), Some(Link::New)),
    ] {
        let applied = Position { slot: Slot(slot), revision, ..end };
        let head = Head { cluster_id, members: Vec::new(), applied, digest, crc };
        assert_eq!(head.link_to(1, &end), link, "{head:?}");
    }
}
