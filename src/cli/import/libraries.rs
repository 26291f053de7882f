//! Imports libraries of Redis functions one by one, although they share the key [`LIBRARIES`].
//!
//! The saved libraries are compared with the live ones, and those that change are written together. That write requires the
//! version that was read, so it loses no library that another client loads meanwhile. A single load can only add fields
//! under that condition, and has a limited size. Any other change replaces the key as a whole, through a staging key.

use super::ImportArgs;
use super::advice::Advice;
use super::writer::Writer;
use crate::Global;
use crate::collection_writes::entry::Entry;
use crate::collection_writes::large::{self, Replacer};
use crate::collection_writes::loads::Loads;
use crate::collection_writes::requests::{Requests, Stop, refusal, write};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use synod_client::{Cause, End};
use synod_command::render::quote;
use synod_engine::kv::Tree;
use synod_proto::kv::{Answer, Load, Ttl};
use synod_proto::wire::{Code, RequestOp};
use synod_redis::database::LIBRARIES;
use synod_redis::dump::Content;
use synod_redis::layout::Kind;
use synod_redis::lua::functions::{damaged_libraries, library_of};

/// The fields of each library, by its name.
type ByName<'a> = BTreeMap<&'a [u8], BTreeMap<&'a [u8], &'a [u8]>>;

/// What the key holds in the cluster.
enum Live {
    Absent,
    Hash { fields: Tree, version: u64 },
    OtherType,
}

/// What an import does to the live libraries.
#[derive(Default)]
struct Plan<'a> {
    /// The saved libraries that are new, or replace another version.
    changed: ByName<'a>,
    /// A sentence for each library that is replaced or left out.
    notes: Vec<String>,
    /// The number of libraries that are left out, because another library has one of their functions.
    conflicts: u64,
}

/// Imports the entries whose key is [`LIBRARIES`].
pub(super) struct LibraryImporter<'a> {
    global: &'a Global,
    args: &'a ImportArgs,
    /// The number of libraries that could not be loaded. `--if-absent` leaves them out on purpose, so it counts none.
    pub(super) left_out: u64,
}

