//! Determines the cores that this process may use, from its CPU affinity and its control groups.

use super::cgroup::Cgroups;
use std::path::Path;
use std::time::Duration;
use sysinfo::System;

/// Number of cores that this process may use: those of its CPU affinity, or fewer if a CPU quota is tighter.
pub fn usable_cores() -> f64 {
    let unpinned = || std::thread::available_parallelism().map_or(1, |cores| cores.get());
    usable_below(Path::new("/"), pinned().map_or_else(unpinned, |cores| cores.len()) as f64)
}

pub(super) fn usable_below(root: &Path, cores: f64) -> f64 {
    Cgroups::new(root, Duration::ZERO).cpu_quota().map_or(cores, |quota| quota.min(cores))
}

/// How busy the cores are that this thread may run on, from 0 to 1, and their number.
pub(super) fn busy(system: &System) -> (f64, usize) {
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
#[cfg(target_os = "linux")]
fn pinned() -> Option<Vec<usize>> {
    // SAFETY: all-zero is a valid `cpu_set_t`, and the kernel writes only into it.
    let set = unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        let size = std::mem::size_of::<libc::cpu_set_t>();
        (libc::sched_getaffinity(0, size, &raw mut set) == 0).then_some(set)?
    };
    // SAFETY: the numbers are within the set.
    let is_set = |core: &usize| unsafe { libc::CPU_ISSET(*core, &set) };
    Some((0..libc::CPU_SETSIZE as usize).filter(is_set).collect())
}

#[cfg(not(target_os = "linux"))]
fn pinned() -> Option<Vec<usize>> {
    None
}
