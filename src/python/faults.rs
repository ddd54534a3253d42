//! Builds fault requests from Python arguments.

use super::arguments::parse_node;
use hustings_core::proto::{NodeNames, Record, RecordFields};
use hustings_node::client::messages::{InjectFaultsRequest, LinkFault};
use pyo3::prelude::*;

/// `(source, target, cut, drop, delay_s, jitter_s)`.
pub(super) type Link = (String, String, bool, f64, f64, f64);

/// Converts the links of a request. The node checks the limits.
pub(super) fn request(links: Vec<Link>) -> PyResult<InjectFaultsRequest> {
    let link = |(source, target, cut, drop_ratio, delay_s, jitter_s): Link| {
        Ok(LinkFault {
            from_node: parse_node("source", &source)?.0,
            to_node: parse_node("target", &target)?.0,
            cut,
            drop_ratio,
            delay_s,
            jitter_s,
        })
    };
    let links = links.into_iter().map(link).collect::<PyResult<_>>()?;
    Ok(InjectFaultsRequest { links, ..Default::default() })
}

/// A script's row about a node that it has broken or repaired.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(super) struct FaultRow {
    at_us: u64,
    node: String,
    node_name: String,
    kind: String,
    detail: String,
    cause: String,
    groups: Vec<Vec<String>>,
}

impl FaultRow {
    pub(super) fn into_record(self) -> PyResult<Record> {
        let FaultRow { at_us, node, node_name, kind, detail, cause, groups } = self;
        let node = u64::from_str_radix(&node, 16)?;
        let groups = groups.into_iter().map(|names| NodeNames { names }).collect();
        let fields = Some(RecordFields { cause, groups, name: String::new() });
        Ok(Record {
            at_us,
            node,
            node_name,
            kind,
            subject: node,
            detail,
            fields,
            ..Record::default()
        })
    }
}
