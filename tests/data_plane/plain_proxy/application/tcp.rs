//! An application that is a database: a greeting, a login, and then queries.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Application;
use crate::plain_proxy::Error;
use crate::plain_proxy::wire::Lines;
use crate::plain_proxy::world::Habit;

struct Database {
    application: Application,
    /// For each host, the connections that have ended without a login since its last one.
    missing_logins: Mutex<HashMap<IpAddr, u32>>,
    /// Whether a slow query keeps the only thread from accepting connections.
    is_busy: watch::Sender<bool>,
}

pub(super) async fn serve(listener: TcpListener, application: &Application) -> Result<(), Error> {
    let database = Arc::new(Database {
        application: application.clone(),
        missing_logins: Mutex::default(),
        is_busy: watch::Sender::new(false),
    });

    let mut is_busy = database.is_busy.subscribe();
    loop {
        is_busy.wait_for(|is_busy| !is_busy).await?;
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, peer) = accepted?;
                tokio::spawn(Arc::clone(&database).serve_connection(stream, peer.ip()));
            }
            changed = is_busy.changed() => changed?,
        }
    }
}

impl Database {
    /// An error ends only this connection, and its client reports it.
    async fn serve_connection(
        self: Arc<Self>,
        stream: TcpStream,
        host: IpAddr,
    ) -> Result<(), Error> {
        let mut lines = Lines::new(stream);
        if self.blocks(host) {
            return lines.send("this host is blocked").await;
        }

        if let Err(error) = self.await_login(&mut lines).await {
            *self.missing_logins.lock().entry(host).or_default() += 1;
            return Err(error);
        }
        self.missing_logins.lock().remove(&host);

        while !self.application.stopping.is_cancelled() {
            let work_ms = lines.receive().await?.parse()?;
            let _in_flight = self.application.in_flight.token();
            self.work(work_ms).await;
            lines.send("done").await?;
        }
        Ok(())
    }

    fn blocks(&self, host: IpAddr) -> bool {
        let Habit::BlocksHosts { after } = self.application.service.habit else {
            return false;
        };
        !host.is_loopback() && self.missing_logins.lock().get(&host) >= Some(&after)
    }

    async fn await_login(&self, lines: &mut Lines<TcpStream>) -> Result<(), Error> {
        lines.send(self.application.service.name).await?;
        lines.receive().await.map(drop)
    }

    async fn work(&self, work_ms: u64) {
        if work_ms == 0 {
            return;
        }
        let has_one_thread = matches!(self.application.service.habit, Habit::SmallQueue { .. });
        self.is_busy.send_replace(has_one_thread);
        tokio::time::sleep(Duration::from_millis(work_ms)).await;
        self.is_busy.send_replace(false);
    }
}
