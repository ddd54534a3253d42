//! Settings whose value is a word or a text, such as the placement policy.

use super::Config;
use super::distances::Distances;
use crate::error::{Error, Result};
use std::sync::Arc;

/// How the leader assigns queued tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Placement {
    /// `lpt` while all nodes are within the leader's reach; otherwise `p2c` with the longest tasks first.
    #[default]
    Auto,
    /// Tasks stay with the leader until a node has a free place. A node may hold a few milliseconds of work in advance.
    Window,
    /// Assign at once, to a random eligible node.
    Random,
    /// Assign at once, to the one of two random eligible nodes that would finish first.
    P2c,
    /// Like `window`, with the longest tasks first.
    Lpt,
}

/// What happens to a task that only nodes beyond the leader's reach could run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OutOfReach {
    /// The task waits until such a node moves closer or another node leads.
    #[default]
    Wait,
    /// A chain of members forwards the task, each within reach of the next.
    Relay,
}

impl Placement {
    pub const NAMES: &'static [&'static str] = &["auto", "window", "random", "p2c", "lpt"];
    const ALL: [Placement; 5] =
        [Placement::Auto, Placement::Window, Placement::Random, Placement::P2c, Placement::Lpt];

    pub fn parse(name: &str) -> Result<Self> {
        let found = Placement::ALL.into_iter().find(|policy| policy.name() == name);
        found.ok_or_else(|| not_a_choice("placement", name, "a policy", Placement::NAMES))
    }

    pub fn name(self) -> &'static str {
        match self {
            Placement::Auto => "auto",
            Placement::Window => "window",
            Placement::Random => "random",
            Placement::P2c => "p2c",
            Placement::Lpt => "lpt",
        }
    }
}

impl OutOfReach {
    pub(crate) const NAMES: &'static [&'static str] = &["wait", "relay"];

    pub(crate) fn parse(name: &str) -> Result<Self> {
        match name {
            "wait" => Ok(OutOfReach::Wait),
            "relay" => Ok(OutOfReach::Relay),
            other => Err(not_a_choice("out_of_reach", other, "a choice", OutOfReach::NAMES)),
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            OutOfReach::Wait => "wait",
            OutOfReach::Relay => "relay",
        }
    }
}

fn not_a_choice(field: &str, given: &str, what: &str, names: &[&str]) -> Error {
    let shown: String = given.chars().take(60).collect();
    Error::config(field, format!("{shown:?} is not {what}; choose one of {}", names.join(", ")))
}

pub struct Choice {
    /// The name in Python and TOML.
    pub name: &'static str,
    /// Description for `hustings config show`.
    pub doc: &'static str,
    pub get: fn(&Config) -> String,
    /// Checks and sets the value.
    pub set: fn(&mut Config, &str) -> Result<()>,
}

pub const CHOICES: &[Choice] = &[
    Choice {
        name: "placement",
        doc: "who gets a waiting task: auto, window, random, p2c or lpt",
        get: |config| config.placement.name().to_owned(),
        set: |config, text| {
            config.placement = Placement::parse(text)?;
            Ok(())
        },
    },
    Choice {
        name: "out_of_reach",
        doc: "a task that only nodes beyond the leader's reach could run: wait or relay",
        get: |config| config.out_of_reach.name().to_owned(),
        set: |config, text| {
            config.out_of_reach = OutOfReach::parse(text)?;
            Ok(())
        },
    },
    Choice {
        name: "distances",
        doc: "distances by names of nodes: name, tab, name, tab, number on a line",
        get: |config| config.distances.to_text(),
        set: |config, text| {
            config.distances = Arc::new(Distances::parse(text)?);
            Ok(())
        },
    },
];
