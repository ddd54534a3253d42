//! Plain Raft keeps the rules of the paper under faults, and no profile is held up by a voter with an old log.

use crate::simulation::{chaos, secs};
use hustings_core::config::Config;
use hustings_sim::script::{Action, Step, Who};
use hustings_sim::{Spec, simulate};

#[test]
fn plain_raft_keeps_the_rules_of_the_paper_whatever_fails() {
    for seed in 0..12 {
        let config = Config::profile("raft").unwrap();
        let run = simulate(Spec { config, ..chaos([3, 5, 9][seed as usize % 3], seed, 20.0) });
        let violations = run.unwrap().violations;
        assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
    }
}

#[test]
fn two_of_three_elect_at_once_although_one_comes_back_with_an_old_log_and_a_high_term() {
    for (profile, seed) in ["raft", "lan"].into_iter().flat_map(|p| (0..20).map(move |s| (p, s))) {
        let step = |at, action| Step { at: secs(at), action };
        // Without these campaigns, only plain Raft would raise its term while it is cut off.
        let away = || Who::Named("n3".into());
        let mut script = vec![step(0.7, Action::Handover(Some(Who::Named("n1".into()))))];
        script.push(step(2.0, Action::Isolate(away())));
        script.extend((0..10).map(|n| step(3.0 + f64::from(n) / 20.0, Action::Campaign(away()))));
        // By default a voter pauses for seconds after ten failed elections. That pause is over by then.
        script.extend([step(8.0, Action::Kill(Who::Leader)), step(8.0, Action::Heal)]);
        let config = Config::profile(profile).unwrap();
        let spec = Spec { nodes: 3, seed, config, script, heal: false, ..Spec::default() };
        let run = simulate(Spec { duration: secs(9.0), ..spec }).unwrap();
        assert!(run.violations.is_empty(), "{profile}, seed {seed}: {:#?}", run.violations);
        assert_eq!(run.unfinished, None, "{profile}, seed {seed}");
        assert_eq!(&*run.reigns.last().unwrap().name, "n2", "{profile}, seed {seed}");
    }
}
