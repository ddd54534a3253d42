//! The present TLS configuration, from the files in one folder. When the files change, they are read again, so
//! certificates can be renewed without a restart. Open connections keep their configuration.
//!
//! If files are gone, as after a cleaner of the temporary folder, a renewed certificate is kept only in memory. So is
//! the certificate that a process issues to itself, from a folder that has only an authority.

use super::authority::Authority;
use super::files::{self, CA, CERT, KEY, Stamp};
use super::identity::{Identity, Role};
use super::terms::{Terms, now_s};
use super::verify::{Callers, Nodes, date};
use crate::clock::Clock;
use crate::platform::lock;
use hustings_core::error::{Error, Result};
use rcgen::{KeyPair, PublicKeyData};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Shortest time between checks for changed files.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// HTTP/2, the only protocol inside TLS.
const ALPN: &[u8] = b"h2";
/// How to create the files, for error messages.
const REMEDY: &str = "make it with: hustings certs node|client|admin NAME --ca DIR --out DIR, or copy the whole folder \
     that was made by: hustings certs init DIR";

/// A folder with `ca.pem`, `cert.pem` and `key.pem`, or with `ca.pem` and `ca.key`.
pub struct Tls {
    folder: PathBuf,
    is_self_issued: bool,
    loaded: Mutex<Loaded>,
    /// The last failure of an automatic renewal.
    not_renewed: Mutex<Option<String>>,
}

/// The configuration made from the files.
pub struct Material {
    /// The identity of this process.
    pub me: Identity,
    /// This process's certificate.
    pub shown: CertificateDer<'static>,
    /// When it expires, or the authority's if that is earlier; in seconds since 1970.
    pub expires_s: u64,
    pub(super) authority_expires_s: u64,
    /// For incoming connections.
    pub server: Arc<ServerConfig>,
    /// For outgoing connections.
    pub client: Arc<ClientConfig>,
    /// For incoming connections of new nodes with a token. It also sends the authority's certificate.
    pub enrolling: Arc<ServerConfig>,
    /// With these a new certificate can be used without the files.
    authorities: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

struct Loaded {
    material: Arc<Material>,
    stamps: [Stamp; 3],
    looked_us: u64,
    is_renewed: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the folder. If that has only an authority, this process is an admin. The error names the wrong file.
    pub fn open(folder: &Path) -> Result<Arc<Tls>> {
        Tls::open_or_issue(folder, Role::Admin, "admin")
    }

    fn open_or_issue(folder: &Path, role: Role, name: &str) -> Result<Arc<Tls>> {
        let (stamps, is_self_issued) = (stamps(folder), files::has_only_authority(folder));
        let material = if is_self_issued { issue(folder, role, name) } else { load(folder) };
        let material = Arc::new(material?);
        let is_renewed = material.me.role == Role::Worker;
        let loaded = Loaded { material, stamps, looked_us: Clock::wall_us(), is_renewed }.into();
        let folder = folder.to_owned();
        Ok(Arc::new(Tls { folder, is_self_issued, loaded, not_renewed: Mutex::default() }))
    }

    /// Like [`Tls::open`], for a node: the certificate must belong to a node with this name.
    pub(crate) fn open_for_node(folder: &Path, name: &str) -> Result<Arc<Tls>> {
        let tls = Tls::open_or_issue(folder, Role::Peer, name)?;
        let me = tls.current().me.clone();
        if !me.role.is_node() {
            let what =
                format!("it is the certificate of {me}; a node needs one of: hustings certs node");
            return Err(files::problem(&folder.join(CERT), what));
        }
        if me.name != name {
            let problem = format!(
                "{name:?} is not the name in {}, {:?}; start the node under that name",
                folder.join(CERT).display(),
                me.name
            );
            return Err(Error::config("name", problem));
        }
        Ok(tls)
    }

    /// Returns an error if the certificate has expired.
    pub(crate) fn check_expiry(&self) -> Result<()> {
        let expires_s = self.current().expires_s;
        if now_s() < expires_s {
            return Ok(());
        }
        let end = UnixTime::since_unix_epoch(Duration::from_secs(expires_s));
        Err(expired(&self.folder.join(CERT), end))
    }

    /// True if renewals can be expected: there was one, or the certificate is a worker's.
    pub(super) fn is_renewed(&self) -> bool {
        lock(&self.loaded).is_renewed
    }

    pub(crate) fn note_renewal(&self, problem: Option<String>) {
        *lock(&self.not_renewed) = problem;
    }

    /// The end of a sentence about the expiry; empty unless a renewal has failed.
    pub(crate) fn why_not_renewed(&self) -> String {
        let problem = lock(&self.not_renewed);
        problem.as_ref().map(|it| format!("; it was not renewed: {it}")).unwrap_or_default()
    }

