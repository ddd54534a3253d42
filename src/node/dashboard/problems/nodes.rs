//! The problems of nodes and of the election.

use super::history::{Cut, History, side_of, sides};
use super::{Kind, Problem, joined, names, now, plural};
use crate::client::json::{Event, Member, Status};
use crate::membership::founding::WITHOUT_FOUNDERS;
use hustings_core::conditions::Kind as ConditionKind;
use serde_json::{Value, json};

/// For so long after the loss of a leader, the voters may not have asked each other yet.
const ELECTION_S: f64 = 3.0;
const UNTIL_THEN: &str = "Until then no task is accepted or started.";

fn name(member: &Member) -> &str {
    &member.node.name
}

pub(super) fn find(
    status: &Status,
    history: &History,
    apart: &[String],
    led_at: Option<f64>,
) -> Vec<Problem> {
    if let missing @ [_, ..] = &*status.missing_founders {
        let founders = plural(missing.len() as u64, "founder");
        let addresses = names(missing.iter().map(String::as_str));
        let me = json!({ "quote": status.me.as_ref().map_or("", |me| &me.name) });
        let parts = json!([me, " waits for ", founders, " at ", addresses, "."]);
        return vec![Problem::new(Kind::MissingFounders, parts, format!("{WITHOUT_FOUNDERS}."))];
    }
    let all = &status.members;
    let is_alive = |wanted: &str| all.iter().any(|it| name(it) == wanted && it.alive);
    let mut members: Vec<_> = all.iter().filter(|it| it.alive || !is_alive(name(it))).collect();
    members.sort_by_key(|it| (name(it).len(), name(it)));
    let others =
        |one| members.iter().map(|it| name(it).to_owned()).filter(|it| it != one).collect();
    let own_cuts = apart.iter().map(|one| vec![vec![one.clone()], others(one)]);
    let sides = sides(&Vec::from_iter(history.cuts.iter().cloned().chain(own_cuts)));
    let leader = all.iter().find(|it| it.node.id == status.leader_node);
    let is_refused = |member: &Member| history.absence(member).is_some_and(|it| it.is_refused);
    let is_cut_off = |member: &&Member| {
        let side = side_of(&sides, name(member)).filter(|_| sides.len() > 1);
        let is_apart = side.is_some() && leader.is_none_or(|it| side_of(&sides, name(it)) != side);
        (apart.iter().any(|it| it == name(member)) || (is_apart && !member.alive))
            && !is_refused(member)
    };
    let (cut_off, mut gone): (Vec<&Member>, Vec<_>) = members.iter().copied().partition(is_cut_off);
    gone.retain(|it| !it.alive);

    let disks = gone.iter().filter_map(|it| Some(disk(it, history.disk_failure(it)?)));
    let mut found = Vec::from_iter(disks);
    let (voters, reachable) = (status.voters, status.voters_reachable);
    let majority = voters / 2 + 1;
    if status.leader_node.is_none() {
        let is_early = led_at.is_some_and(|at| now() - at < ELECTION_S);
        if reachable < majority
            && let Some(problem) = no_majority(status, history, &gone, &sides, is_early)
        {
            found.push(problem);
            return found;
        }
        let since = history.missing.values().map(|it| it.since).chain(led_at).reduce(f64::max);
        let though = (reachable >= majority)
            .then(|| format!(", though {reachable} of {} answer", plural(voters.into(), "voter")));
        let parts = json!(["Nobody leads", since_part(since), though, "."]);
        let advice = "An election takes about a second. If this lasts, see what they say:";
        found.push(Problem::new(Kind::NoLeader, parts, advice).with_command("events", None));
    } else if let Some(problem) = &status.problem {
        found.push(Problem::new(Kind::NoLeader, json!(problem), ""));
    }
    found.extend(external_store(&members));
    if !cut_off.is_empty() {
        let (who, verb) = (
            names(cut_off.iter().map(|it| name(it))),
            if cut_off.len() == 1 { " is" } else { " are" },
        );
        let parts = json!([who, verb, " cut off by a partition that was made on purpose."]);
        found.push(Problem { remedy: json!("heal"), ..Problem::new(Kind::CutOff, parts, "") });
    }
    // A node whose link is named runs, so it would not help to start it.
    let has_bad_link = |member: &Member| {
        let link = ConditionKind::Link.into_str();
        status.conditions.iter().any(|it| it.kind == link && it.subject == name(member))
    };
    gone.retain(|it| history.disk_failure(it).is_none() && !has_bad_link(it));
    let answers_heartbeats = |member: &mut &Member| {
        member.node.voter && leader.is_some() && reachable == voters && !is_refused(member)
    };
    let closed = Vec::from_iter(gone.extract_if(.., answers_heartbeats).map(name));
    if !closed.is_empty() {
        let parts = json!([
            "All voters answer heartbeats, but the leader has no stream of tasks to ",
            names(closed),
            "; if this lasts, look for a firewall or a wrong MTU."
        ]);
        found.push(Problem { name: "link".into(), ..Problem::new(Kind::NodeGone, parts, "") });
    }
    if !gone.is_empty() {
        let times = gone.iter().filter_map(|it| Some(history.absence(it)?.since));
        let since = since_part(times.reduce(f64::min));
        let (verb, them, logs) = if gone.len() == 1 {
            (" does", "it", "Its log says")
        } else {
            (" do", "them", "Their logs say")
        };
        let (kind, effect) = match reachable <= majority && gone.iter().any(|it| it.node.voter) {
            true => (Kind::LastMajority, "If one more voter is lost, everything stops."),
            false => (Kind::NodeGone, "The others do the work."),
        };
        let who = names(gone.iter().map(|it| name(it)));
        let parts = json!([who, verb, " not answer", since, "; start ", them, " again."]);
        found.push(Problem {
            remedy: to_start(&gone),
            ..Problem::new(kind, parts, format!("{effect} {logs} why."))
        });
    }
    found
}

