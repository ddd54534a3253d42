//! Reads from the records who is missing, whose disk has failed, and which partitions are in force.

use crate::client::json::{Event, Member};
use std::collections::BTreeMap;

const MAX_ROWS: usize = 6_000;

/// The names on each side.
pub(super) type Cut = Vec<Vec<String>>;

#[derive(Clone, Copy)]
pub(super) struct Absence {
    /// When the node was last heard, in seconds since 1970.
    pub since: f64,
    /// Its port refuses connections.
    pub is_refused: bool,
}

#[derive(Default)]
pub(super) struct History {
    rows: Vec<Event>,
    /// By id.
    pub(super) missing: BTreeMap<String, Absence>,
    /// By name: the position in `rows` of the failure that has stopped the node.
    failed_disks: BTreeMap<String, usize>,
    pub(super) cuts: Vec<Cut>,
}

impl History {
    pub(super) fn add(&mut self, rows: impl IntoIterator<Item = Event>) {
        let before = self.rows.len();
        self.rows.extend(rows);
        if self.rows.len() == before {
            return;
        }
        // The rows of several nodes arrive in any order, so all are read again.
        let mut rows = std::mem::take(self).rows;
        rows.sort_by_key(|row| row.at_us);
        rows.drain(..rows.len().saturating_sub(MAX_ROWS));
        rows.iter().enumerate().for_each(|(at, row)| self.read(at, row));
        self.rows = rows;
    }

    pub(super) fn absence(&self, member: &Member) -> Option<Absence> {
        self.missing.get(member.node.id.as_ref()?).copied()
    }

    pub(super) fn disk_failure(&self, member: &Member) -> Option<&Event> {
        self.rows.get(*self.failed_disks.get(&member.node.name)?)
    }

    fn read(&mut self, position: usize, row: &Event) {
        let (kind, cause) = (row.kind.as_str(), row.cause.as_str());
        let [node, subject] = [&row.node, &row.subject].map(|id| id.as_deref().unwrap_or_default());
        // A script writes faults in the name of their node.
        if kind != "fault" {
            self.missing.remove(node);
        }
        match kind {
            "false_suspicion" | "member_joined" => drop(self.missing.remove(subject)),
            "suspected" | "member_lost" => {
                // Only a member can be lost, so the node was heard after an earlier suspicion.
                let earlier = self.missing.get(subject).filter(|_| kind == "suspected");
                let since = earlier.map_or(row.at_us as f64 / 1e6 - row.value, |it| it.since);
                let absence = Absence { since, is_refused: cause == "refused" };
                self.missing.insert(subject.to_owned(), absence);
            }
            "storage_failed" => drop(self.failed_disks.insert(row.node_name.clone(), position)),
            "node_started" => drop(self.failed_disks.remove(&row.node_name)),
            "fault" if cause == "healed" && ["", node].contains(&subject) => self.cuts.clear(),
            "fault" if cause == "partitioned" => {
                let before = sides(&self.cuts);
                self.cuts.push(row.groups.clone());
                // When one of several nodes is connected again, the row has the cuts that are left.
                if sides(&self.cuts) == before {
                    self.cuts = vec![row.groups.clone()];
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
