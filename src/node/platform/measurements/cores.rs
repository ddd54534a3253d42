//! Determines the cores that this process may use, from its CPU affinity and its control groups.

use super::cgroup::Cgroups;
use std::path::Path;
use std::time::Duration;
use sysinfo::System;

/// Number of cores that this process may use: those of its CPU affinity, or fewer if a CPU quota is tighter.
pub fn usable_cores() -> f64 {
    let unpinned = || std::thread::available_parallelism().map_or(1, |cores| cores.get());
    usable_below(super::kernel_root(), pinned().map_or_else(unpinned, |cores| cores.len()) as f64)
}

pub(super) fn usable_below(root: &Path, cores: f64) -> f64 {
    Cgroups::new(root, Duration::ZERO).cpu_quota().map_or(cores, |quota| quota.min(cores))
}

/// Measures how busy the cores are.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The idle and the total time of all cores at the last reading.
    #[cfg(windows)]
    before: (u64, u64),
}

impl Meter {
    /// How busy the cores that this thread may run on were since the last reading, from 0 to 1; their number; and the
    /// number of all cores.
    #[cfg(not(windows))]
    pub(super) fn read(&mut self, system: &mut System) -> (f64, usize, usize) {
        system.refresh_cpu_usage();
        let (busy, cores) = busy(system);
        (busy, cores, system.cpus().len())
    }

    /// sysinfo uses performance counters, which are slow to open, may be disabled, and abort the process under Wine.
    #[cfg(windows)]
    pub(super) fn read(&mut self, _: &mut System) -> (f64, usize, usize) {
        use windows_sys::Win32::{Foundation::FILETIME, System::Threading::GetSystemTimes};
        let [mut idle, mut kernel, mut user] = [FILETIME::default(); 3];
        // SAFETY: it writes only to the three values. If it fails, they stay 0 and the result is NaN.
        unsafe { GetSystemTimes(&mut idle, &mut kernel, &mut user) };
        let [idle, kernel, user] = [idle, kernel, user]
            .map(|time| u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime));
        // The kernel's time includes the idle time.
        let total = kernel + user;
        let before = std::mem::replace(&mut self.before, (idle, total));
        let idle = idle.saturating_sub(before.0) as f64 / total.saturating_sub(before.1) as f64;
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        (1.0 - idle, cores, cores)
    }
}

#[cfg(not(windows))]
fn busy(system: &System) -> (f64, usize) {
    let all = system.cpus();
    let is_ours = |name: &str, cores: &[usize]| {
        let number = name.strip_prefix("cpu").and_then(|number| number.parse().ok());
        number.is_some_and(|number| cores.contains(&number))
    };
    let ours: Vec<f32> = match pinned().filter(|cores| cores.len() < all.len()) {
        Some(cores) => {
            let ours = all.iter().filter(|cpu| is_ours(cpu.name(), &cores));
            ours.map(|cpu| cpu.usage()).collect()
        }
        None => Vec::new(),
    };
    // In a container, the cores may have other names than the kernel uses.
    if ours.is_empty() {
        return (f64::from(system.global_cpu_usage()) / 100.0, all.len());
    }
    (f64::from(ours.iter().sum::<f32>()) / 100.0 / ours.len() as f64, ours.len())
}

/// The cores that this thread may run on; `None` if the system does not say.
fn pinned() -> Option<Vec<usize>> {
    #[cfg(target_os = "linux")]
    if super::is_linux() {
        use rustix::thread::{CpuSet, sched_getaffinity};
        let set = sched_getaffinity(None).ok()?;
        return Some((0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect());
    }
    None
}
