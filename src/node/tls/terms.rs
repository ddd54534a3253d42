//! When a certificate is valid, and when it is to be renewed.

use crate::clock::Clock;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::Duration;

/// Certificates are valid from this much before they are issued, for machines whose clocks are slow.
pub(super) const CLOCK_SKEW: Duration = Duration::from_mins(5);
/// Prefix of the alternative name that has the id of a worker's token.
pub(super) const TOKEN: &str = "hustings-token://";

/// The terms of one certificate. Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub issued_s: u64,
    pub expires_s: u64,
    /// The id of the join token for which a worker got it.
    pub token: Option<String>,
}

/// The present time in seconds since 1970.
pub fn now_s() -> u64 {
    Clock::wall_us() / 1_000_000
}

impl Terms {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Terms> {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        // webpki tells the dates only in its errors, and checks them first.
        let check_at = |second| {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(second));
            let usage = webpki::KeyUsage::client_auth();
            parsed.verify_for_usage(&[], &[], &[], at, usage, None, None).err()
        };
        let Some(webpki::Error::CertExpired { not_after, .. }) = check_at(u64::MAX) else {
            return None;
        };
        let issued_s = match check_at(0) {
            Some(webpki::Error::CertNotValidYet { not_before, .. }) => {
                not_before.as_secs() + CLOCK_SKEW.as_secs()
            }
            _ => 0,
        };
        let token = parsed.valid_uri_names().find_map(|uri| uri.strip_prefix(TOKEN));
        Some(Terms { issued_s, expires_s: not_after.as_secs(), token: token.map(str::to_owned) })
    }

    /// The time for which it was issued.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.expires_s.saturating_sub(self.issued_s))
    }

    /// The time until it expires.
    pub fn left(&self) -> Duration {
        let now = Duration::from_micros(Clock::wall_us());
        Duration::from_secs(self.expires_s).saturating_sub(now)
    }
}
