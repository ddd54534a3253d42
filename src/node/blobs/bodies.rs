//! Fetches functions that are too large for the log, once for all attempts that run them on this node.

use crate::platform::lock;
use bytes::Bytes;
use hustings_core::ids::{BlobRef, FunctionHash};
use hustings_core::state::command::{Function, FunctionSource};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// Maximum number and bytes of functions to keep. The oldest one is dropped first.
const MAX_KEPT: usize = 64;
const MAX_BYTES: u64 = 512 << 20;

/// A function; empty until its content has arrived.
type Cell = Arc<OnceCell<Arc<Function>>>;

/// The fetched functions, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Bodies {
    kept: Mutex<VecDeque<(FunctionHash, u64, Cell)>>,
}

impl Bodies {
    /// The function with its content, if that is on this node.
    pub(crate) fn find(&self, function: &Arc<Function>) -> Option<Arc<Function>> {
        if !matches!(function.source, FunctionSource::Stored(_)) {
            return Some(function.clone());
        }
        let kept = lock(&self.kept);
        let found = kept.iter().find(|(hash, ..)| *hash == function.hash);
        found.and_then(|(_, _, cell)| cell.get().cloned())
    }

    /// The function with its content, which is fetched if necessary.
    pub(crate) async fn load<E, F: Future<Output = Result<Bytes, E>>>(
        &self,
        function: &Arc<Function>,
        fetch: impl FnOnce(BlobRef) -> F,
    ) -> Result<Arc<Function>, E> {
        let FunctionSource::Stored(blob) = function.source else { return Ok(function.clone()) };
        let cell = self.cell(function.hash, blob.size);
        let fetch = async {
            let source = FunctionSource::Pickled(fetch(blob).await?);
            let (name, hash) = (function.name.clone(), function.hash);
            Ok(Arc::new(Function { name, hash, source }))
        };
        cell.get_or_try_init(|| fetch).await.cloned()
    }

    fn cell(&self, hash: FunctionHash, size: u64) -> Cell {
        let mut kept = lock(&self.kept);
        if let Some((_, _, cell)) = kept.iter().find(|(known, ..)| *known == hash) {
            return cell.clone();
        }
        let bytes =
            |kept: &VecDeque<(_, u64, Cell)>| kept.iter().map(|(_, size, _)| *size).sum::<u64>();
        while kept.len() >= MAX_KEPT || (!kept.is_empty() && size + bytes(&kept) > MAX_BYTES) {
            kept.pop_front();
        }
        let cell = Cell::default();
        kept.push_back((hash, size, cell.clone()));
        cell
    }
}
