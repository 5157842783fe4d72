//! A TCP relay that makes a server seem far away. It limits no bandwidth.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Returns an address from which `server` is one `round_trip` away. The relay runs until the process
/// ends.
///
/// # Errors
/// When no port is free.
pub fn relay(server: SocketAddr, round_trip: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;

    // A failure closes the connection, which is how the test learns of it.
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || join(&client, server, round_trip / 2));
        }
    });
    Ok(address)
}

fn join(client: &TcpStream, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    thread::scope(|scope| {
        for (from, to) in [(client, &server), (&server, client)] {
            let (sender, receiver) = mpsc::channel();
            scope.spawn(move || read(from, delay, &sender));
            scope.spawn(move || write(to, &receiver));
        }
    });
    Ok(())
}

fn read(mut from: &TcpStream, delay: Duration, queue: &mpsc::Sender<(Instant, Vec<u8>)>) {
    let mut buffer = vec![0; 256 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let due = Instant::now() + delay;
        if queue.send((due, buffer[..length].to_vec())).is_err() {
            return;
        }
    }
}

fn write(mut to: &TcpStream, queue: &mpsc::Receiver<(Instant, Vec<u8>)>) -> io::Result<()> {
    for (due, bytes) in queue {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        to.write_all(&bytes)?;
    }
    to.shutdown(Shutdown::Write)
}
