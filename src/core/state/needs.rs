//! What a task requires of a node, what a node offers, and what is in use. All are hard constraints. A *slot* runs one
//! task, a *label* must match, and a *resource* is an amount that running tasks use up.

use super::command::Member;
use crate::proto as pb;
use std::collections::BTreeMap;

/// Labels of one node or task.
pub(crate) const MAX_LABELS: usize = 32;
/// Bytes of a label's name or value, or of a resource's name.
pub const MAX_WORD: usize = 256;
/// Resources of one node or task, besides slots.
pub(crate) const MAX_RESOURCES: usize = 16;
/// Amounts are counted in thousandths, so that sums are exact.
pub const THOUSANDTHS: u64 = 1_000;
/// Largest amount of one resource, in thousandths.
pub(crate) const MAX_AMOUNT: u64 = 1_000_000_000_000_000 * THOUSANDTHS;
/// Slots of one node.
pub(crate) const MAX_SLOTS: u32 = 4_096;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Needs {
    /// Slots in use while the task runs, at least 1.
    pub slots: u32,
    /// Labels that the node must have, with these values.
    pub labels: BTreeMap<String, String>,
    /// Resources in use while the task runs, in thousandths.
    pub resources: BTreeMap<String, u64>,
}

impl Default for Needs {
    /// One slot on any node.
    fn default() -> Self {
        Needs { slots: 1, labels: BTreeMap::new(), resources: BTreeMap::new() }
    }
}

record! {
    Needs = pb::Needs { labels, resources }
    write(it) { slots: it.slots }
    read(it, keep) { slots: it.slots.max(1) }
}

// If a label or resource appears twice, the last one counts.
convert! {
    BTreeMap<String, String> = Vec<pb::Label>,
    |all| all.clone().into_iter().map(|(name, value)| pb::Label { name, value }).collect(),
    |all, _| Ok(all.into_iter().map(|label| (label.name, label.value)).collect())
}
convert! {
    BTreeMap<String, u64> = Vec<pb::Resource>,
    |all| all.iter().map(|(name, n)| pb::Resource { name: name.into(), thousandths: *n }).collect(),
    |all, _| Ok(all.into_iter().map(|resource| (resource.name, resource.thousandths)).collect())
}

impl Needs {
    /// True if the task needs only one slot.
    pub fn is_plain(&self) -> bool {
        self.slots <= 1 && self.labels.is_empty() && self.resources.is_empty()
    }

    /// Refuses requirements that no node can meet.
    pub fn check(&self) -> Result<(), String> {
        check_labels(&self.labels)?;
        check_resources(&self.resources)?;
        check_slots(self.slots, 1)
    }

    /// True if `node` could run the task when idle.
    pub(crate) fn is_met_by(&self, node: &Member) -> bool {
        self.slots.max(1) <= node.slots
            && self.labels.iter().all(|(name, value)| node.labels.get(name) == Some(value))
            && self.resources.iter().all(|(name, amount)| offered(node, name) >= *amount)
    }

    /// True if `node` has enough resources free when `taken` is in use. Ignores slots.
    pub fn fits(&self, node: &Member, taken: &Taken) -> bool {
        self.resources
            .iter()
            .all(|(name, amount)| taken.of(name).saturating_add(*amount) <= offered(node, name))
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len() + 8);
        let resources = self.resources.keys().map(|name| name.len() + 16);
        labels.chain(resources).sum::<usize>() + 8
    }
}

pub fn offered(node: &Member, resource: &str) -> u64 {
    node.resources.get(resource).copied().unwrap_or(0)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    amounts: BTreeMap<String, u64>,
}

impl Taken {
    pub fn of(&self, resource: &str) -> u64 {
        self.amounts.get(resource).copied().unwrap_or(0)
    }

    pub fn is_empty(&self) -> bool {
        self.amounts.values().all(|amount| *amount == 0)
    }

    pub fn take(&mut self, needs: &Needs) {
        for (name, amount) in &needs.resources {
            let taken = self.amounts.entry(name.clone()).or_default();
            *taken = taken.saturating_add(*amount);
        }
    }

    pub fn give_back(&mut self, needs: &Needs) {
        for (name, amount) in &needs.resources {
            if let Some(taken) = self.amounts.get_mut(name) {
                *taken = taken.saturating_sub(*amount);
            }
        }
    }

    /// The largest share in use of any resource that `node` offers, in thousandths.
    pub(crate) fn dominant_share(&self, node: &Member) -> u64 {
        let share = |(name, amount): (&String, &u64)| {
            let all = u128::from(offered(node, name).max(1));
            (u128::from(*amount) * u128::from(THOUSANDTHS) / all) as u64
        };
        self.amounts.iter().map(share).max().unwrap_or(0)
    }
}

pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    if labels.len() > MAX_LABELS {
        return Err(format!("labels: {} given; at most {MAX_LABELS}", labels.len()));
    }
    labels.iter().try_for_each(|(name, value)| {
        check_word("labels", name)?;
        check_word("labels", value)
    })
}

