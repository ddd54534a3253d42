//! Where to call each voter. A voter is its id: the log has its last committed address, but after a restart it may be
//! elsewhere before any leader can write that down. So the latest news counts, from the log or from the voter itself.
//! The *group* is the set of nodes in Raft's configuration.

use crate::ids::NodeId;
use std::collections::BTreeMap;

#[derive(Debug)]
struct Entry {
    logged: String,
    present: String,
}

/// The addresses of the members of the Raft group.
#[derive(Debug, Default)]
pub struct Addresses(BTreeMap<NodeId, Entry>);

impl Addresses {
    /// Takes the group as the log has it now. Only an address that has changed there is news.
    pub fn follow_log<'a>(&mut self, group: impl IntoIterator<Item = (NodeId, &'a str)>) {
        let mut before = std::mem::take(&mut self.0);
        for (node, address) in group {
            let entry = before.remove(&node).filter(|entry| entry.logged == address);
            let new = || Entry { logged: address.to_owned(), present: address.to_owned() };
            self.0.insert(node, entry.unwrap_or_else(new));
        }
    }

    /// Takes the address that a node gave for itself. Nodes outside the group are ignored.
    pub fn hear(&mut self, node: NodeId, address: &str) {
        if let Some(entry) = self.0.get_mut(&node) {
            address.clone_into(&mut entry.present);
        }
    }

    pub fn of(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(|entry| entry.present.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_news_counts_whether_from_the_log_or_from_the_node() {
        let (a, b) = (NodeId(1), NodeId(2));
        let mut addresses = Addresses::default();
        addresses.follow_log([(a, "one:1"), (b, "two:1")]);
        addresses.hear(a, "two:1");
        addresses.hear(NodeId(9), "nine:1");
        addresses.follow_log([(a, "one:1"), (b, "one:1")]);
        assert_eq!((addresses.of(a), addresses.of(b)), (Some("two:1"), Some("one:1")));
        addresses.follow_log([(a, "three:1")]);
        assert_eq!((addresses.of(a), addresses.of(b)), (Some("three:1"), None));
        assert_eq!(addresses.of(NodeId(9)), None);
    }
}
