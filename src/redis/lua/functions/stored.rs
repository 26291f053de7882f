//! How libraries are stored. This is a data format.
//!
//! They are in the ordinary hash [`LIBRARIES`], so backups and exports include them:
//!
//! | field | value |
//! |---|---|
//! | `library:NAME` | the library's text |
//! | `function:NAME`, in lower case | `SHA1 LIBRARY NAME FLAGS`, and a space and the description if there is one |
//!
//! `SHA1` is that of the library's text, and `FLAGS` has commas between the flags. A client with the right to that key can
//! write anything there, so nothing here trusts its contents.

use crate::context::{CommandContext, Key, LOOKUP_STEPS};
use crate::database::LIBRARIES;
use crate::error::{self, Error};
use crate::layout::Kind;
use crate::lua::hash::sha1_hex;
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::kv::Tree;
use synod_engine::program::{Value, View};
use synod_proto::kv::Effect;

const LIBRARY: &[u8] = b"library:";
const FUNCTION: &[u8] = b"function:";

/// A library that has been checked, and is about to be stored.
pub(super) struct Library<'a> {
    pub(super) name: &'a [u8],
    pub(super) text: &'a [u8],
    /// The value of each function's field.
    pub(super) functions: Vec<Vec<u8>>,
}

/// The value of a function's field.
pub(super) struct Function<'a> {
    pub(super) hash: &'a str,
    pub(super) library: &'a [u8],
    pub(super) name: &'a str,
    flags: &'a str,
    pub(super) description: Option<&'a [u8]>,
}

/// The libraries at the start of a command.
#[derive(Default)]
pub(super) struct Libraries(Tree);

impl<'a> Function<'a> {
    pub(super) fn decode(value: &'a [u8]) -> Option<Function<'a>> {
        let mut parts = value.splitn(5, |byte| *byte == b' ');
        Some(Function {
            hash: str::from_utf8(parts.next()?).ok()?,
            library: parts.next()?,
            name: str::from_utf8(parts.next()?).ok()?,
            flags: str::from_utf8(parts.next()?).ok()?,
            description: parts.next(),
        })
    }

    /// The library alone, which costs much less than [`Function::decode`].
    fn library_in(value: &[u8]) -> Option<&[u8]> {
        value[memchr::memchr(b' ', value)? + 1..].split(|byte| *byte == b' ').next()
    }

    pub(super) fn flags(&self) -> impl Iterator<Item = &'a str> {
        self.flags.split_terminator(',')
    }
}

impl Libraries {
    /// Reads them on behalf of any user.
    pub(super) fn read(cx: &mut CommandContext<'_>) -> Result<Libraries, Error> {
        let key = key(cx)?;
        match cx.elements(&key, Kind::Hash) {
            Err(error) if error == error::WRONG_TYPE => Err(Error::new(format!(
                "ERR the key {} is reserved for libraries, but holds other data: save it with COPY, then run FUNCTION FLUSH",
                LIBRARIES.escape_ascii()
            ))),
            elements => elements.map(Libraries),
        }
    }

    /// The numbers of libraries and functions.
    pub(super) fn counts(&self) -> [usize; 2] {
        [LIBRARY, FUNCTION].map(|prefix| self.0.prefix_ranks(prefix).len())
    }

    pub(super) fn text(&self, library: &[u8]) -> Option<&[u8]> {
        self.0.get(&[LIBRARY, library].concat())
    }

    /// The name and text of each library.
    pub(super) fn texts(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.prefix(LIBRARY).map(|(field, text)| (&field[LIBRARY.len()..], text))
    }

