//! Decides about values in an external store, of which the voters keep no copies.
//!
//! 1. Each upload writes an [`Object`] of its own, named by the cluster and the stamp. So a late deletion cannot hit a
//!    later upload of the same value.
//! 2. The leader proposes `Store` once it has found the object.
//! 3. An object is deleted once it is not listed and its stamp is below the floor. No later entry can list it then, so
//!    any committed state may decide that, even that of a deposed leader.
//!
//! A recovered cluster has a new id. It copies the values that it inherits, and deletes no object of the former one.

use super::Stamp;
use super::table::{Use, ValueTable};
use crate::error::{Error, Result};
use crate::ids::{BlobId, BlobRef, ClusterId};

/// The default of `limits.blobs_bytes` with an external store.
pub(crate) const STORE_BYTES: u64 = 1 << 40;

/// The setting `external_store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreUrl<'a> {
    Folder(&'a str),
    /// `file:///PATH`, with the bytes of a name that is no text percent-encoded.
    FolderUrl(&'a str),
    S3 {
        bucket: &'a str,
        prefix: &'a str,
    },
}

impl<'a> StoreUrl<'a> {
    /// Errors do not repeat the text, which may hold a password.
    pub fn parse(text: &'a str) -> Result<Self> {
        let refuse = |problem| Err(Error::config("external_store", problem));
        if text.starts_with("file:///") {
            return Ok(StoreUrl::FolderUrl(text));
        }
        let Some(rest) = text.strip_prefix("s3://") else {
            let is_absolute = text.starts_with(['/', '\\']) || text.get(1..2) == Some(":");
            return match is_absolute && !text.contains("://") {
                true => Ok(StoreUrl::Folder(text)),
                false => refuse(
                    "give the path of a folder, or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL names the server",
                ),
            };
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if bucket.is_empty() || !bucket.chars().all(is_plain) || prefix.contains(['@', '?', '#']) {
            return refuse(
                "give only s3://BUCKET/PREFIX; credentials and the server come from the variables AWS_*",
            );
        }
        Ok(StoreUrl::S3 { bucket, prefix: prefix.trim_matches('/') })
    }
}

/// Where one upload has put its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub cluster: ClusterId,
    pub stamp: Stamp,
}

record! { Object = pb::StoredObject { cluster_id as cluster, stamp } }

impl Object {
    /// The name below the store's URL. It is a stored format.
    pub fn name(self, id: BlobId) -> String {
        format!("{}/{id}-{}-{:016x}", self.cluster, self.stamp.index, self.stamp.nonce)
    }

    /// Reads a name, also that of an unfinished file, which ends with `#` and a number.
    pub fn parse(name: &str) -> Option<(BlobId, Object)> {
        let name = name.split('#').next()?;
        let [cluster, id, index, nonce] = Vec::from_iter(name.split(['/', '-']))[..] else {
            return None;
        };
        let hex = |text: &str| u128::from_str_radix(text, 16).ok();
        let halves = [hex(id.get(..32)?)?.to_be_bytes(), hex(id.get(32..)?)?.to_be_bytes()];
        let id = BlobId(halves.as_flattened().try_into().ok()?);
        let stamp = Stamp { index: index.parse().ok()?, nonce: hex(nonce)? as u64 };
        let object = Object { cluster: ClusterId(hex(cluster)?), stamp };
        (object.name(id) == name).then_some((id, object))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    Delete,
    /// A higher floor decides, or the end of its upload.
    Undecided,
}

impl ValueTable {
    /// Whether the cluster `own`, whose table this is, may delete an object.
    pub fn verdict(&self, own: ClusterId, id: BlobId, object: Object) -> Verdict {
        if object.cluster != own || self.get(id).is_some_and(|value| value.object == Some(object)) {
            return Verdict::Keep;
        }
        if object.stamp.index < self.floor() { Verdict::Delete } else { Verdict::Undecided }
    }

    /// The object of a value that is listed and not lost.
    pub fn object_of(&self, blob: BlobRef) -> Option<Object> {
        self.get(blob.id).filter(|_| self.has(blob))?.object
    }

    /// Whether the cluster `own` may write its marker again beside these objects. A listed one shows that this is its
    /// store. Without one, no unfinished task may need a value, since all would count as lost.
    pub fn may_restore_marker(&self, own: ClusterId, names: &[String]) -> bool {
        let mut found = names.iter().filter_map(|name| Object::parse(name));
        let is_in_use = |(blob, _): (BlobRef, _)| {
            self.object_of(blob).is_some_and(|it| it.cluster == own)
                && self.get(blob.id).is_some_and(|value| value.used_for() == Use::Work)
        };
        found.any(|(id, object)| self.get(id).is_some_and(|value| value.object == Some(object)))
            || !self.iter().any(is_in_use)
    }

    /// Objects that were missing or damaged. An operator may put them back.
    pub fn lost_objects(&self) -> impl Iterator<Item = (BlobRef, Object)> {
        self.iter()
            .filter_map(|(blob, value)| Some((blob, value.object.filter(|_| value.is_lost)?)))
    }

    /// Values that are on the voters, or in the part of the store that belongs to a former cluster.
    pub fn outside_of(&self, own: ClusterId) -> impl Iterator<Item = BlobRef> {
        let stored = self.iter().filter(|(_, value)| !value.is_lost);
        let outside =
            stored.filter(move |(_, value)| value.object.is_none_or(|it| it.cluster != own));
        outside.map(|(blob, _)| blob)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::{Lease, ValueChange};

    const OWN: ClusterId = ClusterId(7);
    const BLOB: BlobRef = BlobRef { id: BlobId([10; 32]), size: 5 };

    fn object(index: u64) -> Object {
        Object { cluster: OWN, stamp: Stamp { index, nonce: 255 } }
    }

    /// Applies the `Store` of the upload `index`, which names the object of the upload `written`.
    fn store(table: &mut ValueTable, index: u64, written: u64) -> Option<Object> {
        table.store(BLOB, object(index).stamp, Lease::ONCE, Some(object(written)));
        table.object_of(BLOB)
    }

    #[test]
    fn only_names_of_uploads_are_read() {
        let name = object(12).name(BLOB.id);
        assert_eq!(name, format!("{:032x}/{}-12-00000000000000ff", 7, "0a".repeat(32)));
        for own in [name.clone(), format!("{name}#1")] {
            assert_eq!(Object::parse(&own), Some((BLOB.id, object(12))));
        }
        for other in ["", "7/marker", &name[1..], &format!("{name}.txt"), &name.replace('a', "é")]
        {
            assert_eq!(Object::parse(other), None);
        }
    }

    #[test]
    fn an_object_that_may_be_deleted_is_never_listed_again() {
        let mut table = ValueTable::default();
        let verdicts =
            |table: &ValueTable| [3, 4].map(|it| table.verdict(OWN, BLOB.id, object(it)));
        assert_eq!(store(&mut table, 3, 3), Some(object(3)));
        table.raise_floor(4);
        assert_eq!(verdicts(&table), [Verdict::Keep, Verdict::Undecided]);
        assert_eq!(store(&mut table, 5, 3), Some(object(3)));
        (0..2).for_each(|_| table.end_claim(BLOB));
        assert!(table.take_changes().contains(&ValueChange::Released(BLOB.id, object(3))));
        table.raise_floor(5);
        assert_eq!(verdicts(&table), [Verdict::Delete; 2]);
        assert_eq!([store(&mut table, 4, 4), store(&mut table, 6, 3)], [None; 2]);
    }

    #[test]
    fn a_marker_is_restored_beside_a_listed_object_or_while_no_task_needs_a_value() {
        let mut table = ValueTable::default();
        store(&mut table, 3, 3);
        let may =
            |table: &ValueTable, it| table.may_restore_marker(OWN, &[object(it).name(BLOB.id)]);
        for kind in [Use::Spare, Use::Unread, Use::Transit] {
            table.hold(BLOB, kind);
            assert!(may(&table, 4));
        }
        table.hold(BLOB, Use::Work);
        assert_eq!([may(&table, 3), may(&table, 4)], [true, false]);
    }

    #[test]
    fn a_recovered_cluster_copies_the_former_objects_and_deletes_none() {
        let (mut table, recovered) = (ValueTable::default(), ClusterId(8));
        store(&mut table, 3, 3);
        assert_eq!([OWN, recovered].map(|it| table.outside_of(it).count()), [0, 1]);
        table.end_claim(BLOB);
        table.raise_floor(9);
        assert_eq!(table.verdict(recovered, BLOB.id, object(3)), Verdict::Keep);
    }
}
