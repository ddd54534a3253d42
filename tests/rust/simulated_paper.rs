//! Plain Raft keeps the rules of the paper under faults, and no profile is held up by a voter with an old log.

use crate::simulation::{at, chaos, named, secs, sound};
use hustings_core::config::Config;
use hustings_sim::Spec;
use hustings_sim::script::{Action, Who};

#[test]
fn plain_raft_keeps_the_rules_of_the_paper_whatever_fails() {
    for seed in 0..12 {
        let config = Config::profile("raft").unwrap();
        let spec = Spec { config, ..chaos([3, 5, 9][seed as usize % 3], seed, 20.0) };
        sound(spec, &format!("seed {seed}"));
    }
}

#[test]
fn two_of_three_elect_at_once_although_one_comes_back_with_an_old_log_and_a_high_term() {
    for (profile, seed) in ["raft", "lan"].into_iter().flat_map(|p| (0..20).map(move |s| (p, s))) {
        // Without these campaigns, only plain Raft would raise its term while it is cut off.
        let mut script = vec![at(0.7, Action::Handover(Some(named(1))))];
        script.push(at(2.0, Action::Isolate(named(3))));
        script.extend((0..10).map(|n| at(3.0 + f64::from(n) / 20.0, Action::Campaign(named(3)))));
        // By default a voter pauses for seconds after ten failed elections. That pause is over by then.
        script.extend([at(8.0, Action::Kill(Who::Leader)), at(8.0, Action::Heal)]);
        let config = Config::profile(profile).unwrap();
        let spec = Spec { nodes: 3, seed, config, script, heal: false, ..Spec::default() };
        let run = sound(Spec { duration: secs(9.0), ..spec }, &format!("{profile}, seed {seed}"));
        assert_eq!(run.unfinished, None, "{profile}, seed {seed}");
        assert_eq!(&*run.reigns.last().unwrap().name, "n2", "{profile}, seed {seed}");
    }
}