    /// The function with this name, in any case.
    pub(super) fn function(&self, name: &[u8]) -> Option<Function<'_>> {
        Function::decode(self.0.get(&function_field(name))?)
    }

    /// The functions of these libraries, each after the rank of its field.
    pub(super) fn functions(
        &self,
        cx: &mut CommandContext<'_>,
        libraries: &BTreeSet<&[u8]>,
    ) -> Result<Vec<(usize, Function<'_>)>, Error> {
        let mut functions = Vec::new();
        let fields = self.0.prefix(FUNCTION);
        for (rank, (_, value)) in fields.ranks().zip(fields) {
            cx.spend(LOOKUP_STEPS + value.len() as u64 / 8)?;
            if Function::library_in(value).is_some_and(|library| libraries.contains(library)) {
                functions.extend(Function::decode(value).map(|function| (rank, function)));
            }
        }
        Ok(functions)
    }

    /// Removes the libraries with these names, and returns whether there were any.
    pub(super) fn remove(self, cx: &mut CommandContext<'_>, names: &BTreeSet<&[u8]>) -> Result<bool, Error> {
        let functions = self.functions(cx, names)?.into_iter();
        let texts = names.iter().filter_map(|name| self.0.find(&[LIBRARY, name].concat()).ok());
        let ranks = BTreeSet::from_iter(functions.map(|(rank, _)| rank).chain(texts));
        if ranks.len() == self.0.len() {
            remove_all(cx)?;
        } else {
            drop(self); // or the first change would copy what this clone shares
            let key = key(cx)?;
            ranks.iter().rev().try_for_each(|rank| cx.cut(&key, *rank..rank + 1))?;
        }
        Ok(!ranks.is_empty())
    }
}

/// The numbers of libraries and functions in a store.
pub fn counts(view: &mut dyn View) -> [usize; 2] {
    match view.get(LIBRARIES).ok().flatten().map(|found| found.value) {
        Some(Value::Collection { elements, .. }) => Libraries(elements.clone()).counts(),
        _ => [0, 0],
    }
}

/// The name of the library to which a field belongs. `None`: the field is other data.
pub fn library_of<'a>(field: &'a [u8], value: &'a [u8]) -> Option<&'a [u8]> {
    if field.starts_with(FUNCTION) {
        Function::library_in(value)
    } else {
        field.strip_prefix(LIBRARY)
    }
}

/// The libraries in these fields whose text is missing, or is not the one that has registered their functions.
pub fn damaged_libraries(fields: &Tree) -> BTreeSet<&[u8]> {
    let texts = fields.prefix(LIBRARY);
    let hashes = BTreeMap::from_iter(texts.map(|(field, text)| (&field[LIBRARY.len()..], sha1_hex(text))));

    let functions = fields.prefix(FUNCTION).filter_map(|(_, value)| Function::decode(value));
    let damaged = functions.filter(|function| hashes.get(function.library).is_none_or(|hash| hash != function.hash));
    damaged.map(|function| function.library).collect()
}

pub(super) fn add(cx: &mut CommandContext<'_>, library: &Library<'_>) -> Result<(), Error> {
    let key = key(cx)?;
    if cx.get(&key)?.is_none() {
        cx.create(&key, Kind::Hash)?;
    }
    cx.insert(&key, &[LIBRARY, library.name].concat(), library.text)?;
    let field = |value| Function::decode(value).map(|function| function_field(function.name.as_bytes()));
    cx.insert_all(&key, library.functions.iter().filter_map(|value| Some((field(value)?, value))))
}

/// Removes the key, whatever it holds.
pub(super) fn remove_all(cx: &mut CommandContext<'_>) -> Result<(), Error> {
    let key = key(cx)?;
    if cx.get(&key)?.is_some() {
        cx.emit(Effect::Remove { key: &key })
    } else {
        Ok(())
    }
}

fn key(cx: &mut CommandContext<'_>) -> Result<Key, Error> {
    cx.has_opened_libraries = true;
    cx.with_all_rights(|cx| cx.key_in(0, &Bytes::from_static(LIBRARIES)))
}

fn function_field(name: &[u8]) -> SmallVec<u8, 64> {
    let mut field = SmallVec::from(FUNCTION);
    field.extend(name);
    field.make_ascii_lowercase();
    field
}
