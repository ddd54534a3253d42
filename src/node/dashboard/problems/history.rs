//! Reads from the records who is missing, whose disk has failed, and which partitions are in force.

use super::{list, number, text};
use serde_json::Value;
use std::collections::BTreeMap;

const MAX_ROWS: usize = 6_000;

/// The names on each side.
pub(super) type Cut = Vec<Vec<String>>;

#[derive(Default)]
pub(super) struct History {
    rows: Vec<Value>,
    /// By id: when the node was last heard, and whether its port refuses connections.
    pub(super) missing: BTreeMap<String, (f64, bool)>,
    /// By name: the row of the failure that has stopped the node.
    pub(super) failed_disks: BTreeMap<String, Value>,
    pub(super) cuts: Vec<Cut>,
}

impl History {
    pub(super) fn add(&mut self, rows: impl IntoIterator<Item = Value>) {
        let before = self.rows.len();
        self.rows.extend(rows);
        if self.rows.len() == before {
            return;
        }
        // The rows of several nodes arrive in any order, so all are read again.
        let mut rows = std::mem::take(self).rows;
        rows.sort_by_key(|row| number(&row["at_us"]) as u64);
        rows.drain(..rows.len().saturating_sub(MAX_ROWS));
        rows.iter().for_each(|row| self.read(row));
        self.rows = rows;
    }

    fn read(&mut self, row: &Value) {
        let [kind, cause, node, name, subject] =
            ["kind", "cause", "node", "node_name", "subject"].map(|it| text(&row[it]));
        // A script writes faults in the name of their node.
        if kind != "fault" {
            self.missing.remove(node);
        }
        match kind {
            "false_suspicion" | "member_joined" => drop(self.missing.remove(subject)),
            "suspected" | "member_lost" => {
                // Only a member can be lost, so the node was heard after an earlier suspicion.
                let earlier = self.missing.get(subject).filter(|_| kind == "suspected");
                let since =
                    earlier.map_or(number(&row["at_us"]) / 1e6 - number(&row["value"]), |it| it.0);
                self.missing.insert(subject.to_owned(), (since, cause == "refused"));
            }
            "storage_failed" => drop(self.failed_disks.insert(name.to_owned(), row.clone())),
            "node_started" => drop(self.failed_disks.remove(name)),
            "fault" if cause == "healed" && ["", node].contains(&subject) => self.cuts.clear(),
            "fault" if cause == "partitioned" => {
                let side = |side| list(side).iter().map(|name| text(name).to_owned()).collect();
                let cut: Cut = list(&row["groups"]).iter().map(side).collect();
                let before = sides(&self.cuts);
                self.cuts.push(cut.clone());
                // When one of several nodes is connected again, the row has the cuts that are left.
                if sides(&self.cuts) == before {
                    self.cuts = vec![cut];
                }
            }
            _ => {}
        }
    }
}

pub(super) fn side_of(cut: &Cut, name: &str) -> Option<usize> {
    cut.iter().position(|side| side.iter().any(|it| it == name))
}

/// The sides that all cuts leave. The nodes of one side hear each other, perhaps through others.
pub(super) fn sides(cuts: &[Cut]) -> Cut {
    let mut sides = Cut::new();
    for name in cuts.iter().flatten().flatten() {
        if side_of(&sides, name).is_some() {
            continue;
        }
        let hears = |other: &String| {
            cuts.iter()
                .all(|cut| side_of(cut, name).zip(side_of(cut, other)).is_none_or(|(a, b)| a == b))
        };
        let heard = sides.extract_if(.., |side| side.iter().any(hears));
        let side = heard.flatten().chain([name.clone()]).collect();
        sides.push(side);
    }
    sides
}
