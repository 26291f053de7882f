//! Tests of whole programs on a store.

mod against_redis;
mod collections;
mod serialize;
mod units;
