//! The lessons in teaching order. `marks` explains the patterns of their steps.

mod consensus;
mod service;

use super::Lesson;
use std::time::Duration;

/// Three nodes without faults, which most lessons extend.
const PLAIN: Lesson = Lesson {
    name: "",
    topic: "",
    rule: "",
    broken: "",
    look: "",
    shows: "",
    steps: &[],
    seed: 1,
    seeds: 1,
    fault_seconds: 1,
    nodes: 3,
    faults: &[],
    read_lease: Duration::ZERO,
    watchers: 0,
    lockers: 0,
    users: false,
    overlook: &[],
};

/// Every lesson. A few rules have none, because scripts show them.
pub const LESSONS: [Lesson; consensus::LESSONS.len() + service::LESSONS.len()] = {
    let mut all = [PLAIN; _];
    let (first, second) = all.split_at_mut(consensus::LESSONS.len());
    first.copy_from_slice(consensus::LESSONS);
    second.copy_from_slice(service::LESSONS);
    all
};
