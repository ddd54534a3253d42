//! Finds the leader in the answers of nodes.

use crate::net::succession::LeaderHint;
use crate::proto::{Role, StatusResponse};
use hustings_core::election::lease::why_no_leader;
use hustings_core::ids::NodeId;

/// A node that answered.
#[derive(Clone)]
pub(super) struct Respondent {
    pub address: String,
    pub status: StatusResponse,
}

/// A node to connect to.
pub(super) struct Found {
    pub address: String,
    pub node: NodeId,
    /// The term that it leads, or the latest one it knows.
    pub term: u64,
    /// Other nodes say that it leads this term. It may not have won the election or may not be ready yet.
    pub expected: bool,
    /// Tells how the cluster takes arguments. `None` if no node reported that.
    pub status: Option<Box<StatusResponse>>,
}

impl Found {
    /// A leader of a later term than this one is a new leader.
    pub(crate) fn known_term(&self) -> u64 {
        if self.expected { self.term.saturating_sub(1) } else { self.term }
    }
}

impl From<&Respondent> for Found {
    fn from(Respondent { address, status }: &Respondent) -> Self {
        Found {
            address: address.clone(),
            node: own_id(status),
            term: status.term,
            expected: false,
            status: Some(Box::new(status.clone())),
        }
    }
}

impl From<LeaderHint> for Found {
    fn from(LeaderHint { term, node, address }: LeaderHint) -> Self {
        Found { address, node, term, expected: true, status: None }
    }
}

/// The node to connect to according to an answer: the answering node itself, or a leader of a later term than `after`.
pub(super) fn leader_in(answer: &Respondent, after: Option<u64>) -> Option<Found> {
    if leads(&answer.status) {
        return Some(answer.into());
    }
    let StatusResponse { term, leader_node, leader_address, .. } = &answer.status;
    let news = after.is_some_and(|after| *term > after) && *leader_node != 0;
    // If the node names itself, it may not be ready yet. It will report itself once it is.
    let elsewhere = !leader_address.is_empty() && NodeId(*leader_node) != own_id(&answer.status);
    (news && elsewhere).then(|| {
        let (term, node, address) = (*term, NodeId(*leader_node), leader_address.clone());
        let status = Some(Box::new(answer.status.clone()));
        Found { status, ..LeaderHint { term, node, address }.into() }
    })
}

/// True for a leader that has its quorum's lease.
pub(super) fn leads(status: &StatusResponse) -> bool {
    status.role() == Role::Leader && status.leader_ready
}

/// True if a node that answered hears a leader that did not. That one may only be slow.
pub(super) fn names_leader(found: &[Respondent]) -> bool {
    let has_answered = |node| found.iter().any(|it| own_id(&it.status) == NodeId(node));
    found.iter().any(|it| it.status.leader_node != 0 && !has_answered(it.status.leader_node))
}

/// Describes the quorum according to the best informed answer.
pub(super) fn quorum_of<'a>(found: impl Iterator<Item = &'a StatusResponse>) -> String {
    let best = found.filter(|s| s.voters > 0).max_by_key(|s| (s.term, s.voters_reachable));
    match best {
        Some(s) => why_no_leader(s.voters_reachable as usize, s.voters as usize),
        None => "no voter answers".into(),
    }
}

/// Corrects a status for which no leader vouches: only a leader knows who lives. A member that was `asked` and is not
/// among those that `answered` is not alive, unless it is the leader that the node hears.
pub(super) fn mark_silent(status: &mut StatusResponse, asked: &[String], answered: &[NodeId]) {
    for told in &mut status.members {
        let Some(member) = &told.member else { continue };
        if asked.contains(&member.address) {
            told.alive = answered.contains(&NodeId(member.id)) || member.id == status.leader_node;
        }
    }
}

/// The id of the node that answered.
pub(super) fn own_id(status: &StatusResponse) -> NodeId {
    NodeId(status.me.as_ref().map_or(0, |me| me.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto;

    const ME: u64 = 1;

    fn answer(term: u64, leader: u64, ready: bool) -> Respondent {
        let role = if ready { Role::Leader } else { Role::Follower } as i32;
        let leader_address = if leader == 0 { String::new() } else { format!("host:{leader}") };
        let me = Some(proto::Member { id: ME, ..Default::default() });
        let status = StatusResponse {
            me,
            term,
            role,
            leader_node: leader,
            leader_address,
            leader_ready: ready,
            ..Default::default()
        };
        Respondent { address: "host:1".to_owned(), status }
    }

    fn check(answer: &Respondent, after: Option<u64>, expected: Option<(&str, bool)>) {
        let found = leader_in(answer, after);
        assert_eq!(found.as_ref().map(|f| (f.address.as_str(), f.expected)), expected);
    }

    #[test]
    fn a_node_that_leads_is_turned_to_whatever_its_term() {
        check(&answer(5, ME, true), None, Some(("host:1", false)));
        check(&answer(5, ME, true), Some(9), Some(("host:1", false)));
    }

    #[test]
    fn a_leader_of_a_later_term_is_expected_and_one_of_an_older_is_no_news() {
        check(&answer(6, 2, false), Some(5), Some(("host:2", true)));
        check(&answer(5, 2, false), Some(5), None);
        check(&answer(6, 2, false), None, None);
        check(&answer(6, 0, false), Some(5), None);
    }

    #[test]
    fn a_node_that_has_won_and_is_not_ready_says_so_itself_later() {
        check(&answer(6, ME, false), Some(5), None);
    }

    #[test]
    fn without_a_leader_those_who_do_not_answer_are_gone() {
        let member = |id: u64| proto::MemberStatus {
            member: Some(proto::Member { id, address: format!("host:{id}"), ..Default::default() }),
            alive: true,
            ..Default::default()
        };
        let mut status =
            StatusResponse { members: (1..=4).map(member).collect(), ..Default::default() };
        let asked = ["host:1", "host:2", "host:3"].map(str::to_owned);
        mark_silent(&mut status, &asked, &[NodeId(1), NodeId(3)]);
        let alive: Vec<bool> = status.members.iter().map(|told| told.alive).collect();
        assert_eq!(alive, [true, false, true, true], "nobody asked the fourth");
    }

    #[test]
    fn whoever_is_expected_to_lead_a_term_is_news_in_that_term() {
        let expected = leader_in(&answer(6, 2, false), Some(5)).unwrap();
        assert_eq!((expected.term, expected.known_term()), (6, 5));
        let leads = leader_in(&answer(6, ME, true), None).unwrap();
        assert_eq!((leads.term, leads.known_term()), (6, 6));
    }
}
