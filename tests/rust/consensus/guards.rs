//! Provokes the three safety bugs of openraft before 0.10.2, which leaders of earlier releases still have, and the
//! second leader that a term can get after a rollback.

use super::{Group, OPEN, PATIENCE, task};
use futures::{StreamExt, stream};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::state::command::{Batch, Command};
use hustings_node::net::raft_transport::Lane;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// A settled group of three, of which only a follower still runs. Returns it with the dead leader's vote and last entry.
fn lone_follower() -> (Group, NodeId, pb::Vote, pb::LogId) {
    let mut group = Group::found(&[0.9, 0.5, 0.1]);
    group.write();
    let leader = group.settle();
    let (term, index) = group.nodes[&leader].consensus.view().last_log;
    let follower = group.best_but(&[leader]);
    group.until("the commit", |it| {
        (it.nodes[&follower].consensus.applied().1 == index).then_some(())
    });
    let others: Vec<_> = group.nodes.keys().copied().filter(|id| *id != follower).collect();
    // The other follower first, so that no new leader is elected.
    let (leaders, followers): (Vec<_>, Vec<_>) = others.into_iter().partition(|id| *id == leader);
    followers.into_iter().chain(leaders).for_each(|id| group.kill(id));
    (group, follower, pb::Vote { term, node: leader.0, granted: true }, pb::LogId { term, index })
}

fn blank(term: Term, index: LogIndex) -> pb::LogEntry {
    pb::LogEntry { term, index, level: 0, payload: Some(pb::log_entry::Payload::Blank(true)) }
}

/// Sends one append to `to`, and returns true if it confirms that.
fn is_confirmed(group: &Group, to: NodeId, append: pb::AppendEntries) -> bool {
    let node = &group.nodes[&to];
    node.runtime.as_ref().unwrap().block_on(async {
        let requests = stream::iter([Ok(append)]).boxed();
        let answer = node.consensus.on_append(Lane::Replication, requests).next().await;
        answer.is_some_and(|answer| answer.is_ok_and(|answer| answer.matching.is_some()))
    })
}

#[test]
fn a_repeated_heartbeat_is_refused_once_the_follower_has_a_later_term() {
    let (group, follower, vote, last) = lone_follower();
    let heartbeat = |term| pb::AppendEntries {
        vote: Some(pb::Vote { term, ..vote }),
        previous: Some(last),
        committed: Some(last),
        ..Default::default()
    };
    let (node, (sender, requests)) =
        (&group.nodes[&follower], tokio::sync::mpsc::unbounded_channel());
    let requests = tokio_stream::wrappers::UnboundedReceiverStream::new(requests).boxed();
    let mut answers = node.consensus.on_append(Lane::Heartbeat, requests);
    let mut repeat = || {
        sender.send(Ok(heartbeat(vote.term))).unwrap();
        let answer = node.runtime.as_ref().unwrap().block_on(answers.next()).unwrap().unwrap();
        (answer.matching, answer.higher_vote.map(|vote| vote.term))
    };
    assert_eq!([repeat(), repeat()], [(Some(last), None); 2]);
    assert!(is_confirmed(&group, follower, heartbeat(vote.term + 1)));
    assert_eq!(repeat(), (None, Some(vote.term + 1)));
}

#[test]
fn a_second_leader_of_the_followers_term_gets_no_answer() {
    let (group, follower, vote, last) = lone_follower();
    let heartbeat = |node| pb::AppendEntries {
        vote: Some(pb::Vote { node, ..vote }),
        previous: Some(last),
        ..Default::default()
    };
    let node = &group.nodes[&follower];
    let requests = stream::iter([Ok(heartbeat(!vote.node))]).boxed();
    let mut answers = node.consensus.on_append(Lane::Heartbeat, requests);
    let answer = node.runtime.as_ref().unwrap().block_on(answers.next());
    assert!(answer.is_none(), "{answer:?}");
    assert!(is_confirmed(&group, follower, heartbeat(vote.node)));
}

#[test]
fn a_follower_takes_no_append_that_leaves_a_gap() {
    let (group, follower, vote, last) = lone_follower();
    let append = |steps: &[u64]| pb::AppendEntries {
        vote: Some(vote),
        previous: Some(last),
        outline: None,
        committed: Some(last),
        entries: steps.iter().map(|step| blank(last.term, last.index + step)).collect(),
    };
    let end = || group.nodes[&follower].consensus.standing().last_log.1;
    for with_gap in [&[2][..], &[1, 3]] {
        assert!(!is_confirmed(&group, follower, append(with_gap)), "{with_gap:?}");
        assert_eq!(end(), last.index);
    }
    assert!(is_confirmed(&group, follower, append(&[1, 2])));
    assert_eq!(end(), last.index + 2);
}

#[test]
fn a_follower_applies_no_entry_for_the_commit_of_a_later_term() {
    let (group, follower, vote, last) = lone_follower();
    let next = pb::LogId { index: last.index + 1, ..last };
    let append = |committed| pb::AppendEntries {
        vote: Some(vote),
        previous: Some(last),
        outline: None,
        committed: Some(committed),
        entries: vec![blank(next.term, next.index)],
    };
    assert!(is_confirmed(&group, follower, append(last)));
    // In a later term another entry was committed at that index.
    assert!(!is_confirmed(&group, follower, append(pb::LogId { term: last.term + 2, ..next })));
    let applied = || group.nodes[&follower].consensus.applied().1;
    assert_eq!(applied(), last.index);
    assert!(is_confirmed(&group, follower, append(next)));
    group.until("the rightful commit", |_| (applied() == next.index).then_some(()));
}

#[test]
fn answers_to_requests_from_before_a_read_do_not_confirm_it() {
    let group = Group::found(&[0.9, 0.5, 0.1]);
    let leader = group.settle();
    let node = &group.nodes[&leader];
    let runtime = node.runtime.as_ref().unwrap();
    let (term, before) = node.consensus.view().last_log;
    let followers: Vec<_> = group.live().filter(|(id, _)| *id != leader).map(|it| it.1).collect();
    followers.iter().for_each(|follower| follower.answers.store(0, SeqCst));
    for id in 1..=2 {
        let commands = vec![Command::Submit { spec: Arc::new(task(id)), to: None }];
        drop(runtime.block_on(node.consensus.propose(term, Batch { at_ms: 1, commands })));
        let end = (term, before + id as u64);
        let has_arrived = || followers.iter().all(|it| it.consensus.view().last_log == end);
        group.until("the entry to arrive", |_| has_arrived().then_some(()));
    }
    let mut read = Box::pin(node.consensus.confirm());
    assert!(runtime.block_on(async { futures::poll!(&mut read) }).is_pending());
    // The first commit causes a request without entries, whose time must not count for the second answer.
    for id in 1..=2 {
        for follower in &followers {
            follower.answers.fetch_add(1, SeqCst);
        }
        group.until("the commit", |_| (node.consensus.applied().1 == before + id).then_some(()));
    }
    let read = runtime.block_on(async { tokio::time::timeout(PATIENCE, read).await }).unwrap();
    assert!(read.is_err(), "no voter has answered a request that was sent after the read began");
    followers.iter().for_each(|follower| follower.answers.store(OPEN, SeqCst));
    let now = &group.nodes[&group.settle()];
    now.runtime.as_ref().unwrap().block_on(now.consensus.confirm()).unwrap();
}
