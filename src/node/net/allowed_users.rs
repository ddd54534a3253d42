//! Decides which users may be at the other end of a connection without TLS: the user of this process, root, and those
//! that [`VARIABLE`] names. Both ends check, so no caller gets in and no data goes out.
//!
//! Root is always allowed, since it can read the memory of this process anyway.

use super::socket::{NEEDS_TLS, distrusted};
use crate::platform::socket_owners;
use crate::platform::users::User;
use hustings_core::error::{Error, Result};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// Environment variable with further users, by name or id, or `any`.
const VARIABLE: &str = "HUSTINGS_ALLOW_USERS";
/// Time between two checks whether a silent listener has accepted a connection.
const CHECK_AGAIN: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub enum AllowedUsers {
    /// The kernel is not asked.
    Any,
    /// The user of this process, root, and these.
    OwnAnd(Arc<[User]>),
}

impl Default for AllowedUsers {
    fn default() -> Self {
        AllowedUsers::OwnAnd(Arc::default())
    }
}

/// A caller that is not allowed.
pub(crate) struct Stranger(Option<User>);

impl AllowedUsers {
    /// Reads [`VARIABLE`]. Returns an error if a user is unknown, or if the kernel cannot name the owners of sockets.
    pub(crate) fn from_environment() -> Result<Self> {
        let text = std::env::var_os(VARIABLE).unwrap_or_default();
        let allowed = AllowedUsers::parse(&text.to_string_lossy())?;
        if matches!(allowed, AllowedUsers::OwnAnd(_)) {
            socket_owners::check_support().map_err(|error| {
                let problem = format!(
                    "the kernel cannot tell which user owns a socket ({error}), so other users of this machine cannot \
                     be kept out; use TLS, allow AF_NETLINK in the sandbox, or set {VARIABLE}=any to let all \
                     users in"
                );
                Error::config(VARIABLE, problem)
            })?;
        }
        Ok(allowed)
    }

    fn parse(text: &str) -> Result<Self> {
        let names = || text.split(',').map(str::trim).filter(|name| !name.is_empty());
        if names().any(|name| name == "any") {
            return Ok(AllowedUsers::Any);
        }
        let users = names().map(|name| {
            User::find(name).ok_or_else(|| {
                let problem = format!(
                    "there is no user {name:?}; give names or ids with commas between them, or any"
                );
                Error::config(VARIABLE, problem)
            })
        });
        users.collect::<Result<_>>().map(AllowedUsers::OwnAnd)
    }

    /// The caller of an accepted connection, if it is not allowed.
    pub(crate) fn find_stranger(&self, stream: &TcpStream) -> io::Result<Option<Stranger>> {
        let AllowedUsers::OwnAnd(further) = self else { return Ok(None) };
        Ok(match socket_owners::of_peer(stream)? {
            Some(user) if is_allowed(&user, further) => None,
            user => Some(Stranger(user)),
        })
    }

    /// Checks the listener of a dialled connection, before anything is sent. Waits until it has accepted.
    pub(super) async fn check_listener(&self, stream: &TcpStream) -> io::Result<()> {
        let AllowedUsers::OwnAnd(further) = self else { return Ok(()) };
        if !stream.peer_addr()?.ip().to_canonical().is_loopback() {
            return Err(distrusted(&format!("beyond loopback, {NEEDS_TLS}")));
        }
        let user = owner_once_accepted(stream).await?;
        if is_allowed(&user, further) {
            return Ok(());
        }
        let (own, other) = describe(user).await;
        Err(distrusted(&format!(
            "the process that listens there belongs to user {other}, and this one to user {own}; use another port, or \
             give tls=DIR if the node has TLS, or let each side name the other's user in {VARIABLE}"
        )))
    }
}

impl Stranger {
    /// Why this caller is refused by a `server`, such as "node".
    pub(crate) async fn refusal(self, server: &str) -> String {
        let Some(user) = self.0 else {
            return format!(
                "the kernel does not name the user of the caller; this {server} admits such callers only with \
                 {VARIABLE}=any"
            );
        };
        let (own, other) = describe(user).await;
        format!(
            "this {server} belongs to user {own}, and the caller to user {other}; its owner can name further users in \
             {VARIABLE}"
        )
    }
}

fn is_allowed(user: &User, further: &[User]) -> bool {
    user.is_root() || User::current().as_ref() == Some(user) || further.contains(user)
}

/// A node sends its first bytes as soon as it accepts, which ends the wait. Other listeners may stay silent.
async fn owner_once_accepted(stream: &TcpStream) -> io::Result<User> {
    let mut received = None;
    loop {
        match (socket_owners::of_peer(stream)?, received) {
            (Some(user), _) => return Ok(user),
            (None, None) => {}
            (None, Some(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            (None, Some(_)) => {
                let problem = format!(
                    "the connection has ended, or the kernel does not name the user at its other end ({VARIABLE})"
                );
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, problem));
            }
        }
        let peeked = tokio::time::timeout(CHECK_AGAIN, stream.peek(&mut [0])).await;
        received = peeked.ok().transpose()?;
    }
}

/// The user of this process and the `other` one, for a message. Looking up their names may block.
async fn describe(other: User) -> (String, String) {
    let both = move || (User::current().map(|own| own.describe()), other.describe());
    let (own, other) = tokio::task::spawn_blocking(both).await.unwrap_or_default();
    (own.unwrap_or_default(), other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_given_by_name_or_id() {
        let further = |text| match AllowedUsers::parse(text).unwrap() {
            AllowedUsers::Any => None,
            AllowedUsers::OwnAnd(users) => Some(users.iter().map(User::describe).collect()),
        };
        assert_eq!(further(""), Some(vec![]));
        assert_eq!(further(" root, 61001,"), Some(vec!["root (0)".to_owned(), "61001".to_owned()]));
        assert_eq!((further("any"), further("root,any")), (None, None));
        for bad in ["no-such-user", "-1", "root 61001", "*"] {
            let problem = AllowedUsers::parse(bad).unwrap_err().to_string();
            assert!(problem.contains(VARIABLE) && problem.contains(bad), "{problem}");
        }
    }
}