pub fn check_resources(resources: &BTreeMap<String, u64>) -> Result<(), String> {
    if resources.len() > MAX_RESOURCES {
        return Err(format!("resources: {} given; at most {MAX_RESOURCES}", resources.len()));
    }
    resources.iter().try_for_each(|(name, amount)| {
        check_word("resources", name)?;
        if *amount == 0 || *amount > MAX_AMOUNT {
            return Err(format!(
                "resources: {name}={} is out of bounds; it must lie in [0.001, {}]",
                *amount as f64 / THOUSANDTHS as f64,
                MAX_AMOUNT / THOUSANDTHS
            ));
        }
        Ok(())
    })
}

pub fn check_slots(slots: u32, least: u32) -> Result<(), String> {
    if (least..=MAX_SLOTS).contains(&slots) {
        return Ok(());
    }
    Err(format!("slots: {slots} is out of bounds; it must lie in [{least}, {MAX_SLOTS}]"))
}

pub fn check_word(field: &str, word: &str) -> Result<(), String> {
    if word.is_empty() || word.len() > MAX_WORD || word.chars().any(char::is_control) {
        let shown: String = word.escape_default().take(64).collect();
        return Err(format!(
            "{field}: \"{shown}\" must have 1 to {MAX_WORD} bytes and no control characters"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map<V: Copy>(pairs: &[(&str, V)]) -> BTreeMap<String, V> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect()
    }

    fn node() -> Member {
        let labels = BTreeMap::from([("zone".to_owned(), "eu".to_owned())]);
        Member { slots: 4, labels, resources: map(&[("gpu", 2_000)]), ..Member::default() }
    }

    fn needs(slots: u32, zone: Option<&str>, gpu: u64) -> Needs {
        let labels = zone.map(|zone| ("zone".to_owned(), zone.to_owned()));
        let resources = if gpu == 0 { BTreeMap::new() } else { map(&[("gpu", gpu)]) };
        Needs { slots, labels: labels.into_iter().collect(), resources }
    }

    #[test]
    fn a_node_meets_needs_by_slots_labels_and_resources() {
        let check = |needs: Needs, expected: bool| {
            assert_eq!(needs.is_met_by(&node()), expected, "{needs:?}");
        };
        check(Needs::default(), true);
        check(needs(4, None, 0), true);
        check(needs(5, None, 0), false);
        check(needs(1, Some("eu"), 2_000), true);
        check(needs(1, Some("us"), 0), false);
        check(needs(1, None, 2_001), false);
    }

    #[test]
    fn needs_survive_a_message_and_lies_are_refused_by_field() {
        let all = needs(2, Some("eu"), 500);
        assert_eq!(Needs::from_proto(all.to_proto()).unwrap(), all);
        assert!(all.check().is_ok() && Needs::from_proto(pb::Needs::default()).unwrap().is_plain());
        let lie = |thousandths| pb::Resource { name: "gpu".to_owned(), thousandths };
        let told = |resource| pb::Needs { resources: vec![resource], ..pb::Needs::default() };
        let refused = |needs| Needs::from_proto(needs).unwrap().check().unwrap_err();
        assert!(refused(told(lie(0))).contains("gpu=0"));
        assert!(refused(told(lie(u64::MAX))).contains("out of bounds"));
        let slots = pb::Needs { slots: 9_999, ..pb::Needs::default() };
        assert!(refused(slots).contains("slots: 9999"));
    }

    #[test]
    fn what_is_taken_is_given_back_exactly() {
        let mut taken = Taken::default();
        let third = needs(1, None, 333);
        for _ in 0..6 {
            assert!(third.fits(&node(), &taken));
            taken.take(&third);
        }
        assert!(!third.fits(&node(), &taken));
        assert_eq!(taken.dominant_share(&node()), 999);
        for _ in 0..6 {
            taken.give_back(&third);
        }
        assert_eq!(taken.dominant_share(&node()), 0);
    }

    #[test]
    fn impossible_labels_and_amounts_are_refused_by_name() {
        let many: BTreeMap<String, String> =
            (0..33).map(|i| (format!("l{i}"), "x".to_owned())).collect();
        assert!(check_labels(&many).unwrap_err().contains("at most 32"));
        let long = "x".repeat(257);
        for bad in ["", "a\nb", long.as_str()] {
            let labels = BTreeMap::from([("zone".to_owned(), bad.to_owned())]);
            assert!(check_labels(&labels).unwrap_err().starts_with("labels: "));
        }
        for bad in [0, MAX_AMOUNT + 1] {
            assert!(check_resources(&map(&[("gpu", bad)])).unwrap_err().contains("gpu="));
        }
        assert!(check_slots(0, 1).is_err() && check_slots(4_097, 1).is_err());
        assert!(check_slots(1, 1).is_ok() && check_slots(0, 0).is_ok());
    }
}
