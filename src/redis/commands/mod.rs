//! The data commands. Each module lists its rows of the [table](crate::table) as `COMMANDS`.

use crate::table::Spec;

/// The families of commands, each with its group in the documentation of Redis.
pub(crate) static FAMILIES: &[(&str, &[Spec])] = &[];
