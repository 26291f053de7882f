//! Tests of whole programs on a store.

mod against_redis;
mod collections;
mod field_ttls;
mod geo;
mod large_strings;
mod leader_loads;
mod many;
mod serialize;
mod units;
