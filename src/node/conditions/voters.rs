//! The conditions of the election: links that fail although heartbeats pass, and scores that cannot be compared.

use crate::raft::Consensus;
use hustings_core::conditions::{Condition, Kind};
use hustings_core::election::stalls::{Failure, LinkProblem};
use hustings_core::ids::NodeId;

const FIREWALL: &str = "look at its firewall, and for a wrong MTU";
const MTU: &str = "look for a link that drops large packets, such as one with a wrong MTU";

/// The conditions that the voter `me` knows of.
pub(super) fn find(consensus: &Consensus, me: &str) -> Vec<Condition> {
    let voters = consensus.voters();
    let name = |node: NodeId| voters.get(&node).map_or_else(String::new, |it| it.name.clone());
    let address = |node| consensus.address_of(node).unwrap_or_default();
    let of_link = |problem| {
        let (subject, text) = match problem {
            LinkProblem::VoterTakesNoCalls(node) => {
                let (name, address) = (name(node), address(node));
                let text = format!(
                    "voter {name} reaches {me}, but calls to it at {address} fail; {FIREWALL}"
                );
                (name, text)
            }
            LinkProblem::VoterGetsNoEntries(node) => {
                let name = name(node);
                let text =
                    format!("voter {name} gets the heartbeats of {me}, but not its entries; {MTU}");
                (name, text)
            }
            LinkProblem::CallsFail { follower, leader } => {
                let (follower, leader) = (name(follower), name(leader));
                let text = format!(
                    "voter {follower} hears its leader {leader}, but its calls to {leader} fail; look for a firewall \
                     or a wrong MTU between them"
                );
                (follower, text)
            }
            LinkProblem::GaveWay(failure, left) => {
                let (why, remedy) = match failure {
                    Failure::Calls => ("the other voters could not call it", FIREWALL),
                    Failure::Entries => ("its entries did not reach the other voters", MTU),
                };
                let seconds = left.as_secs() + 1;
                let text = format!(
                    "voter {me} gave way as leader, since {why}, and ranks last for {seconds} s more; {remedy}"
                );
                return Condition::new(Kind::GaveWay, me, false, text);
            }
        };
        Condition::new(Kind::Link, &subject, true, text)
    };
    let formulas = consensus.formulas();
    let of_formulas = formulas.unusual().map(|(node, formula)| {
        let (name, formula) = (name(node), formula.as_str());
        let effect = match formulas.usual() {
            Some(usual) => format!("than most ({}), so it ranks last", usual.as_str()),
            None => "than some others, so scores cannot be compared".to_owned(),
        };
        let text = format!(
            "voter {name} has other score settings ({formula}) {effect}; give all voters the same profile and weights"
        );
        Condition::new(Kind::ScoreSettings, &name, false, text)
    });
    consensus.link_problems().into_iter().map(of_link).chain(of_formulas).collect()
}
