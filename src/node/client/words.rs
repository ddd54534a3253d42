//! Texts for values of the client protocol, as used in Python's dicts and in the dashboard's JSON.

use super::messages::{Record, TaskState};
use hustings_core::error::Result;
use hustings_core::ids::{NodeId, TaskId};
use hustings_core::names::choose;
use std::collections::BTreeMap;
use strum::VariantArray;

/// Kinds of records that are hidden because every status contains the same values.
const SHOWN: [&str; 2] = ["scored", "loaded"];
/// Kinds of records that can come in thousands.
const MANY: [&str; 6] =
    ["stolen", "copied", "retried", "reassigned", "task_failed", "late_completion"];

/// A node's id as text; `None` for 0.
pub fn node_text(id: u64) -> Option<String> {
    (id != 0).then(|| NodeId(id).to_string())
}

/// Id and name of the node that a record is from. A fault of the whole network is from none, whichever node stores it.
pub fn author(row: &Record) -> (Option<String>, &str) {
    match row.kind == "fault" && row.subject == 0 {
        true => (Some(String::new()), ""),
        false => (node_text(row.node), &row.node_name),
    }
}

/// A task's id as a UUID; `None` if there is none.
pub fn task_text(id: &[u8]) -> Option<String> {
    TaskId::from_bytes(id).map(|id| id.to_string())
}

/// Replaces NaN and negative zero by 0, since charts and JSON cannot show them.
pub fn number(value: f64) -> f64 {
    if value.is_nan() { 0.0 } else { value + 0.0 }
}

/// The state with this name; the error lists all names.
pub fn state(name: &str) -> Result<TaskState> {
    choose(&TaskState::VARIANTS[1..], "state", name, "is not a state; choose one of")
}

/// Shortens a list of records for display. Drops records whose values every status contains. Of frequent similar
/// records, keeps only the last one, with their number.
pub fn condense(rows: &[Record]) -> Vec<(&Record, u64)> {
    let mut told: Vec<(&Record, u64)> = Vec::new();
    let mut alike: BTreeMap<(&str, NodeId, &str), usize> = BTreeMap::new();
    for row in rows.iter().filter(|row| !SHOWN.contains(&row.kind.as_str())) {
        if !MANY.contains(&row.kind.as_str()) {
            told.push((row, 1));
            continue;
        }
        let key = (row.kind.as_str(), NodeId(row.subject), row.detail.as_str());
        let at = *alike.entry(key).or_insert(told.len());
        match told.get_mut(at) {
            Some(found) => *found = (row, found.1 + 1),
            None => told.push((row, 1)),
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: &str, subject: u64, detail: &str) -> Record {
        Record { kind: kind.to_owned(), subject, detail: detail.to_owned(), ..Record::default() }
    }

    #[test]
    fn every_state_is_found_by_its_word() {
        for word in
            ["pending", "assigned", "succeeded", "failed", "cancelled", "quarantined", "expired"]
        {
            assert_eq!(state(word).ok().map(<&str>::from), Some(word));
        }
        for bad in ["unknown", "", &"x".repeat(1_000)] {
            let problem = state(bad).unwrap_err().to_string();
            assert!(problem.contains("choose one of pending, assigned"), "{problem}");
            assert!(problem.len() < 200, "{problem}");
        }
    }

    #[test]
    fn alike_rows_of_what_comes_by_the_thousand_are_counted() {
        let rows = [
            row("scored", 1, ""),
            row("stolen", 1, "n2"),
            row("voted", 1, ""),
            row("stolen", 1, "n2"),
            row("stolen", 1, "n3"),
            row("voted", 1, ""),
        ];
        let told = condense(&rows);
        let found: Vec<(&str, u64)> = told.iter().map(|(row, n)| (row.kind.as_str(), *n)).collect();
        assert_eq!(found, [("stolen", 2), ("voted", 1), ("stolen", 1), ("voted", 1)]);
    }
}
