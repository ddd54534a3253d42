//! From when on the end of a certificate, an authority or a token is a condition.

use super::authority::Authority;
use super::identity::Identity;
use super::material::Tls;
use super::terms::now_s;
use super::tokens;
use super::verify::date;
use hustings_core::conditions::{Condition, Kind};
use rustls::pki_types::UnixTime;
use std::time::Duration;

const DAY_S: u64 = 86_400;
const NOTICE_S: u64 = 30 * DAY_S;
/// A new authority needs new certificates for everybody.
const AUTHORITY_NOTICE_S: u64 = 90 * DAY_S;
/// A token that lasts no longer is meant to end.
const BRIEF_TOKEN_S: u64 = 7 * DAY_S;

/// "expires on …" or "expired on …", and which of them, from `notice_s` before the end.
fn end_within(expires_s: u64, notice_s: u64, now_s: u64) -> Option<(String, bool)> {
    let is_over = expires_s <= now_s;
    (is_over || expires_s - now_s < notice_s).then(|| {
        let end = date(UnixTime::since_unix_epoch(Duration::from_secs(expires_s)));
        (format!("{} on {end}", if is_over { "expired" } else { "expires" }), is_over)
    })
}

impl Identity {
    /// A certificate that `is_renewed` regularly may be short-lived, so only its last third counts. `why` follows the
    /// date.
    pub(crate) fn expiry(&self, is_renewed: bool, why: &str) -> Option<Condition> {
        let Identity { role, name, terms, .. } = self;
        let third_s = terms.lifetime().as_secs() / 3;
        let notice_s = if is_renewed { NOTICE_S.min(third_s) } else { NOTICE_S };
        let (end, is_over) = end_within(terms.expires_s, notice_s, now_s())?;
        let (kind, holder) = match role.is_node() {
            true => (Kind::Certificate, "node"),
            false => (Kind::ClientCertificate, role.into_str()),
        };
        let text = format!(
            "the certificate of {holder} {name:?} {end}{why}; renew it with: hustings certs"
        );
        Some(Condition::new(kind, name, is_over, text))
    }
}

impl Tls {
    /// The ends of this process's certificate and of its authority.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let material = self.current();
        let own = material.me.expiry(self.is_renewed(), &self.why_not_renewed());
        own.into_iter().chain(of_authority(material.authority_expires_s, now_s())).collect()
    }
}

fn of_authority(expires_s: u64, now_s: u64) -> Option<Condition> {
    let (end, is_over) = end_within(expires_s, AUTHORITY_NOTICE_S, now_s)?;
    let text = format!(
        "the certificate of the authority {end}; make a new authority, and new certificates for all nodes and clients"
    );
    Some(Condition::new(Kind::Authority, "", is_over, text))
}

/// The end of the last token that admits workers. Reads files.
pub(crate) fn of_tokens(authority: &Authority) -> Option<Condition> {
    let (id, expires_s) = tokens::list(authority).into_iter().max_by_key(|(_, end)| *end)?;
    let lifetime_s = expires_s.saturating_sub(tokens::made_s(authority, &id)?);
    let (end, is_over) = end_within(expires_s, NOTICE_S.min(lifetime_s / 3), now_s())?;
    (lifetime_s > BRIEF_TOKEN_S && !is_over).then(|| {
        let text = format!(
            "the last token that admits workers {end}; make another one with: hustings certs worker-token"
        );
        Condition::new(Kind::Token, &id, false, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Role;
    use crate::tls::terms::Terms;

    #[test]
    fn a_certificate_is_reported_in_its_last_month_or_in_its_last_third_if_it_is_renewed() {
        for (age_h, left_h, is_renewed, expected) in [
            (0, 31 * 24, false, None),
            (0, 24, false, Some(false)),
            (0, 24, true, None),
            (17, 7, true, Some(false)),
            (330 * 24, 35 * 24, true, None),
            (24, 0, true, Some(true)),
        ] {
            let (issued_s, expires_s) = (now_s() - age_h * 3_600, now_s() + left_h * 3_600);
            let terms = Terms { issued_s, expires_s, token: None };
            let them =
                Identity { cluster: String::new(), role: Role::Client, name: "shop".into(), terms };
            let found = them.expiry(is_renewed, "").map(|it| it.is_severe);
            assert_eq!(found, expected, "{age_h} {left_h} {is_renewed}");
        }
    }

    #[test]
    fn the_authority_is_reported_three_months_ahead() {
        let at = |day| of_authority(100 * DAY_S, day * DAY_S).map(|it| it.is_severe);
        assert_eq!([9, 11, 100].map(at), [None, Some(false), Some(true)]);
    }
}
