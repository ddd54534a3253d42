//! Follows a client's own certificate: warns of its end, and moves the session to a renewed one.

use super::Shared;
use crate::log::conditions::ConditionLog;
use crate::tls::material::LOOK_EVERY;
use hustings_core::error::Error;
use std::sync::Arc;

/// Runs until the client closes.
pub(super) async fn follow(shared: Arc<Shared>) {
    let Some(tls) = shared.peers.dialler.tls() else { return };
    let (mut log, mut shown) = (ConditionLog::default(), tls.current().shown.clone());
    loop {
        log.tell(shared.clock.now(), &tls.conditions());
        let material = tls.current();
        if material.shown != shown {
            shown = material.shown.clone();
            // A node knows only the certificate of the handshake, and would go on reporting its end.
            shared.peers.forget_channels();
            shared.renewed.notify_one();
        }
        if tokio::time::timeout(LOOK_EVERY, shared.closing.acquire()).await.is_ok() {
            return;
        }
    }
}

impl Shared {
    /// The error when no leader answers. A client whose certificate has expired cannot tell whether there is one.
    pub(super) fn no_quorum(&self, detail: &str) -> Error {
        let expired = self.peers.dialler.check_expiry().err();
        expired.unwrap_or_else(|| super::refused::no_quorum(detail))
    }
}
