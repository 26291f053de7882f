//! Commands of clients, and their answers.
//!
//! * [`command`]: single writes, and what log entries contain. [`txn`]: transactions. [`query`]: reads of several keys.
//! * [`effect`]: what programs change. [`elements`]: export and import of collections. [`lease`]: one TTL for
//!   many keys. [`lock`]: the keys of locks. [`typed`]: values with their types. [`history`]: old values.
//! * `subject`: the description of each write, from which its cost and its rights follow.
//! * [`author`]: the user of a write. [`details`]: the time and user of a change. [`moment`]: times in the history.
//! * `write_span`: the revisions of one write, and the ranges that it has emptied.
//!
//! Not here: their effect on the state (`synod_engine::kv`).

pub mod author;
mod builders;
pub mod command;
pub mod decimal;
pub mod details;
pub mod effect;
pub mod elements;
mod failed_write;
pub mod history;
pub mod lease;
pub mod lock;
pub mod moment;
pub mod query;
mod subject;
pub mod txn;
pub mod typed;
mod value;
mod write_span;

pub use author::{Author, UserNumber};
pub use command::{
    Answer, Applied, Command, Done, EntryContent, Expect, Grace, Op, Part, Previous, Refusal, SessionRef, Stamp,
    TIMELINE_VERSION, ValueRef, Versioned, Writer,
};
pub use details::{ChangeCause, DetailedTransition, Details, Expires, Provenance};
pub use effect::{Deadline, Effect, EffectError, Effects};
pub use elements::{ElementPage, LeaderLoad, Load, LoadStep};
pub use failed_write::{FailedWrite, KeyWrites};
pub use history::Transition;
pub use lease::{LeaseInfo, LeaseQuery};
pub use moment::{Moment, Point};
pub use query::{Entry, KeyChange, KeyChanges, Page, Query, Range, RangeContent};
#[doc(hidden)]
pub use subject::Subject;
pub use txn::{Action, ActionAnswer, ActionError, Comparison, Condition, Test, Ttl, Txn, TxnAnswer};
pub use typed::TypedValue;
pub use write_span::{Emptied, WriteSpan};
