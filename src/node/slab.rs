//! A slab whose numbers are never reused, for the connections of a node.
//!
//! An entry's place is its number modulo the length of the table. A new entry gets the next number whose place is free.
//! So numbers increase, and skip those whose place is occupied. They stay small, a higher number is a newer one, and a
//! late look-up with the number of a removed entry finds nothing. Invariants:
//! * `slab-is-half-empty`: the length is a power of two, and at most half of the places are occupied. So in one round
//!   through the table, at least as many numbers are used as skipped.
//! * `slab-place-matches-number`: an entry is at the place of its number, and the place of `next` is free. Both remain
//!   true when the table grows, because numbers that differ modulo a length also differ modulo twice the length.
//! * `numbers-never-repeat`: `next` only grows.

/// Initial length of the table.
const PLACES_MIN: usize = 16;

/// Numbered entries. Iteration is not in the order of the numbers; a caller that needs it keeps a sorted set of
/// numbers.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    /// Entries are boxed, so that the table is compact for scanning and growing.
    places: Vec<Option<(u64, Box<T>)>>,
    occupied: usize,
    next: u64,
}

impl<T> Slab<T> {
    /// An empty slab, whose numbers begin with `first`.
    pub(crate) fn starting_at(first: u64) -> Slab<T> {
        Slab { places: (0..PLACES_MIN).map(|_| None).collect(), occupied: 0, next: first }
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.occupied
    }

    /// The number of the next entry.
    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }

    /// Adds an entry with the number [`Slab::next_number`], and returns the number.
    pub(crate) fn insert(&mut self, entry: T) -> u64 {
        let number = self.next;
        let place = self.place(number);
        let before = self.places[place].replace((number, Box::new(entry)));
        assert!(before.is_none(), "slab-place-matches-number: the place of {number} is occupied");
        self.occupied += 1;

        if self.occupied * 2 > self.places.len() {
            self.grow();
        }
        let occupied = self.occupied;
        let places = self.places.len();
        assert!(occupied * 2 <= places, "slab-is-half-empty: {occupied} of {places} places are occupied");

        while self.places[self.place(self.next)].is_some() {
            self.next += 1;
        }
        number
    }

    /// The entry with this number, or `None` if it was removed.
    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        match &self.places[self.place(number)] {
            Some((of, entry)) if *of == number => Some(entry),
            _ => None,
        }
    }

    /// The entry with this number, for changing it, or `None` if it was removed.
    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let place = self.place(number);
        match &mut self.places[place] {
            Some((of, entry)) if *of == number => Some(entry),
            _ => None,
        }
    }

    /// Removes and returns an entry. Its number is not used again.
    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        let place = self.place(number);
        let (_, entry) = self.places[place].take_if(|(of, _)| *of == number)?;
        self.occupied -= 1;
        Some(*entry)
    }

    /// All entries with their numbers, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.places.iter().flatten().map(|(number, entry)| (*number, &**entry))
    }

    /// All entries, in no particular order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, entry)| entry)
    }

    /// The numbers of all entries, in no particular order.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.places.iter().flatten().map(|(number, _)| *number)
    }

    fn place(&self, number: u64) -> usize {
        // The length is a power of two (`slab-is-half-empty`), so this is the number modulo the length.
        number as usize & (self.places.len() - 1)
    }

    fn grow(&mut self) {
        let longer = (0..self.places.len() * 2).map(|_| None).collect();
        let old = std::mem::replace(&mut self.places, longer);
        for (number, entry) in old.into_iter().flatten() {
            let place = self.place(number);
            self.places[place] = Some((number, entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_place_that_is_taken_again_has_another_number_and_the_old_one_finds_nothing() {
        let mut table = Slab::starting_at(16);
        let old = table.insert("old");
        assert_eq!((old, table.remove(old)), (16, Some("old")));
        let mut heir = table.insert("new");
        while table.place(heir) != table.place(old) {
            table.remove(heir);
            heir = table.insert("new");
        }
        assert_eq!(heir, old + PLACES_MIN as u64);
        assert_eq!(table.get(old), None);
        assert_eq!(table.get_mut(old), None);
        assert_eq!(table.remove(old), None);
        assert_eq!(table.get(heir), Some(&"new"));
    }

    #[test]
    fn numbers_count_up_and_pass_over_places_that_are_taken() {
        let mut table = Slab::starting_at(17);
        let stays = table.insert("stays");
        let others: Vec<u64> = (0..20)
            .map(|_| {
                let next = table.next_number();
                assert_eq!(table.insert("goes"), next);
                table.remove(next);
                next
            })
            .collect();
        assert_eq!(others, (18..=32).chain(34..=38).collect::<Vec<u64>>(), "33 would stand where {stays} does");
        assert_eq!(table.get(stays), Some(&"stays"));
        assert_eq!((table.len(), table.values().count()), (1, 1));
    }

    #[test]
    fn it_does_what_a_map_with_a_counter_does_and_grows_with_what_is_in_it() {
        let mut chance = fastrand::Rng::with_seed(1);
        let mut table = Slab::starting_at(16);
        let mut map = BTreeMap::new();
        for step in 0..20_000_u64 {
            let upto = table.next_number();
            // In the first half of the steps insertions prevail, in the second half removals.
            let comes = chance.u64(0..20_000) > step;
            if comes && map.len() < 1000 {
                let number = table.insert(step);
                assert!(map.insert(number, step).is_none() && number >= upto);
                assert!(table.next_number() > number);
            } else {
                let number = chance.u64(0..upto + 2);
                assert_eq!(table.get(number), map.get(&number));
                assert_eq!(table.remove(number), map.remove(&number));
            }
            assert_eq!(table.len(), map.len());
        }
        assert!(map.iter().all(|(number, entry)| table.get(*number) == Some(entry)));
        assert_eq!(table.values().count(), map.len());
        assert!((16..=2048).contains(&table.places.len()), "{}", table.places.len());
        assert!(table.next_number() < 16 + 2 * 20_000 + 2048, "at most half of the numbers are passed over");
    }
}
