//! The load that a node measures, and its position.

use crate::proto as pb;

/// One sample of a node's resources. Ratios are in [0, 1]; 1 means idle or plenty.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// Idle share of the CPU that this node may use. It considers the host, CPU quotas and stalls.
    pub cpu_available: f64,
    /// 1 if at least a quarter of the memory is free, 0 at 3 % or less.
    pub memory_available: f64,
    /// Seconds since this node started.
    pub uptime_s: f64,
    /// CPU in use, in percent. Only for the classic score.
    pub cpu_percent: f64,
    /// Available memory in MiB. Only for the classic score.
    pub available_mb: f64,
    /// True if the load was set by `loads=` and not measured.
    pub synthetic: bool,
    /// Share of the CPU that this node's own tasks use. It counts as idle when the node asks for work, and is not sent
    /// to other nodes.
    pub tasks_cpu: f64,
}

impl Load {
    /// False for the default value, which a node has until its first measurement.
    pub fn is_measured(&self) -> bool {
        *self != Load::default()
    }

    pub fn to_proto(self) -> pb::Load {
        let Load { cpu_available, memory_available, uptime_s, synthetic, .. } = self;
        pb::Load { cpu_available, memory_available, uptime_s, synthetic }
    }

    /// Invalid ratios become 0.
    pub fn from_proto(load: pb::Load) -> Self {
        let within = |x: f64, most| if x.is_finite() { x.clamp(0.0, most) } else { 0.0 };
        Load {
            cpu_available: within(load.cpu_available, 1.0),
            memory_available: within(load.memory_available, 1.0),
            uptime_s: within(load.uptime_s, f64::MAX),
            synthetic: load.synthetic,
            ..Load::default()
        }
    }
}

/// Position of a node. Distances only affect tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Position {
    pub x: f64,
    pub y: f64,
}

impl Position {
    /// The absolute value of each coordinate must be smaller.
    pub(crate) const BOUND: f64 = 1e12;

    pub fn check(self) -> Result<(), String> {
        let Position { x, y } = self;
        if x.abs() < Position::BOUND && y.abs() < Position::BOUND {
            return Ok(());
        }
        Err(format!(
            "position: ({x}, {y}) is refused; both coordinates must be finite and below {:e}",
            Position::BOUND
        ))
    }

    pub fn distance(&self, other: &Position) -> f64 {
        (self.x - other.x).hypot(self.y - other.y)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_place_is_refused() {
        for bad in [f64::NAN, f64::INFINITY, -1e12] {
            let error = Position { x: 0.0, y: bad }.check().unwrap_err();
            assert!(error.starts_with("position: "), "{error}");
        }
        assert!(Position { x: -5.0, y: 1e11 }.check().is_ok());
    }
}
