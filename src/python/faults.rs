//! Builds fault requests from Python arguments.

use super::arguments::parse_node;
use hustings_node::client::messages::{InjectFaultsRequest, LinkFault};
use pyo3::prelude::*;

/// `(source, target, cut, drop, delay_s, jitter_s)`.
pub(super) type Link = (String, String, bool, f64, f64, f64);

/// Converts the links of a request. The node checks the limits.
pub(super) fn request(py: Python<'_>, links: Vec<Link>) -> PyResult<InjectFaultsRequest> {
    let link = |(source, target, cut, drop_ratio, delay_s, jitter_s): Link| {
        Ok(LinkFault {
            from_node: parse_node(py, "source", &source)?.0,
            to_node: parse_node(py, "target", &target)?.0,
            cut,
            drop_ratio,
            delay_s,
            jitter_s,
        })
    };
    let links = links.into_iter().map(link).collect::<PyResult<_>>()?;
    Ok(InjectFaultsRequest { links, ..Default::default() })
}