fn external_store(members: &[&Member]) -> Vec<Problem> {
    let mut nodes = std::collections::BTreeMap::<_, Vec<_>>::new();
    for member in members.iter().filter(|it| it.alive) {
        if let Some(problem) = &member.store_problem {
            nodes.entry(problem.as_str()).or_default().push(name(member));
        }
    }
    let advice = "Their large values pass the leader. While that cannot use the store, tasks wait.";
    let problem = |(problem, who): (&str, Vec<&str>)| {
        let parts = json!(["On ", names(who), ", ", { "quote": problem }, "."]);
        Problem::new(Kind::ExternalStore, parts, advice)
    };
    nodes.into_iter().map(problem).collect()
}

fn since_part(at: Option<f64>) -> Value {
    at.map_or(Value::Null, |at| json!([" since ", { "at": at }]))
}

fn to_start(members: &[&Member]) -> Value {
    members.iter().map(|it| json!({ "name": it.node.name, "address": it.node.address })).collect()
}

fn disk(member: &Member, row: &Event) -> Problem {
    let (what, advice) = match row.cause.as_str() {
        "full" => (json!("is full"), "Make room where its data directory is"),
        _ => (json!(["failed: ", { "quote": row.detail }]), "Look at that disk"),
    };
    let at = json!({ "at": row.at_us as f64 / 1e6 });
    let parts = json!([{ "quote": name(member) }, " stopped at ", at, ": its disk ", what, "."]);
    Problem {
        remedy: to_start(&[member]),
        ..Problem::new(Kind::Disk, parts, format!("{advice}, then start the node again."))
    }
}

fn no_majority(
    status: &Status,
    history: &History,
    gone: &[&Member],
    sides: &Cut,
    is_early: bool,
) -> Option<Problem> {
    let (need, reachable) = (status.voters as usize / 2 + 1, status.voters_reachable as usize);
    let voters = plural(status.voters.into(), "voter");
    let gone: Vec<&Member> = gone.iter().copied().filter(|it| it.node.voter).collect();
    let is_gone = |member: &Member| gone.iter().any(|it| it.node.id == member.node.id);
    let there = status.members.iter().filter(|it| it.node.voter && !is_gone(it));
    let there: Vec<&str> = there.map(name).collect();
    let sides = sides.iter().map(|side| {
        Vec::from_iter(side.iter().map(String::as_str).filter(|it| there.contains(it)))
    });
    let sides: Vec<_> = sides.filter(|side| !side.is_empty()).collect();
    let nothing_lost = format!("{UNTIL_THEN} What was accepted is not lost.");
    if sides.len() > 1 && there.len() >= need && sides.iter().all(|side| side.len() < need) {
        let sides = joined(sides.into_iter().map(names), " | ");
        let parts =
            json!([format!("No side of the partition has {need} of {voters}: "), sides, "."]);
        return Some(Problem {
            remedy: json!("heal"),
            ..Problem::new(Kind::NoMajority, parts, nothing_lost)
        });
    }
    if gone.is_empty() {
        let sentence = format!("Only {reachable} of {voters} can be reached, and it takes {need}.");
        let advice = format!("Look at the network between them. {nothing_lost}");
        return (!is_early).then(|| Problem::new(Kind::NoMajority, json!(sentence), advice));
    }
    let known: Vec<_> = gone.iter().map(|it| history.absence(it)).collect();
    let minute = |at: usize| known[at].map(|it| (it.since / 60.0) as u64);
    let is_one_time = (0..gone.len()).all(|at| minute(at) == minute(0));
    let since =
        |at: usize, is_shown: bool| since_part(known[at].filter(|_| is_shown).map(|it| it.since));
    let who = gone
        .iter()
        .enumerate()
        .map(|(at, it)| json!([{ "quote": name(it) }, since(at, !is_one_time)]));
    let verb = match (known.iter().all(|it| it.is_some_and(|it| it.is_refused)), gone.len()) {
        (true, 1) => " refuses connections",
        (true, _) => " refuse connections",
        (false, 1) => " does not answer",
        (false, _) => " do not answer",
    };
    let which = match need - reachable {
        _ if gone.len() == 1 => "it".to_owned(),
        lacking if gone.len() <= lacking => "them".to_owned(),
        1 => "one of them".to_owned(),
        lacking => format!("{lacking} of them"),
    };
    let parts = json!([joined(who, ", "), verb, since(0, is_one_time), "; start ", which, "."]);
    let advice = format!(
        "{UNTIL_THEN} Voters without a data directory come back empty; then hustings status says what to do."
    );
    Some(Problem { remedy: to_start(&gone), ..Problem::new(Kind::NoMajority, parts, advice) })
}
