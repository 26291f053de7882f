//! The answers to `du` and `top`. Nodes fill these types, and tools read them.
//!
//! The JSON names and their order are stable, and are those of the fields. A missing number is an error.
//! Only the lists that older nodes do not send have a default, and unknown fields of newer nodes are ignored.

mod names;
pub mod sizes;
pub mod top;
