//! The background tasks of a node besides the task loop and the election loop: scoring, and starting runners.

use crate::load::{LoadSource, OwnScore};
use crate::membership::Handles;
use crate::membership::admission::AdmissionCalls;
use crate::platform::measurements::TasksCpu;
use crate::platform::random::random_jitter;
use crate::runner::Pool;
use hustings_core::election::score::Scorer;
use hustings_core::messages::Event;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Time between checks whether the node is connected and can start runners in advance.
const WARM_UP_AFTER: Duration = Duration::from_millis(200);
/// Longest wait until other nodes in this process have started their runners.
const WARM_UP_TURN: Duration = Duration::from_secs(10);
/// Time between attempts to get the first load measurement; founders wait for it.
const FIRST_READING: Duration = Duration::from_millis(25);

/// Starts runners in advance once the node belongs to a cluster, so that no task waits for an interpreter. Nodes in one
/// process do this one after the other; together they would take the CPU from the first elections.
pub(crate) async fn warm_up(node: Arc<Handles>, pool: Arc<Pool>) {
    static TURN: Semaphore = Semaphore::const_new(1);
    while !node.leader.is_connected() {
        tokio::time::sleep(WARM_UP_AFTER).await;
    }
    // The node that holds the permit may be frozen, so the wait is limited.
    let _turn = tokio::time::timeout(WARM_UP_TURN, TURN.acquire()).await;
    pool.keep_ready(node.config.limits.ready_runners).await;
}

/// Measures the load several times a second and publishes the smoothed score. No RPC waits for this.
pub(crate) async fn score(
    admission: Arc<AdmissionCalls>,
    mut source: LoadSource,
    own_score: Option<Arc<OwnScore>>,
    pool: Arc<Pool>,
) {
    let Handles { config, clock, view, driver, lifecycle, .. } = &*admission.node;
    let (mut tasks, mut threads) = (TasksCpu::default(), TasksCpu::of_threads());
    let new_scorer = || Scorer::new(&config.score, config.election.score_tau);
    let (mut scorer, mut begun) = (new_scorer(), false);
    loop {
        let now = clock.now();
        let uptime = now.since(crate::clock::START);
        let in_threads = threads.cores(uptime, &pool.threads());
        source.set_of_tasks(in_threads);
        let mut load = source.sample(uptime);
        // A fixed load includes the CPU use of tasks already.
        if !load.synthetic {
            let of_tasks = tasks.cores(uptime, &pool.processes()) + in_threads;
            load.tasks_cpu = (of_tasks / source.cores()).min(1.0);
        }
        let is_read = source.has_reading();
        let own = own_score.as_ref().map(|own| is_read.then(|| own.exchange(load)).flatten());
        if !begun && is_read && own != Some(None) {
            // Smoothing starts with the first real measurement; otherwise the assumed load would affect the score
            // for seconds.
            (scorer, begun) = (new_scorer(), true);
        }
        let smooth = match own {
            Some(own) => scorer.smooth(now, own.unwrap_or(0.0)),
            None => scorer.update(now, &load, random_jitter()),
        };
        let score = if lifecycle.draining.load(Ordering::Acquire) { 0.0 } else { smooth };
        // The first sample only assumes the use of the CPU.
        if is_read {
            driver.handle(Event::Measured { load, score });
            view.consensus.iter().for_each(|consensus| consensus.set_score(score, load));
        }
        if begun {
            admission.founding.on_score(score);
        }
        view.storage.iter().for_each(|storage| storage.spill.trim());
        let period = config.election.score_period;
        tokio::time::sleep(if begun { period } else { period.min(FIRST_READING) }).await;
    }
}
