//! Tests tasks that bring the files of their client.

use super::*;
use crate::feature::Feature;
use crate::ids::{BlobId, BlobRef, FunctionHash};
use crate::state::active::fingerprint;
use crate::state::command::FunctionRef;
use crate::task::Bundle;

const BUNDLE: BlobRef = BlobRef { id: BlobId([7; 32]), size: 500 };

fn bench(level: u32) -> Bench {
    let mut bench = Bench::new(0);
    bench.join_as(LEADER, Member { level, ..Member::default() });
    bench
}

fn bundled(id: u128) -> TaskSpec {
    let bundle = Some(Arc::new(Bundle::new(BUNDLE, [])));
    TaskSpec { bundle, ..spec(id) }
}

fn is_refused(bench: &Bench, refusal: Refusal) -> bool {
    let message = ToClient::Rejected { task: TaskId(1), refusal };
    bench.said(&Effect::ToClient { session: SESSION, message })
}

#[test]
fn a_bundle_is_a_large_value_of_its_task() {
    let spec = TaskSpec::from_proto(bundled(1).to_proto()).unwrap();
    assert_eq!((Vec::from_iter(spec.blobs()), spec.has_large_arguments()), (vec![BUNDLE], false));
    let mut bench = bench(Feature::Bundles.level());
    bench.submit(spec);
    assert!(is_refused(&bench, Refusal::MissingValue));
}

#[test]
fn nodes_that_would_ignore_a_bundle_never_get_one() {
    let mut bench = bench(Feature::Bundles.level() - 1);
    bench.submit(bundled(1));
    let (what, needs, level) = (
        "code that travels with its tasks",
        Feature::Bundles.level(),
        Feature::Bundles.level() - 1,
    );
    assert!(is_refused(&bench, Refusal::BelowLevel { what, needs, level }));
}

#[test]
fn the_data_of_a_bundle_are_large_values_too_from_their_level_on() {
    let data = BlobRef { id: BlobId([8; 32]), size: 900 };
    let sent = TaskSpec { bundle: Some(Arc::new(Bundle::new(BUNDLE, [data]))), ..spec(1) };
    let spec = TaskSpec::from_proto(sent.to_proto()).unwrap();
    assert_eq!(
        (Vec::from_iter(spec.blobs()), spec.has_large_arguments()),
        (vec![data, BUNDLE], false)
    );
    let needs = Feature::BundleData.level();
    let mut bench = bench(needs - 1);
    bench.submit(spec);
    assert!(is_refused(
        &bench,
        Refusal::BelowLevel { what: "large files=", needs, level: needs - 1 }
    ));
}

#[test]
fn a_function_that_nodes_registered_runs_with_their_code() {
    let mut bench = bench(Feature::Bundles.level());
    bench.commit(vec![Command::Offer(vec!["f".into()])]);
    bench.submit(bundled(1));
    assert_eq!(bench.state().live()[&TaskId(1)].spec.bundle, None);
}

#[test]
fn a_call_is_the_same_whatever_its_function_says_of_the_client() {
    let with = |hash, plain| {
        let function = FunctionRef { name: "f".into(), hash: FunctionHash(hash) };
        let spec =
            TaskSpec { function: function.into(), plain_function: FunctionHash(plain), ..spec(1) };
        fingerprint(&TaskSpec::from_proto(spec.to_proto()).unwrap())
    };
    assert_eq!([with(2, 1), with(3, 1)], [with(1, 0); 2]);
    assert_ne!(with(2, 1), with(2, 4));
    for (level, kept) in [(Feature::Bundles.level() - 1, 0), (Feature::Bundles.level(), 1)] {
        let mut bench = bench(level);
        bench.submit(TaskSpec { plain_function: FunctionHash(1), ..spec(1) });
        assert_eq!(bench.state().live()[&TaskId(1)].spec.plain_function, FunctionHash(kept));
    }
}
