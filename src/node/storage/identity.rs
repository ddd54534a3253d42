//! The identity of a data directory: a small text file that is always replaced as a whole. Users may read it, but not
//! edit it.
//!
//! ```text
//! hustings data directory, format 6
//! node 5f0e6c1d9a3b2c41
//! store 8c1f...            a random number that all files of this directory contain
//! cluster 0d9e...          or -
//! incarnation 3            number of starts with this directory
//! checksum 1f2e...         of all lines above
//! ```

use super::disk::{Disk, read_all, replace};
use crate::platform::random::random_u64;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{ClusterId, NodeId};
use std::fmt::Write;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const IDENTITY: &str = "identity";
/// The format of data directories that this version writes.
pub(crate) const FORMAT: u32 = 6;
/// The previous format; it is converted when a directory is opened.
pub(crate) const CONVERTED: u32 = super::format5::FORMAT;
/// Maximum size of the file in bytes.
const LIMIT: u64 = 4_096;
const TITLE: &str = "hustings data directory, format ";

/// The owner of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node's id, which never changes.
    pub node: NodeId,
    /// A random number that all files of this directory contain.
    pub store: u128,
    pub cluster: Option<ClusterId>,
    /// Number of starts with this directory.
    pub incarnation: u64,
}

impl Identity {
    /// The identity of a new directory.
    pub(super) fn fresh() -> Self {
        let store = u128::from(random_u64()) << 64 | u128::from(random_u64());
        // In an envelope, 0 means "any node at this address", so no node has this id.
        Identity { node: NodeId(random_u64().max(1)), store, cluster: None, incarnation: 0 }
    }

    /// Reads the identity and the directory's format; `None` if the directory is empty.
    pub fn read(disk: &dyn Disk) -> Result<Option<(Self, u32)>> {
        let corrupt = |problem: &str| Error::CorruptLog {
            file: disk.path(IDENTITY),
            place: "its text".into(),
            problem: problem.into(),
        };
        let content = match read_all(disk, IDENTITY, LIMIT) {
            Ok(content) => content,
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                return Err(corrupt(&error.to_string()));
            }
            Err(error) => return Err(super::failed(disk, IDENTITY, &error)),
        };
        let Some(content) = content else { return Ok(None) };
        let text = String::from_utf8(content).map_err(|_| corrupt("it is no text"))?;
        match Identity::parse(&text) {
            Ok(read) => Ok(Some(read)),
            Err(Unreadable::OtherFormat(format)) => {
                let remedy = match format > FORMAT {
                    true => "run the version that wrote it, or a later one",
                    false => "run the version that wrote it",
                };
                let problem = format!(
                    "it has format {format}, this version knows {CONVERTED} and {FORMAT}; {remedy}, or give \
                     another data_dir"
                );
                Err(Error::Storage { path: disk.path(IDENTITY), problem })
            }
            Err(Unreadable::Corrupt) => Err(corrupt("it is not what was written")),
        }
    }

    /// Writes the file durably.
    pub fn write(&self, disk: &dyn Disk) -> std::io::Result<()> {
        replace(disk, IDENTITY, self.text(FORMAT).as_bytes())
    }

    fn text(&self, format: u32) -> String {
        let cluster = self.cluster.map_or_else(|| "-".to_owned(), |id| id.to_string());
        let mut text = format!(
            "{TITLE}{format}\nnode {}\nstore {:032x}\ncluster {cluster}\nincarnation {}\n",
            self.node, self.store, self.incarnation
        );
        let checksum = xxh3_64(text.as_bytes());
        // Writing to a string cannot fail.
        let _ = writeln!(text, "checksum {checksum:016x}");
        text
    }

    fn parse(text: &str) -> std::result::Result<(Self, u32), Unreadable> {
        let (title, fields) = text.split_once('\n').ok_or(Unreadable::Corrupt)?;
        let format = title.strip_prefix(TITLE).and_then(|format| format.parse().ok());
        let format: u32 = format.filter(|format| *format > 0).ok_or(Unreadable::Corrupt)?;
        if ![CONVERTED, FORMAT].contains(&format) {
            return Err(Unreadable::OtherFormat(format));
        }
        // Writing the parsed values again must give the same text, so the fields need no further checks.
        let read = Identity::fields(fields).filter(|read| read.text(format) == text);
        read.map(|read| (read, format)).ok_or(Unreadable::Corrupt)
    }

    fn fields(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut value = |name: &str| lines.next()?.strip_prefix(name);
        let hex = |digits: &str| u128::from_str_radix(digits, 16).ok();
        Some(Identity {
            node: NodeId(hex(value("node ")?)?.try_into().ok()?),
            store: hex(value("store ")?)?,
            cluster: match value("cluster ")? {
                "-" => None,
                id => Some(ClusterId(hex(id)?)),
            },
            incarnation: value("incarnation ")?.parse().ok()?,
        })
    }
}

enum Unreadable {
    OtherFormat(u32),
    Corrupt,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster: Option<ClusterId>) -> Identity {
        Identity { node: NodeId(0x5f0e), store: 77, cluster, incarnation: 3 }
    }

    #[test]
    fn it_reads_what_it_wrote_and_nothing_else() {
        for identity in [identity(None), identity(Some(ClusterId(9)))] {
            let text = identity.text(FORMAT);
            assert_eq!(Identity::parse(&text).ok(), Some((identity, FORMAT)));
            for bit in 0..text.len() * 8 {
                let mut bytes = text.clone().into_bytes();
                bytes[bit / 8] ^= 1 << (bit % 8);
                let read = String::from_utf8(bytes).ok().and_then(|t| Identity::parse(&t).ok());
                assert_eq!(read, None, "bit {bit}");
            }
            for length in 0..text.len() {
                assert!(Identity::parse(&text[..length]).is_err(), "{length}");
            }
        }
    }

    #[test]
    fn another_format_is_named() {
        for other in [1, CONVERTED - 1, FORMAT + 1] {
            let read = Identity::parse(&identity(None).text(other));
            assert!(matches!(read, Err(Unreadable::OtherFormat(format)) if format == other));
        }
        let text = identity(None).text(CONVERTED);
        assert_eq!(Identity::parse(&text).ok(), Some((identity(None), CONVERTED)));
    }
}