impl<'a> LibraryImporter<'a> {
    pub(super) fn new(global: &'a Global, args: &'a ImportArgs) -> LibraryImporter<'a> {
        LibraryImporter { global, args, left_out: 0 }
    }

    /// Imports an entry, while `writer` has nothing in flight. A failed request becomes the failure of `writer`. Returns
    /// `false` if the entry must be written like any other, because the key holds other data than libraries.
    /// Libraries whose code was edited are first removed from the entry.
    pub(super) fn import(&mut self, writer: &mut Writer, line: u64, entry: &mut Entry) -> io::Result<bool> {
        if let Some(intact) = self.leave_out_edited(entry) {
            if intact.is_empty() {
                writer.count_collection(false);
                return Ok(true);
            }
            entry.content = Content::Collection(Kind::Hash, intact);
        }

        match self.try_import(writer, entry) {
            Ok(is_handled) => return Ok(is_handled),
            Err(Stop::Request(end)) => writer.fail_at(line, end),
            Err(Stop::Io(error)) => return Err(error),
        }
        Ok(true)
    }

    /// Names the saved libraries whose code was edited, and returns the fields of the others. `None`: the entry holds other
    /// data. Only a node can run edited code, to learn which functions it registers.
    fn leave_out_edited(&mut self, entry: &Entry) -> Option<Tree> {
        let Content::Collection(_, fields) = &entry.content else { return None };
        let mut saved = saved_libraries(entry)?;

        let progress = self.global.progress();
        for name in damaged_libraries(fields) {
            saved.remove(name);
            let name = quote(name);
            progress.print_error(&format!(
                "left out the library {name}, because its code was edited in the file: load it with FUNCTION LOAD REPLACE"
            ));
            self.left_out += u64::from(!self.args.if_absent);
        }
        Some(fields_of(&saved))
    }

    fn try_import(&mut self, writer: &mut Writer, entry: &Entry) -> Result<bool, Stop> {
        let mut requests = Requests::new(self.global).map_err(Stop::Io)?;
        let (live_fields, version) = match read(&mut requests)? {
            Live::Absent => (Tree::default(), None),
            Live::Hash { fields, version } => (fields, NonZeroU64::new(version)),
            Live::OtherType => return Ok(false),
        };
        let live = by_name(&live_fields);

        let Some(saved) = saved_libraries(entry) else {
            if !live.is_empty() {
                self.leave_out_other_data(writer);
            }
            return Ok(!live.is_empty());
        };

        let overwrites = !self.args.if_absent && !self.args.merge;
        let plan = Plan::new(saved, &live, overwrites);
        if !plan.changed.is_empty() {
            self.write(&mut requests, &plan.changed, &live_fields, version)?;
        }

        let progress = self.global.progress();
        for note in &plan.notes {
            progress.print_error(note);
        }
        if !self.args.if_absent {
            self.left_out += plan.conflicts;
        }
        writer.count_collection(!plan.changed.is_empty() || overwrites && plan.conflicts == 0);
        Ok(true)
    }

    fn leave_out_other_data(&mut self, writer: &mut Writer) {
        let progress = self.global.progress();
        let key = quote(LIBRARIES);
        progress.print_error(&format!("left out {key}, which has other data in the file and libraries in the cluster"));
        progress.print_error(&Advice::new(self.global, self.args).to_rename(LIBRARIES));
        self.left_out += u64::from(!self.args.if_absent);
        writer.count_collection(false);
    }

    /// Writes the `changed` libraries. `live` has the fields of the key at `version`; `None`: it was absent.
    fn write(
        &self,
        requests: &mut Requests,
        changed: &ByName<'_>,
        live: &Tree,
        version: Option<NonZeroU64>,
    ) -> Result<(), Stop> {
        let added = fields_of(changed);
        let mut whole = added.clone();
        for (field, value) in live.iter() {
            if library_of(field, value).is_none_or(|name| !changed.contains_key(name)) {
                whole.insert(field, value);
            }
        }

        let only_adds = live.iter().all(|(field, _)| whole.contains(field));
        let whole = entry_of(whole);
        if only_adds && let Some(load) = single_load(&entry_of(added)) {
            let load = match version {
                Some(_) => Load { continues: version, ttl: Ttl::Keep, ..load },
                None => Load { if_absent: true, ..load },
            };
            let done = requests.run(write(load))?;
            return if matches!(done.answer, Answer::Written { .. }) {
                Ok(())
            } else {
                Err(changed_meanwhile())
            };
        }

        let mut replacer = Replacer::new(self.global).map_err(Stop::Io)?;
        let outcome = match version {
            Some(version) => replacer.write_whole(&whole, Some(version.get())),
            None => replacer.write(&whole, true, large::InPlace::WithoutLoss),
        };
        match outcome.map_err(Stop::Io)? {
            large::Outcome::Moved(_) | large::Outcome::Written => Ok(()),
            large::Outcome::Exists | large::Outcome::Interrupted => Err(changed_meanwhile()),
            large::Outcome::Failed { end: End::NotDone(mut failure), is_incomplete: false } => {
                failure.detail = format!("the hash of the function libraries is unchanged: {}", failure.detail);
                Err(Stop::Request(End::NotDone(failure)))
            }
            large::Outcome::Failed { end, .. } => Err(Stop::Request(end)),
        }
    }
}

impl<'a> Plan<'a> {
    fn new(saved: ByName<'a>, live: &ByName<'_>, overwrites: bool) -> Plan<'a> {
        let mut plan = Plan::default();
        for (name, fields) in saved {
            match live.get(name) {
                Some(live_fields) if *live_fields == fields => {}
                Some(_) if !overwrites => {
                    plan.notes.push(format!("left out the library {}, because another version exists", quote(name)));
                }
                _ => _ = plan.changed.insert(name, fields),
            }
        }

