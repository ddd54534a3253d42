//! Starts async tasks. tokio compiles its machinery for tasks again for each type of future that it is given, so all
//! futures are boxed here and share one type.

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Starts a task on the current runtime, like `tokio::spawn`.
#[inline]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), future)
}

/// Starts a task on `runtime`.
#[inline]
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let boxed: BoxFuture<'static, T> = Box::pin(future);
    runtime.spawn(boxed)
}
