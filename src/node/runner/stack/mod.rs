//! The Python stack of a running or dead attempt.
//!
//! ```text
//!   node ── socket.rs ──▶ a thread of the runner ── sampler.rs ──▶ Python, if its lock is released in time
//!                                                              └─▶ else a dump of faulthandler ──▶ dump.rs
//! ```

pub(super) mod dump;
mod sampler;
mod socket;

pub use sampler::Sampler;
pub use socket::serve;
pub(super) use socket::{Address, VARIABLE};

use hustings_core::proto::StackFrame;

/// Begins the stack at the end of a dead runner's output.
const HEADING: &str = "Stack at the end of its runner (most recent call last):";
/// Frames that are kept of a dead runner.
const LAST_FRAMES: usize = 8;
/// Frames of one thread.
const MAX_FRAMES: usize = 100;

/// True if these words for the end of a runner name a signal at which `faulthandler` writes a dump.
pub(super) fn is_crash(words: &str) -> bool {
    ["SIGSEGV", "SIGABRT", "SIGBUS", "SIGFPE", "SIGILL"].iter().any(|name| words.contains(name))
}

/// The output with its last [`lines`] as ordinary ones, which no longer count as the stack of the runner.
pub(super) fn without_heading(output: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(output).replace(&format!("{HEADING}\n"), "").into_bytes()
}

/// Removes the frames of the runner itself.
fn trim(frames: &mut Vec<StackFrame>) {
    let is_in = |frame: &StackFrame, parts: &[&str]| {
        let file = frame.file.replace('\\', "/");
        parts.iter().any(|part| file.contains(part))
    };
    let all = frames.clone();
    frames.retain(|frame| !is_in(frame, &["/hustings/_", "<frozen importlib"]));
    let starters =
        ["<frozen runpy", "/runpy.py", "/threading.py", "/asyncio/", "/concurrent/futures/"];
    let first = frames.iter().take_while(|frame| is_in(frame, &starters)).count();
    frames.drain(..first.max(frames.len().saturating_sub(MAX_FRAMES)));
    if frames.is_empty() {
        frames.extend(all.last().cloned());
    }
}

/// The innermost frames as lines for the output. The innermost that is in no library is always among them.
pub(super) fn lines(frames: &[StackFrame]) -> Vec<String> {
    let own = own_frame(frames);
    let is_kept = |(at, _): &(usize, _)| at + LAST_FRAMES >= frames.len() || Some(*at) == own;
    let lines = frames.iter().enumerate().filter(is_kept).map(
        |(_, StackFrame { file, line, function, .. })| {
            format!("  File \"{file}\", line {line}, in {function}")
        },
    );
    frames.first().map(|_| HEADING.to_owned()).into_iter().chain(lines).collect()
}

/// The index of the innermost frame that is in no library, or else of the innermost.
pub(crate) fn own_frame(frames: &[StackFrame]) -> Option<usize> {
    let own = frames.iter().rposition(|frame| !hustings_core::task::is_library_file(&frame.file));
    own.or(frames.len().checked_sub(1))
}

/// The [`lines`] in the output of an attempt; empty if it has none.
pub fn in_output(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    text.rfind(HEADING).map_or_else(String::new, |at| text[at..].to_owned())
}
