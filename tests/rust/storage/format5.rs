//! Tests the conversion of data directories in format 5, also with power cuts during the conversion. `tests/stored` has
//! the directories of three voters, written by a release, with and without a snapshot. Each contains 201 tasks that
//! wait for a node that was away. `tests/python/node/test_data_dir.py` runs them.

use super::Scratch;
use super::restarts::{accept, accepted_everywhere, start};
use super::workload::open;
use hustings_core::ids::{FunctionHash, TaskId};
use hustings_core::messages::Change;
use hustings_core::rng::SeededRng;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_node::storage::Stores;
use hustings_node::storage::alone::examine;
use hustings_node::storage::disk::Disk;
use hustings_sim::disk::{Crash, Fault, SimulatedDisk};
use openraft::{EntryPayload, RaftLogReader};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const SAVED: [&str; 2] = ["data-format5-c06f5a2.tgz", "data-format5-snapshot-c06f5a2.tgz"];

/// The disks of the three voters, and the expected result of each waiting task: three times its argument.
fn saved(name: &str) -> ([SimulatedDisk; 3], BTreeMap<TaskId, u64>) {
    let scratch = Scratch::new();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name);
    let unpacked = std::process::Command::new("tar")
        .arg("xzf")
        .arg(archive)
        .arg("-C")
        .arg(scratch.path(""))
        .status();
    assert!(unpacked.unwrap().success());
    let disks = ["a", "b", "c"].map(|node| {
        let disk = SimulatedDisk::default();
        for file in std::fs::read_dir(scratch.path("data").join(node)).unwrap() {
            let file = file.unwrap();
            let name = file.file_name().into_string().unwrap();
            if name != "lock" {
                disk.set_file(&name, std::fs::read(file.path()).unwrap());
            }
        }
        disk
    });
    let ids = std::fs::read(scratch.path("ids.json")).unwrap();
    let ids: serde_json::Value = serde_json::from_slice(&ids).unwrap();
    let ids = ids.as_object().unwrap().iter();
    let id = |text: &str| TaskId(u128::from_str_radix(&text.replace('-', ""), 16).unwrap());
    (disks, ids.map(|(text, value)| (id(text), value.as_u64().unwrap())).collect())
}

/// The state that a node restores from `disk`.
async fn state(disk: &SimulatedDisk) -> ClusterState {
    let (state, _) = read(disk).await;
    state
}

/// The restored state, and the submissions that are still in the log.
async fn read(disk: &SimulatedDisk) -> (ClusterState, Vec<Command>) {
    let mut submissions = Vec::new();
    let (storage, Stores { mut log, snapshots }) = open(disk).unwrap();
    let snapshot = snapshots.last().map(|(_, data)| data);
    let decoded = snapshot.map(|data| data.decode_now(|encoded| ClusterState::decode(encoded)));
    let mut state = decoded.transpose().unwrap().unwrap_or_default();
    for entry in log.try_get_log_entries(state.applied() + 1..).await.unwrap() {
        if let EntryPayload::Normal(batch) = &entry.payload {
            let batch = batch.decode().unwrap();
            state.apply(entry.log_id.index(), &batch);
            let is_submission = |command: &Command| matches!(command, Command::Submit { .. });
            submissions.extend(batch.commands.into_iter().filter(is_submission));
        }
    }
    storage.close().await;
    (state, submissions)
}

fn check(state: &ClusterState, expected: &BTreeMap<TaskId, u64>, about: &str) {
    assert_eq!(expected.len(), 201);
    for (task, returns) in expected {
        let Some(live) = state.live().get(task) else { panic!("{about}: {task} is gone") };
        let spec = &live.spec;
        let needs = spec.needs.as_ref().unwrap();
        assert_eq!(
            (spec.function.name.as_str(), needs.labels["zone"].as_str()),
            ("triple", "later")
        );
        match spec.own_blob() {
            Some(blob) => assert!(blob.size == 300_008 && state.blobs().needs(blob.id), "{about}"),
            None => {
                // msgpack: an array of one argument, and no keyword arguments.
                let argument = u8::try_from(returns / 3).unwrap();
                let number = if argument < 128 { vec![argument] } else { vec![0xcc, argument] };
                let payload = [&[0x92, 0x91][..], &number, &[0x80]].concat();
                assert_eq!(spec.payload, payload, "{about}: {task}");
            }
        }
    }
    let finished = state.retention().done();
    let (done, counters) = (finished.len() as u64, state.counters());
    assert!(done >= 50 && done == counters.succeeded, "{about}: {done} of {counters:?}");
    assert!(state.functions().values().any(|function| function.name == "triple"), "{about}");
}

