//! TLS for a node that has a token but no certificate yet. It shows no certificate, and recognises the authority by its
//! fingerprint.

use super::material::{Tls, now, provider};
use super::tokens::Token;
use super::verify::{Nodes, signature_checks};
use super::{authority, files};
use hustings_core::error::{Error, Result};
use rcgen::{KeyPair, PublicKeyData};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError, RootCertStore,
    SignatureScheme,
};
use std::path::Path;
use std::sync::Arc;

/// A new node's private key, which never leaves this machine.
pub(crate) struct Applicant {
    key: KeyPair,
}

impl Applicant {
    /// Creates a new key.
    pub(crate) fn new() -> Result<Applicant> {
        let key = authority::new_key();
        let key = key.map_err(|e| Error::TlsConfig { problem: format!("no key: {e}") })?;
        Ok(Applicant { key })
    }

    /// The public key for the authority.
    pub(crate) fn public_key(&self) -> Vec<u8> {
        self.key.der_bytes().to_vec()
    }

    /// Checks that the authority is the one in the token and that the certificate fits this key. Then writes all files
    /// to `out`.
    pub(crate) fn accept(
        &self,
        token: &Token,
        certificate: &str,
        authority: &str,
        out: &Path,
    ) -> Result<()> {
        use rustls::pki_types::pem::PemObject;
        let refuse = |problem: &str| Error::Auth {
            problem: format!("the answer to the token is refused: {problem}"),
        };
        let ca = CertificateDer::from_pem_slice(authority.as_bytes())
            .map_err(|_| refuse("it holds no authority's certificate"))?;
        if authority::fingerprint(&ca) != token.fingerprint {
            return Err(refuse("its authority is not the one the token names"));
        }
        files::make_folder(out)?;
        authority::write_all(out, &self.key.serialize_pem(), certificate, authority)?;
        Tls::open(out).map(drop)
    }
}

/// The TLS configuration for a node with a token.
pub fn client_config(token: &Token) -> Result<ClientConfig> {
    let unusable = |e: TlsError| Error::TlsConfig { problem: e.to_string() };
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ByFingerprint(token.fingerprint)))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Trusts a node's certificate if it is signed by the authority in the token. The node must send the authority's
/// certificate too.
#[derive(Debug)]
struct ByFingerprint([u8; 32]);

impl ServerCertVerifier for ByFingerprint {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let unknown = || TlsError::InvalidCertificate(CertificateError::UnknownIssuer);
        let named = intermediates.iter().find(|ca| authority::fingerprint(ca) == self.0);
        let mut roots = RootCertStore::empty();
        roots.add(named.ok_or_else(unknown)?.clone().into_owned()).map_err(|_| unknown())?;
        let nodes = Nodes { roots: Arc::new(roots), cluster: None };
        nodes.verify_server_cert(end_entity, &[], server_name, ocsp_response, now())
    }

    signature_checks!();
}
