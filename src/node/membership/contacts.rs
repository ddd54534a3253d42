//! The order in which a node without a leader calls the nodes that it knows.

use std::collections::BTreeSet;

/// The addresses that a node knows now. They are collected anew for each call, so members that have left are forgotten.
pub(super) struct Contacts {
    /// Voters, and addresses that the user gave. One of the voters leads.
    first: Vec<String>,
    /// Other members. They only help if all voters have moved or were replaced.
    others: Vec<String>,
}

impl Contacts {
    /// `own`: this node's address.
    pub(super) fn new(
        first: impl Iterator<Item = String>,
        others: impl Iterator<Item = String>,
        own: &str,
    ) -> Self {
        // The voter of a restored backup has no address yet.
        let mut seen = BTreeSet::from([own.to_owned(), String::new()]);
        let first = first.filter(|it| seen.insert(it.clone())).collect();
        Contacts { first, others: others.filter(|it| seen.insert(it.clone())).collect() }
    }

    /// The address for the call with this number. Each round calls all of the first ones, and then one of the others.
    pub(super) fn at(&self, turn: usize) -> Option<&String> {
        let length = (self.first.len() + self.others.len().min(1)).max(1);
        let (round, place) = (turn / length, turn % length);
        self.first.get(place).or_else(|| self.others.get(round % self.others.len().max(1)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &String> {
        self.first.iter().chain(&self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(first: &str, others: &str) -> String {
        let [first, others] = [first, others].map(|all| all.chars().map(String::from));
        let contacts = Contacts::new(first, others, "m");
        (0..9).map(|turn| contacts.at(turn).map_or("-", String::as_str)).collect()
    }

    #[test]
    fn voters_are_called_first_and_in_every_round() {
        assert_eq!(calls("VUV", "aVbmcdefg"), "VUaVUbVUc");
        assert_eq!(calls("VU", ""), "VUVUVUVUV");
        assert_eq!(calls("", "ab"), "ababababa");
        assert_eq!(calls("m", "m"), "---------");
    }
}
