//! Measures the free CPU and memory of this node as a [`Load`].
//!
//! ```text
//!   cpu_available    = (idle + own) * (1 - stall)
//!                      idle: the free part of the CPU quota; without a quota, how idle the usable cores are
//!                      own: the CPU use of this process if it runs one node and nothing else, without its thread
//!                      tasks; so leading does not count as load
//!                      stall: pressure, throttling or run queue
//!   memory_available = saturate(min(MemAvailable, free memory of the control group)) * (1 - memory pressure)
//! ```
//!
//! `sample` reads a dozen small kernel files and takes well under a millisecond. Since that is file I/O, call it every
//! `election.score_period_s` from a separate task, never while answering an RPC. Files that are missing or cannot be
//! parsed count as "no limit" and "no pressure". [`Sampler::sources`] reports which ones were found. Only Linux has
//! these files; elsewhere the load is that of the whole machine, by sysinfo.

mod cgroup;
mod cores;
mod own;
mod pressure;
mod window;

pub use cores::usable_cores;
pub(crate) use own::TasksCpu;

use super::limits;
use super::system::is_linux;
use cgroup::Cgroups;
use hustings_core::load::Load;
use own::OwnCpu;
use pressure::Pressure;
use procfs_core::{FromRead, LoadAverage};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use sysinfo::{MINIMUM_CPU_UPDATE_INTERVAL, MemoryRefreshKind, System};

/// The CPU value until there are two readings: neither idle nor busy.
pub(crate) const UNKNOWN_RATIO: f64 = 0.5;
/// Share of free memory from which `memory_available` is 1.
pub(crate) const MEMORY_PLENTY: f64 = 0.25;
/// Share of free memory below which `memory_available` is 0.
pub(crate) const MEMORY_EMPTY: f64 = 0.03;
/// Smallest CPU quota in cores; lower values count as this.
const MIN_CORES: f64 = 0.01;
/// Maximum number of bytes to read from one kernel file.
const MAX_FILE_BYTES: u64 = 64 << 10;
const MIB: f64 = (1u64 << 20) as f64;

/// Measures this machine and this process's share of it.
#[derive(Debug)]
pub struct Sampler {
    root: PathBuf,
    /// `None` on an unsupported system; CPU and memory then stay unknown.
    system: Option<System>,
    meter: cores::Meter,
    cgroups: Cgroups,
    cpu_pressure: Pressure,
    memory_pressure: Pressure,
    own: Option<OwnCpu>,
    /// Cores that thread tasks in this process use.
    of_tasks: f64,
    /// Cores that this process may use, as of the last reading.
    allowed: f64,
    read_at: Duration,
    /// True after two readings: the CPU value is measured, not [`UNKNOWN_RATIO`].
    compared: bool,
    last: Load,
}

/// The host's figures, independent of control groups.
#[derive(Clone, Copy, Debug)]
struct Host {
    /// Idle share of the usable cores since the last reading; `None` before there are two.
    idle: Option<f64>,
    /// Number of cores that this process may run on.
    cores: usize,
    /// Number of all cores.
    all_cores: usize,
    available_bytes: u64,
    total_bytes: u64,
}

/// The optional kernel interfaces that were found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sources {
    /// A control group limits this process's CPU.
    pub(crate) cpu_quota: bool,
    /// A control group limits this process's memory.
    pub(crate) memory_limit: bool,
    /// Pressure stall information for the CPU exists.
    pub(crate) cpu_pressure: bool,
    /// Pressure stall information for memory exists.
    pub(crate) memory_pressure: bool,
}

/// The clone measures from the beginning.
impl Clone for Sampler {
    fn clone(&self) -> Self {
        Sampler::new(Duration::ZERO, self.own.is_some())
    }
}

