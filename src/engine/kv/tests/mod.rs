//! Tests of the whole state: entries are applied, and answers are checked.

mod details;
mod ended;
mod entries;
mod flushes;
mod history;
mod large_strings;
mod leases;
mod model;
mod prefix_deletes;
mod programs;
mod serial;
mod users;

use super::State;
use super::item::{Item, ItemRef, Summary};
use super::snapshot::{Checker, Loader};

/// Reads the snapshot that `state` has begun, and returns a function that loads a state from the items that pass a
/// filter. That function returns `None` if the loader and the checker refuse the items.
fn loader_of(state: &mut State, summary: Summary) -> impl Fn(fn(&Item) -> bool) -> Option<State> + use<> {
    let mut items = Vec::new();
    let give = &mut |item: ItemRef<'_>| {
        items.push(item.to_owned());
        1
    };
    while state.next_of_snapshot(1, give).unwrap() {}
    move |is_kept| {
        let mut loader = Loader::new(summary, State::new());
        let mut checker = Checker::new(summary);
        let kept = || items.iter().filter(|item| is_kept(item));
        let checked = kept().try_for_each(|item| checker.add(item.as_ref())).and_then(|()| checker.finish());
        let loaded = kept().try_for_each(|item| loader.add(item.as_ref())).and_then(|()| loader.finish());
        assert_eq!(checked.is_ok(), loaded.is_ok());
        loaded.ok()
    }
}
