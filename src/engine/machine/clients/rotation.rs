//! A queue that alternates between groups, and within each group between its subgroups.

use std::collections::{BTreeMap, VecDeque};

/// Items by the path of their group. All paths of one rotation have the same length.
#[derive(Debug)]
pub(super) struct Rotation<T> {
    /// The items at the end of a path, in order of arrival.
    items: VecDeque<T>,
    groups: BTreeMap<u64, Rotation<T>>,
    /// The groups in the order of their turns, without `served`. None of them is empty.
    order: VecDeque<u64>,
    /// The group that had the last turn. It queues again only at the next one, behind the groups that arrived meanwhile.
    served: Option<u64>,
    len: usize,
}

impl<T> Default for Rotation<T> {
    fn default() -> Rotation<T> {
        Rotation { items: VecDeque::new(), groups: BTreeMap::new(), order: VecDeque::new(), served: None, len: 0 }
    }
}

impl<T> Rotation<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, path: &[u64], item: T) {
        self.len += 1;
        let Some((name, rest)) = path.split_first() else {
            return self.items.push_back(item);
        };
        let group = self.groups.entry(*name).or_insert_with(|| {
            self.order.push_back(*name);
            Rotation::default()
        });
        group.push(rest, item);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        if self.groups.is_empty() {
            return self.items.pop_front();
        }
        match self.served {
            Some(name) if self.groups[&name].len > 0 => self.order.push_back(name),
            Some(name) => drop(self.groups.remove(&name)),
            None => {}
        }
        self.served = self.order.pop_front();
        self.groups.get_mut(&self.served?)?.pop()
    }

    /// The item at `path` that has this number. Numbers must rise in the order of arrival.
    pub(super) fn find(&mut self, path: &[u64], number: u64, number_of: fn(&T) -> u64) -> Option<&mut T> {
        if let Some((name, rest)) = path.split_first() {
            return self.groups.get_mut(name)?.find(rest, number, number_of);
        }
        let index = self.items.binary_search_by_key(&number, number_of).ok()?;
        self.items.get_mut(index)
    }

    /// Shows `visit` all items, which keep their places.
    pub(super) fn for_each(&mut self, visit: &mut impl FnMut(&mut T)) {
        for item in &mut self.items {
            visit(item);
        }
        for group in self.groups.values_mut() {
            group.for_each(visit);
        }
    }

    /// Moves the items that are `is_taken` to `taken`.
    pub(super) fn take_if(&mut self, is_taken: &impl Fn(&T) -> bool, taken: &mut Vec<T>) {
        let before = taken.len();
        for item in std::mem::take(&mut self.items) {
            if is_taken(&item) { taken.push(item) } else { self.items.push_back(item) }
        }
        self.groups.retain(|name, group| {
            group.take_if(is_taken, taken);
            group.len > 0 || self.served == Some(*name)
        });
        self.order.retain(|name| self.groups.contains_key(name));
        self.len -= taken.len() - before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(rotation: &mut Rotation<u64>, items: &[u64]) {
        for item in items {
            rotation.push(&[item / 100, item / 10 % 10], *item);
        }
    }

    fn drain(rotation: &mut Rotation<u64>) -> Vec<u64> {
        std::iter::from_fn(|| rotation.pop()).collect()
    }

    #[test]
    fn groups_alternate_at_each_level_and_a_newcomer_goes_before_the_group_that_was_just_served() {
        let mut rotation = Rotation::default();
        push(&mut rotation, &[111, 112, 113, 121, 211, 212]);
        assert_eq!(drain(&mut rotation), [111, 211, 121, 212, 112, 113]);
        push(&mut rotation, &[114, 311]);
        assert_eq!(drain(&mut rotation), [311, 114]);
    }

    #[test]
    fn the_other_items_keep_their_turns_when_some_are_taken() {
        let mut rotation = Rotation::default();
        let mut taken = Vec::new();
        push(&mut rotation, &[111, 113, 211, 312, 313, 314, 412]);
        assert_eq!(rotation.pop(), Some(111));
        rotation.take_if(&|item| item % 2 == 1, &mut taken);
        assert_eq!((taken, rotation.len()), (vec![113, 211, 313], 3));
        assert_eq!(drain(&mut rotation), [312, 412, 314]);
    }
}
