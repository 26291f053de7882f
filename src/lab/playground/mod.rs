//! The playground: a cluster of real machines in which nothing happens until a learner says so.
//!
//! A run is a [golden script](crate::stage), and each click adds a command to it. The page keeps the script, and the
//! server replays it from the start for every request. So the server has no state, stepping back is sending fewer lines,
//! and any run can be saved.
//!
//! * [`script`]: reads a script within bounds, and replays it. `scene`: the result as JSON for the page.
//! * [`catalog`]: the story, exercises, challenges and lessons, which are scripts, too. `story`: the story's pictures.
//!   [`lesson`]: a lesson as text.
//! * `recording`: a whole run as JSON. [`standalone`]: the page with the recorded story and lessons, as one file.
//! * [`server`]: HTTP on loopback. `page`: the playground's own parts of the web UI.
//!
//! Not here: the diagram, the cards and the styles, which the live view shares (`synod_gateway::page`).

pub mod catalog;
pub mod lesson;
mod page;
mod recording;
mod scene;
pub mod script;
pub mod server;
pub mod standalone;
mod story;
