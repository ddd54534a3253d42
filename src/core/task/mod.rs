//! A task as its client describes it, its attempts and its outcome.
//!
//! An option of a task has a field in `peer.proto` and in [`TaskSpec`], which `encoding.rs` converts, a row in
//! `table.rs`, and a field in `TaskOptions` in Python.

mod attempt;
mod checks;
mod client;
mod current_options;
mod declaration;
mod encoding;
mod interner;
mod options;
mod outcome;
mod payload;
pub(crate) mod rank;
pub(crate) mod repeats;
mod retries;
mod rows;
pub mod shares;
mod spec;
mod table;
mod text_id;

pub use attempt::{Assignment, Ended, Progress, Report};
pub use checks::{Invalid, MAX_TIME_MS, PICKLE_REMEDY};
pub use client::Client;
pub use declaration::{Declaration, ExplicitFields};
pub use encoding::{digest, digest_bytes, id_bytes, task_id};
pub use interner::Interner;
pub use options::{DedupKey, Limit, OnDuplicate, Timing};
pub use outcome::{Failure, Outcome, is_library_file};
pub use payload::{Codec, Marks, Payload, Reads};
pub use repeats::LastTask;
pub use retries::{Retry, RetryRules, TOO_LARGE_CLASSES};
pub use rows::OptionValue;
pub use spec::{
    Bundle, CachedCall, FunctionRef, GivenId, Input, KeyParts, Lineage, Parent, SharedPart,
    TaskSpec,
};
pub use spec::{CALLS_LEVEL, DEFAULT_PRIORITY, mapped_function};
pub use text_id::TextId;
