//! G14: a linearizable read sees every write that was acknowledged before it started.

use super::{Fact, Promise};
use std::time::Duration;

/// Has no state, because each read reports what its client knew.
#[derive(Default)]
pub(crate) struct Reads;

impl Promise for Reads {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Read { node, known, seen } = *fact else { return None };
        (seen < known).then(|| format!("{node} serves a read of {seen} after {known} was told"))
    }
}
