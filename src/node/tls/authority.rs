//! The cluster's certificate authority: creates itself and issues certificates for nodes, clients and admins. Only
//! issuing needs its key, so in production only nodes that admit others have it.

use super::files::{self, CA, CA_KEY, CERT, KEY};
use super::identity::{self, Identity, Role};
use super::terms::{self, CLOCK_SKEW, Terms};
use crate::clock::Clock;
use hustings_core::error::{Error, Result};
use rand::TryRng;
use rand::rngs::SysRng;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PublicKeyData, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Validity of an authority in days.
const AUTHORITY_DAYS: u64 = 3_650;
const MAX_DAYS: u64 = 3_650;
const DAY: Duration = Duration::from_hours(24);
/// Maximum number of hosts in one certificate.
const MAX_HOSTS: usize = 32;
/// Size of an encoded public key in bytes: one byte for the format, then a point of the curve P-256.
pub(crate) const PUBLIC_KEY: usize = 65;

/// An authority with its key.
pub struct Authority {
    pub(super) folder: PathBuf,
    /// The id of the authority's cluster.
    pub cluster: String,
    certificate: CertificateDer<'static>,
    /// The authority's certificate.
    pub(crate) certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub role: Role,
    pub name: String,
    /// A node's IP addresses or DNS names, without a port. Only other gRPC clients check them.
    pub hosts: Vec<String>,
    /// Validity. 0 is only useful in tests.
    pub lasts: Duration,
    /// See [`Terms::token`].
    pub token: Option<String>,
}

impl Subject {
    /// Checks the fields; the certificate will be valid for `days`.
    pub fn new(role: Role, name: &str, hosts: &[String], days: u64) -> Result<Subject> {
        identity::check_name(name).map_err(|problem| Error::config("name", problem))?;
        if !(1..=MAX_DAYS).contains(&days) {
            let problem = format!("{days} is outside 1 to {MAX_DAYS}");
            return Err(Error::config("days", problem));
        }
        if hosts.len() > MAX_HOSTS {
            let problem =
                format!("{} given, at most {MAX_HOSTS} stand in one certificate", hosts.len());
            return Err(Error::config("hosts", problem));
        }
        hosts.iter().try_for_each(|host| host_name(host).map(drop))?;
        let (name, hosts) = (name.to_owned(), hosts.to_vec());
        Ok(Subject {
            role,
            name,
            hosts,
            lasts: DAY * u32::try_from(days).unwrap_or(1),
            token: None,
        })
    }
}

/// A key on P-256. The protocol has no other curve, and the library's default differs between its releases.
pub(super) fn new_key() -> std::result::Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// A public key that arrived over the network.
struct ForeignKey(Vec<u8>);

impl PublicKeyData for ForeignKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl Authority {
    /// Creates a new authority in `folder`, which must not contain one.
    pub fn create(folder: &Path) -> Result<Authority> {
        for name in [CA, CA_KEY] {
            let at = folder.join(name);
            if at.exists() {
                return Err(files::problem(
                    &at,
                    "there is an authority already; a new one would lock its cluster out",
                ));
            }
        }
        files::make_folder(folder)?;
        let mut drawn = [0; 16];
        SysRng.try_fill_bytes(&mut drawn).map_err(|e| files::problem(folder, e))?;
        let cluster = hex(&drawn);
        let key = new_key().map_err(|e| files::problem(folder, e))?;
        let certificate =
            authority_params(&cluster)?.self_signed(&key).map_err(|e| files::problem(folder, e))?;
        files::write(&folder.join(CA_KEY), key.serialize_pem().as_bytes())?;
        files::write(&folder.join(CA), certificate.pem().as_bytes())?;
        Authority::open(folder)
    }

    /// Opens the authority in `folder`.
    pub fn open(folder: &Path) -> Result<Authority> {
        let remedy = "make an authority with: hustings certs init DIR";
        let (at, key_at) = (folder.join(CA), folder.join(CA_KEY));
        let certificate_pem = String::from_utf8(files::as_utf8(files::read(&at, remedy)?))
            .map_err(|_| files::problem(&at, "it is not text"))?;
        let certificate = files::read_certificates(&at, remedy)?.swap_remove(0);
        let key = files::read_key(&key_at, "certificates are issued where the authority's key is")?;
        let key = KeyPair::try_from(&key).map_err(|e| files::problem(&key_at, e))?;
        let cluster = cluster_of(&certificate).ok_or_else(|| {
            files::problem(
                &at,
                "it is no authority of hustings; make one with: hustings certs init DIR",
            )
        })?;
        let issuer = Issuer::new(authority_params(&cluster)?, key);
        let folder = folder.to_owned();
        Ok(Authority { folder, cluster, certificate, certificate_pem, issuer })
    }

    /// Opens the authority in `folder`, which must be that of `cluster`.
    pub(crate) fn open_for(folder: &Path, cluster: &str) -> Result<Authority> {
        let authority = Authority::open(folder)?;
        let its = &authority.cluster;
        if its != cluster {
            let what = format!(
                "it is the authority of cluster {its}, this node's certificate is of {cluster}"
            );
            return Err(files::problem(folder, what));
        }
        Ok(authority)
    }

