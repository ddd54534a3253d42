//! Simulates leaders that answer heartbeats and cannot serve: behind a firewall, or on a link that drops large packets.

use crate::simulated_faults::{check, reigns_after, spec};
use crate::simulation::{at, named, secs, sound};
use hustings_core::config::Config;
use hustings_sim::bugs::Bug;
use hustings_sim::script::{Action, Who};
use hustings_sim::{Run, Spec, simulate};

const FAULTS: [fn(Who) -> Action; 2] = [Action::Firewall, Action::Narrow];

fn leaders_after(run: &Run, seconds: f64) -> Vec<&str> {
    reigns_after(run, seconds).iter().map(|reign| &*reign.name).collect()
}

#[test]
fn a_stalled_leader_is_replaced_within_seconds() {
    for (fault, nodes) in FAULTS.into_iter().flat_map(|fault| [(fault, 3), (fault, 5)]) {
        let make = || spec(nodes, 14.0, vec![at(5.0, fault(named(1)))]);
        check(&format!("{:?} of {nodes}", fault(named(1))), make, |run| {
            let [next] = reigns_after(run, 5.0)[..] else { panic!("{:#?}", run.reigns) };
            assert!(&*next.name == "n2" && next.began < secs(9.0), "{next:?}");
            format!("n2 leads after {:?}", next.began - secs(5.0))
        });
    }
}

#[test]
fn a_follower_with_the_fault_causes_no_election() {
    for fault in FAULTS {
        let run = simulate(spec(3, 30.0, vec![at(5.0, fault(named(2)))])).unwrap();
        assert_eq!((leaders_after(&run, 5.0), &run.violations[..]), (vec![], &[][..]));
    }
}

#[test]
fn a_fault_of_all_voters_moves_nothing_until_a_majority_is_repaired() {
    for fault in FAULTS {
        let broken = (1..=3).map(|n| at(5.0, fault(named(n))));
        let repaired = (2..=3).map(|n| at(40.0, Action::Reconnect(named(n))));
        let run = sound(spec(3, 50.0, broken.chain(repaired).collect()), "all voters");
        assert!(matches!(leaders_after(&run, 5.0)[..], ["n2" | "n3"]), "{:#?}", run.reigns);
        assert_eq!(leaders_after(&run, 40.0).len(), 1);
    }
}

#[test]
fn a_leader_that_ignores_stalls_breaks_the_invariant_and_plain_raft_keeps_it() {
    for fault in FAULTS {
        let make = || spec(3, 30.0, vec![at(5.0, fault(named(1)))]);
        let run = simulate(Spec { bug: Some(Bug::StallIgnored), ..make() }).unwrap();
        assert!(format!("{:?}", run.violations).contains("G35"), "{:#?}", run.violations);
        let script = vec![at(5.0, fault(Who::Leader))];
        let config = Config::profile("raft").unwrap();
        let run = simulate(Spec { config, script, heal: false, ..make() }).unwrap();
        assert!(leaders_after(&run, 5.0).is_empty(), "{:#?}", run.reigns);
    }
}
