//! Tests of whole programs on a store.

mod against_redis;
mod collections;
mod many;
mod serialize;
mod units;
