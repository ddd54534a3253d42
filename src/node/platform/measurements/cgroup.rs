//! Reads the limits of this process's control groups (versions 1 and 2) and how much of them is used.
//!
//! Every ancestor group may have its own limits, so all groups from this process's up to the mount are read, and the
//! tightest limit counts. A container often sees only a part of the hierarchy; `/proc/self/mountinfo` says which.

use super::own::TasksCpu;
use super::read;
use super::window::Window;
use procfs_core::process::MountInfo;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// CPU use is compared with the previous reading.
const USAGE_SPAN: Duration = Duration::ZERO;
/// Throttling comes in bursts, so it is measured over the same time as pressure.
const THROTTLE_SPAN: Duration = Duration::from_secs(2);
/// Time between searches for the groups, since a process may be moved while it runs.
const REDISCOVER: Duration = Duration::from_mins(1);
/// Maximum depth of a group.
const MAX_DEPTH: usize = 32;
/// Version 1 reports "no limit" as a number near 2^63.
const NO_LIMIT: u64 = 1 << 60;

#[derive(Debug, Default)]
pub(super) struct Cgroups {
    root: PathBuf,
    discovered_at: Duration,
    cpu: Vec<CpuGroup>,
    memory: Vec<Dir>,
    own: Option<PathBuf>,
    has_memory_limit: bool,
}

/// The resources that the groups allow.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Reading {
    /// The tightest CPU quota, in cores.
    pub(super) cpu_quota: Option<f64>,
    /// Cores that this process could use now without exceeding a quota.
    pub(super) cpu_free: Option<f64>,
    /// The share of scheduling periods in which a quota stopped this process.
    pub(super) throttled: Option<f64>,
    /// Bytes that this process could allocate now without exceeding a limit. Reclaimable page cache counts as free.
    pub(super) memory_free: Option<u64>,
    /// The tightest memory limit in bytes.
    pub(super) memory_limit: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Dir {
    V2(PathBuf),
    /// In version 1, quota and accounting may be mounted separately, and a process may be in different groups of both.
    V1 {
        controller: PathBuf,
        accounting: Option<PathBuf>,
    },
}

#[derive(Debug)]
struct CpuGroup {
    dir: Dir,
    usage_s: Window,
    /// Measures the group's processes if the group has no CPU accounting.
    members: TasksCpu,
    periods: Window,
    throttled: Window,
}

impl Cgroups {
    /// The groups of this process; reads the kernel files below `root`.
    pub(super) fn new(root: &Path, now: Duration) -> Self {
        let mut groups =
            Cgroups { root: root.to_owned(), discovered_at: now, ..Cgroups::default() };
        groups.discover();
        groups
    }

    /// Reads the groups on all levels.
    pub(super) fn read(&mut self, now: Duration) -> Reading {
        if now.saturating_sub(self.discovered_at) >= REDISCOVER {
            self.discovered_at = now;
            self.discover();
        }
        let least = |known: Option<f64>, new: f64| Some(known.map_or(new, |known| known.min(new)));
        let mut reading = Reading::default();
        for group in &mut self.cpu {
            let Some(quota) = group.dir.cpu_quota() else { continue };
            reading.cpu_quota = least(reading.cpu_quota, quota);
            if let Some(used) = group.used_cores(now) {
                reading.cpu_free = least(reading.cpu_free, (quota - used).max(0.0));
            }
            if let Some(share) = group.throttled_share(now) {
                reading.throttled = Some(reading.throttled.map_or(share, |most| most.max(share)));
            }
        }
        let memory: Vec<(u64, u64)> = self.memory.iter().filter_map(Dir::memory).collect();
        self.has_memory_limit = !memory.is_empty();
        reading.memory_free = memory.iter().map(|(free, _)| *free).min();
        reading.memory_limit = memory.iter().map(|(_, limit)| *limit).min();
        reading
    }

    /// The tightest CPU quota, in cores.
    pub(super) fn cpu_quota(&self) -> Option<f64> {
        self.cpu.iter().filter_map(|group| group.dir.cpu_quota()).min_by(f64::total_cmp)
    }

    /// This process's group of version 2; `None` for the root group, which is the whole host.
    pub(super) fn own(&self) -> Option<&Path> {
        self.own.as_deref()
    }

    pub(super) fn has_memory_limit(&self) -> bool {
        self.has_memory_limit
    }

