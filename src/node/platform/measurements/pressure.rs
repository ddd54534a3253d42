//! Reads pressure stall information: the share of time in which runnable work had to wait.

use super::read;
use super::window::Window;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The growth of `total` over this time reacts faster than the kernel's `avg10`.
const SPAN: Duration = Duration::from_secs(2);

/// The pressure on one resource: for this process's control group if the kernel reports it, otherwise for the host.
#[derive(Debug)]
pub(super) struct Pressure {
    host: PathBuf,
    /// The name of the file in a control group.
    name: String,
    window: Window,
    present: bool,
    is_own: bool,
}

impl Pressure {
    /// The pressure on `resource` (`cpu` or `memory`); reads the kernel files below `root`.
    pub(super) fn new(root: &Path, resource: &str) -> Self {
        let (host, name) =
            (root.join("proc/pressure").join(resource), format!("{resource}.pressure"));
        Pressure { host, name, window: Window::new(SPAN), present: false, is_own: false }
    }

    /// The share of time with waiting work, from 0 to 1. `None` if the kernel does not report it, or before there are
    /// two readings.
    pub(super) fn read(&mut self, now: Duration, group: Option<&Path>) -> Option<f64> {
        let total = |path: &Path| read(path).as_deref().and_then(some_total_us);
        let own = group.and_then(|group| total(&group.join(&self.name)));
        if std::mem::replace(&mut self.is_own, own.is_some()) != self.is_own {
            self.window = Window::new(SPAN);
        }
        let total_us = own.or_else(|| total(&self.host));
        self.present = total_us.is_some();
        let growth = self.window.push(now, total_us? as f64)?;
        Some((growth.amount / 1e6 / growth.seconds).clamp(0.0, 1.0))
    }

    /// True if the last reading was for this process's own group.
    pub(super) fn is_own(&self) -> bool {
        self.is_own
    }

    /// True if the last reading found the file.
    pub(super) fn present(&self) -> bool {
        self.present
    }
}

/// `total` of the line `some avg10=.. avg60=.. avg300=.. total=..`, in microseconds.
fn some_total_us(text: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    Some(procfs_core::parse_pressure_record(line).ok()?.total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_total_of_the_some_line_counts() {
        let text = "some avg10=0.49 avg60=0.74 avg300=1.48 total=55317981\n\
                    full avg10=0.00 avg60=0.00 avg300=0.00 total=7\n";
        assert_eq!(some_total_us(text), Some(55_317_981));
        let total = |number| text.replace("55317981", number);
        for bad in ["", "full total=3", "some avg10=0.0", &total("-1"), &total("1e9")] {
            assert_eq!(some_total_us(bad), None, "{bad:?}");
        }
    }
}
