//! Decides whether a refused request becomes an error or is tried again.

use super::peers::STATUS_TIMEOUT;
use crate::net::socket::distrust_in;
use crate::net::{describe, is_closed_for_resets};
use hustings_core::error::Error;
use std::time::Duration;

/// Prefix of the text of [`Error::Auth`].
pub(super) const NOT_ADMITTED: &str = "not admitted: ";

/// The result of a failed attempt.
pub(super) enum Attempt {
    /// Another attempt may succeed.
    Again(String),
    Final(Error),
}

impl From<Error> for Attempt {
    fn from(error: Error) -> Self {
        Attempt::Final(error)
    }
}

/// True if a request may succeed when it is sent again: the leader has changed, or a connection broke. HTTP/2 reports
/// the latter with one of several codes.
pub(super) fn is_passing(status: &tonic::Status) -> bool {
    use tonic::Code;
    match status.code() {
        Code::Unavailable => true,
        Code::Unknown | Code::Cancelled | Code::Internal => {
            distrust_in(&describe(status)).is_none()
        }
        _ => is_closed_for_resets(status),
    }
}

/// Converts the refusal of a request. Temporary refusals are tried again.
pub(super) fn refused(what: &str, address: &str, status: &tonic::Status) -> Attempt {
    match is_passing(status) {
        true => Attempt::Again(format!("{address}: {}", describe(status))),
        false => Attempt::Final(from_status(what, address, status)),
    }
}

/// Converts the refusal of a membership change. Temporary refusals are tried again.
pub(super) fn change_refused(what: &str, address: &str, status: &tonic::Status) -> Attempt {
    use tonic::Code;
    let problem = describe(status);
    // The status contains the text of our own error, whose prefix is added again here.
    let body = problem.split_once(": ").map_or(problem.as_str(), |(_, body)| body).to_owned();
    Attempt::Final(match status.code() {
        Code::FailedPrecondition => Error::UnsafeMembershipChange { problem: body },
        Code::Aborted => Error::MembershipChangeInProgress {
            detail: "a voter is being seated or removed".into(),
        },
        Code::NotFound => Error::config("node", body),
        _ => return refused(what, address, status),
    })
}

/// Converts the refusal of a change to a schedule. Temporary refusals are tried again.
pub(super) fn schedule_refused(_: &str, address: &str, status: &tonic::Status) -> Attempt {
    match status.code() {
        tonic::Code::InvalidArgument => Attempt::Final(Error::config("schedule", status.message())),
        _ => refused("schedule", address, status),
    }
}

/// Waits at most `waited` for `future`. The error says `what` did not come.
pub(super) async fn wait_for<F: Future>(
    what: String,
    waited: Duration,
    future: F,
) -> Result<F::Output, Error> {
    tokio::time::timeout(waited, future).await.map_err(|_| Error::WaitTimeout { what, waited })
}

pub(super) fn no_quorum(detail: &str) -> Error {
    Error::NoQuorum { detail: detail.trim_end_matches("; ").into() }
}

/// The reason, if the node refuses this client or this client does not trust the node.
pub(super) fn why_not_admitted(status: &tonic::Status) -> Option<String> {
    let text = describe(status);
    match status.code() {
        tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => {
            Some(text.strip_prefix(NOT_ADMITTED).unwrap_or(&text).to_owned())
        }
        _ => distrust_in(&text).map(str::to_owned),
    }
}

pub(super) fn from_status(what: &str, address: &str, status: &tonic::Status) -> Error {
    use tonic::Code;
    let problem = describe(status);
    match status.code() {
        Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => {
            Error::config(what, problem)
        }
        Code::DeadlineExceeded => Error::WaitTimeout { what: what.into(), waited: STATUS_TIMEOUT },
        _ => match why_not_admitted(status) {
            Some(why) => Error::Auth { problem: format!("{address}: {why}") },
            None => no_quorum(&format!("{address}: {:?}: {problem}", status.code())),
        },
    }
}
