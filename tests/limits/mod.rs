//! Real nodes at their limits: invalid input, large values and a full quota.

mod bad_input;
mod cache;
mod large_values;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod overheads;
mod prefixes;
mod quota;
mod quota_redis;
mod size_limits;
#[cfg(target_os = "linux")]
mod start_memory;
