//! Admission: whether a write is proposed.

mod cost;

pub(super) use cost::{Admission, Disks};
