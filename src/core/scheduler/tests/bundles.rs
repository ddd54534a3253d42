//! Tests tasks that bring the files of their client.

use super::*;
use crate::ids::{BlobId, BlobRef, FunctionHash};
use crate::state::active::fingerprint;
use crate::state::command::FunctionRef;
use crate::task::Bundle;

const BUNDLE: BlobRef = BlobRef { id: BlobId([7; 32]), size: 500 };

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
    let mut bench = Bench::new(1);
    bench.submit(spec);
    assert!(is_refused(&bench, Refusal::MissingValue));
}

#[test]
fn the_data_of_a_bundle_are_large_values_too() {
    let data = BlobRef { id: BlobId([8; 32]), size: 900 };
    let sent = TaskSpec { bundle: Some(Arc::new(Bundle::new(BUNDLE, [data]))), ..spec(1) };
    let spec = TaskSpec::from_proto(sent.to_proto()).unwrap();
    assert_eq!(
        (Vec::from_iter(spec.blobs()), spec.has_large_arguments()),
        (vec![data, BUNDLE], false)
    );
}

#[test]
fn a_function_that_nodes_registered_runs_with_their_code() {
    let mut bench = Bench::new(1);
    bench.commit(vec![Command::Offer(vec!["f".into()])]);
    bench.submit(bundled(1));
    assert_eq!(bench.state().live()[&TaskId(1)].spec.bundle, None);
}

#[test]
fn a_call_is_the_same_whatever_its_function_says_of_the_client() {
    let with = |hash, plain| {
        let function = FunctionRef::new("f".into(), FunctionHash(hash));
        let spec =
            TaskSpec { function: function.into(), plain_function: FunctionHash(plain), ..spec(1) };
        fingerprint(&TaskSpec::from_proto(spec.to_proto()).unwrap())
    };
    assert_eq!([with(2, 1), with(3, 1)], [with(1, 0); 2]);
    assert_ne!(with(2, 1), with(2, 4));
}
