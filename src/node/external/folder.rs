//! The folder of one cluster in a store that is a folder. Its permissions protect the values in it.

use crate::platform::files::{create_private_folder, public_mode, share_like, sync_folder};
use std::io;
use std::path::Path;

/// Permission bits of users outside the group.
const WORLD: u32 = 0o007;

pub(super) fn create(store: &Path, name: &str) -> io::Result<()> {
    // A file system that is not mounted must not be replaced by a local folder.
    store.metadata()?;
    let own = store.join(name);
    if !own.exists() {
        create_private_folder(&own)?;
        // Some file systems have no permissions, or cannot sync a folder.
        let _ = (share_like(&own, store), sync_folder(store));
    }
    Ok(())
}

/// Fails if the folder for the object `name` is not there, which the library would create. Closes one that an earlier
/// release or an operator has made.
pub(super) fn prepare_write(store: &Path, name: &str) -> io::Result<()> {
    let Some((own, _)) = name.split_once('/') else { return store.metadata().map(drop) };
    let own = store.join(own);
    if public_mode(&own.metadata()?).is_some_and(|mode| mode & WORLD != 0) {
        // It may belong to another user.
        let _ = share_like(&own, store);
    }
    Ok(())
}
