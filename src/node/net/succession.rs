//! Tells clients about a change of leadership, and lets them name the term in which they expect a node to lead.
//!
//! Both use gRPC metadata and are only hints: a node still needs a quorum to serve clients as the leader.

use hustings_core::ids::{NodeId, Term};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

/// The term in which the called node or the named leader leads.
const TERM: &str = "hustings-term";
/// The id of the named leader, in hexadecimal.
const NODE: &str = "hustings-leader";
/// The address of the named leader.
const ADDRESS: &str = "hustings-leader-address";

/// The leader of a term and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    pub term: u64,
    pub node: NodeId,
    pub address: String,
}

/// The status that ends a client's streams when this node loses leadership. `to` is the probable next leader, if this
/// node voted for it.
pub(crate) fn moved(to: Option<&LeaderHint>) -> Status {
    let mut status = Status::unavailable("leadership moved; reconnect");
    let Some(LeaderHint { term, node, address }) = to else { return status };
    let Ok(address) = MetadataValue::try_from(address) else { return status };
    let Ok(id) = MetadataValue::try_from(node.to_string()) else { return status };
    let metadata = status.metadata_mut();
    metadata.insert(ADDRESS, address);
    metadata.insert(NODE, id);
    metadata.insert(TERM, MetadataValue::from(*term));
    status
}

/// The next leader that the end of a stream names.
pub(crate) fn named_in(status: &Status) -> Option<LeaderHint> {
    let metadata = status.metadata();
    let text = |key| metadata.get(key).and_then(|value| value.to_str().ok());
    let node = u64::from_str_radix(text(NODE)?, 16).ok().map(NodeId)?;
    let address = text(ADDRESS).filter(|address| !address.is_empty())?.to_owned();
    Some(LeaderHint { term: expected_in(metadata)?, node, address })
}

/// Adds the term in which the client expects the called node to lead.
pub(crate) fn expect<T>(mut request: Request<T>, term: Option<Term>) -> Request<T> {
    if let Some(term) = term {
        request.metadata_mut().insert(TERM, MetadataValue::from(term));
    }
    request
}

/// The term in which the caller expects this node to lead.
pub(crate) fn expected_in(metadata: &MetadataMap) -> Option<Term> {
    metadata.get(TERM)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_named_is_understood() {
        let to = LeaderHint { term: 7, node: NodeId(0xabc), address: "127.0.0.1:9".to_owned() };
        assert_eq!(named_in(&moved(Some(&to))), Some(to));
        assert_eq!(named_in(&moved(None)), None);
    }

    #[test]
    fn an_address_that_cannot_travel_is_not_named() {
        let to = LeaderHint { term: 7, node: NodeId(1), address: "a\nb".to_owned() };
        assert_eq!(named_in(&moved(Some(&to))), None);
    }

    #[test]
    fn what_is_expected_is_heard_and_nonsense_is_not() {
        let request = expect(Request::new(()), Some(12));
        assert_eq!(expected_in(request.metadata()), Some(12));
        assert_eq!(expected_in(expect(Request::new(()), None).metadata()), None);
        let mut request = Request::new(());
        request.metadata_mut().insert(TERM, MetadataValue::from_static("-1"));
        assert_eq!(expected_in(request.metadata()), None);
    }
}
