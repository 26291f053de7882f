//! Tests of whole programs on a store.

mod against_redis;
mod collections;
mod units;

/// The names of all commands of the collection types, except HELP.
fn collection_commands() -> impl Iterator<Item = &'static str> {
    let specs =
        crate::table::all().filter(|spec| ["hash", "set", "list", "sorted-set", "stream"].contains(&spec.group()));
    specs.map(|spec| spec.name).filter(|name| !name.ends_with("|help"))
}
