//! Distant members that catch up while writes take half of their link.

use synod_sim::scenario::sickness::distance::{Case, catch_up};

#[test]
fn distant_voter_catches_up_by_entries() {
    catch_up(Case { is_replica: false, needs_snapshot: false }, 1);
}

#[test]
fn distant_voter_catches_up_by_snapshot() {
    catch_up(Case { is_replica: false, needs_snapshot: true }, 2);
}

#[test]
fn distant_replica_catches_up_by_entries() {
    catch_up(Case { is_replica: true, needs_snapshot: false }, 3);
}

#[test]
fn distant_replica_catches_up_by_snapshot() {
    catch_up(Case { is_replica: true, needs_snapshot: true }, 4);
}
