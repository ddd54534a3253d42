//! The identity in a certificate: cluster, role and name, as one URI among the alternative names.

use super::terms::Terms;
use rustls::pki_types::CertificateDer;
use std::fmt;

const SCHEME: &str = "hustings://";
/// Maximum length of a name in a certificate.
pub(crate) const MAX_NAME: usize = 64;

/// The role of a certificate; `net/access.rs` defines the permissions.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumString, strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Role {
    /// A node: elections, the log, assignments.
    Peer,
    /// A node that only runs tasks and never votes.
    Worker,
    /// A script: tasks and their outcomes.
    Client,
    /// An operator: members, transfer of leadership, drain, and everything that a client may do.
    Admin,
}

impl Role {
    pub const ALL: [Role; 4] = [Role::Peer, Role::Worker, Role::Client, Role::Admin];

    pub fn is_node(self) -> bool {
        matches!(self, Role::Peer | Role::Worker)
    }
}

/// The owner of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// A random id, created together with the authority.
    pub cluster: String,
    pub role: Role,
    /// A node's name in the cluster; for other roles, any text.
    pub name: String,
    /// Validity period and token of the certificate that was shown.
    pub terms: Terms,
}

impl Identity {
    /// The URI for the certificate.
    pub fn uri(&self) -> String {
        format!("{SCHEME}{}/{}/{}", self.cluster, self.role.into_str(), self.name)
    }

    /// Parses a URI; `None` if it is not one of this product.
    pub fn parse(uri: &str) -> Option<Identity> {
        let mut parts = uri.strip_prefix(SCHEME)?.split('/');
        let (cluster, role, name) = (parts.next()?, parts.next()?, parts.next()?);
        let whole = parts.next().is_none() && is_cluster(cluster) && check_name(name).is_ok();
        whole.then_some(())?;
        let (cluster, name) = (cluster.to_owned(), name.to_owned());
        Some(Identity { cluster, role: role.parse().ok()?, name, terms: Terms::default() })
    }

    /// The identity in a certificate, if there is exactly one.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Identity> {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        let mut found = parsed.valid_uri_names().filter_map(Identity::parse);
        let identity = found.next()?;
        let terms = Terms::of(certificate)?;
        found.next().is_none().then_some(Identity { terms, ..identity })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} of cluster {}", self.role.into_str(), self.name, self.cluster)
    }
}

/// True for 32 lowercase hexadecimal digits.
pub(crate) fn is_cluster(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

/// Checks that a name can be part of a URI and a path. The error describes the problem.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let fits = (1..=MAX_NAME).contains(&name.len());
    if fits && name.bytes().all(allowed) && !name.starts_with('.') {
        return Ok(());
    }
    let shown: String = name.escape_default().take(MAX_NAME).collect();
    let rule = format!("1 to {MAX_NAME} letters, digits, '.', '_' or '-', the first not a dot");
    Err(format!("\"{shown}\" cannot stand in a certificate; give {rule}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn an_identity_survives_its_uri() {
        for role in Role::ALL {
            let (name, terms) = ("node-1.a_b".into(), Terms::default());
            let identity = Identity { cluster: CLUSTER.into(), role, name, terms };
            assert_eq!(Identity::parse(&identity.uri()), Some(identity));
        }
    }

    #[test]
    fn what_is_no_identity_of_ours_is_nobody() {
        for uri in [
            "",
            "https://example.org/peer/a",
            "hustings://short/peer/a",
            &format!("hustings://{CLUSTER}/boss/a"),
            &format!("hustings://{CLUSTER}/peer/"),
            &format!("hustings://{CLUSTER}/peer/a/b"),
            &format!("hustings://{CLUSTER}/peer/../a"),
            &format!("hustings://{CLUSTER}/peer/a\nb"),
            &format!("hustings://{}/peer/a", CLUSTER.to_uppercase()),
        ] {
            assert_eq!(Identity::parse(uri), None, "{uri}");
        }
    }

    #[test]
    fn names_that_could_leave_their_place_are_refused_with_the_rule() {
        for bad in ["", "..", ".hidden", "a/b", "a b", "ä", "a\r\nb", &"x".repeat(65)] {
            let problem = check_name(bad).unwrap_err();
            assert!(problem.contains("1 to 64 letters") && !problem.contains('\n'), "{problem}");
        }
        assert!(check_name(&"x".repeat(64)).is_ok());
    }
}
