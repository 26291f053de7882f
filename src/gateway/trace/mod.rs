//! Traces: what the nodes of a cluster did, joined to one picture with one clock.
//!
//! Each node keeps its last protocol events, requests and slots in memory. A [`Report`] is a copy of them as JSON.
//! [`Trace::join`] takes the reports of several nodes. It finds the two ends of each message, aligns the clocks, and
//! follows each request from its arrival to its reply. The page, `synod trace` and `synod explain` show the result.
//!
//! ```text
//! events of a node ─▶ Report (JSON) ─┐
//!                                    ├─▶ Trace::join ─▶ Trace ─▶ page, pictures, sentences
//! reports of its peers ──────────────┘
//! ```
//!
//! * [`event`]: one protocol event. [`recorder`]: the memory of a node. [`report`]: what one node knows.
//! * [`joined`]: the trace. `join`: makes it. `messages`: finds both ends of each message. `clock`: aligns the clocks.
//! * [`words`]: what each message means, and why it was safe. `json`: the rules for reading a report.
//!
//! Not here: the ring buffer of events (`monitor::event_log`), collecting the reports of peers, anything that draws,
//! and the sentences of `synod explain`, which no node needs (`synod::trace::explain`).

mod clock;
pub mod event;
mod join;
pub mod joined;
mod json;
mod messages;
pub mod recorder;
pub mod report;
pub mod words;

pub use event::Event;
pub use joined::Trace;
pub use json::{Name, ReportError};
pub use recorder::Recorder;
pub use report::Report;

#[cfg(test)]
mod simulated_tests;
#[cfg(test)]
mod tests;
