//! Join tokens. With a node's token, one node gets one certificate, once. With a workers' token, any number of workers
//! get short-lived certificates, and renew them until the token is revoked. Only a hash is stored. The token contains
//! the authority's fingerprint, so that the new node knows which cluster to trust.

use super::authority::{Authority, Subject, hex};
use super::files;
use super::identity::Role;
use super::terms::now_s;
use crate::platform::random::random_u64;
use hustings_core::error::{Error, Result};
use rand::TryRng;
use rand::rngs::SysRng;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};
use subtle::ConstantTimeEq;

/// Maximum number of unused tokens.
const MAX_WAITING: usize = 256;
/// The folder with the tokens' records, inside the authority's folder.
const FOLDER: &str = "tokens";
/// The format of a token; lengths in bytes.
const PREFIX: &str = "hustings-join";
const ID: usize = 8;
const SECRET: usize = 32;
/// The error for every invalid token, so that guessing reveals nothing.
pub const REFUSED: &str = "the token is wrong, was used or revoked, or has expired; make another \
     with: hustings certs token";

/// A token. Its `Debug` output hides the secret.
#[derive(Clone)]
pub struct Token {
    pub id: [u8; ID],
    secret: [u8; SECRET],
    /// The fingerprint of the authority's certificate.
    pub fingerprint: [u8; 32],
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(<secret>)")
    }
}

impl Token {
    /// Parses the output of [`Token::reveal`]. The error does not contain the text.
    pub fn parse(text: &str) -> Result<Token> {
        let malformed = || {
            let problem = format!(
                "this is no join token ({PREFIX}-...); make one with: hustings certs token"
            );
            Error::config("token", problem)
        };
        let rest = text.trim().strip_prefix(PREFIX).ok_or_else(malformed)?;
        let parts: Vec<Vec<u8>> = rest
            .split('-')
            .skip(1)
            .map(hex::decode)
            .collect::<Result<_, _>>()
            .map_err(|_| malformed())?;
        let [id, secret, fingerprint] = parts.as_slice() else { return Err(malformed()) };
        Ok(Token {
            id: id.as_slice().try_into().map_err(|_| malformed())?,
            secret: secret.as_slice().try_into().map_err(|_| malformed())?,
            fingerprint: fingerprint.as_slice().try_into().map_err(|_| malformed())?,
        })
    }

    /// The token as text, for the new node.
    pub fn reveal(&self) -> String {
        let (id, secret) = (hex(&self.id), hex(&self.secret));
        format!("{PREFIX}-{id}-{secret}-{}", hex(&self.fingerprint))
    }

    pub fn secret(&self) -> &[u8] {
        &self.secret
    }
}

/// Creates a token that admits for the time `life`: the node that `subject` describes, or any number of workers.
pub fn create(authority: &Authority, subject: &Subject, life: Duration) -> Result<Token> {
    let folder = authority.folder.join(FOLDER);
    files::make_folder(&folder)?;
    if forget_old(&folder)? >= MAX_WAITING {
        let what =
            format!("{MAX_WAITING} tokens wait to be used, the limit; wait until some expire");
        return Err(files::problem(&folder, what));
    }
    let (mut id, mut secret) = ([0; ID], [0; SECRET]);
    let drawn = SysRng.try_fill_bytes(&mut id).and_then(|()| SysRng.try_fill_bytes(&mut secret));
    drawn.map_err(|e| files::problem(&folder, e))?;
    let made = now_s();
    let expires = made.saturating_add(life.as_secs());
    let days = subject.lasts.as_secs() / 86_400;
    let mut record = format!(
        "hash {}\nmade {made}\nexpires {expires}\nname {}\ndays {days}\n",
        hex(&hash(&secret)),
        subject.name
    );
    if subject.role == Role::Worker {
        // The stored record of a token for workers has no name, so that it can never give a node's certificate.
        record = record.replace(&format!("\nname {}\n", subject.name), "\n");
        record.push_str(&format!("workers {}\n", subject.lasts.as_secs()));
    }
    for host in &subject.hosts {
        record.push_str(&format!("host {host}\n"));
    }
    files::write(&folder.join(hex(&id)), record.as_bytes())?;
    Ok(Token { id, secret, fingerprint: authority.fingerprint() })
}

