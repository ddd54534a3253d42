//! Keeps a node's certificate valid: renews it after half of its time at a voter that has the authority.

use super::Handles;
use super::admission::{AdmissionCalls, Refused};
use super::lifecycle::Lifecycle;
use crate::driver::Request;
use crate::net::address;
use crate::tls::authority::{Authority, Subject};
use crate::tls::terms::now_s;
use crate::tls::verify::date;
use crate::tls::{Identity, Tls, tokens};
use hustings_core::error::{Error, Result};
use hustings_core::messages::Event;
use hustings_core::proto as pb;
use rustls::pki_types::UnixTime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The certificate is checked this many times in its remaining time, with pauses between these two.
const CHECKS: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_mins(1);
/// Time between checks for a new certificate after the old one has expired.
const EXPIRED_PAUSE: Duration = Duration::from_secs(1);

/// Issues a certificate like that of `them`, for as long.
pub(crate) fn issue_again(
    authority: &Authority,
    them: &Identity,
    request: &pb::RenewRequest,
) -> Result<String> {
    let Identity { role, name, terms, .. } = them;
    let refuse = |problem: &str| Err(Error::Auth { problem: problem.to_owned() });
    if terms.left().is_zero() {
        return refuse("the certificate has expired");
    }
    if terms.token.as_ref().is_some_and(|token| !tokens::renews(authority, token)) {
        return refuse("its join token was revoked");
    }
    let subject = Subject::new(*role, name, &request.hosts, 1)?;
    let subject = Subject { lasts: terms.lifetime(), token: terms.token.clone(), ..subject };
    authority.issue_for(&subject, &request.public_key)
}

pub(crate) struct Renewal {
    pub node: Arc<Handles>,
    pub tls: Arc<Tls>,
    /// Set if this node has the authority itself.
    pub authority: Option<Arc<Authority>>,
    pub admission: Arc<AdmissionCalls>,
}

impl Renewal {
    /// Runs as long as the node. Without a valid certificate it cannot move large values, so it must not keep tasks: a
    /// worker ends, and a voter, which its cluster may still need, takes no more until it has a new one.
    pub(crate) async fn run(self) {
        let mut was_expired = false;
        loop {
            let terms = self.tls.current().me.terms.clone();
            if terms.left() < terms.lifetime() / 2 && !terms.left().is_zero() {
                self.tls.note_renewal(self.renew().await.err());
            }
            let (material, why) = (self.tls.current(), self.tls.why_not_renewed());
            let left = Duration::from_secs(material.expires_s.saturating_sub(now_s()));
            let end = date(UnixTime::since_unix_epoch(Duration::from_secs(material.expires_s)));
            if left.is_zero() && !self.node.view.member().voter {
                let problem = format!("the certificate of this worker expired on {end}{why}");
                return drop(self.node.lifecycle.fatal.set(Error::Auth { problem }));
            }
            if left.is_zero() {
                if !std::mem::replace(&mut was_expired, true) {
                    tracing::error!(
                        "the certificate of this voter expired on {end}{why}; it takes no tasks \
                         until it is renewed: hustings certs"
                    );
                }
                self.node.driver.handle(Event::DrainStarted);
                tokio::time::sleep(EXPIRED_PAUSE).await;
                continue;
            }
            let Lifecycle { stopping, removed, draining, .. } = &*self.node.lifecycle;
            let is_drained = stopping.initialized()
                || [removed, draining].iter().any(|is| is.load(Ordering::Acquire));
            if std::mem::take(&mut was_expired) && !is_drained {
                self.node.driver.handle(Event::DrainEnded);
            }
            tokio::time::sleep((left / CHECKS).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        }
    }

    async fn renew(&self) -> Result<(), String> {
        let me = &self.node.me;
        let hosts = [&*me.address, me.address_for_clients()].map(|a| address::host(a).to_owned());
        let public_key = self.tls.public_key().map_err(|error| error.to_string())?.into();
        let request = pb::RenewRequest { public_key, hosts: hosts.into() };
        let certificate = match &self.authority {
            Some(authority) => {
                issue_again(authority, &self.tls.current().me, &request).map_err(|e| e.to_string())
            }
            None => self.ask_voters(&request).await,
        };
        self.tls.replace(&certificate?).map_err(|error| error.to_string())
    }

    async fn ask_voters(&self, request: &pb::RenewRequest) -> Result<String, String> {
        let view = &self.node.view;
        let mut voters: Vec<String> =
            view.voters().keys().filter_map(|id| view.address_of(*id)).collect();
        if voters.is_empty() {
            let members = self.node.driver.ask(Request::Members).await.unwrap_or_default();
            voters.extend(members.into_iter().filter(|m| m.voter).map(|voter| voter.address));
        }
        let mut problem = "no voter has the authority (--ca)".to_owned();
        for voter in voters {
            match self.admission.call_renew(&voter, request.clone()).await {
                Ok(certificate) => return Ok(certificate),
                Err(Refused::ForNow(trouble)) => problem = trouble,
                Err(Refused::ForGood(_) | Refused::Stranger(_) | Refused::InUse(_)) => {}
            }
        }
        Err(problem)
    }
}
