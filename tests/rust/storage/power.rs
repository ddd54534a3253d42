//! Cuts the power at every single disk operation. All confirmed data must be there afterwards, and nothing that was
//! never written.

use super::workload::{Workload, open, state};
use hustings_core::rng::SeededRng;
use hustings_sim::disk::{Crash, Fault, SimulatedDisk};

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
