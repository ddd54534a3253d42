//! G5: an acknowledged write stays in the log with its content.

use super::{Fact, Promise};
use hustings_core::ids::LogIndex;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Acknowledged {
    told: BTreeMap<LogIndex, u64>,
    applied: BTreeMap<LogIndex, u64>,
}

impl Promise for Acknowledged {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let index = match *fact {
            Fact::Acknowledged { index, content } => {
                let told = *self.told.entry(index).or_insert(content);
                if told != content {
                    return Some(format!("two writes were acknowledged at {index}"));
                }
                index
            }
            Fact::Applied { index, entry: (_, content), .. } => {
                self.applied.insert(index, content);
                index
            }
            _ => return None,
        };
        (self.told.get(&index)? != self.applied.get(&index)?)
            .then(|| format!("the write acknowledged at {index} is lost: another entry is there"))
    }
}
