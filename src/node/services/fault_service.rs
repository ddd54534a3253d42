//! Sets and removes faults on this node when a client calls `InjectFaults`, and records them in the history.

use crate::clock::RATES;
use crate::membership::Handles;
use crate::net::faults::{LinkFault, check_delay};
use crate::proto as pb;
use hustings_core::error::{Error, Result, within};
use hustings_core::ids::NodeId;
use hustings_core::record::{Cause, Fields};
use hustings_core::record::{Record, RecordKind};
use std::sync::Arc;
use tonic::Status;

pub struct FaultService {
    pub(crate) node: Arc<Handles>,
    /// True if clients may set faults on this node.
    pub(crate) is_allowed: bool,
}

impl FaultService {
    /// Applies the faults that a client requests, if clients may.
    pub(crate) fn inject(&self, request: pb::InjectFaultsRequest) -> Result<(), Status> {
        if !self.is_allowed {
            let error = Error::FaultInjectionDisabled { node: self.node.me.name.clone() };
            return Err(Status::permission_denied(error.to_string()));
        }
        self.apply(request).map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// Applies all requested faults, or none if one is invalid.
    pub(crate) fn apply(&self, request: pb::InjectFaultsRequest) -> Result<()> {
        let links = request.links.iter().map(|link| link_in(link, self.node.me.id));
        let links = links.collect::<Result<Vec<_>>>()?;
        let rate = request.clock_rate.map(check_rate).transpose()?;
        let mut rows = Vec::new();
        if request.heal {
            self.node.injector.table.heal();
            rows.extend(self.set_clock(1.0));
        }
        for (from, to, fault) in links {
            let before = self.node.injector.table.fault(from, to);
            self.node.injector.table.set(from, to, fault)?;
            // Only the sender's node records a link fault, so that the cluster's history has it once.
            if from == self.node.me.id {
                rows.extend(changes(before, fault, to));
            }
        }
        if let Some(rate) = rate {
            rows.extend(self.set_clock(rate));
        }
        if request.quiet {
            rows.clear();
        }
        if !request.note.is_empty() {
            let fields = Fields::from_text(RecordKind::Fault.into_str(), &request.note);
            rows.push(Record { fields, ..Record::new(RecordKind::Fault).detail(request.note) });
        }
        request.records.into_iter().for_each(|row| self.node.history.adopt(row));
        for row in rows {
            self.node.history.push(row);
        }
        Ok(())
    }

    /// All faults on links of this node.
    pub(crate) fn links_out(&self) -> Vec<pb::LinkFault> {
        let out = |(from, to, fault): (NodeId, NodeId, LinkFault)| pb::LinkFault {
            from_node: from.0,
            to_node: to.0,
            cut: fault.cut,
            drop_ratio: fault.drop_ratio,
            delay_s: fault.delay.as_secs_f64(),
            jitter_s: fault.jitter.as_secs_f64(),
        };
        self.node.injector.table.faults().into_iter().map(out).collect()
    }

    fn set_clock(&self, rate: f64) -> Option<Record> {
        if self.node.clock.rate() == rate {
            return None;
        }
        self.node.clock.set_rate(rate);
        Some(Record::fault(Cause::CLOCK).subject(self.node.me.id).value(rate))
    }
}

fn link_in(link: &pb::LinkFault, me: NodeId) -> Result<(NodeId, NodeId, LinkFault)> {
    let (from, to) = (NodeId(link.from_node), NodeId(link.to_node));
    if (from == me) == (to == me) || from.0 == 0 || to.0 == 0 {
        let problem = format!("{from} -> {to}: exactly one end must be this node, {me}");
        return Err(Error::config("links", problem));
    }
    let fault = LinkFault {
        cut: link.cut,
        drop_ratio: link.drop_ratio,
        delay: check_delay("delay_s", link.delay_s)?,
        jitter: check_delay("jitter_s", link.jitter_s)?,
    };
    fault.check()?;
    Ok((from, to, fault))
}

fn check_rate(rate: f64) -> Result<f64> {
    within("clock_rate", rate, RATES.0..=RATES.1)
}

/// The history records for a changed fault on the link to `to`.
fn changes(before: LinkFault, after: LinkFault, to: NodeId) -> Vec<Record> {
    let row = |cause, value| Record::fault(cause).subject(to).value(value);
    let mut rows = Vec::new();
    if before.cut != after.cut {
        rows.push(row(if after.cut { Cause::CUT } else { Cause::HEALED }, 0.0));
    }
    if (before.delay, before.jitter) != (after.delay, after.jitter) {
        rows.push(row(Cause::DELAYED, after.delay.as_secs_f64()));
    }
    if before.drop_ratio != after.drop_ratio {
        rows.push(row(Cause::LOSSY, after.drop_ratio));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::faults::MAX_DELAY;

    const ME: NodeId = NodeId(1);

    #[test]
    fn every_change_is_a_row_and_no_change_is_none() {
        let good = LinkFault::default();
        let bad = LinkFault { cut: true, drop_ratio: 0.5, delay: MAX_DELAY, jitter: MAX_DELAY };
        let words = |before, after| {
            let rows = changes(before, after, NodeId(2));
            rows.iter().map(|row| (row.detail.clone(), row.value)).collect::<Vec<_>>()
        };
        let row = |detail: &str, value| (detail.to_owned(), value);
        assert_eq!(words(good, bad), [row("cut", 0.0), row("delayed", 60.0), row("lossy", 0.5)]);
        assert_eq!(words(bad, good), [row("healed", 0.0), row("delayed", 0.0), row("lossy", 0.0)]);
        assert!(words(bad, bad).is_empty());
    }

    #[test]
    fn a_link_has_this_node_at_one_end_and_values_within_bounds() {
        let link = |from_node, to_node| pb::LinkFault { from_node, to_node, ..Default::default() };
        assert!(link_in(&link(1, 2), ME).is_ok() && link_in(&link(2, 1), ME).is_ok());
        for (from, to) in [(1, 1), (2, 3), (0, 1), (1, 0)] {
            let text = link_in(&link(from, to), ME).unwrap_err().to_string();
            assert!(text.starts_with("links: "), "{text}");
        }
        for (field, bad) in [
            ("delay_s", pb::LinkFault { delay_s: 61.0, ..link(1, 2) }),
            ("delay_s", pb::LinkFault { delay_s: f64::NAN, ..link(1, 2) }),
            ("jitter_s", pb::LinkFault { jitter_s: -1.0, ..link(1, 2) }),
            ("drop_ratio", pb::LinkFault { drop_ratio: 1.5, ..link(1, 2) }),
        ] {
            let text = link_in(&bad, ME).unwrap_err().to_string();
            assert!(text.starts_with(field), "{text}");
        }
        for rate in [0.0, -1.0, f64::NAN, f64::INFINITY, 101.0] {
            assert!(check_rate(rate).unwrap_err().to_string().starts_with("clock_rate: "));
        }
    }
}
