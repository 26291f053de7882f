//! The names of all users who have written, numbered in the order of their first writes.
//!
//! `user-numbers-are-final`: A number is never removed or given to another name, not even by a restore. So any node may
//! replace a name by the number that it finds here, and the write has the same author in whichever later slot it is applied.
//! Only a salvage that leaves out entries can lose a user's first write. Later names then get lower numbers than the log
//! means, so cached replies may count towards the wrong share until they expire, and changes may show the wrong user.
//!
//! Not here: who may connect (`synod_gateway`), and what each user holds (`holdings`).

use crate::kv::data::content;
use crate::kv::data::mark::Mark;
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_proto::kv::author::USER_NAME_BYTES_MAX;
use synod_proto::kv::{Author, Provenance, UserNumber};

/// The table. It has at most [`UserNumber::MAX`] names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Users {
    /// The first has number 1.
    names: Vec<Arc<str>>,
    numbers: BTreeMap<Arc<str>, UserNumber>,
    /// Its part in the digest of the content.
    content: u64,
}

impl Users {
    pub(in crate::kv) fn len(&self) -> usize {
        self.names.len()
    }

    pub(in crate::kv) fn content(&self) -> u64 {
        self.content
    }

    pub(crate) fn name(&self, number: UserNumber) -> Option<&str> {
        self.names.get(usize::from(number.0).checked_sub(1)?).map(|name| &**name)
    }

    /// The time, user and cause of a change as clients get them; `None`: it has no time.
    pub(in crate::kv) fn provenance(&self, mark: Mark) -> Option<Provenance> {
        (mark.unix_ms() > 0).then(|| Provenance::new(mark.unix_ms(), self.name(mark.user()), mark.cause()))
    }

    /// How an entry identifies this user: by number if the user has one, otherwise by name. The write is anonymous if
    /// the table is full, or if the name is empty or too long for an entry (`entries-decode`).
    pub(crate) fn author(&self, name: &str) -> Author {
        match self.numbers.get(name) {
            Some(number) => Author::Number(*number),
            None if self.is_full() || !(1..=USER_NAME_BYTES_MAX).contains(&name.len()) => Author::NOBODY,
            None => Author::Name(name.into()),
        }
    }

    /// Replaces an author's name by its number, if the user has got one since [`Users::author`] was called.
    pub(crate) fn shortened(&self, author: &Author) -> Author {
        match author {
            Author::Name(name) => self.author(name),
            Author::Number(_) => author.clone(),
        }
    }

    /// The number of the author of an applied write. A new name gets the next one. Only a salvage across a gap in the log
    /// meets a number that is not in the table.
    pub(in crate::kv) fn enter(&mut self, author: &Author) -> UserNumber {
        match self.shortened(author) {
            Author::Number(number) => self.name(number).map_or(UserNumber::NOBODY, |_| number),
            Author::Name(name) => {
                let number = UserNumber(self.names.len() as u16 + 1);
                self.content = self.content.wrapping_add(content::of_user(number, &name));
                self.numbers.insert(Arc::clone(&name), number);
                self.names.push(name);
                number
            }
        }
    }

    /// Loads a user from a snapshot. Returns false unless it is new and has the next number.
    pub(in crate::kv) fn load(&mut self, number: UserNumber, name: &str) -> bool {
        usize::from(number.0) == self.len() + 1 && self.enter(&Author::Name(name.into())) == number
    }

    fn is_full(&self) -> bool {
        self.len() >= usize::from(UserNumber::MAX.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_number_and_a_full_table_takes_no_other() {
        let mut users = Users::default();
        let named = |index: u16| Author::Name(format!("user-{index}").into());
        assert_eq!(users.enter(&Author::Number(UserNumber(1))), UserNumber::NOBODY);
        for index in (1..=UserNumber::MAX.0).chain([7]) {
            assert_eq!(users.enter(&named(index)), UserNumber(index));
        }
        assert_eq!((users.enter(&named(0)), users.author("user-0")), (UserNumber::NOBODY, Author::NOBODY));
        assert_eq!(
            (users.author("user-7"), users.name(UserNumber(7))),
            (Author::Number(UserNumber(7)), Some("user-7"))
        );
    }
}
