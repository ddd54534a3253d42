//! Decides whether an address is dialled directly or through a tunnel at another node.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of addresses to remember, and of relays.
const MAX_ADDRESSES: usize = 4_096;
const MAX_RELAYS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// It was given, or was reached before: if it does not answer now, its node is down or cut off.
    Direct,
    /// It was never reached. Both ways are tried.
    Unknown,
    /// Another node answers there from here, as at the near end of an SSH tunnel.
    Misleading,
}

/// The routes and relays of a client or a worker. Voters have no relays, and dial directly.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// Nodes that can be reached, the last useful one first.
    pub(super) relays: Vec<String>,
    routes: BTreeMap<String, Route>,
    /// The name of the member at each address. Its certificate must have that name.
    pub(crate) names: BTreeMap<String, Arc<str>>,
    given: Vec<String>,
}

impl Routes {
    /// Sets the addresses that the user gave.
    pub(crate) fn give(&mut self, addresses: &[String]) {
        self.given = addresses.to_vec();
        self.relays = addresses.iter().take(MAX_RELAYS).cloned().collect();
    }

    /// Notes that the member with this address is not the node that answers there. Returns true if that is news.
    pub(crate) fn mislead(&mut self, address: &str) -> bool {
        self.set(address, Route::Misleading) != Some(Route::Misleading)
    }

    /// Notes that a node answered at `address` directly.
    pub(super) fn reach(&mut self, address: &str) {
        if self.of(address) == Route::Unknown {
            self.set(address, Route::Direct);
            if self.relays.len() < MAX_RELAYS {
                self.relays.push(address.to_owned());
            }
        }
    }

    /// Notes that a tunnel opened at `relay`.
    pub(super) fn prefer(&mut self, relay: &str) {
        self.relays.sort_by_key(|known| known != relay);
    }

    pub(super) fn of(&self, address: &str) -> Route {
        let is_direct = || self.relays.is_empty() || self.is_given(address);
        let unknown = || if is_direct() { Route::Direct } else { Route::Unknown };
        self.routes.get(address).copied().unwrap_or_else(unknown)
    }

    /// The name to expect at `address`. Any node may answer at a given address, which may be a load balancer's.
    pub(super) fn name_at(&self, address: &str) -> Option<Arc<str>> {
        self.names.get(address).filter(|_| !self.is_given(address)).cloned()
    }

    fn is_given(&self, address: &str) -> bool {
        self.given.iter().any(|given| given == address)
    }

    fn set(&mut self, address: &str, route: Route) -> Option<Route> {
        if self.routes.len() >= MAX_ADDRESSES {
            self.routes.pop_first();
        }
        self.routes.insert(address.to_owned(), route)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_were_never_reached_or_that_mislead_take_a_tunnel() {
        let mut routes = Routes::default();
        assert_eq!(routes.of("told:1"), Route::Direct, "there is no relay");
        routes.give(&["given:1".to_owned()]);
        assert_eq!((routes.of("given:1"), routes.of("told:1")), (Route::Direct, Route::Unknown));
        routes.reach("told:1");
        routes.prefer("told:1");
        assert_eq!(routes.of("told:1"), Route::Direct);
        assert_eq!(routes.relays, ["told:1", "given:1"]);
        assert!(routes.mislead("given:1") && !routes.mislead("given:1"));
        routes.reach("given:1");
        assert_eq!(routes.of("given:1"), Route::Misleading);
    }
}
