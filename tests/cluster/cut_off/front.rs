//! A relay at a server's advertised address, which can shut out the other servers while clients and
//! agents get through.

use std::io;

use callboard_tests::member::Member;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;

/// The address that a server advertises, and the one that it binds.
pub(super) const ADVERTISED: &str = "127.0.0.2";
const BOUND: &str = "127.0.0.1";

pub(super) struct Front {
    pub(super) rpc: String,
    /// Cancel this to shut out the other servers.
    pub(super) cut: CancellationToken,
}

impl Front {
    /// Relays the ports between nodes until the runtime ends.
    pub(super) async fn of(server: &Member) -> io::Result<Front> {
        let own = server.http.get("/v1/agent/self").ok().json();
        let ports = [&own["DebugConfig"]["ServerPort"], &own["Member"]["Port"]];
        let [rpc, gossip] = ports.map(|port| port.to_string().parse::<u16>().expect("a port"));
        let cut = CancellationToken::new();
        for (port, cut) in [(rpc, cut.clone()), (gossip, CancellationToken::new())] {
            let listener = TcpListener::bind((ADVERTISED, port)).await?;
            tokio::spawn(async move {
                while let Ok((caller, _)) = listener.accept().await {
                    tokio::spawn(relay(caller, port, cut.clone()));
                }
            });
        }
        let socket = UdpSocket::bind((ADVERTISED, gossip)).await?;
        tokio::spawn(async move {
            let mut datagram = vec![0; 65_536];
            while let Ok(length) = socket.recv(&mut datagram).await {
                socket
                    .send_to(&datagram[..length], (BOUND, gossip))
                    .await
                    .expect("sending succeeds");
            }
        });
        Ok(Front {
            rpc: format!("{ADVERTISED}:{rpc}"),
            cut,
        })
    }
}

async fn relay(mut caller: TcpStream, port: u16, cut: CancellationToken) -> io::Result<()> {
    let mut start = [0; 3];
    caller.peek(&mut start).await?;
    let mut server = TcpStream::connect((BOUND, port)).await?;
    caller.set_nodelay(true).and(server.set_nodelay(true))?;
    tokio::select! {
        biased;
        // Client agents use HTTP/2, servers HTTP/1.1.
        () = cut.cancelled(), if start != *b"PRI" => Ok(()),
        copied = tokio::io::copy_bidirectional(&mut caller, &mut server) => copied.map(|_| ()),
    }
}