    /// The public key of this process, for a new certificate.
    pub(crate) fn public_key(&self) -> Result<Vec<u8>> {
        let at = self.folder.join(KEY);
        let key = match self.has_files() {
            true => files::read_key(&at, REMEDY)?,
            false => self.current().key.clone_key(),
        };
        Ok(KeyPair::try_from(&key).map_err(|e| files::problem(&at, e))?.der_bytes().to_vec())
    }

    fn has_files(&self) -> bool {
        !self.is_self_issued && stamps(&self.folder).iter().all(Option::is_some)
    }

    /// Stores a new certificate for the same key, and uses it at once. Only one file changes, so that a crash leaves a
    /// usable folder. If the certificate cannot be used, the old one is put back.
    pub(crate) fn replace(&self, certificate: &str) -> Result<()> {
        let at = self.folder.join(CERT);
        if !self.has_files() {
            let chain = CertificateDer::from_pem_slice(certificate.as_bytes());
            let chain = vec![chain.map_err(|e| files::problem(&at, e))?];
            let old = self.current();
            let new = build(&self.folder, old.authorities.clone(), chain, old.key.clone_key())?;
            if new.me.uri() != old.me.uri() {
                return Err(files::problem(&at, format!("the new certificate is of {}", new.me)));
            }
            lock(&self.loaded).material = Arc::new(new);
            return Ok(());
        }
        let before = files::read(&at, REMEDY)?;
        files::write(&at, certificate.as_bytes())?;
        if let Err(error) = load(&self.folder) {
            files::write(&at, &before)?;
            return Err(error);
        }
        lock(&self.loaded).looked_us = 0;
        Ok(())
    }

    /// The present configuration. If changed files are invalid, the old configuration stays and a warning is logged
    /// once.
    pub fn current(&self) -> Arc<Material> {
        let mut loaded = lock(&self.loaded);
        let now = Clock::wall_us();
        // `abs_diff`, so that a wall clock that was set back does not delay the next check.
        if self.is_self_issued || now.abs_diff(loaded.looked_us) < LOOK_EVERY.as_micros() as u64 {
            return loaded.material.clone();
        }
        loaded.looked_us = now;
        let stamps = stamps(&self.folder);
        if stamps != loaded.stamps {
            loaded.stamps = stamps;
            match load(&self.folder) {
                Ok(material) if material.me.uri() == loaded.material.me.uri() => {
                    tracing::info!(folder = %self.folder.display(), "the certificate was renewed");
                    self.note_renewal(None);
                    loaded.is_renewed |= material.shown != loaded.material.shown;
                    loaded.material = Arc::new(material);
                }
                Ok(material) => {
                    let (theirs, ours) = (&material.me, &loaded.material.me);
                    tracing::error!(
                        "the new certificate is of {theirs}, this is {ours}: it is not used"
                    );
                }
                Err(error) => tracing::error!("the new certificate is not used: {error}"),
            }
        }
        loaded.material.clone()
    }
}

fn stamps(folder: &Path) -> [Stamp; 3] {
    [CA, CERT, KEY].map(|name| files::stamp(&folder.join(name)))
}

/// The linked cryptography library.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but a quick and portable build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The present time for certificate checks.
pub(super) fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_micros(Clock::wall_us()))
}

fn load(folder: &Path) -> Result<Material> {
    let authorities = files::read_certificates(&folder.join(CA), REMEDY)?;
    let chain = files::read_certificates(&folder.join(CERT), REMEDY)?;
    build(folder, authorities, chain, files::read_key(&folder.join(KEY), REMEDY)?)
}

fn issue(folder: &Path, role: Role, name: &str) -> Result<Material> {
    let authorities = files::read_certificates(&folder.join(CA), REMEDY)?;
    let (certificate, key) = Authority::open(folder)?.issue_in_memory(role, name)?;
    build(folder, authorities, vec![certificate], key)
}

/// `folder` is only named in errors.
fn build(
    folder: &Path,
    authorities: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Material> {
    let me = check(folder, &authorities, &chain)?;
    let shown = chain[0].clone();
    let whole = chain.iter().chain(&authorities).cloned().collect();
    let sent_whole = certified(folder, whole, key.clone_key())?;
    let sent = certified(folder, chain, key.clone_key())?;
    let roots = roots(folder, &authorities)?;
    let unusable = |e: &dyn fmt::Display| files::problem(&folder.join(CA), e);
    let client = client_config(roots.clone(), sent.clone(), &me).map_err(|e| unusable(&e))?;
    let signed = WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|e| unusable(&e))?;
    let callers = Arc::new(Callers { signed, cluster: me.cluster.clone() });
    let server = serving(callers, sent);
    let enrolling = serving(WebPkiClientVerifier::no_client_auth(), sent_whole);
    let authority_expires_s = authorities.iter().filter_map(Terms::of).map(|t| t.expires_s).max();
    let authority_expires_s = authority_expires_s.unwrap_or(u64::MAX);
    Ok(Material {
        expires_s: me.terms.expires_s.min(authority_expires_s),
        authority_expires_s,
        me,
        shown,
        server: Arc::new(server.map_err(|e| unusable(&e))?),
        client: Arc::new(client),
        enrolling: Arc::new(enrolling.map_err(|e| unusable(&e))?),
        authorities,
        key,
    })
}

