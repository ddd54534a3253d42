//! Settings whose value is a word or a text, such as the placement policy.

use super::Config;
use super::distances::Distances;
use crate::error::Result;
use crate::names::choose;
use crate::values::external::StoreUrl;
use std::sync::Arc;
use strum::VariantArray;

/// How the leader assigns queued tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Placement {
    /// `window` while all nodes are within the leader's reach, otherwise `p2c`. Of tasks that were accepted together,
    /// the longest go first.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(crate) enum OutOfReach {
    /// The task waits until such a node moves closer or another node leads.
    #[default]
    Wait,
    /// A chain of members forwards the task, each within reach of the next.
    Relay,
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
        get: |config| config.placement.into_str().to_owned(),
        set: |config, text| {
            let problem = "is not a policy; choose one of";
            config.placement = choose(Placement::VARIANTS, "placement", text, problem)?;
            Ok(())
        },
    },
    Choice {
        name: "out_of_reach",
        doc: "a task that only nodes beyond the leader's reach could run: wait or relay",
        get: |config| config.out_of_reach.into_str().to_owned(),
        set: |config, text| {
            let problem = "is not a choice; choose one of";
            config.out_of_reach = choose(OutOfReach::VARIANTS, "out_of_reach", text, problem)?;
            Ok(())
        },
    },
    Choice {
        name: "external_store",
        doc: "a shared folder or s3://BUCKET/PREFIX for large values; empty: the voters keep them",
        get: |config| config.external_store.clone(),
        set: |config, text| {
            if !text.is_empty() {
                StoreUrl::parse(text)?;
            }
            config.external_store = text.to_owned();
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
