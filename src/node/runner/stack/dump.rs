//! Reads what Python's `faulthandler` writes.

use hustings_core::proto::StackFrame;

/// `faulthandler` lists no more.
const MAX_THREADS: usize = 100;

#[derive(Default)]
pub(in crate::runner) struct Dump {
    /// The id of each thread, and its frames with the innermost last.
    pub(super) threads: Vec<(u64, Vec<StackFrame>)>,
    /// The index of the thread that has crashed.
    current: Option<usize>,
    /// The line after the last thread has come. `faulthandler` may crash itself before that.
    has_ended: bool,
}

impl Dump {
    /// Returns false if the line is no part of a dump.
    pub(in crate::runner) fn add(&mut self, line: &str) -> bool {
        let current = line.strip_prefix("Current thread 0x");
        if let Some(rest) = current.or(line.strip_prefix("Thread 0x"))
            && self.threads.len() < MAX_THREADS
        {
            let id = rest.split(' ').next().and_then(|id| u64::from_str_radix(id, 16).ok());
            self.current = current.map(|_| self.threads.len()).or(self.current);
            self.threads.push((id.unwrap_or(0), Vec::new()));
        } else if let Some((_, frames)) = self.threads.last_mut()
            && frames.len() < super::MAX_FRAMES
            && let Some(frame) = frame(line)
        {
            frames.insert(0, frame);
        } else {
            let is_end = line.starts_with("Extension modules: ");
            self.has_ended |= is_end;
            return is_end;
        }
        true
    }

    /// The frames of the thread that has crashed. If that runs no Python, those of the main thread, which comes last.
    /// None if the list may lack it.
    pub(in crate::runner) fn crashed(mut self) -> Vec<StackFrame> {
        match self.current {
            Some(at) => self.threads.truncate(at + 1),
            None if self.has_ended && self.threads.len() < MAX_THREADS => {}
            None => return Vec::new(),
        }
        let (_, mut frames) = self.threads.pop().unwrap_or_default();
        super::trim(&mut frames);
        frames
    }
}

fn frame(line: &str) -> Option<StackFrame> {
    let (file, rest) = line.strip_prefix("  File \"")?.rsplit_once("\", line ")?;
    let (line, function) = rest.split_once(" in ").filter(|(line, _)| !line.ends_with(','))?;
    let (file, function) = (unescape(file), unescape(function));
    Some(StackFrame { file, line: line.parse().unwrap_or(0), function, source: String::new() })
}

/// `faulthandler` writes only ASCII.
fn unescape(text: &str) -> String {
    let decode = |part: &str| {
        let end = 1 + (2 << "xuU".find(part.chars().next()?)?);
        let decoded = char::from_u32(u32::from_str_radix(part.get(1..end)?, 16).ok()?)?;
        (!decoded.is_control()).then(|| format!("{decoded}{}", &part[end..]))
    };
    let mut parts = text.split('\\');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + &decode(part).unwrap_or_else(|| format!("\\{part}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: &str = "Extension modules: hustings._core (total: 1)";

    /// The function that is blamed. Each thread is in one that is named after its index.
    fn blamed(threads: usize, current: Option<usize>, last_lines: &[&str]) -> Option<String> {
        let mut dump = Dump::default();
        for at in 0..threads {
            let title = if current == Some(at) { "Current thread" } else { "Thread" };
            dump.add(&format!("{title} 0x{at:x} (most recent call first):"));
            dump.add(&format!("  File \"app.py\", line 1 in f{at}"));
        }
        for line in last_lines {
            dump.add(line);
        }
        dump.crashed().pop().map(|frame| frame.function)
    }

    #[test]
    fn only_the_current_thread_or_the_main_thread_is_blamed() {
        assert_eq!(blamed(MAX_THREADS, Some(7), &["...", END]).as_deref(), Some("f7"));
        assert_eq!(blamed(3, Some(1), &[]).as_deref(), Some("f1"));
        assert_eq!(blamed(3, None, &[END]).as_deref(), Some("f2"));
        assert_eq!(blamed(MAX_THREADS, None, &["...", END]), None);
        assert_eq!(blamed(3, None, &[]), None);
    }
}
