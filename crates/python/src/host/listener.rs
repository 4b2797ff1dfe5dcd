//! Listens on an abstract Unix socket, which any process that runs tasks can reach by its name. That includes the
//! children of Celery's own pool, which inherit no socket from the messenger.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener};
use std::time::Duration;

use rustix::process::geteuid;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::AbortHandle;

/// Accepts connections until it is dropped.
pub(super) struct Listener {
    pub address: String,
    accepting: AbortHandle,
}

impl Listener {
    pub(super) fn bind<F>(purpose: &str, serve: impl Fn(UnixStream) -> F + Send + 'static) -> io::Result<Self>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let address = format!("celeriac.{purpose}.{}", uuid::Uuid::new_v4().simple());
        let listener = StdListener::bind_addr(&SocketAddr::from_abstract_name(&address)?)?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let accepting = tokio::spawn(async move {
            loop {
                let Ok((socket, _)) = listener.accept().await else {
                    // This process has no descriptor left.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                };
                // An abstract socket has no file permissions, so this admits only root and the same user.
                if socket.peer_cred().is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid())) {
                    tokio::spawn(serve(socket));
                }
            }
        });
        Ok(Listener { address, accepting: accepting.abort_handle() })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}
