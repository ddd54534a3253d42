//! Users on Unix, by their uid.

use nix::unistd::{self, Uid};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User(Uid);

impl User {
    /// The user that owns the new sockets of this process.
    pub(crate) fn current() -> Option<User> {
        Some(User(Uid::effective()))
    }

    pub(in crate::platform) fn with_uid(uid: u32) -> User {
        User(Uid::from_raw(uid))
    }

    /// Finds a user by its uid, which needs no account, or by its name.
    pub(crate) fn find(text: &str) -> Option<User> {
        let by_name = || Some(User(unistd::User::from_name(text).ok()??.uid));
        text.parse().ok().map(User::with_uid).or_else(by_name)
    }

    pub(crate) fn is_root(&self) -> bool {
        self.0.is_root()
    }

    pub(super) fn id(&self) -> String {
        self.0.to_string()
    }

    pub(super) fn name(&self) -> Option<String> {
        Some(unistd::User::from_uid(self.0).ok()??.name)
    }
}