impl Sampler {
    /// A sampler for this machine; `now` is the time since the node's start. Takes the first reading, which alone
    /// contains no CPU value. With `own_process`, this process runs one node and nothing else, so its own CPU use does
    /// not count as load. If several nodes or a script share the process, their use cannot be separated.
    pub fn new(now: Duration, own_process: bool) -> Self {
        let mut sampler = Sampler::rooted(kernel_root(), now);
        sampler.own = own_process.then(OwnCpu::default);
        let host = sampler.read_host(false);
        sampler.last = sampler.combine(now, host);
        sampler
    }

    /// A sampler that reads the kernel files below `root`.
    fn rooted(root: &Path, now: Duration) -> Self {
        Sampler {
            root: root.to_owned(),
            system: System::new().ok(),
            meter: cores::Meter::default(),
            cgroups: Cgroups::new(root, now),
            cpu_pressure: Pressure::new(root, "cpu"),
            memory_pressure: Pressure::new(root, "memory"),
            own: None,
            of_tasks: 0.0,
            allowed: MIN_CORES,
            read_at: now,
            compared: false,
            last: Load::default(),
        }
    }

    /// Takes a measurement. Within [`MINIMUM_CPU_UPDATE_INTERVAL`] of the last one, repeats it, since counters over
    /// such a short time are too inaccurate. If the clock went back, starts again.
    pub fn sample(&mut self, now: Duration) -> Load {
        let since = now.checked_sub(self.read_at);
        if since.is_some_and(|since| since < MINIMUM_CPU_UPDATE_INTERVAL) {
            return Load { uptime_s: now.as_secs_f64(), ..self.last };
        }
        let host = self.read_host(true);
        self.last = self.combine(now, host);
        (self.read_at, self.compared) = (now, true);
        self.last
    }

    /// True if the last sample contains a CPU value, which takes two readings.
    pub(crate) fn has_reading(&self) -> bool {
        self.compared
    }

    /// Sets the number of cores that thread tasks in this process use.
    pub(crate) fn set_of_tasks(&mut self, cores: f64) {
        self.of_tasks = cores;
    }

    /// Number of cores that this process may use, as of the last sample.
    pub(crate) fn cores(&self) -> f64 {
        self.allowed
    }

    pub fn sources(&self) -> Sources {
        Sources {
            cpu_quota: self.cgroups.cpu_quota().is_some(),
            memory_limit: self.cgroups.has_memory_limit(),
            cpu_pressure: self.cpu_pressure.present(),
            memory_pressure: self.memory_pressure.present(),
        }
    }

    fn read_host(&mut self, primed: bool) -> Host {
        let Some(system) = &mut self.system else {
            return Host { idle: None, cores: 0, all_cores: 0, available_bytes: 0, total_bytes: 0 };
        };
        system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
        let (busy, cores, all_cores) = self.meter.read(system);
        Host {
            idle: primed.then(|| unit(1.0 - busy, UNKNOWN_RATIO)),
            cores,
            all_cores,
            available_bytes: match cfg!(target_os = "macos") {
                // There the figure for available memory includes active pages.
                true => system.total_memory().saturating_sub(system.used_memory()),
                false => system.available_memory(),
            },
            total_bytes: system.total_memory(),
        }
    }