    fn discover(&mut self) {
        let hierarchies = Hierarchies::read(&self.root);
        let cpu = hierarchies.dirs("cpu");
        if !cpu.iter().eq(self.cpu.iter().map(|group| &group.dir)) {
            self.cpu = cpu.into_iter().map(|dir| CpuGroup::new(&self.root, dir)).collect();
        }
        self.memory = hierarchies.dirs("memory");
        let own = hierarchies.v2().into_iter().next().map(|dir| dir.controller().to_owned());
        // The root group of the host does not have this file.
        self.own = own.filter(|dir| dir.join("cgroup.events").is_file());
    }
}

impl CpuGroup {
    fn new(root: &Path, dir: Dir) -> Self {
        let window = || Window::new(THROTTLE_SPAN);
        let members = TasksCpu::below(root.join("proc"));
        let usage_s = Window::new(USAGE_SPAN);
        CpuGroup { dir, usage_s, members, periods: window(), throttled: window() }
    }

    fn used_cores(&mut self, now: Duration) -> Option<f64> {
        let Some(usage_s) = self.dir.cpu_usage_s() else {
            let members = read(&self.dir.controller().join("cgroup.procs"))?;
            let members: Vec<u32> = members.lines().filter_map(|pid| pid.parse().ok()).collect();
            return self.members.known_cores(now, &members).filter(|_| !members.is_empty());
        };
        let growth = self.usage_s.push(now, usage_s)?;
        Some(growth.amount / growth.seconds)
    }

    fn throttled_share(&mut self, now: Duration) -> Option<f64> {
        let (periods, throttled) = self.dir.throttling()?;
        let periods = self.periods.push(now, periods);
        let throttled = self.throttled.push(now, throttled);
        let (periods, throttled) = (periods?.amount, throttled?.amount);
        (periods > 0.0).then(|| (throttled / periods).clamp(0.0, 1.0))
    }
}

impl Dir {
    fn controller(&self) -> &Path {
        match self {
            Dir::V2(dir) | Dir::V1 { controller: dir, .. } => dir,
        }
    }

    /// The quota in cores, if there is one.
    fn cpu_quota(&self) -> Option<f64> {
        let (quota, period) = match self {
            Dir::V2(dir) => {
                let text = read(&dir.join("cpu.max"))?;
                let (quota, period) = text.trim().split_once(' ')?;
                (quota.parse::<f64>().ok()?, period.parse::<f64>().ok()?)
            }
            Dir::V1 { controller, .. } => (
                number::<f64>(&controller.join("cpu.cfs_quota_us"))?,
                number::<f64>(&controller.join("cpu.cfs_period_us"))?,
            ),
        };
        let cores = quota / period;
        (cores.is_finite() && cores > 0.0).then_some(cores)
    }

    fn cpu_usage_s(&self) -> Option<f64> {
        match self {
            Dir::V2(dir) => Some(field(&read(&dir.join("cpu.stat"))?, "usage_usec")? as f64 / 1e6),
            Dir::V1 { accounting, .. } => {
                let file = accounting.as_ref()?.join("cpuacct.usage");
                Some(number::<u64>(&file)? as f64 / 1e9)
            }
        }
    }

    /// Number of scheduling periods so far, and of those in which the quota ran out.
    fn throttling(&self) -> Option<(f64, f64)> {
        let text = read(&self.controller().join("cpu.stat"))?;
        Some((field(&text, "nr_periods")? as f64, field(&text, "nr_throttled")? as f64))
    }

    /// Free bytes and the limit, if there is one.
    fn memory(&self) -> Option<(u64, u64)> {
        // Above `memory.high`, a group is slowed down until it almost stands still, long before `memory.max`.
        let (dir, limits, used, cache) = match self {
            Dir::V2(dir) => {
                (dir, &["memory.high", "memory.max"][..], "memory.current", "inactive_file")
            }
            Dir::V1 { controller, .. } => (
                controller,
                &["memory.limit_in_bytes"][..],
                "memory.usage_in_bytes",
                "total_inactive_file",
            ),
        };
        let limits = limits.iter().filter_map(|limit| number::<u64>(&dir.join(limit)));
        let limit = limits.filter(|&n| n > 0 && n < NO_LIMIT).min()?;
        let used = number::<u64>(&dir.join(used))?;
        let cache =
            read(&dir.join("memory.stat")).and_then(|text| field(&text, cache)).unwrap_or(0);
        Some((limit.saturating_sub(used.saturating_sub(cache)), limit))
    }
}

