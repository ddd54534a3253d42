//! Certificate checks for both ends of a connection: the cluster's authority must have signed the certificate, and the
//! cluster must be the same. A caller also checks that it reached a node, and the one that it expects. Addresses do not
//! count: they change, and tunnels hide them.

use super::identity::{Identity, Role};
use super::material::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, SignatureScheme,
};
use std::sync::Arc;
use std::time::Duration;

fn refuse() -> Error {
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

/// The methods that all verifiers share.
macro_rules! signature_checks {
    () => {
        /// Only TLS 1.3 is offered, so a signature of TLS 1.2 is an error of the other end.
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}
pub(super) use signature_checks;

/// Checks the certificates of callers.
#[derive(Debug)]
pub(crate) struct Callers {
    pub(super) signed: Arc<dyn ClientCertVerifier>,
    pub(super) cluster: String,
}

impl ClientCertVerifier for Callers {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.signed.verify_client_cert(end_entity, intermediates, now)?;
        match Identity::of(end_entity) {
            Some(them) if them.cluster == self.cluster => Ok(verified),
            _ => Err(refuse()),
        }
    }

    signature_checks!();
}

/// The end of the error if a worker answers instead of any node that may vote.
pub(crate) const A_VOTER: &str = "a voter";

/// The node that a caller means to reach.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expected {
    /// `None`: any name.
    pub name: Option<Arc<str>>,
    /// True if the certificate of a worker will do.
    pub may_be_worker: bool,
}

impl Expected {
    /// The error says who was reached instead.
    pub(crate) fn check(&self, them: &Identity) -> Result<(), String> {
        let is_named = self.name.as_ref().is_none_or(|name| **name == them.name);
        if is_named && (self.may_be_worker || them.role == Role::Peer) {
            return Ok(());
        }
        let meant = self.name.as_ref().map_or(A_VOTER.to_owned(), |name| format!("node {name:?}"));
        Err(format!("{} {:?} answers there, not {meant}", them.role.into_str(), them.name))
    }
}

/// Checks the certificate of the called node. Without a cluster, accepts any cluster of the authority.
#[derive(Debug)]
pub(crate) struct Nodes {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) cluster: Option<String>,
}

impl ServerCertVerifier for Nodes {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        let ours = |them: &Identity| self.cluster.as_ref().is_none_or(|c| *c == them.cluster);
        match Identity::of(end_entity) {
            Some(them) if them.role.is_node() && ours(&them) => Ok(ServerCertVerified::assertion()),
            _ => Err(refuse()),
        }
    }

    signature_checks!();
}

/// The end of a connection that an error message is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The end that called.
    Caller,
    /// The end that was called.
    Called,
}

/// Explains a failed TLS handshake and what to do.
pub(crate) fn explain(error: &Error, end: End) -> String {
    let (they, them) = match end {
        End::Caller => ("the node", "the node's certificate"),
        End::Called => ("the caller", "the caller's certificate"),
    };
    match error {
        Error::InvalidCertificate(problem) => match problem {
            CertificateError::UnknownIssuer => {
                format!(
                    "{them} was issued by another authority than the ca.pem here: {they} belongs to another cluster"
                )
            }
            CertificateError::ExpiredContext { not_after, .. } => {
                format!("{them} expired on {}; renew it with: hustings certs", date(*not_after))
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!("{them} is not valid before {}; compare the clocks", date(*not_before))
            }
            CertificateError::ApplicationVerificationFailure => {
                let role = if end == End::Caller { ", or not of a node" } else { "" };
                format!("{them} is of another cluster{role}")
            }
            other => format!("{them} is refused: {other}"),
        },
        Error::NoCertificatesPresented => {
            format!(
                "{they} showed no certificate; every caller needs one (tls=DIR, --tls DIR, HUSTINGS_TLS)"
            )
        }
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                format!(
                    "{they} asks for a certificate and none was shown; give tls=DIR (--tls DIR, HUSTINGS_TLS)"
                )
            }
            AlertDescription::UnknownCA => format!(
                "{they} does not know the authority that issued this certificate: it belongs to another cluster"
            ),
            AlertDescription::CertificateExpired => format!(
                "for {they} this certificate has expired, or is not valid yet; renew it with: hustings certs, and \
                 compare the clocks"
            ),
            AlertDescription::AccessDenied => {
                format!("for {they} this certificate is of another cluster, or not of a node")
            }
            other => format!("{they} ended the TLS handshake: {other:?}"),
        },
        Error::InvalidMessage(_) => format!("{they} does not speak TLS"),
        other => format!("the TLS handshake failed: {other}"),
    }
}

/// Formats a time of a certificate in UTC. Those end with the year 9999, as the calendar does.
pub(crate) fn date(at: UnixTime) -> String {
    let at = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(at.as_secs());
    format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (second, text) in [
            (0, "1970-01-01 00:00 UTC"),
            (951_782_399, "2000-02-28 23:59 UTC"),
            (951_868_800, "2000-03-01 00:00 UTC"),
            (1_709_164_800, "2024-02-29 00:00 UTC"),
            (1_735_689_599, "2024-12-31 23:59 UTC"),
            (4_102_444_800, "2100-01-01 00:00 UTC"),
        ] {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(second));
            assert_eq!(date(at), text);
        }
    }
}