    fn combine(&mut self, now: Duration, host: Host) -> Load {
        let group = self.cgroups.read(now);
        // A quota above the number of cores has no effect.
        let quota = group.cpu_quota.filter(|quota| host.cores == 0 || *quota < host.cores as f64);
        self.allowed = quota.unwrap_or(host.cores as f64).max(MIN_CORES);
        let stall = self.cpu_stall(now, &host, quota).max(group.throttled.unwrap_or(0.0));
        let own = self.own.as_mut().map_or(0.0, |own| own.cores(now));
        let own = (own - self.of_tasks).max(0.0);
        let of_group = group.cpu_free.map(|free| free / self.allowed);
        let measured = match (of_group, host.idle) {
            (Some(group), Some(host)) if quota.is_none() => group.min(host),
            (group, host) => group.or(host).unwrap_or(UNKNOWN_RATIO),
        };
        let known = of_group.or(host.idle).is_some();
        let idle = if known { unit(measured + own / self.allowed, measured) } else { measured };
        let (free, available_bytes) = free_memory(&host, group.memory_free, group.memory_limit);
        let memory_stall = self.memory_pressure.read(now, self.cgroups.own()).unwrap_or(0.0);
        Load {
            cpu_available: unit(idle * (1.0 - stall), UNKNOWN_RATIO),
            memory_available: unit(saturate(free) * (1.0 - memory_stall), UNKNOWN_RATIO),
            uptime_s: now.as_secs_f64(),
            cpu_percent: unit(1.0 - measured, UNKNOWN_RATIO) * 100.0,
            available_mb: available_bytes / MIB,
            synthetic: false,
            tasks_cpu: 0.0,
        }
    }

    /// The share of time in which this process's work waited for a core that it may use.
    fn cpu_stall(&mut self, now: Duration, host: &Host, quota: Option<f64>) -> f64 {
        let pressure = self.cpu_pressure.read(now, self.cgroups.own());
        if !self.cpu_pressure.is_own() {
            // The host's pressure includes other processes, which may wait for each other while this one gets all its
            // cores.
            if let Some(quota) = quota {
                return self.waiting_share(host.all_cores as f64 / quota.min(1.0));
            }
            if host.cores < host.all_cores {
                return 0.0;
            }
        }
        match pressure {
            Some(pressure) => pressure,
            None if self.cpu_pressure.present() => 0.0,
            None => self.waiting_share(host.all_cores as f64),
        }
    }

    /// The share of runnable threads for which there is no core, from `/proc/loadavg`.
    fn waiting_share(&self, places: f64) -> f64 {
        let load = LoadAverage::from_file(self.root.join("proc/loadavg")).ok();
        match load.map(|load| f64::from(load.cur)) {
            // This thread itself counts as running.
            Some(running) if places > 0.0 && running - 1.0 > places => {
                1.0 - places / (running - 1.0)
            }
            _ => 0.0,
        }
    }
}

/// The folder that has `proc` and `sys`. For other systems than Linux, a path below which no file exists.
fn kernel_root() -> &'static Path {
    Path::new(if is_linux() { "/" } else { "/dev/null" })
}

/// Bytes of memory that this process may use: the least of the machine's, its control groups' and its resource limits.
pub(crate) fn usable_memory() -> u64 {
    let total = System::new().map_or(0, |mut system| {
        system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
        system.total_memory()
    });
    let group = Cgroups::new(kernel_root(), Duration::ZERO).read(Duration::ZERO).memory_limit;
    let limits = [Some(total), group, limits::memory()].into_iter().flatten();
    limits.filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

/// The free share of the usable memory, and the free bytes.
fn free_memory(host: &Host, group_free: Option<u64>, group_limit: Option<u64>) -> (f64, f64) {
    let available = host.available_bytes.min(group_free.unwrap_or(u64::MAX)) as f64;
    let share = match host.total_bytes.min(group_limit.unwrap_or(u64::MAX)) {
        0 => UNKNOWN_RATIO,
        total => available / total as f64,
    };
    (share, available)
}

/// Scales free memory: above a quarter, more makes no difference; the last few percent count as none.
fn saturate(free: f64) -> f64 {
    unit((free - MEMORY_EMPTY) / (MEMORY_PLENTY - MEMORY_EMPTY), UNKNOWN_RATIO)
}

/// `value` clamped to [0, 1]; `otherwise` if it is NaN.
fn unit(value: f64, otherwise: f64) -> f64 {
    if value.is_nan() { otherwise } else { value.clamp(0.0, 1.0) }
}

/// A small kernel file as text; `None` if it is missing or unreadable. The paths in it need not be UTF-8.
fn read(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_FILE_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests;
