//! Explains and lists the commands of a running engine or an export. For `decree`; not a stable API.
//!
//! ```text
//!   live ───┐                    ┌─ decide ─┬─ explain, with outcomes, calls and events ─▶ Story
//!           ├─▶ Source ─▶ scan ──┘          └─ list, with outcomes ─────────────────────▶ Page
//!   export ─┘
//! ```
//!
//! A scan starts at the nearest sample of the log's state, decides the entries as a replica does, and reads on until
//! the notes about them have appeared. It blocks, so it runs on its own thread.
//!
//! Answers are derived from the log, because storing a report for every command would slow all writes for a question
//! that is rarely asked. The samples are needed because what a class did with a command depends on the settings at that
//! position. They are kept in memory, so after a restart a scan starts from a snapshot instead. That can take several
//! bounded requests, which `decree` repeats.

mod answer;
mod decide;
mod enrichment;
mod events;
mod explain;
mod export;
mod filter;
mod horizon;
pub(crate) mod json;
mod list;
pub(crate) mod live;
mod outcomes;
mod query;
mod scan;
mod shown;
mod source;
mod story;
mod subscription;
#[cfg(test)]
mod tests;
mod trimmed;

pub use crate::protocol::calls::usage::Usage;
pub use crate::snapshot::files::hash_files;
pub use crate::snapshot::files::rows::{RowDifference, first_row_difference};
pub(crate) use explain::explain;
pub use export::ExportFile;
pub use json::line;
pub(crate) use list::list;
pub use query::{Error, Lookup, Page, Query, Row, RowOutcome};
pub use story::{
    AddedValue, Answer, Call, Cause, ClassStory, CommandResult, Delivery, Event, FoundIn, Payload, Request,
    Response, Story, ToolCall,
};
pub(crate) use subscription::list_events;
pub use subscription::{EventList, ListedEvent};

pub use crate::util::readable::form::FormField;
