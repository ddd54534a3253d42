//! Finds and kills the programs that a runner's tasks have started.
//!
//! A program belongs to a runner if it is in the runner's process group or below the runner in the process tree. So a
//! program that a shell started is found even after the shell has ended. A daemon that has left both is not found and
//! continues.
//!
//! Python's resource trackers are not killed. Each ends by itself after the processes that it serves, and first removes
//! their shared memory and semaphores.

use super::runners::{self, Signal};
use super::system::is_linux;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};
use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

/// Maximum number of times that the process table is read again to find new programs.
const ROUNDS: usize = 16;
/// A tracker takes longer only if it serves a daemon that a task has started.
const TRACKER_POLLS: usize = 100;
const TRACKER_POLL: Duration = Duration::from_millis(20);

/// A process, distinguished from a later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    pub pid: u32,
    /// Start time: on Linux in clock ticks since the machine started, elsewhere in seconds since 1970.
    pub started: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    program: Program,
    parent: u32,
    group: u32,
}

/// Finds the programs of the runner `root` that were started at `since` or later, and all programs below `roots`, which
/// were found earlier.
pub fn find(root: u32, roots: &[Program], since: u64) -> BTreeSet<Program> {
    below(&table(), root, roots, since)
}

/// Kills the same programs. All are stopped first, so that none starts another one or reacts to the death of its child.
pub fn end(root: u32, roots: &[Program], since: u64) {
    end_but_trackers(root, roots, since);
}

/// Kills a runner, which must not be reaped yet, and all its programs. Returns true if a resource tracker goes on.
pub(crate) fn end_runner(runner: u32) -> bool {
    let has_tracker = end_but_trackers(runner, &[], 0);
    kill(runner, has_tracker);
    has_tracker
}

/// Waits a short time for the trackers of a dead runner, so that its task finds the names of its shared memory free
/// when it runs again.
pub(crate) fn await_trackers(runner: u32) {
    for _ in (0..TRACKER_POLLS).take_while(|_| !find(runner, &[], 0).is_empty()) {
        std::thread::sleep(TRACKER_POLL);
    }
}

/// In a runner: kills all its programs, and then this process.
pub fn end_with_programs() {
    let own = std::process::id();
    let has_tracker = end_but_trackers(own, &[], 0);
    super::shared_memory::clean_up(true);
    kill(own, has_tracker);
}

fn kill(runner: u32, has_tracker: bool) {
    // The group has the programs that the process table does not show.
    if !has_tracker {
        runners::signal(runner, Signal::KillGroup);
    }
    runners::signal(runner, Signal::Kill);
}

/// Returns true if a resource tracker goes on.
fn end_but_trackers(root: u32, roots: &[Program], since: u64) -> bool {
    let (mut stopped, mut has_tracker) = (BTreeSet::new(), false);
    for _ in 0..ROUNDS {
        let (trackers, found): (BTreeSet<_>, BTreeSet<_>) = find(root, roots, since)
            .into_iter()
            .partition(|program| !stopped.contains(program) && is_tracker(program.pid));
        has_tracker = !trackers.is_empty();
        let mut fresh = found.difference(&stopped).peekable();
        if fresh.peek().is_none() {
            break;
        }
        // The table was read just now, and the system does not reuse ids immediately.
        fresh.for_each(|program| runners::signal(program.pid, Signal::Stop));
        stopped.extend(found);
    }
    // Children first: a group that loses its leader while a member is stopped gets SIGHUP, which ends a tracker.
    stopped.iter().rev().for_each(|program| runners::signal(program.pid, Signal::Kill));
    has_tracker
}

fn is_tracker(pid: u32) -> bool {
    if is_linux() {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        return String::from_utf8_lossy(&command).split('\0').any(starts_tracker);
    }
    let details = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
    let found = figure(pid, details, |process| {
        process.cmd().iter().filter_map(|argument| argument.to_str()).any(starts_tracker)
    });
    found.unwrap_or(false)
}

/// True for the code by which `multiprocessing`, and its copy in joblib, start their trackers.
fn starts_tracker(argument: &str) -> bool {
    let module = argument.strip_prefix("from ").and_then(|rest| rest.split_once(" import main;"));
    module.is_some_and(|(module, _)| module.ends_with(".resource_tracker"))
}

/// The lowest [`Program::started`] of a program that was started within the time `ago`.
pub fn ticks(ago: Duration) -> u64 {
    #[cfg(target_os = "linux")]
    if is_linux() {
        let then = super::boot_time::now().saturating_sub(ago);
        return (then.as_secs_f64() * rustix::param::clock_ticks_per_second() as f64) as u64;
    }
    // Under Linux, sysinfo adds two times that are both rounded down.
    let margin = Duration::from_secs(cfg!(target_os = "linux").into());
    UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(ago + margin).as_secs()
}

fn below(table: &[Row], root: u32, roots: &[Program], since: u64) -> BTreeSet<Program> {
    let is_root = |row: &&Row| roots.contains(&row.program);
    let mut found: BTreeSet<Program> = table.iter().filter(is_root).map(|r| r.program).collect();
    let mut known: BTreeSet<u32> = found.iter().map(|program| program.pid).collect();
    known.insert(root);
    loop {
        let before = known.len();
        for row in table.iter().filter(|row| row.program.pid != root) {
            if row.group == root || known.contains(&row.parent) {
                known.insert(row.program.pid);
                if row.program.started >= since {
                    found.insert(row.program);
                }
            }
        }
        if known.len() == before {
            return found;
        }
    }
}

