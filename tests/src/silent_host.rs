//! An address that neither accepts nor refuses connections, like that of a host without power.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// A listener whose queue is full, so that the system drops further requests for a connection.
/// That needs Linux: macOS takes a length of 0 for its maximum.
#[derive(Debug)]
pub struct SilentHost {
    /// Its address on loopback.
    pub address: SocketAddr,
    listener: TcpListener,
    _queued: Vec<TcpStream>,
}

impl SilentHost {
    /// Binds a port and fills its queue.
    ///
    /// # Panics
    /// When the system refuses a socket.
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
        socket2::SockRef::from(&listener)
            .listen(0)
            .expect("shortening the queue succeeds");
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");
        let queued = (0..8)
            .map_while(|_| TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok());
        Self {
            address,
            listener,
            _queued: queued.collect(),
        }
    }

    /// Returns the listener, for a server that accepts from now on.
    #[must_use]
    pub fn into_listener(self) -> TcpListener {
        self.listener
    }
}
