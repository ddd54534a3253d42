//! A connection for blobs, and its stream of `Share` requests. A call of its own for each blob takes two writes,
//! headers and body, and may wake the other node twice.

use super::progress::Progress;
use crate::proto as pb;
use crate::proto::blob_service_client::BlobServiceClient;
use crate::proto::share_request::Request;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

type ShareStream = (mpsc::Sender<pb::ShareRequest>, Streaming<pb::ShareResponse>);

/// Serves one transfer at a time.
#[derive(Debug)]
pub struct BlobConnection {
    pub service: BlobServiceClient<Channel>,
    pub(super) progress: Progress,
    /// Here only while it owes no response, so that none is taken for that of another request.
    stream: Option<ShareStream>,
}

impl BlobConnection {
    pub fn new(channel: Channel) -> Self {
        BlobConnection {
            service: BlobServiceClient::new(channel),
            progress: Progress::default(),
            stream: None,
        }
    }

    /// `None`: use `Put` or `Get`. They connect again if the stream broke, and say why a request is refused.
    pub async fn share(&mut self, request: Request) -> Option<pb::ShareResponse> {
        let (requests, mut responses) = match self.stream.take() {
            Some(stream) => stream,
            None => self.open().await?,
        };
        requests.send(pb::ShareRequest { request: Some(request) }).await.ok()?;
        let response = responses.message().await.ok()??;
        self.stream = Some((requests, responses));
        Some(response)
    }

    async fn open(&mut self) -> Option<ShareStream> {
        let (requests, receiver) = mpsc::channel(1);
        let responses = self.service.share(ReceiverStream::new(receiver)).await.ok()?;
        Some((requests, responses.into_inner()))
    }
}