/// All live processes.
fn table() -> Vec<Row> {
    if !is_linux() {
        return portable_table();
    }
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    // The name of a program need not be UTF-8.
    numbers
        .filter_map(|pid: u32| parse(&std::fs::read(format!("/proc/{pid}/stat")).ok()?))
        .collect()
}

fn portable_table() -> Vec<Row> {
    let Some(system) = read(ProcessesToUpdate::All, ProcessRefreshKind::nothing()) else {
        return Vec::new();
    };
    let has_ended = |status| matches!(status, ProcessStatus::Zombie | ProcessStatus::Dead);
    let live = system.processes().values().filter(|process| !has_ended(process.status()));
    let rows = live.filter_map(|process| {
        let program = Program { pid: process.pid().as_u32(), started: process.start_time() };
        let (parent, group) = (process.parent()?.as_u32(), runners::group_of(program.pid)?);
        Some(Row { program, parent, group })
    });
    rows.collect()
}

fn read(processes: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(processes, false, details.without_tasks());
    Some(system)
}

/// A figure of one process, by the portable interface.
pub(super) fn figure<T>(
    pid: u32,
    details: ProcessRefreshKind,
    of: impl FnOnce(&sysinfo::Process) -> T,
) -> Option<T> {
    let pid = Pid::from_u32(pid);
    read(ProcessesToUpdate::Some(&[pid]), details)?.process(pid).map(of)
}

/// Parses a line of `/proc/<pid>/stat`; `None` if the process has ended.
fn parse(line: &[u8]) -> Option<Row> {
    let stat = Stat::from_read(line).ok().filter(|stat| !matches!(stat.state, 'Z' | 'X'))?;
    let program = Program { pid: stat.pid as u32, started: stat.starttime };
    Some(Row { program, parent: stat.ppid as u32, group: stat.pgrp as u32 })
}

/// The processor time of a process in milliseconds.
pub(crate) fn cpu_ms(pid: u32) -> Option<u64> {
    figure(pid, ProcessRefreshKind::nothing().with_cpu(), sysinfo::Process::accumulated_cpu_time)
}

/// The resident memory of a process in bytes. Linux leaves out files and shared memory.
pub(crate) fn own_memory(pid: u32) -> Option<u64> {
    #[cfg(target_os = "linux")]
    if is_linux() {
        let pages = procfs_core::process::StatM::from_file(format!("/proc/{pid}/statm")).ok()?;
        return Some(
            pages.resident.saturating_sub(pages.shared) * rustix::param::page_size() as u64,
        );
    }
    #[cfg(target_os = "macos")]
    if let Some(bytes) = footprint(pid) {
        return Some(bytes);
    }
    figure(pid, ProcessRefreshKind::nothing().with_memory(), sysinfo::Process::memory)
}

/// Unlike the resident size, this includes compressed pages.
#[cfg(target_os = "macos")]
fn footprint(pid: u32) -> Option<u64> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage_info_v2>::zeroed();
    // SAFETY: the buffer has the size of this version, and zeros are valid for all its fields.
    unsafe {
        let code =
            libc::proc_pid_rusage(pid as i32, libc::RUSAGE_INFO_V2, usage.as_mut_ptr().cast());
        (code == 0).then(|| usage.assume_init().ri_phys_footprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(pid: u32, parent: u32, group: u32, started: u64) -> Row {
        Row { program: Program { pid, started }, parent, group }
    }

    #[test]
    fn a_line_is_read_whatever_the_program_is_called() {
        let line = "7 (a) b) S 3 5 5 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 812 1 1";
        let line = line.to_owned() + &" 0".repeat(13);
        assert_eq!(parse(line.as_bytes()), Some(row(7, 3, 5, 812)));
        assert_eq!(parse(line.replace(" S ", " Z ").as_bytes()), None);
        assert_eq!(parse(b"7 (x"), None);
    }

    #[test]
    fn a_tracker_is_known_by_its_code() {
        assert!(starts_tracker("from multiprocessing.resource_tracker import main;main(5)"));
        assert!(starts_tracker("from loky.backend.resource_tracker import main; main(5, False)"));
        assert!(!starts_tracker("from multiprocessing.forkserver import main; main(5)"));
        assert!(!starts_tracker("resource_tracker.py"));
    }

    #[test]
    fn whole_trees_belong_to_a_runner_and_orphans_of_its_group() {
        let table = [
            row(10, 1, 10, 5),  // the runner
            row(11, 10, 10, 9), // its shell
            row(12, 11, 12, 9), // a program in its own group
            row(13, 1, 10, 9),  // a program whose shell has ended
            row(14, 1, 14, 9),  // a daemon
            row(15, 10, 10, 6), // from an earlier task
            row(16, 14, 14, 9), // started by the daemon
        ];
        let pids = |roots: &[Program], since| {
            let found = below(&table, 10, roots, since);
            found.iter().map(|program| program.pid).collect::<Vec<_>>()
        };
        assert_eq!(pids(&[], 0), [11, 12, 13, 15]);
        assert_eq!(pids(&[], 9), [11, 12, 13]);
        assert_eq!(pids(&[Program { pid: 14, started: 9 }], 9), [11, 12, 13, 14, 16]);
        assert_eq!(pids(&[Program { pid: 14, started: 8 }], 9), [11, 12, 13], "another process");
    }
}