        // A library that is left out keeps the functions of its live version, which can exclude a further one.
        while let Some((name, note)) = plan.first_conflict(live) {
            plan.changed.remove(name);
            plan.notes.push(note);
            plan.conflicts += 1;
        }

        let replaced = plan.changed.keys().filter(|name| live.contains_key(*name));
        plan.notes.extend(replaced.map(|name| format!("replaced the library {}", quote(name))));
        plan
    }

    /// Finds a changed library with a function whose name belongs to a live library that stays. Returns its name and a note.
    fn first_conflict(&self, live: &ByName<'_>) -> Option<(&'a [u8], String)> {
        let staying = live.iter().filter(|(name, _)| !self.changed.contains_key(*name));
        let owners =
            BTreeMap::from_iter(staying.flat_map(|(name, fields)| fields.keys().map(move |field| (field, name))));

        self.changed.iter().find_map(|(name, fields)| {
            let (field, owner) = fields.keys().find_map(|field| owners.get_key_value(field))?;
            let function = field.splitn(2, |byte| *byte == b':').last()?;
            let [library, function, owner] = [*name, function, **owner].map(quote);
            Some((
                *name,
                format!("left out the library {library}, because {owner} already has the function {function}"),
            ))
        })
    }
}

fn read(requests: &mut Requests) -> Result<Live, Stop> {
    let mut fields = Tree::default();
    let mut version = 0;
    let mut rank = 0;
    loop {
        let op = RequestOp::Elements { key: Bytes::from_static(LIBRARIES), version, rank };
        let page = match requests.run(op).map(|done| done.answer) {
            Ok(Answer::Elements(page)) if page.kind == Kind::Hash as u8 => page,
            Ok(Answer::Elements(_)) => return Ok(Live::OtherType),
            Ok(_) if version == 0 => return Ok(Live::Absent),
            // The node has dropped the version that was being read.
            Ok(_) => return Err(changed_meanwhile()),
            Err(Stop::Request(End::NotDone(failure))) if failure.cause == Cause::Code(Code::WrongType) => {
                return Ok(Live::OtherType);
            }
            Err(stop) => return Err(stop),
        };

        version = page.version;
        for (field, value) in &page.elements {
            fields.insert(field, value);
        }

        rank += page.elements.len() as u64;
        if rank >= page.total {
            return Ok(Live::Hash { fields, version });
        }
        if page.elements.is_empty() {
            return Err(changed_meanwhile());
        }
    }
}

/// `None`: the entry holds other data, also if that stands beside libraries.
fn saved_libraries(entry: &Entry) -> Option<ByName<'_>> {
    let Content::Collection(Kind::Hash, fields) = &entry.content else { return None };
    fields.iter().all(|(field, value)| library_of(field, value).is_some()).then(|| by_name(fields))
}

fn by_name(fields: &Tree) -> ByName<'_> {
    let mut libraries = ByName::new();
    for (field, value) in fields.iter() {
        if let Some(name) = library_of(field, value) {
            libraries.entry(name).or_default().insert(field, value);
        }
    }
    libraries
}

fn fields_of(libraries: &ByName<'_>) -> Tree {
    let mut fields = Tree::default();
    for (field, value) in libraries.values().flatten() {
        fields.insert(field, value);
    }
    fields
}

fn entry_of(fields: Tree) -> Entry {
    Entry { key: Bytes::from_static(LIBRARIES), content: Content::Collection(Kind::Hash, fields), ttl: Ttl::Never }
}

/// `None`: the entry needs several loads.
fn single_load(entry: &Entry) -> Option<Load> {
    let mut loads = Loads::of(entry);
    let first = loads.next();
    if loads.next().is_some() { None } else { first }
}

fn changed_meanwhile() -> Stop {
    Stop::Request(refusal(Code::Refused, "another client has changed the libraries while they were imported"))
}
