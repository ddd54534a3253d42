//! Remembers of which parts the keys of stored results were made, so that a client can say why a call is computed
//! again. Only clients know what the parts mean.

use crate::shared_map::SharedMap;
use crate::task::KeyParts;
use std::sync::Arc;

/// Bytes that a subject counts besides its digests.
const SUBJECT_BYTES: u64 = 64;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PartsTable {
    /// For each subject, the number of its entries, and the digests of its latest call that was computed.
    subjects: SharedMap<u64, (u64, Arc<str>)>,
    pub(super) bytes: u64,
}

impl PartsTable {
    /// Counts an entry. A known subject keeps its digests, which may be of a later call.
    pub(super) fn add(&mut self, parts: &KeyParts) {
        let (entries, digests) = self.take(parts.subject).unwrap_or((0, parts.digests.clone()));
        self.put(parts.subject, entries + 1, digests);
    }

    pub(super) fn remove(&mut self, subject: u64) {
        if let Some((entries @ 2.., digests)) = self.take(subject) {
            self.put(subject, entries - 1, digests);
        }
    }

    /// Notes a call that is computed. Returns the former digests, if the subject has entries and they differ.
    pub(super) fn replace(&mut self, parts: &KeyParts) -> Option<Arc<str>> {
        self.subjects.get(&parts.subject).filter(|(_, known)| *known != parts.digests)?;
        let (entries, former) = self.take(parts.subject)?;
        self.put(parts.subject, entries, parts.digests.clone());
        Some(former)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = KeyParts> {
        let all = self.subjects.iter();
        all.map(|(subject, (_, digests))| KeyParts { subject: *subject, digests: digests.clone() })
    }

    fn take(&mut self, subject: u64) -> Option<(u64, Arc<str>)> {
        let known = self.subjects.remove(&subject)?;
        self.bytes -= known.1.len() as u64 + SUBJECT_BYTES;
        Some(known)
    }

    fn put(&mut self, subject: u64, entries: u64, digests: Arc<str>) {
        self.bytes += digests.len() as u64 + SUBJECT_BYTES;
        self.subjects.insert(subject, (entries, digests));
    }
}
