//! The client of a task: who gets a share of the slots for it.

use super::TaskSpec;
use crate::ids::SessionId;
use std::borrow::Cow;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The client of all runs of schedules.
const SCHEDULES: &str = "schedules";

/// A client by its name. Sessions that give the same name are one client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    key: u64,
    name: String,
}

convert!(Option<Arc<Client>> = String, |it| match it {
    Some(client) => client.name.clone(),
    None => String::new(),
}, |name, _| Ok((!name.is_empty()).then(|| Client::new(name).into())));

impl Client {
    pub fn new(name: String) -> Self {
        Client { key: xxh3_64(name.as_bytes()), name }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name that people see. A task without a `client` belongs to its session.
    pub fn shown(client: Option<&Client>, session: SessionId) -> Cow<'_, str> {
        match client {
            Some(client) => Cow::Borrowed(&client.name),
            None if session == SessionId::default() => Cow::Borrowed(SCHEDULES),
            None => Cow::Owned(String::from_utf8_lossy(&name_of(session)).into_owned()),
        }
    }

    /// The same client, for a task of another session.
    pub(crate) fn passed_on(client: &Option<Arc<Client>>, session: SessionId) -> Arc<Client> {
        client.clone().unwrap_or_else(|| Client::new(Client::shown(None, session).into()).into())
    }
}

/// `session-` and the last digits of the id. It takes no allocation, since it is hashed for every such task.
fn name_of(session: SessionId) -> [u8; 16] {
    let mut name = *b"session-00000000";
    for (shift, digit) in (0..).step_by(4).zip(name[8..].iter_mut().rev()) {
        *digit = b"0123456789abcdef"[(session.0 >> shift) as usize & 15];
    }
    name
}

impl TaskSpec {
    pub fn client_name(&self) -> Cow<'_, str> {
        Client::shown(self.client.as_deref(), self.session)
    }

    /// A hash of [`TaskSpec::client_name`].
    pub(crate) fn client_key(&self) -> u64 {
        match &self.client {
            Some(client) => client.key,
            None if self.session == SessionId::default() => xxh3_64(SCHEDULES.as_bytes()),
            None => xxh3_64(&name_of(self.session)),
        }
    }

    /// Who gets a share of the slots for this task: its client, or the function of a schedule that names none. With
    /// one share for all schedules, a long run would use it up and stop the others.
    pub(crate) fn share_key(&self) -> u64 {
        match self.client.is_none() && self.session == SessionId::default() {
            true => xxh3_64(self.function.name.as_bytes()) ^ self.client_key(),
            false => self.client_key(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_without_a_client_shares_with_one_that_gives_its_shown_name() {
        for (session, shown) in [(0, "schedules"), (0xf_0123_abcd, "session-0123abcd")] {
            let unnamed = TaskSpec { session: SessionId(session), ..TaskSpec::default() };
            let client = Some(Client::new(shown.to_owned()).into());
            let named = TaskSpec { client, session: SessionId(7), ..TaskSpec::default() };
            assert_eq!((&*unnamed.client_name(), &*named.client_name()), (shown, shown));
            assert_eq!(unnamed.client_key(), named.client_key());
        }
    }
}
