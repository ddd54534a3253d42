//! G22: at most one node holds a leadership. Each has a greater token than the one before, and none comes back.

use super::{Fact, Promise};
use hustings_core::ids::NodeId;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct OneLeadership {
    /// The holder and its token at the last reading.
    held: Option<(NodeId, u64)>,
    greatest: u64,
}

impl Promise for OneLeadership {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Held(holders) = fact else { return None };
        if holders.len() > 1 {
            return Some(format!("leaderships overlap: {holders:?}"));
        }
        let before = std::mem::replace(&mut self.held, holders.first().copied());
        let (node, token) = self.held.filter(|_| self.held != before)?;
        let greatest = std::mem::replace(&mut self.greatest, token);
        (token <= greatest).then(|| format!("{node} holds the token {token} after {greatest}"))
    }
}
