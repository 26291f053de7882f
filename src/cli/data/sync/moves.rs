//! Guesses which deleted key and which added key are one renamed file, so that both can change in the same revision.
//!
//! `docs/reference/cli.md` has the rules that users see.

use super::plan::{Step, Verdict};
use std::collections::BTreeMap;

/// Deletes and adds that have no partner yet, in key order, and the pairs so far.
struct Pairing<'a> {
    deletes: Vec<&'a Step>,
    adds: Vec<&'a Step>,
    pairs: Vec<Vec<&'a Step>>,
}

/// The writes in groups: a delete with the add that probably takes its place, or one write alone. A delete stays alone only
/// if no add is left. `writes` is in key order.
pub(super) fn groups<'a>(writes: &[&'a Step]) -> Vec<Vec<&'a Step>> {
    let with = |verdict| Vec::from_iter(writes.iter().copied().filter(|step| step.verdict == verdict));
    let mut pairing = Pairing { deletes: with(Verdict::Delete), adds: with(Verdict::Add), pairs: Vec::new() };

    // Pair by the strongest evidence first: the same file name and content, then the longest common end of the path,
    // then the same content. Whatever is left is paired without evidence.
    pairing.pair_by(|step| (path_end(step, 1), content(step)));
    let depth = pairing.adds.iter().map(|step| step.key.split(|byte| *byte == b'/').count()).max().unwrap_or(0);
    for names in (1..=depth).rev() {
        pairing.pair_by(|step| path_end(step, names));
    }
    pairing.pair_by(content);
    pairing.pair_by(|_| ());

    let Pairing { deletes, adds, mut pairs } = pairing;
    pairs.extend([deletes, adds, with(Verdict::Change)].concat().into_iter().map(|step| vec![step]));
    pairs
}

impl<'a> Pairing<'a> {
    /// Pairs the steps that have the same feature. Several with one feature are paired in order.
    fn pair_by<T: Ord>(&mut self, feature: impl Fn(&'a Step) -> T) {
        let mut waiting = BTreeMap::<T, Vec<&Step>>::new();
        for delete in self.deletes.drain(..).rev() {
            waiting.entry(feature(delete)).or_default().push(delete);
        }
        self.adds.retain(|add| {
            let delete = waiting.get_mut(&feature(add)).and_then(Vec::pop);
            self.pairs.extend(delete.map(|delete| vec![delete, *add]));
            delete.is_none()
        });
        self.deletes.extend(waiting.into_values().flatten());
        self.deletes.sort_by_key(|step| &step.key);
    }
}

/// The file's name and those of the folders above it, `names` in all.
fn path_end(step: &Step, names: usize) -> Vec<&[u8]> {
    step.key.rsplit(|byte| *byte == b'/').take(names).collect()
}

fn content(step: &Step) -> &[u8] {
    if step.verdict == Verdict::Delete { &step.old } else { &step.new }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is `-KEY=VALUE` for a delete, or `+KEY=VALUE` for an add.
    fn grouped(words: &'static str) -> String {
        let steps = Vec::from_iter(words.split(' ').map(|word| {
            let (key, value) = word[1..].split_once('=').unwrap();
            let verdict = if word.starts_with('-') { Verdict::Delete } else { Verdict::Add };
            Step { key: key.into(), verdict, details: String::new(), version: 0, old: value.into(), new: value.into() }
        }));
        let names = |group: Vec<&Step>| Vec::from_iter(group.iter().map(|step| step.key.escape_ascii().to_string()));
        let mut all = Vec::from_iter(groups(&Vec::from_iter(&steps)).into_iter().map(|group| names(group).join(">")));
        all.sort();
        all.join(" ")
    }

    #[test]
    fn renamed_files_are_paired() {
        for (steps, expected) in [
            ("+new/b=3 -old/a=1 -old/b=2", "old/a old/b>new/b"),
            ("+new/a=2 +new/b=1 -old/a=1 -old/b=2", "old/a>new/a old/b>new/b"),
            ("+new/y/f=3 -old/x/f=1 -old/y/f=2", "old/x/f old/y/f>new/y/f"),
            ("+p/f=2 +q/f=1 -x/f=1 -y/f=2", "x/f>q/f y/f>p/f"),
            ("-a=1 -b=2 +c=2", "a b>c"),
            ("-a=1 -b=2 +c=3 +d=4 +e=5", "a>c b>d e"),
        ] {
            assert_eq!(grouped(steps), expected, "{steps}");
        }
    }
}
