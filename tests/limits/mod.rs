//! Real nodes at their limits: invalid input, large values and a full quota.

mod bad_input;
mod cache;
mod large_values;
mod quota;
mod quota_redis;
mod size_limits;
