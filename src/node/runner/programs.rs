//! Finds and kills the programs that a runner's tasks have started.
//!
//! A program belongs to a runner if it is in the runner's process group or below the runner in the process tree. So a
//! program that a shell started is found even after the shell has ended. A daemon that has left both is not found and
//! continues.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

/// Maximum number of times that the process table is read again to find new programs.
const ROUNDS: usize = 16;

/// A process, distinguished from a later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    pub pid: i32,
    /// Start time in clock ticks since the machine started.
    pub started: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    program: Program,
    parent: i32,
    group: i32,
}

/// Finds the programs of the runner `root` that were started at `since` or later, and all programs below `roots`, which
/// were found earlier.
pub fn find(root: i32, roots: &[Program], since: u64) -> BTreeSet<Program> {
    below(&table(), root, roots, since)
}

/// Kills the same programs. All are stopped first, so that none starts another one or reacts to the death of its child.
pub fn end(root: i32, roots: &[Program], since: u64) {
    let mut stopped = BTreeSet::new();
    for _ in 0..ROUNDS {
        let found = find(root, roots, since);
        let mut fresh = found.difference(&stopped).peekable();
        if fresh.peek().is_none() {
            break;
        }
        fresh.for_each(|program| send(program, libc::SIGSTOP));
        stopped.extend(found);
    }
    stopped.iter().for_each(|program| send(program, libc::SIGKILL));
}

/// Converts the moment `ago` before now to the unit of [`Program::started`].
pub fn ticks(ago: Duration) -> u64 {
    // SAFETY: plain system calls that write only into `now`.
    let (now, per_second) = unsafe {
        let mut now: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(UPTIME, &raw mut now);
        (now, libc::sysconf(libc::_SC_CLK_TCK))
    };
    let now = Duration::new(now.tv_sec as u64, now.tv_nsec as u32);
    (now.saturating_sub(ago).as_secs_f64() * per_second as f64) as u64
}

#[cfg(target_os = "linux")]
const UPTIME: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const UPTIME: libc::clockid_t = libc::CLOCK_MONOTONIC;

fn send(program: &Program, signal: libc::c_int) {
    // SAFETY: a plain system call. The table was read just now, and the system does not reuse ids immediately.
    unsafe { libc::kill(program.pid, signal) };
}

fn below(table: &[Row], root: i32, roots: &[Program], since: u64) -> BTreeSet<Program> {
    let is_root = |row: &&Row| roots.contains(&row.program);
    let mut found: BTreeSet<Program> = table.iter().filter(is_root).map(|r| r.program).collect();
    let mut known: BTreeSet<i32> = found.iter().map(|program| program.pid).collect();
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

/// All live processes; empty on systems without `/proc`.
fn table() -> Vec<Row> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let row = |pid: i32| parse(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?);
    numbers.filter_map(row).collect()
}

/// Parses a line of `/proc/<pid>/stat`; `None` if the process has ended.
fn parse(pid: i32, line: &str) -> Option<Row> {
    // The program's name may contain any characters, including brackets.
    let mut fields = line.rsplit_once(')')?.1.split_ascii_whitespace();
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    let (parent, group) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let started = fields.nth(16)?.parse().ok()?;
    Some(Row { program: Program { pid, started }, parent, group })
}

/// The private memory of a process in bytes, without files and shared memory.
pub(crate) fn own_memory(pid: u32) -> Option<u64> {
    let line = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let mut pages = line.split_ascii_whitespace().skip(1).map(|field| field.parse::<u64>());
    let (resident, shared) = (pages.next()?.ok()?, pages.next()?.ok()?);
    // SAFETY: a plain system call.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    Some(resident.saturating_sub(shared) * page as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(pid: i32, parent: i32, group: i32, started: u64) -> Row {
        Row { program: Program { pid, started }, parent, group }
    }

    #[test]
    fn a_line_is_read_whatever_the_program_is_called() {
        let line = "7 (a) b) S 3 5 5 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 812 1 1";
        assert_eq!(parse(7, line), Some(row(7, 3, 5, 812)));
        assert_eq!(parse(7, &line.replace(" S ", " Z ")), None);
        assert_eq!(parse(7, "7 (x"), None);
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
