//! A change as `history` and `watch` show it, with its time and user.

use super::show::line;
use super::text;
use crate::Output;
use serde_json::{Value, json};
use std::io;
use synod_command::console::print_note;
use synod_command::render;
use synod_proto::kv::details::format_date;
use synod_proto::kv::{ChangeCause, DetailedTransition, Details, Entry, Expires, KeyChange, Provenance, WriteSpan};

/// A change of a watch with details.
pub(super) struct Change {
    /// The change, whose value still has its type tag.
    pub(super) change: KeyChange,
    /// The write that has made it.
    pub(super) write: WriteSpan,
    pub(super) details: Details,
    /// `None`: the watch has no previous values.
    pub(super) before: Option<Before>,
}

/// A change without its values.
#[derive(Clone, Copy)]
pub(super) struct Outline<'a> {
    pub(super) revision: u64,
    pub(super) key: &'a [u8],
    pub(super) is_removal: bool,
    pub(super) write: WriteSpan,
}

/// What a watch with previous values adds.
pub(super) struct Before {
    created: Option<u64>,
    /// `None`: the key was absent.
    pub(super) previous: Option<(Details, Entry)>,
}

pub(super) fn malformed() -> io::Error {
    io::Error::other("the node sent a key or change without its details")
}

impl Change {
    pub(super) fn decode(change: &KeyChange, write: WriteSpan, has_previous: bool) -> io::Result<Change> {
        if !has_previous {
            let (details, change) = change.split_details().ok_or_else(malformed)?;
            return Ok(Change { change, write, details, before: None });
        }
        let DetailedTransition { transition, details, previous, .. } =
            change.detailed_transition().ok_or_else(malformed)?;
        let before =
            Before { created: transition.created, previous: transition.previous.map(|entry| (previous, entry)) };
        Ok(Change { change: transition.change, write, details, before: Some(before) })
    }

    pub(super) fn outline(&self) -> Outline<'_> {
        let KeyChange { revision, key, value } = &self.change;
        Outline { revision: *revision, key, is_removal: value.is_none(), write: self.write }
    }

    fn previous(&self) -> Option<&(Details, Entry)> {
        self.before.as_ref()?.previous.as_ref()
    }

    /// The version that it has replaced. `None`: the key was absent, or the watch has no previous values.
    pub(super) fn previous_version(&self) -> Option<u64> {
        self.previous().map(|(_, entry)| entry.value.version)
    }

    /// The bytes of both values.
    pub(super) fn value_bytes(&self) -> usize {
        let previous = self.previous().map(|(_, entry)| &entry.value.value);
        self.change.value.iter().chain(previous).map(|value| value.len()).sum()
    }

    /// Whether this user has made the change. `None` selects every change.
    pub(super) fn is_by(&self, user: Option<&str>) -> bool {
        user.is_none() || self.details.provenance.as_ref().is_some_and(|it| it.user.as_deref() == user)
    }

    /// Formats the change for the output. In text, `REVISION<tab>was<tab>KEY<tab>VALUE` comes first if there is a
    /// previous value, with the revision before the write. `is_long`: each revision is followed by the time and user that belong to the line's value.
    pub(super) fn lines(&self, output: Output, is_long: bool) -> Vec<u8> {
        self.lines_since(None, output, is_long)
    }

    /// As [`Change::lines`]. `absent_since`: the earlier revision in which a sweep has made the deleted key absent.
    pub(super) fn lines_since(&self, absent_since: Option<u64>, output: Output, is_long: bool) -> Vec<u8> {
        let Change { change, write, details, before } = self;
        let previous = self.previous();
        if output == Output::Json {
            let mut object = with_write(with_provenance(render::typed_change_json(change), details), *write);
            if let Some(revision) = absent_since {
                object["absent_since"] = revision.into();
            }
            if let Some(before) = before {
                object["created"] = before.created.into();
                object["previous"] = previous.map(|(details, entry)| previous_json(details, entry)).into();
            }
            return line(&object);
        }

        let head = |revision: u64, details: &Details, name: &str| {
            let (time, user) = match &details.provenance {
                Some(provenance) => (provenance.time(), user_column(provenance)),
                None => ("unknown".into(), "-".into()),
            };
            if is_long {
                format!("{revision}\t{time}\t{user}\t{name}\t").into_bytes()
            } else {
                format!("{revision}\t{name}\t").into_bytes()
            }
        };

        let mut lines = Vec::new();
        if let Some((details, entry)) = previous {
            lines.extend(head(absent_since.unwrap_or(write.first) - 1, details, "was"));
            lines.extend(text::entry_line(&entry.key, Some(entry.typed_value())));
        }
        lines.extend(head(change.revision, details, render::change_name(change)));
        lines.extend(text::entry_line(&change.key, change.typed_value()));
        lines
    }
}

/// Formats a change without its value. A watch of keys only has no `provenance`.
pub(super) fn key_line(
    change: &KeyChange,
    write: WriteSpan,
    provenance: Option<&Provenance>,
    output: Output,
    is_long: bool,
) -> Vec<u8> {
    let name = render::change_name(change);
    if output == Output::Json {
        let mut object = json!({ "revision": change.revision, "change": name });
        render::put_bytes(object.as_object_mut().expect("it is an object"), "key", &change.key);
        return line(&with_write(with_provenance(object, &Details::new(provenance.cloned(), None)), write));
    }

    let origin = match provenance {
        _ if !is_long => String::new(),
        Some(provenance) => format!("{}\t{}\t", provenance.time(), user_column(provenance)),
        None => "-\t-\t".into(),
    };
    [format!("{}\t{origin}{name}\t", change.revision).into_bytes(), text::entry_line(&change.key, None)].concat()
}

/// Says once which revisions form a write that has several, because lines of text do not show it. `noted`: the last revision
/// for which that was said.
pub(super) fn note_large_write(write: WriteSpan, noted: &mut u64) {
    if write.first < write.last && write.last > *noted {
        *noted = write.last;
        print_note(format_args!("revisions {} to {} are one write", write.first, write.last));
    }
}

/// Adds `first_revision` and `last_revision` if the write has several.
fn with_write(mut object: Value, write: WriteSpan) -> Value {
    if write.first < write.last {
        object["first_revision"] = write.first.into();
        object["last_revision"] = write.last.into();
    }
    object
}

fn user_column(provenance: &Provenance) -> String {
    let user =
        provenance.user.as_deref().map(|user| String::from_utf8_lossy(&render::field(user.as_bytes())).into_owned());
    match (provenance.cause, user) {
        (ChangeCause::Write, user) => user.unwrap_or("-".into()),
        (ChangeCause::Expiry, _) => "(expiry)".into(),
        (ChangeCause::LeaseEnd, user) => user.unwrap_or_default() + "(lease_end)",
    }
}

/// Adds `time`, `user` and `cause`. Each is null if it is not known.
pub(super) fn with_provenance(mut object: Value, details: &Details) -> Value {
    let provenance = details.provenance.as_ref();
    object["time"] = provenance.map(Provenance::time).into();
    object["user"] = provenance.and_then(|it| it.user.as_deref()).into();
    object["cause"] = provenance.map(|it| it.cause.name()).into();
    object
}

fn previous_json(details: &Details, entry: &Entry) -> Value {
    let mut object = with_provenance(render::typed_entry_json(entry), details);
    if let Some(Expires::At(unix_ms)) = details.expires {
        object["expires"] = format_date(unix_ms).into();
    }
    if let (Some(id), Value::Object(fields)) = (details.lease(), &mut object) {
        render::put_bytes(fields, "lease", id);
    }
    object
}