/// Checks a token, and uses it up if it is that of a node. The error is the same for every invalid token. A valid token
/// for another node than `name` is not used up. An empty `name` means the token's, or a new one for a worker.
pub(crate) fn redeem(
    authority: &Authority,
    id: &[u8],
    secret: &[u8],
    name: &str,
) -> Result<Subject> {
    let refused = || Error::Auth { problem: REFUSED.to_owned() };
    if id.len() != ID {
        return Err(refused());
    }
    let at = authority.folder.join(FOLDER).join(hex(id));
    let record = files::read(&at, "").ok().and_then(|bytes| Record::parse(&bytes));
    // Compare even if the token does not exist, so that the time of the answer reveals nothing.
    let stored = record.as_ref().map_or([0; 32], |record| record.hash);
    let same: bool = hash(secret).ct_eq(&stored).into();
    let record = record.filter(|record| same && now_s() < record.expires_s).ok_or_else(refused)?;
    if let Some(lasts) = record.workers {
        let new = format!("worker-{:08x}", random_u64() as u32);
        let subject =
            Subject::new(Role::Worker, if name.is_empty() { &new } else { name }, &[], 1)?;
        return Ok(Subject { lasts, token: Some(hex(id)), ..subject });
    }
    if !name.is_empty() && name != record.name {
        let problem = format!(
            "the token is for the node {:?}, not for {name:?}; it can still be used: start the node under that name",
            record.name
        );
        return Err(Error::config("name", problem));
    }
    // If a token is used twice at the same time, only one rename succeeds.
    fs::rename(&at, used(&at)).map_err(|_| refused())?;
    let _ = fs::remove_file(used(&at));
    Subject::new(Role::Peer, &record.name, &record.hosts, record.days.max(1))
}

/// The stored token of workers with this id, in hexadecimal digits.
fn of_workers(authority: &Authority, id: &str) -> Option<(PathBuf, Record)> {
    let id = hex::decode(id).ok().filter(|id| id.len() == ID)?;
    let at = authority.folder.join(FOLDER).join(hex(&id));
    let record = Record::parse(&files::read(&at, "").ok()?)?;
    record.workers.is_some().then_some((at, record))
}

/// True if this token of workers was made here and is not revoked.
pub(crate) fn renews(authority: &Authority, id: &str) -> bool {
    of_workers(authority, id).is_some()
}

/// Ends admission and renewal with this token of workers.
pub fn revoke(authority: &Authority, id: &str) -> Result<()> {
    let Some((at, _)) = of_workers(authority, id) else {
        let problem = "this authority has no such token of workers; see: hustings certs tokens";
        return Err(Error::config("token", problem));
    };
    fs::remove_file(&at).map_err(|e| files::problem(&at, e))
}

/// The ids of the tokens of workers, each with the end of its admission in seconds since 1970.
pub fn list(authority: &Authority) -> Vec<(String, u64)> {
    let entries = fs::read_dir(authority.folder.join(FOLDER)).into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut listed: Vec<_> =
        ids.filter_map(|id| of_workers(authority, &id).map(|(_, r)| (id, r.expires_s))).collect();
    listed.sort();
    listed
}

/// When a token of workers was made, in seconds since 1970.
pub(super) fn made_s(authority: &Authority, id: &str) -> Option<u64> {
    Some(of_workers(authority, id)?.1.made_s)
}

fn used(at: &Path) -> PathBuf {
    at.with_extension("used")
}

fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// The stored data of a token.
struct Record {
    hash: [u8; 32],
    /// 0 in a record without this time, whose token then counts as long-lived.
    made_s: u64,
    expires_s: u64,
    name: String,
    days: u64,
    hosts: Vec<String>,
    /// For a token of workers: the lifetime of their certificates.
    workers: Option<Duration>,
}

impl Record {
    fn parse(bytes: &[u8]) -> Option<Record> {
        let text = std::str::from_utf8(bytes).ok()?;
        let mut fields = text.lines().filter_map(|line| line.split_once(' '));
        let one =
            |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let hosts = fields.by_ref().filter(|(key, _)| *key == "host");
        let workers = one("workers").and_then(|s| s.parse().ok()).map(Duration::from_secs);
        Some(Record {
            workers,
            hosts: hosts.map(|(_, host)| host.to_owned()).collect(),
            hash: hex::decode(one("hash")?).ok()?.try_into().ok()?,
            made_s: one("made").map_or(Ok(0), str::parse).ok()?,
            expires_s: one("expires")?.parse().ok()?,
            name: one("name").or(workers.map(|_| ""))?.to_owned(),
            days: one("days")?.parse().ok()?,
        })
    }
}

/// True if `bytes` are a valid record of a token.
pub(crate) fn is_stored(bytes: &[u8]) -> bool {
    Record::parse(bytes).is_some()
}

/// Removes expired tokens of nodes. Returns the number of tokens that still admit.
fn forget_old(folder: &Path) -> Result<usize> {
    let mut left = 0;
    let entries = fs::read_dir(folder).map_err(|e| files::problem(folder, e))?;
    for path in entries.flatten().map(|entry| entry.path()) {
        let record = files::read(&path, "").ok().and_then(|bytes| Record::parse(&bytes));
        match record {
            Some(record) if record.expires_s > now_s() => left += 1,
            // Workers that were admitted still renew with it.
            Some(record) if record.workers.is_some() => {}
            _ => drop(fs::remove_file(&path)),
        }
    }
    Ok(left)
}