/// The groups of this process, and where their hierarchies are mounted.
struct Hierarchies {
    root: PathBuf,
    /// Lines `hierarchy:controllers:path`. Version 2 has the hierarchy 0 and no controllers.
    membership: String,
    mounts: Vec<Mount>,
}

/// A mounted hierarchy, or the part of it below `top`.
struct Mount {
    /// Empty for version 2.
    controllers: String,
    top: String,
    place: PathBuf,
}

impl Hierarchies {
    fn read(root: &Path) -> Self {
        let text = |path: &str| read(&root.join(path)).unwrap_or_default();
        let mounts = text("proc/self/mountinfo");
        Hierarchies {
            root: root.to_owned(),
            membership: text("proc/self/cgroup"),
            mounts: mounts.lines().filter_map(Mount::parse).collect(),
        }
    }

    /// The directories of this process's group for `controller` and of its ancestors, innermost first.
    fn dirs(&self, controller: &str) -> Vec<Dir> {
        let Some((home, inner)) = self.home(Some(controller)) else { return self.v2() };
        // Accounting of another group says nothing about this one.
        let accounts = self.home(Some("cpuacct")).filter(|(_, account)| *account == inner);
        let dir = |level: PathBuf| Dir::V1 {
            controller: home.join(&level),
            accounting: accounts.as_ref().map(|(home, _)| home.join(&level)),
        };
        levels(inner).into_iter().map(dir).filter(|dir| dir.controller().is_dir()).collect()
    }

    fn v2(&self) -> Vec<Dir> {
        let Some((home, inner)) = self.home(None) else { return Vec::new() };
        let dirs = levels(inner).into_iter().map(|level| Dir::V2(home.join(level)));
        dirs.filter(|dir| dir.controller().is_dir()).collect()
    }

    /// Where the version 1 hierarchy with `controller` is mounted, or the version 2 hierarchy if `controller` is
    /// `None`; and the path of this process's group below it.
    fn home(&self, controller: Option<&str>) -> Option<(PathBuf, &str)> {
        let is_meant = |names: &str| match controller {
            Some(controller) => names.split(',').any(|name| name == controller),
            None => names.is_empty(),
        };
        let mut lines =
            self.membership.lines().filter_map(|l| l.split_once(':')?.1.split_once(':'));
        let (_, path) = lines.find(|(names, _)| is_meant(names))?;
        // Prefer the mount that shows most of the path to this group. Use one without the group only if there is no
        // other.
        let mounts = self.mounts.iter().filter(|mount| is_meant(&mount.controllers));
        let mount = mounts.max_by_key(|mount| mount.below(path).map(str::len))?;
        let place = mount.place.strip_prefix("/").unwrap_or(&mount.place);
        Some((self.root.join(place), mount.below(path).unwrap_or_default()))
    }
}

impl Mount {
    /// Parses `id parent device top place options [more ...] - type source options`.
    fn parse(line: &str) -> Option<Mount> {
        let mount = MountInfo::from_line(line).ok()?;
        let controllers = match mount.fs_type.as_str() {
            "cgroup2" => String::new(),
            "cgroup" => Vec::from_iter(mount.super_options.into_keys()).join(","),
            _ => return None,
        };
        Some(Mount { controllers, top: mount.root, place: mount.mount_point })
    }

    /// `path` relative to the top of this mount, if it is below.
    fn below<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.top.trim_end_matches('/'))?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    }
}

/// `/a/b` gives `a/b`, `a` and the empty path. A path that leaves the mount gives only the empty path.
fn levels(path: &str) -> Vec<PathBuf> {
    let path = Path::new(path.trim_start_matches('/'));
    let plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let inner = if plain { path } else { Path::new("") };
    let depth = inner.components().count();
    inner.ancestors().skip(depth.saturating_sub(MAX_DEPTH)).map(Path::to_owned).collect()
}

/// Reads a file that contains one number.
fn number<T: std::str::FromStr>(path: &Path) -> Option<T> {
    read(path)?.trim().parse().ok()
}

/// The number after `name` in a file of `name number` lines.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}
