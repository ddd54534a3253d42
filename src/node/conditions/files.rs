//! The conditions that need the file system. A network file system may hang, so a thread of its own reads it.

use crate::platform::{limits, lock};
use crate::registry::OwnFunctions;
use crate::tls::authority::Authority;
use crate::tls::{Tls, expiry};
use hustings_core::conditions::{Condition, Kind, Usage};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::oneshot;

/// Its thread may outlast the node, so it holds neither the data directory nor the runners.
pub(crate) struct FileCheck {
    /// Such as "node a".
    pub holder: String,
    pub has_slots: bool,
    /// The program of the runners.
    pub interpreter: Option<PathBuf>,
    pub functions: Arc<OwnFunctions>,
    pub authority: Option<Arc<Authority>>,
    /// The folder with the certificate of the page, and its content once that was usable.
    pub page_folder: Option<PathBuf>,
    pub page_tls: OnceLock<Arc<Tls>>,
    /// The result of the last check.
    pub found: Mutex<Vec<Condition>>,
}

impl FileCheck {
    /// Why this node is not ready, if a condition is the reason.
    pub(crate) fn why_not_ready(&self) -> Option<String> {
        lock(&self.found).iter().find(|it| it.is(Kind::Code)).map(|it| it.text.clone())
    }

    /// The result closes when the check is over.
    pub(super) fn start(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (this, (sender, done)) = (self.clone(), oneshot::channel());
        let check = move || {
            let found = this.find();
            *lock(&this.found) = found;
            drop(sender);
        };
        // If no thread can start, the next check tries again.
        drop(std::thread::Builder::new().name("hustings-files".to_owned()).spawn(check));
        done
    }

    fn find(&self) -> Vec<Condition> {
        let holder = &self.holder;
        let mut code = self.interpreter.iter().cloned().chain(self.functions.files());
        let gone = code.find(|file| self.has_slots && !file.exists()).map(|file| {
            let file = file.to_string_lossy();
            let text = format!(
                "the code of {holder} is gone, so tasks avoid it: there is no {file:?} any more; restart the node with \
                 its present code"
            );
            Condition::new(Kind::Code, &file, true, text)
        });
        let files = Usage {
            limit: "files",
            unit: "open files",
            used: limits::files_in_use(),
            most: limits::open_files().unwrap_or(0),
            remedy: "raise the limit of its process (ulimit -n, LimitNOFILE)",
        };
        let token = self.authority.as_deref().and_then(expiry::of_tokens);
        [gone, files.condition(holder), token].into_iter().flatten().chain(self.of_page()).collect()
    }

    fn of_page(&self) -> Vec<Condition> {
        let Some(folder) = &self.page_folder else { return Vec::new() };
        match self.page_tls.get().cloned().map_or_else(|| Tls::open(folder), Ok) {
            Ok(tls) => self.page_tls.get_or_init(|| tls).conditions(),
            Err(error) => {
                let text = format!("the page of {} shows nothing: {error}", self.holder);
                vec![Condition::new(Kind::ClientCertificate, "page", true, text)]
            }
        }
    }
}
