//! A TCP proxy on loopback that closes connections which are idle for a moment, as a load balancer
//! does after minutes.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The proxy. It runs until the process ends.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    links: Arc<Mutex<Vec<Arc<Link>>>>,
}

struct Link {
    ends: [TcpStream; 2],
    used: Mutex<Instant>,
    open_directions: AtomicUsize,
}

impl Proxy {
    pub(crate) fn start(server: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binding to loopback succeeds");
        let proxy = Proxy {
            address: listener.local_addr().expect("it is bound"),
            links: Arc::default(),
        };
        let links = proxy.links.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // While the server is down, the client's connection is closed.
                let Ok(server) = TcpStream::connect(server) else {
                    continue;
                };
                let link = Link {
                    ends: [client, server],
                    used: Instant::now().into(),
                    open_directions: 2.into(),
                };
                let link = Arc::new(link);
                for from in 0..2 {
                    let link = link.clone();
                    thread::spawn(move || link.forward(from));
                }
                let mut links = links.lock();
                links.retain(|link| link.open_directions.load(Ordering::Relaxed) > 0);
                links.push(link);
            }
        });
        proxy
    }

    /// Closes the idle connections, and returns their number.
    pub(crate) fn close_idle(&self) -> usize {
        let is_idle =
            |link: &mut Arc<Link>| link.used.lock().elapsed() > Duration::from_millis(100);
        self.links
            .lock()
            .extract_if(.., is_idle)
            .inspect(|link| link.close())
            .count()
    }
}

impl Link {
    fn forward(&self, from: usize) {
        let mut buffer = [0; 4096];
        let mut step = || -> io::Result<usize> {
            let length = (&self.ends[from]).read(&mut buffer)?;
            *self.used.lock() = Instant::now();
            (&self.ends[1 - from])
                .write_all(&buffer[..length])
                .map(|()| length)
        };
        while step().is_ok_and(|length| length > 0) {}
        self.close();
        self.open_directions.fetch_sub(1, Ordering::Relaxed);
    }

    fn close(&self) {
        // An end may be closed already.
        self.ends
            .iter()
            .for_each(|end| drop(end.shutdown(Shutdown::Both)));
    }
}
