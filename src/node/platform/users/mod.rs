//! The user accounts of this machine.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod os;

pub use os::User;

impl User {
    /// The name and the id, for messages. May wait for a directory service such as LDAP.
    pub(crate) fn describe(&self) -> String {
        match self.name() {
            Some(name) => format!("{name} ({})", self.id()),
            None => self.id(),
        }
    }
}
