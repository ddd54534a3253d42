//! Users on Windows, by their security identifier.

use crate::platform::process_tree::figure;
use std::sync::LazyLock;
use sysinfo::{ProcessRefreshKind, Uid, UpdateKind, Users};

/// The account of the operating system.
const LOCAL_SYSTEM: &str = "S-1-5-18";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User(Uid);

impl User {
    /// The user that owns the new sockets of this process.
    pub(crate) fn current() -> Option<User> {
        static CURRENT: LazyLock<Option<User>> =
            LazyLock::new(|| User::of_process(std::process::id()));
        CURRENT.clone()
    }

    /// `None` if the process has ended, or this one may not inspect it.
    pub(in crate::platform) fn of_process(pid: u32) -> Option<User> {
        let details = ProcessRefreshKind::nothing().with_user(UpdateKind::Always);
        figure(pid, details, |process| process.user_id().cloned())?.map(User)
    }

    /// Finds a user by its security identifier or by its name.
    pub(crate) fn find(text: &str) -> Option<User> {
        let by_name = || {
            let users = Users::new_with_refreshed_list().ok()?;
            Some(users.iter().find(|user| user.name().eq_ignore_ascii_case(text))?.id().clone())
        };
        text.parse().ok().or_else(by_name).map(User)
    }

    pub(crate) fn is_root(&self) -> bool {
        self.id() == LOCAL_SYSTEM
    }

    pub(super) fn id(&self) -> String {
        self.0.to_string()
    }

    pub(super) fn name(&self) -> Option<String> {
        Some(Users::new_with_refreshed_list().ok()?.get_user_by_id(&self.0)?.name().to_owned())
    }
}
