//! Measures the CPU use of the node's own process and of its tasks. The node's own use is subtracted from its load, so
//! that leading does not lower a leader's score. The tasks' use is subtracted when a node decides whether to ask for
//! more work.
//!
//! The node's own use is known only if the process runs one node and nothing else. For the score, the CPU use of tasks
//! still counts as load.

use super::window::Window;
use super::{is_linux, read};
use crate::platform::process_tree;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kernel counts in hundredths of a second, so a shorter time would be too inaccurate.
const SPAN: Duration = Duration::from_secs(2);
/// `USER_HZ`, the unit of `/proc`: 100 on all supported architectures.
const TICKS_PER_S: f64 = 100.0;

#[derive(Debug)]
pub(super) struct OwnCpu {
    /// `None`: the system has no kernel files.
    path: Option<PathBuf>,
    window: Window,
}

impl Default for OwnCpu {
    fn default() -> Self {
        match is_linux() {
            true => OwnCpu::new(Path::new("/")),
            false => OwnCpu { path: None, window: Window::new(SPAN) },
        }
    }
}

impl OwnCpu {
    /// Measures the process whose kernel files are below `root`.
    pub(super) fn new(root: &Path) -> Self {
        OwnCpu { path: Some(root.join("proc/self/stat")), window: Window::new(SPAN) }
    }

    /// Average number of cores used in the last seconds; 0 if the kernel does not say.
    pub(super) fn cores(&mut self, now: Duration) -> f64 {
        let used_s = match &self.path {
            Some(path) => read(path).as_deref().and_then(cpu_s),
            None => portable_cpu_s(std::process::id()),
        };
        let growth = used_s.and_then(|used| self.window.push(now, used));
        growth.map_or(0.0, |growth| growth.amount / growth.seconds)
    }
}

/// The CPU time of a node's runners, or of its threads that run tasks. Both change over time.
#[derive(Debug)]
pub(crate) struct TasksCpu {
    source: Source,
    seen_s: BTreeMap<u32, f64>,
    total_s: f64,
    window: Window,
}

#[derive(Debug)]
enum Source {
    /// The folder with the kernel's files of each process or thread.
    Files(PathBuf),
    Processes,
    /// The system has no times of single threads, so the whole process counts while it has threads for tasks.
    OwnProcess,
}

impl Default for TasksCpu {
    fn default() -> Self {
        if is_linux() { TasksCpu::below("/proc".into()) } else { TasksCpu::new(Source::Processes) }
    }
}

impl TasksCpu {
    /// Measures threads of this process.
    pub(crate) fn of_threads() -> Self {
        match is_linux() {
            true => TasksCpu::below("/proc/self/task".into()),
            false => TasksCpu::new(Source::OwnProcess),
        }
    }

    /// Measures processes whose kernel files are in `folder`.
    pub(super) fn below(folder: PathBuf) -> Self {
        TasksCpu::new(Source::Files(folder))
    }

    fn new(source: Source) -> Self {
        TasksCpu { source, seen_s: BTreeMap::new(), total_s: 0.0, window: Window::new(SPAN) }
    }

    /// Average number of cores that the processes or threads `ids` used in the last seconds.
    pub(crate) fn cores(&mut self, now: Duration, ids: &[u32]) -> f64 {
        self.known_cores(now, ids).unwrap_or(0.0)
    }

    /// Like [`TasksCpu::cores`], but `None` before there are two readings.
    pub(super) fn known_cores(&mut self, now: Duration, ids: &[u32]) -> Option<f64> {
        let mut seen = BTreeMap::new();
        let own = [std::process::id()];
        let is_whole = matches!(self.source, Source::OwnProcess) && !ids.is_empty();
        for id in if is_whole { &own } else { ids } {
            let used_s = match &self.source {
                Source::Files(folder) => {
                    read(&folder.join(format!("{id}/stat"))).as_deref().and_then(cpu_s)
                }
                Source::Processes | Source::OwnProcess => portable_cpu_s(*id),
            };
            let Some(used_s) = used_s else { continue };
            // The time used before the first reading may be long ago, so it does not count.
            let before = self.seen_s.get(id).copied().unwrap_or(used_s);
            self.total_s += (used_s - before).max(0.0);
            seen.insert(*id, used_s);
        }
        self.seen_s = seen;
        let growth = self.window.push(now, self.total_s)?;
        Some(growth.amount / growth.seconds)
    }
}

/// User and system time of a process in seconds.
fn portable_cpu_s(process: u32) -> Option<f64> {
    Some(process_tree::cpu_ms(process)? as f64 / 1_000.0)
}

/// User and system time in seconds, from the file `stat` of a process or thread.
fn cpu_s(stat: &str) -> Option<f64> {
    let stat = Stat::from_read(stat.as_bytes()).ok()?;
    Some((stat.utime as f64 + stat.stime as f64) / TICKS_PER_S)
}

#[cfg(test)]
mod tests {
    use super::super::tests::stat_line;
    use super::*;

    #[test]
    fn runners_that_come_and_go_add_up() {
        let root = std::env::temp_dir().join(format!("hustings-own-{}", std::process::id()));
        let write = |pid: u32, ticks: u64| {
            let folder = root.join(format!("proc/{pid}"));
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("stat"), stat_line("x", ticks, 0)).unwrap();
        };
        let mut tasks = TasksCpu::below(root.join("proc"));
        let at = Duration::from_secs;
        write(1, 5_000);
        assert_eq!(tasks.cores(at(0), &[1]), 0.0, "what it used before says nothing");
        write(1, 5_050);
        assert_eq!(tasks.cores(at(1), &[1]), 0.5);
        write(2, 0);
        assert_eq!(tasks.cores(at(1), &[1, 2]), 0.5);
        write(1, 5_100);
        write(2, 100);
        assert_eq!(tasks.cores(at(2), &[1, 2]), 1.0, "over two seconds");
        assert_eq!(tasks.cores(at(4), &[2, 77]), 0.0, "one is gone, the other rests");
        std::fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn the_portable_sources_see_this_process_work() {
        for source in [Source::Processes, Source::OwnProcess] {
            let (mut tasks, own) = (TasksCpu::new(source), [std::process::id()]);
            let mut readings =
                (0..1_000_000).map(|ms| tasks.cores(Duration::from_millis(ms), &own));
            assert!(readings.any(|cores| cores > 0.0));
        }
    }

    #[test]
    fn user_and_system_time_add_up_whatever_the_process_is_called() {
        for name in ["hustings", "a b", "x) R 9 (", "()", ""] {
            assert_eq!(cpu_s(&stat_line(name, 250, 50)), Some(3.0), "{name:?}");
        }
        for bad in ["", "7", "7 (x", "7 (x) S 1 2 3", &stat_line("x", 250, 50).replace("250", "-1")]
        {
            assert_eq!(cpu_s(bad), None, "{bad:?}");
        }
    }
}
