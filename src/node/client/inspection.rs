//! Asks what the cluster stores of a task, and what its runner is doing.

use super::Client;
use super::control::rpc;
use super::refused::{from_status, wait_for};

use crate::proto::{
    DescribeRequest, DescribeResponse, InspectRequest, InspectResponse, SummarizeRequest,
    SummarizeResponse,
};
use hustings_core::error::Result;
use std::time::Duration;

impl Client {
    /// With as many pages of the journal as `request.entries` needs.
    pub async fn describe(
        &self,
        mut request: DescribeRequest,
        timeout: Duration,
    ) -> Result<DescribeResponse> {
        if !request.key.is_empty() || request.page.is_some() {
            // A task with this key may be on its way from this client, and a failed one must not take its place.
            self.await_answers(timeout).await?;
        }
        let mut all = self.ask(timeout, "describe", rpc!(describe, request)).await?;

        if all.info.is_none() && all.page.is_none() {
            // It may have been on its way from this client.
            self.await_answers(timeout).await?;
            all = self.ask(timeout, "describe", rpc!(describe, request)).await?;
        }
        let wanted = request.entries.min(all.entry_count);
        while all.entries.len() < wanted as usize {
            let known = all.entries.len() as u32;
            (request.skipped, request.entries) = (known, wanted - known);
            let page = self.ask(timeout, "describe", rpc!(describe, request)).await?.entries;
            if page.is_empty() {
                break;
            }
            all.entries.extend(page);
        }
        // A new entry moves the others to the next page.
        let mut keys = std::collections::BTreeSet::new();
        all.entries.retain(|entry| keys.insert((entry.key.clone(), entry.number)));
        Ok(all)
    }

    pub(crate) async fn summarize(&self, timeout: Duration) -> Result<SummarizeResponse> {
        self.ask(timeout, "describe", rpc!(summarize, SummarizeRequest {})).await
    }

    /// Asks the node at `address` once.
    pub(crate) async fn inspect(
        &self,
        address: &str,
        request: InspectRequest,
        timeout: Duration,
    ) -> Result<InspectResponse> {
        let mut grpc = self.shared.peers.grpc(address)?;
        let answer = wait_for(address.to_owned(), timeout, grpc.inspect(request)).await?;
        Ok(answer.map_err(|status| from_status("inspect", address, &status))?.into_inner())
    }
}
