//! A pool of sqlx that follows the instance of `postgres` with the tag `primary`. `PGUSER` and the
//! like apply.
//!
//! sqlx opens its sockets itself, so it gets a private Unix socket that leads to the primary. The
//! same works for any library that takes no stream.

use std::error::Error;
use std::time::Duration;

use callboard::Client;
use callboard::balance::{PickRequest, Policy};
use callboard::call::Connector;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tokio::net::{UnixListener, UnixStream};

async fn forward(mut local: UnixStream, primary: Connector) -> Result<(), Box<dyn Error>> {
    let mut remote = primary.connect(&PickRequest::any()).await?;
    tokio::io::copy_bidirectional(&mut local, &mut remote).await?;
    Ok(())
}

async fn accept(listener: UnixListener, primary: Connector) -> std::io::Result<()> {
    loop {
        let forwarding = forward(listener.accept().await?.0, primary.clone());
        tokio::spawn(async move {
            forwarding
                .await
                .unwrap_or_else(|error| eprintln!("a connection ended: {error}"))
        });
    }
}

async fn query(pool: PgPool) {
    loop {
        match sqlx::query_scalar::<_, i32>("SELECT inet_server_port()")
            .fetch_one(&pool)
            .await
        {
            Ok(port) => println!("primary: {port}"),
            Err(error) => eprintln!("the query failed: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let primary =
        Client::from_env()?.balancer("primary.postgres.service.consul", Policy::default())?;
    let primary = Connector::new(primary);

    // Only this user can reach the socket. PostgreSQL's clients derive its name from the port.
    let directory = tempfile::Builder::new()
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir()?;
    let listener = UnixListener::bind(directory.path().join(".s.PGSQL.5432"))?;

    // The pool tests a connection before it hands it out, and replaces those that the SDK has
    // ended.
    let pool =
        PgPool::connect_lazy_with(PgConnectOptions::new().socket(directory.path()).port(5432));

    tokio::select! {
        result = accept(listener, primary) => result?,
        () = query(pool) => {}
        () = callboard::signal::shutdown() => {}
    }
    Ok(())
}
