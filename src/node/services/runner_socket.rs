//! Lets a node's own tasks use the cluster, over a local socket that only its runners can open. They need no address
//! and no certificate. A task may do what a script with a client certificate may do.

use super::client::Client;
use super::server;
use crate::net::acceptor::Acceptor;
use crate::net::access::{Caller, Entrance};
use crate::net::local_socket::{JOURNAL, PAUSE, RESUME, WAITS, YES, with_length};
use crate::net::socket::{Socket, Wire};
use crate::platform::sockets::{LocalListener, LocalStream};
use crate::platform::spawn;
use crate::proto::StepsRequest;
use crate::proto::client_service_server::ClientService;
use crate::runner::Pool;
use crate::tls::{Identity, Role};
use hustings_core::error::{Error, Result};
use prost::Message;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of accepted connections that wait to be served.
const WAITING: usize = 64;

pub(crate) struct RunnerSocket {
    name: String,
    listener: LocalListener,
}

impl RunnerSocket {
    /// Listens under a random name.
    pub(crate) fn open() -> Result<Self> {
        let (listener, name) = LocalListener::open().map_err(|e| Error::Bind {
            address: "the socket for tasks".into(),
            reason: e.to_string(),
        })?;
        Ok(RunnerSocket { name, listener })
    }

    /// The name for [`crate::net::local_socket::SOCKET_VARIABLE`].
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Serves the tasks of `pool` until the node ends.
    pub(crate) fn serve(self, node: &str, services: server::Services, pool: Arc<Pool>) {
        let (sender, sockets) = mpsc::channel(WAITING);
        let sockets = ReceiverStream::new(sockets);
        let client = services.client.clone();
        spawn(server::serve_all(services, sockets, Entrance::Common));
        let name = format!("tasks of {node}");
        let me = Arc::new(Identity {
            cluster: String::new(),
            role: Role::Client,
            name,
            terms: Default::default(),
        });
        spawn(self.accept(me, pool, client, sender));
    }

    async fn accept(
        self,
        me: Arc<Identity>,
        pool: Arc<Pool>,
        client: Arc<Client>,
        sender: mpsc::Sender<io::Result<Socket>>,
    ) {
        let places = Arc::new(Semaphore::new(Acceptor::NODE.connections));
        loop {
            let Ok(caller) = self.listener.accept().await else {
                tokio::time::sleep(crate::net::acceptor::ACCEPT_AGAIN).await;
                continue;
            };
            let Ok(place) = places.clone().try_acquire_owned() else { continue };
            let (me, pool, sender) = (me.clone(), pool.clone(), sender.clone());
            let client = client.clone();
            spawn(async move {
                let found = tokio::time::timeout(Acceptor::NODE.patience, caller.identify()).await;
                let found = found.ok().flatten().filter(|(_, process)| runs_tasks(*process, &pool));
                let Some((mut stream, process)) = found else {
                    return tracing::warn!(
                        "refused a connection for tasks: its process is no runner"
                    );
                };
                let first = tokio::time::timeout(Acceptor::NODE.patience, stream.read_u8()).await;
                match first {
                    Ok(Ok(WAITS)) => {
                        // Ends with the runner.
                        let _ = hear_waits(stream, process, &pool).await;
                    }
                    Ok(Ok(JOURNAL)) => drop(serve_journal(stream, &client).await),
                    Ok(Ok(first)) => {
                        let caller = Caller::Known(me);
                        let patience = Acceptor::NODE.patience;
                        let socket = Socket::accepted(Wire::Local(stream), caller, patience, place);
                        let _ = sender.send(Ok(socket.after(first))).await;
                    }
                    _ => {}
                }
            });
        }
    }
}

/// True for a runner, and for this process because of its thread tasks.
fn runs_tasks(process: u32, pool: &Pool) -> bool {
    process == std::process::id() || pool.processes().contains(&process)
}

async fn serve_journal(stream: LocalStream, client: &Client) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let length = stream.read_u32().await?;
        if u64::from(length) > client.node.config.limits.message_bytes {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut body = vec![0; length as usize];
        stream.read_exact(&mut body).await?;
        let request = tonic::Request::new(StepsRequest::decode(&body[..])?);
        let answer = tokio::select! { biased;
            // The caller was interrupted. Its request must not wait for a leader and then overtake the next one.
            _ = stream.read_u8() => return Ok(()),
            answer = client.steps(request) => answer.map_err(io::Error::other)?,
        };
        stream.write_all(&with_length(answer.get_ref())).await?;
    }
}

async fn hear_waits(mut stream: LocalStream, process: u32, pool: &Pool) -> io::Result<()> {
    loop {
        match stream.read_u8().await? {
            PAUSE => match pool.pause(process) {
                Ok(()) => stream.write_all(&[YES]).await?,
                Err(most) => {
                    let [a, b, c, d] = (most as u32).to_le_bytes();
                    stream.write_all(&[b'n', a, b, c, d]).await?;
                }
            },
            RESUME => {
                let (told, granted) = oneshot::channel();
                pool.resume(process, Box::new(move || told.send(()).unwrap_or_default()));
                // An error means that the pool is gone; the runner ends with it.
                let _ = granted.await;
                stream.write_all(&[YES]).await?;
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
