//! Cuts the power at every single disk operation. All confirmed data must be there afterwards, and nothing that was
//! never written.

use super::workload::{Workload, entry, open, state};
use hustings_core::rng::SeededRng;
use hustings_sim::disk::{Crash, Fault, SimulatedDisk};
use openraft::storage::{IOFlushed, RaftLogStorage};

const CHANGES: usize = 24;

/// Runs the changes of `seed` and cuts the power at operation `at`. The workload is `None` if the disk could not be
/// opened.
async fn run(seed: u64, at: u64) -> (SimulatedDisk, Option<Workload>, bool) {
    let disk = SimulatedDisk::default();
    disk.set_fault(Some(Fault::PowerCut(at)));
    let Ok((storage, stores)) = open(&disk) else { return (disk, None, true) };
    let mut workload = Workload::on(stores, seed).await;
    workload.run(CHANGES).await;
    let struck = storage.health().failure().is_some();
    // The disk is examined as it was at the power cut, because stopping writes nothing.
    storage.halt();
    (disk, Some(workload), struck)
}

#[tokio::test(start_paused = true)]
async fn what_was_confirmed_survives_a_power_cut_at_every_operation() {
    let (mut cuts, mut opened) = (0, 0);
    for seed in 1..=8 {
        let mut chance = SeededRng::seeded(seed);
        for at in 1.. {
            let (disk, workload, struck) = run(seed, at).await;
            for how in [Crash::Nothing, Crash::Everything, Crash::Some] {
                let left = disk.crash(how, &mut chance);
                let about = format!("seed {seed}, cut at {at}, {how:?}");
                let (storage, mut stores) = open(&left).unwrap_or_else(|e| panic!("{about}: {e}"));
                opened += 1;
                let found = state(&mut stores.log).await;
                match &workload {
                    Some(workload) => workload.check(&found, &about),
                    None => assert_eq!(found, Default::default(), "{about}"),
                }
                storage.halt();
            }
            cuts += 1;
            if !struck {
                break;
            }
        }
    }
    println!("{cuts} cuts, {opened} disks reopened");
}

#[tokio::test(start_paused = true)]
async fn the_file_shrinks_after_a_purge_and_survives_a_power_cut_at_every_operation_of_that() {
    let mut chance = SeededRng::seeded(1);
    let filled = SimulatedDisk::default();
    let (storage, mut stores) = open(&filled).unwrap();
    // More rows than one transaction removes.
    stores.log.append((0..600).map(|index| entry(1, index, 20)), IOFlushed::noop()).await.unwrap();
    storage.close().await;
    for at in 1.. {
        let disk = filled.crash(Crash::Everything, &mut chance);
        let (storage, stores) = open(&disk).unwrap();
        let mut workload = Workload::on(stores, at).await;
        disk.set_fault(Some(Fault::PowerCut(disk.operations() + at)));
        workload.shrink(10).await;
        let (is_shrunk, bytes) = (storage.health().failure().is_none(), disk.bytes());
        if is_shrunk {
            workload.run(4).await;
        }
        storage.halt();
        for how in [Crash::Nothing, Crash::Everything, Crash::Some] {
            let about = format!("cut at {at}, {how:?}");
            let left = disk.crash(how, &mut chance);
            let (storage, mut stores) = open(&left).unwrap_or_else(|e| panic!("{about}: {e}"));
            workload.check(&state(&mut stores.log).await, &about);
            storage.halt();
        }
        if is_shrunk {
            assert!(bytes < filled.bytes() / 4, "{bytes} of {} bytes are left", filled.bytes());
            break;
        }
    }
}
