//! Theoretical limits: the shortest possible makespan, and one queue for all slots without any delay.

use super::workload::Job;
use std::time::Duration;

/// The greater of: the work over the speed of all slots, and the last end if each task got the fastest slot at once.
pub(crate) fn lower_bound(jobs: &[Job], speeds: &[f64], slots: u32) -> Duration {
    let work: f64 = jobs.iter().map(Job::work).sum();
    let fastest = speeds.iter().copied().fold(0.0, f64::max);
    let end = |job: &Job| job.comes.as_secs_f64() + job.takes.as_secs_f64() / fastest;
    let last_end = jobs.iter().map(end).fold(0.0, f64::max);
    let together = speeds.iter().sum::<f64>() * f64::from(slots);
    Duration::from_secs_f64((work / together).max(last_end))
}

/// The time of each task after the warm-up if one queue, first in first out, feeds the fastest free slot. A wide task
/// takes one too.
pub(crate) fn central_queue(jobs: &[Job], speeds: &[f64], slots: u32) -> Vec<Duration> {
    let mut places: Vec<(Duration, f64)> =
        speeds.iter().flat_map(|speed| (0..slots).map(|_| (Duration::ZERO, *speed))).collect();
    // Sort by speed, so that the first free slot is the fastest.
    places.sort_by(|a, b| b.1.total_cmp(&a.1));
    let mut stays = Vec::with_capacity(jobs.len());
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_by_key(|job| job.comes);
    for job in jobs {
        let free = places.iter().position(|(free_at, _)| *free_at <= job.comes);
        let soonest = || {
            let by_time = places.iter().enumerate().min_by_key(|(_, (free_at, _))| *free_at);
            by_time.map_or(0, |(place, _)| place)
        };
        let place = free.unwrap_or_else(soonest);
        let Some((free_at, speed)) = places.get_mut(place) else { return stays };
        let ends = job.comes.max(*free_at) + job.takes.div_f64(*speed);
        *free_at = ends;
        stays.extend((!job.is_warm_up).then(|| ends - job.comes));
    }
    stays
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(takes_ms: u64, comes_ms: u64) -> Job {
        let (takes, comes) = (Duration::from_millis(takes_ms), Duration::from_millis(comes_ms));
        Job { takes, comes, class: 0, client: 0, slots: 1, is_warm_up: false }
    }

    #[test]
    fn the_bound_is_the_work_shared_out_or_the_longest_task() {
        let ms = Duration::from_millis;
        assert_eq!(lower_bound(&[job(10, 0), job(10, 0), job(20, 0)], &[1.0, 1.0], 1), ms(20));
        assert_eq!(lower_bound(&[job(40, 0), job(10, 0)], &[1.0, 2.0], 2), ms(20));
        assert_eq!(lower_bound(&[job(40, 0), job(500, 1_000)], &[1.0, 2.0], 2), ms(1_250));
    }

    #[test]
    fn a_central_queue_serves_in_order_and_prefers_the_fast() {
        let jobs = [job(10, 0), job(10, 0), job(10, 1), job(10, 100)];
        let stays = central_queue(&jobs, &[1.0, 2.0], 1);
        let ms: Vec<u128> = stays.iter().map(|stay| stay.as_millis()).collect();
        assert_eq!(ms, [5, 10, 9, 5]);
    }
}