#[tokio::test(start_paused = true)]
async fn every_task_is_there_and_only_files_of_this_format_remain() {
    for name in SAVED {
        let (disks, expected) = saved(name);
        for disk in disks {
            let before = String::from_utf8(disk.file("identity")).unwrap();
            let first = state(&disk).await;
            check(&first, &expected, name);
            let after = String::from_utf8(disk.file("identity")).unwrap();
            let line = |text: &str, n| text.lines().nth(n).unwrap().to_owned();
            assert_eq!(line(&after, 0), "hustings data directory, format 6");
            assert_eq!([line(&after, 1), line(&after, 3)], [line(&before, 1), line(&before, 3)]);
            let names = disk.file_names();
            let known = ["blob-", "identity", "raft.redb", "raft.seal", "state-"];
            let is_new = |name: &String| known.iter().any(|known| name.starts_with(known));
            assert!(names.iter().all(is_new), "{names:?}");
            assert_eq!(state(&disk).await, first, "it is the same when it is opened again");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_that_the_power_interrupts_anywhere_begins_again() {
    for (seed, name) in SAVED.into_iter().enumerate() {
        let (disks, expected) = saved(name);
        let original = &disks[0];
        let mut chance = SeededRng::seeded(seed as u64);
        let mut cuts = 0;
        for at in 1.. {
            let disk = original.copy();
            disk.set_fault(Some(Fault::PowerCut(disk.operations() + at)));
            let opened = open(&disk).inspect(|(storage, _)| storage.halt()).is_ok();
            for how in [Crash::Nothing, Crash::Everything, Crash::Some] {
                let left = disk.crash(how, &mut chance);
                let about = format!("{name}, cut at {at}, {how:?}");
                let identity = String::from_utf8(left.file("identity")).unwrap();
                if identity.contains("format 5") {
                    let old = original.file_names();
                    let same = |file: &String| left.file(file) == original.file(file);
                    assert!(old.iter().all(same), "{about}: an old file was changed too early");
                }
                check(&state(&left).await, &expected, &about);
            }
            cuts += 1;
            if opened {
                break;
            }
        }
        println!("{name}: {cuts} cuts");
        assert!(cuts > 10, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_leaves_the_old_directory_as_it_was() {
    let (disks, expected) = saved(SAVED[1]);
    let disk = &disks[0];
    disk.set_fault(Some(Fault::Full(disk.bytes() + 4_096)));
    assert!(open(disk).is_err());
    disk.set_fault(None);
    check(&state(disk).await, &expected, "with room");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_submitted_again_joins_the_one_of_before() {
    // Both archives contain the same tasks.
    let (_, mut submissions) = read(&saved(SAVED[0]).0[0]).await;
    let (disks, expected) = saved(SAVED[1]);
    let mut state = state(&disks[0]).await;
    submissions.retain(|command| match command {
        Command::Submit { spec, .. } => expected.contains_key(&spec.id),
        _ => false,
    });
    for by_name in [false, true] {
        // A current leader stores hash 0 for functions that nodes registered.
        for command in submissions.iter_mut().filter(|_| by_name) {
            if let Command::Submit { spec, .. } = command {
                Arc::make_mut(&mut Arc::make_mut(spec).function).hash = FunctionHash(0);
            }
        }
        let again = Batch { at_ms: state.clock_ms(), commands: submissions.clone() };
        let changes = state.apply(state.applied() + 1, &again);
        let joined = changes.iter().filter(|change| matches!(change, Change::Joined { .. }));
        assert_eq!(joined.count(), 201, "{changes:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_three_voters_go_on_with_what_they_had() {
    for name in SAVED {
        let (disks, _) = saved(name);
        let accepted = state(&disks[0].copy()).await.counters().accepted;
        let disk = Arc::new(disks[0].clone()) as Arc<dyn Disk>;
        let survivor = examine(&disk).unwrap();
        assert_eq!(survivor.voters.len(), 3);
        assert!(disks[0].file_names().contains(&"log.redb".to_owned()), "it was only looked at");
        let cluster = start(&disks, &vec!["127.0.0.1:0".to_owned(); 3]).await;
        assert!(cluster.nodes.iter().any(|node| node.id() == survivor.node));
        accept(&cluster.client().await, 1).await;
        accepted_everywhere(&cluster, accepted + 1).await;
    }
}