    /// The fingerprint of the authority's certificate, which is part of each token.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.certificate)
    }

    /// Creates a key and its certificate and writes them to `out`, together with the authority's certificate.
    pub fn issue(&self, subject: &Subject, out: &Path) -> Result<Identity> {
        files::make_folder(out)?;
        let key = new_key().map_err(|e| files::problem(out, e))?;
        let certificate = self.sign(subject, &key)?;
        write_all(out, &key.serialize_pem(), &certificate, &self.certificate_pem)?;
        Ok(self.identity(subject))
    }

    /// Issues a certificate for a public key whose private key stays with its owner.
    pub fn issue_for(&self, subject: &Subject, public_key: &[u8]) -> Result<String> {
        check_public_key(public_key)?;
        self.sign(subject, &ForeignKey(public_key.to_vec()))
    }

    /// Creates a key and its certificate for this process. The certificate is valid whenever the authority is, so it
    /// needs no renewal, and machines whose clocks differ accept it.
    pub(super) fn issue_in_memory(
        &self,
        role: Role,
        name: &str,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>)> {
        let terms = Terms::of(&self.certificate)
            .ok_or_else(|| files::problem(&self.folder.join(CA), "its dates cannot be read"))?;
        let subject = Subject { lasts: terms.lifetime(), ..Subject::new(role, name, &[], 1)? };
        let key = new_key().map_err(|e| files::problem(&self.folder, e))?;
        let certificate = self.sign_at(&subject, &key, Duration::from_secs(terms.issued_s))?;
        Ok((certificate.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }

    fn identity(&self, subject: &Subject) -> Identity {
        let (cluster, role, name) = (self.cluster.clone(), subject.role, subject.name.clone());
        Identity { cluster, role, name, terms: Terms::default() }
    }

    fn sign(&self, subject: &Subject, key: &impl PublicKeyData) -> Result<String> {
        Ok(self.sign_at(subject, key, Duration::from_micros(Clock::wall_us()))?.pem())
    }

    /// `wall` is the time of issue, since 1970.
    fn sign_at(
        &self,
        subject: &Subject,
        key: &impl PublicKeyData,
        wall: Duration,
    ) -> Result<Certificate> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&subject.name);
        let uri = self.identity(subject).uri();
        params.subject_alt_names.push(SanType::URI(ia5(&uri)?));
        if let Some(token) = &subject.token {
            params.subject_alt_names.push(SanType::URI(ia5(&format!("{}{token}", terms::TOKEN))?));
        }
        for host in &subject.hosts {
            params.subject_alt_names.push(host_name(host)?);
        }
        params.not_before = date_time_ymd(1970, 1, 1) + wall.saturating_sub(CLOCK_SKEW);
        params.not_after = date_time_ymd(1970, 1, 1) + (wall + subject.lasts);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if subject.role.is_node() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial()?);
        params.signed_by(key, &self.issuer).map_err(|e| files::problem(&self.folder, e))
    }
}

/// Writes key, authority and certificate. The certificate comes last; its presence shows that the files are complete.
pub fn write_all(out: &Path, key: &str, certificate: &str, authority: &str) -> Result<()> {
    files::write(&out.join(KEY), key.as_bytes())?;
    files::write(&out.join(CA), authority.as_bytes())?;
    files::write(&out.join(CERT), certificate.as_bytes())
}

/// The parameters depend only on the cluster, so that the authority can be restored from its key.
fn authority_params(cluster: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("hustings {cluster}"));
    params.subject_alt_names = vec![SanType::URI(ia5(&format!("{AUTHORITY}{cluster}"))?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let wall = Duration::from_micros(Clock::wall_us());
    params.not_before = date_time_ymd(1970, 1, 1) + wall.saturating_sub(CLOCK_SKEW);
    params.not_after = date_time_ymd(1970, 1, 1) + (wall + DAY * AUTHORITY_DAYS as u32);
    params.serial_number = Some(serial()?);
    Ok(params)
}

const AUTHORITY: &str = "hustings-authority://";

fn cluster_of(authority: &CertificateDer<'_>) -> Option<String> {
    let parsed = webpki::EndEntityCert::try_from(authority).ok()?;
    let mut names = parsed.valid_uri_names().filter_map(|uri| uri.strip_prefix(AUTHORITY));
    names.find(|cluster| identity::is_cluster(cluster)).map(str::to_owned)
}

/// Checks that the key is an uncompressed point.
pub(crate) fn check_public_key(public_key: &[u8]) -> Result<()> {
    if public_key.len() == PUBLIC_KEY && public_key[0] == 4 {
        return Ok(());
    }
    let problem = format!("{} bytes; it must be an uncompressed point of P-256", public_key.len());
    Err(Error::config("public_key", problem))
}

/// The SHA-256 hash of an authority's certificate.
pub fn fingerprint(authority: &CertificateDer<'_>) -> [u8; 32] {
    use sha2::{Digest, Sha256};
    Sha256::digest(authority.as_ref()).into()
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn serial() -> Result<SerialNumber> {
    let mut bytes = [0; 16];
    let drawn = SysRng.try_fill_bytes(&mut bytes);
    drawn.map_err(|e| Error::TlsConfig { problem: format!("no random bytes: {e}") })?;
    // The number must be positive.
    bytes[0] &= 0x7f;
    Ok(SerialNumber::from_slice(&bytes))
}

fn ia5(text: &str) -> Result<rcgen::string::Ia5String> {
    text.try_into().map_err(|_| Error::config("name", format!("{text:?} is not ASCII")))
}

/// Converts an IP address or a DNS name.
fn host_name(host: &str) -> Result<SanType> {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        if ip.is_unspecified() {
            let problem =
                format!("{host} is every address; give those under which others reach the node");
            return Err(Error::config("hosts", problem));
        }
        return Ok(SanType::IpAddress(ip));
    }
    let named = rustls::pki_types::DnsName::try_from(host).is_ok() && !host.contains('*');
    if !named {
        let shown = host.escape_default();
        let problem = format!(
            "\"{shown}\" is no IP address and no DNS name; give it without a port, e.g. 10.0.0.1"
        );
        return Err(Error::config("hosts", problem));
    }
    Ok(SanType::DnsName(ia5(host)?))
}

/// Encodes bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}
