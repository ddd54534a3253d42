//! Authentication: identities in certificates, the authority that issues them, and TLS from files that are read again
//! when they change. This module does not know gRPC; `net/` uses it.
//!
//! ```text
//!   authority ──issues──▶ ca.pem cert.pem key.pem ──material──▶ a TLS 1.3 configuration for each end
//!       ▲                                                  verify: the same authority, cluster and role
//!   tokens: for one node, once; or for any number of workers, until they are revoked
//! ```

pub mod authority;
pub mod enrolment;
pub(crate) mod expiry;
pub mod files;
pub(crate) mod identity;
pub(crate) mod material;
pub mod terms;
pub mod tokens;
pub(crate) mod verify;

pub use identity::{Identity, Role};
pub use material::{Tls, provider};
