//! Reads and writes certificate and key files. Keys are read only if no other user can read them. Files are replaced
//! atomically, with access for their owner only.

use crate::platform::files;
use hustings_core::error::{Error, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::time::SystemTime;

/// The authority's certificate.
pub const CA: &str = "ca.pem";
/// The authority's key; only needed to issue certificates.
pub(crate) const CA_KEY: &str = "ca.key";
/// The certificate of this node or client.
pub const CERT: &str = "cert.pem";
/// The key of this node or client.
pub const KEY: &str = "key.pem";

/// Maximum size of a file in bytes.
const MAX_FILE: u64 = 1 << 20;

/// True for a folder with the key of an authority and no certificate. Each process that uses it issues its own.
pub(crate) fn has_only_authority(folder: &Path) -> bool {
    folder.join(CA_KEY).exists() && !folder.join(CERT).exists()
}

/// An error about `path`.
pub fn problem(path: &Path, what: impl std::fmt::Display) -> Error {
    Error::TlsConfig { problem: format!("{}: {what}", path.display()) }
}

/// Reads a file. If it is missing, the error contains `remedy`.
pub fn read(path: &Path, remedy: &str) -> Result<Vec<u8>> {
    let file = File::open(path).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => problem(path, format!("there is no such file; {remedy}")),
        _ => problem(path, e),
    })?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE + 1).read_to_end(&mut bytes).map_err(|e| problem(path, e))?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(problem(path, format!("larger than {MAX_FILE} bytes")));
    }
    Ok(bytes)
}

/// Converts text files with a byte-order mark or in UTF-16, as some editors save them. PEM parsers support neither.
pub(super) fn as_utf8(bytes: Vec<u8>) -> Vec<u8> {
    let wide = |read: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes[2..].as_chunks().0.iter().copied().map(read).collect();
        String::from_utf16_lossy(&units).into_bytes()
    };
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, text @ ..] => text.to_vec(),
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => bytes,
    }
}

/// Reads the certificates in a file; there must be at least one.
pub fn read_certificates(path: &Path, remedy: &str) -> Result<Vec<CertificateDer<'static>>> {
    let bytes = as_utf8(read(path, remedy)?);
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match parsed {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(problem(path, "there is no certificate in it; give one in PEM form")),
        Err(_) => Err(problem(path, "its PEM is broken; make it again with: hustings certs")),
    }
}

/// Reads a key. Refuses it if other users can read the file.
pub fn read_key(path: &Path, remedy: &str) -> Result<PrivateKeyDer<'static>> {
    let bytes = as_utf8(read(path, remedy)?);
    if let Some(mode) = files::public_mode(&fs::metadata(path).map_err(|e| problem(path, e))?) {
        let what =
            format!("mode {mode:04o}: others can read this key; chmod 600 {}", path.display());
        return Err(problem(path, what));
    }
    if bytes.windows(9).any(|word| word == b"ENCRYPTED") {
        let what = "the key is protected by a password, which nobody could type; \
                    give it in the clear, mode 0600";
        return Err(problem(path, what));
    }
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_| problem(path, "there is no private key in PEM form in it"))
}

/// Creates a folder that only its owner can enter. An existing folder keeps its permissions, since its files are
/// protected individually.
pub(crate) fn make_folder(path: &Path) -> Result<()> {
    files::create_private_folder(path).map_err(|e| problem(path, e))
}

/// Writes a file with mode 0600 atomically: readers see the old or the new content.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let beside = path.with_extension(format!("new{}", std::process::id()));
    let written = (|| {
        let mut file = files::private_options().write(true).create_new(true).open(&beside)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        drop(file);
        fs::rename(&beside, path)
    })();
    written.map_err(|e| {
        let _ = fs::remove_file(&beside);
        problem(path, e)
    })
}

/// Identifies a version of a file: its time, size and number.
pub type Stamp = Option<(Option<SystemTime>, u64, u64)>;

/// The present stamp of a file; `None` if it is missing.
pub fn stamp(path: &Path) -> Stamp {
    let meta = fs::metadata(path).ok()?;
    Some((meta.modified().ok(), meta.len(), files::file_number(&meta)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_however_an_editor_saved_it() {
        let text = "-----BEGIN CERTIFICATE-----\n";
        let wide = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(order).collect()
        };
        let marked = format!("\u{feff}{text}").into_bytes();
        for saved in [text.into(), marked, wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(as_utf8(saved), text.as_bytes());
        }
    }
}
