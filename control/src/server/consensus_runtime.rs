//! The thread of Raft and gossip, which runs no request of a client.

use std::io;

use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, Handle, Runtime};

/// The runtime. Dropping it ends its tasks.
pub(super) struct ConsensusRuntime {
    handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

/// The sockets for other nodes.
pub(super) struct NodeSockets {
    pub(super) rpc: TcpListener,
    pub(super) gossip: (UdpSocket, TcpListener),
}

impl ConsensusRuntime {
    pub(super) fn start() -> io::Result<ConsensusRuntime> {
        // With one worker, the steps of a write wake no other thread. The runtime is of the
        // multi-threaded kind, so that another thread can stand in while a long entry is applied.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("callboard-raft")
            .enable_all()
            .build()?;
        Ok(ConsensusRuntime {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Registers sockets with this runtime. Otherwise a thread of the runtime that bound them would
    /// have to notice each message.
    pub(super) fn adopt(&self, sockets: NodeSockets) -> io::Result<NodeSockets> {
        let _entered = self.handle.enter();
        let (udp, tcp) = sockets.gossip;
        Ok(NodeSockets {
            rpc: TcpListener::from_std(sockets.rpc.into_std()?)?,
            gossip: (
                UdpSocket::from_std(udp.into_std()?)?,
                TcpListener::from_std(tcp.into_std()?)?,
            ),
        })
    }
}

impl Drop for ConsensusRuntime {
    fn drop(&mut self) {
        // The owner is a task of another runtime, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
