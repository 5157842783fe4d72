//! `callboard-sidecar tail`: prints the requests of a running sidecar, from its admin port.

use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, bail};
use http::header::HOST;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

#[derive(clap::Args)]
pub(crate) struct Tail {
    /// Its admin port, as PORT or ADDRESS:PORT; the sidecar logs it at its start
    #[arg(value_parser = admin_address)]
    admin: SocketAddr,
    /// Print only the requests that fail
    #[arg(long)]
    errors: bool,
    /// Print each request as a JSON object
    #[arg(long)]
    json: bool,
}

impl Tail {
    /// Prints lines until the sidecar or the reader of the output ends.
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        let admin = self.admin;
        let response = self.request().await;
        let response = response.with_context(|| format!("no admin port responds at {admin}"))?;

        let status = response.status();
        let mut body = response.into_body();
        if status == StatusCode::NOT_FOUND {
            bail!("{admin} is no admin port, or its sidecar is too old to show its requests");
        }
        if status != StatusCode::OK {
            let text = body.collect().await?.to_bytes();
            bail!(
                "{admin} refuses: {}",
                String::from_utf8_lossy(&text).trim_end()
            );
        }
        writeln!(
            std::io::stderr(),
            "following the requests at {admin}; Ctrl-C ends"
        )?;

        let mut stdout = std::io::stdout();
        let mut is_at_line_start = true;
        while let Some(Ok(frame)) = body.frame().await {
            // The sidecar sends empty lines to notice a closed connection.
            let mut data = frame.into_data().unwrap_or_default().to_vec();
            data.retain(|byte| {
                let is_line_end = *byte == b'\n';
                !(std::mem::replace(&mut is_at_line_start, is_line_end) && is_line_end)
            });

            match stdout.write_all(&data) {
                // As after `| head`.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                written => written.context("writing to standard output")?,
            }
        }
        bail!("the sidecar at {admin} has ended the connection")
    }

    async fn request(&self) -> anyhow::Result<Response<Incoming>> {
        let options = [("errors", self.errors), ("json", self.json)];
        let query: Vec<_> = options
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name))
            .collect();
        let request = Request::get(format!("/requests?{}", query.join("&")))
            .header(HOST, self.admin.to_string())
            .body(String::new())?;

        let stream = TokioIo::new(TcpStream::connect(self.admin).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        // Its errors reach the response too.
        tokio::spawn(connection);
        Ok(sender.send_request(request).await?)
    }
}

fn admin_address(text: &str) -> Result<SocketAddr, &'static str> {
    if let Ok(port) = text.parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    text.parse()
        .map_err(|_malformed| "expected a port, or an address such as 127.0.0.1:9102")
}
