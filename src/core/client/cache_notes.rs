//! Collects the misses and hits of cached calls for the program. Unread results count too, since a result may only go
//! to another task.

use super::{Effect, Future, Session};
use crate::task::Reads;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Notes that are kept for a program that does not take them.
const MAX_BYTES: usize = 256 << 20;

#[derive(Default)]
pub struct CacheNotes {
    /// The texts of `DIAGNOSIS_KIND_COMPUTED_AGAIN`.
    pub misses: Vec<String>,
    /// The distinct records of results that came from the cache.
    pub hits: BTreeSet<Arc<Reads>>,
    bytes: usize,
}

impl<F: Future> Session<F> {
    pub fn has_cache_notes(&self) -> bool {
        self.cache_notes.bytes > 0
    }

    pub fn take_cache_notes(&mut self) -> CacheNotes {
        std::mem::take(&mut self.cache_notes)
    }

    pub(super) fn note_hit(&mut self, reads: &Arc<Reads>) {
        let notes = &mut self.cache_notes;
        if notes.bytes < MAX_BYTES && notes.hits.insert(reads.clone()) {
            notes.bytes += reads.encoded.len();
        }
    }

    pub(super) fn note_miss(&mut self, text: String) {
        let notes = &mut self.cache_notes;
        if notes.bytes < MAX_BYTES {
            self.output.extend(notes.misses.is_empty().then_some(Effect::ExplainMisses));
            notes.bytes += text.len();
            notes.misses.push(text);
        }
    }
}
