//! Names the operating system whose implementations this process uses.

use std::io;
use std::sync::LazyLock;

/// Environment variable that selects the implementations of a system with fewer features.
const VARIABLE: &str = "HUSTINGS_PLATFORM";

/// An operating system. Each can run the implementations of the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum System {
    Linux,
    /// Also every other Unix.
    #[strum(serialize = "macos")]
    Mac,
    Windows,
}

const NATIVE: System = if cfg!(target_os = "linux") {
    System::Linux
} else if cfg!(unix) {
    System::Mac
} else {
    System::Windows
};

impl System {
    /// The system in use. It does not change while the process runs.
    pub fn current() -> Self {
        static CURRENT: LazyLock<System> = LazyLock::new(|| System::chosen().unwrap_or(NATIVE));
        *CURRENT
    }

    /// The system that the environment asks for.
    ///
    /// # Errors
    ///
    /// Returns a description if this machine cannot run its implementations.
    pub fn chosen() -> Result<Self, String> {
        let Some(name) = std::env::var_os(VARIABLE).filter(|name| !name.is_empty()) else {
            return Ok(NATIVE);
        };
        let possible = [System::Linux, System::Mac, System::Windows].into_iter();
        let possible = possible.filter(|system| *system >= NATIVE);
        possible.clone().find(|system| name == system.into_str()).ok_or_else(|| {
            let names: Vec<_> = possible.map(|system| system.into_str()).collect();
            format!("{VARIABLE}={name:?}: give one of {}, or leave it unset", names.join(", "))
        })
    }
}

pub(super) fn is_linux() -> bool {
    System::current() == System::Linux
}

/// The error for something that the system in use does not have.
pub(super) fn lacks(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        format!("{} has no {what}", System::current().into_str()),
    )
}