/// Checks that the certificate belongs to this product and is valid now. Returns its identity.
fn check(
    folder: &Path,
    authorities: &[CertificateDer<'_>],
    chain: &[CertificateDer<'_>],
) -> Result<Identity> {
    let at = folder.join(CERT);
    let broken = |e: webpki::Error| files::problem(&at, format!("it is no certificate: {e}"));
    let parsed = webpki::EndEntityCert::try_from(&chain[0]).map_err(broken)?;
    let anchors: Vec<_> = authorities
        .iter()
        .map(webpki::anchor_from_trusted_cert)
        .collect::<Result<_, _>>()
        .map_err(|e| {
            files::problem(&folder.join(CA), format!("no authority's certificate: {e}"))
        })?;
    let (algorithms, usage) =
        (provider().signature_verification_algorithms.all, webpki::KeyUsage::client_auth());
    let verified =
        parsed.verify_for_usage(algorithms, &anchors, &chain[1..], now(), usage, None, None);
    let renew = "renew it with: hustings certs";
    match verified {
        Ok(_) => {}
        Err(webpki::Error::CertExpired { not_after, .. }) => return Err(expired(&at, not_after)),
        Err(webpki::Error::CertNotValidYet { not_before, .. }) => {
            let problem = format!(
                "the certificate {} is not valid before {}; compare the clocks, or {renew}",
                at.display(),
                date(not_before)
            );
            return Err(Error::Auth { problem });
        }
        Err(webpki::Error::UnknownIssuer) => {
            let what = format!(
                "it was not issued by the authority in {}; take both from one cluster",
                folder.join(CA).display()
            );
            return Err(files::problem(&at, what));
        }
        Err(other) => return Err(broken(other)),
    }
    Identity::of(&chain[0]).ok_or_else(|| {
        let what = format!("it does not say which cluster, role and name it is for; {REMEDY}");
        files::problem(&at, what)
    })
}

fn roots(folder: &Path, authorities: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(|e| files::problem(&folder.join(CA), e))?;
    }
    Ok(Arc::new(roots))
}

fn certified(
    folder: &Path,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<SingleCertAndKey>> {
    let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(|e| match e {
        rustls::Error::InconsistentKeys(_) => {
            let what = format!(
                "it is not the key of {}; take both from one call of hustings certs",
                folder.join(CERT).display()
            );
            files::problem(&folder.join(KEY), what)
        }
        other => files::problem(&folder.join(KEY), other),
    })?;
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}

/// Session resumption is off, so that every connection is checked.
fn serving(
    callers: Arc<dyn ClientCertVerifier>,
    sent: Arc<SingleCertAndKey>,
) -> std::result::Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = builder.with_client_cert_verifier(callers).with_cert_resolver(sent);
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn expired(file: &Path, end: UnixTime) -> Error {
    let (file, end) = (file.display(), date(end));
    let problem = format!("the certificate {file} expired on {end}; renew it with: hustings certs");
    Error::Auth { problem }
}

fn client_config(
    roots: Arc<RootCertStore>,
    sent: Arc<SingleCertAndKey>,
    me: &Identity,
) -> std::result::Result<ClientConfig, rustls::Error> {
    let nodes = Arc::new(Nodes { roots, cluster: Some(me.cluster.clone()) });
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(nodes)
        .with_client_cert_resolver(sent);
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::random::random_u64;
    use crate::tls::authority::Subject;

    #[test]
    fn a_certificate_is_renewed_after_its_files_were_removed() {
        let root = std::env::temp_dir().join(format!("hustings-tls-{:x}", random_u64()));
        let authority = Authority::create(&root.join("ca")).unwrap();
        let subject = |name, days| Subject::new(Role::Worker, name, &[], days).unwrap();
        authority.issue(&subject("w", 1), &root.join("w")).unwrap();
        let tls = Tls::open(&root.join("w")).unwrap();
        std::fs::remove_dir_all(&root).unwrap();
        let renew = |name, days| {
            let key = tls.public_key().unwrap();
            tls.replace(&authority.issue_for(&subject(name, days), &key).unwrap())
        };
        for days in [2, 3] {
            let before = tls.current().expires_s;
            renew("w", days).unwrap();
            lock(&tls.loaded).looked_us = 0;
            assert!(tls.current().expires_s > before);
        }
        assert!(renew("other", 4).is_err());
        assert!(!root.exists());
    }
}
