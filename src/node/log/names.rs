//! The names of the nodes that this process has heard of, for texts that people read. Ids are random, so one table
//! serves all clusters.

use crate::platform::lock;
use hustings_core::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

/// Beyond this number the oldest names are forgotten.
const MAX_NAMES: usize = 10_000;

static NAMES: Mutex<(BTreeMap<NodeId, String>, VecDeque<NodeId>)> =
    Mutex::new((BTreeMap::new(), VecDeque::new()));

pub(crate) fn learn(node: NodeId, name: &str) {
    let (names, order) = &mut *lock(&NAMES);
    if name.is_empty() || names.contains_key(&node) {
        return;
    }
    names.insert(node, name.to_owned());
    order.push_back(node);
    if order.len() > MAX_NAMES
        && let Some(oldest) = order.pop_front()
    {
        names.remove(&oldest);
    }
}

/// The name of a node, or its id if the name is unknown.
pub fn name_of(node: NodeId) -> String {
    lock(&NAMES).0.get(&node).map_or_else(|| node.to_string(), String::clone)
}
