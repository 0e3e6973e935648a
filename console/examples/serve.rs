//! Serves the console for a cluster that runs elsewhere, to work on its pages without starting nodes anew:
//! `cargo run -p vltava-console --example serve -- 127.0.0.1:7092 127.0.0.1:8080`.

use std::error::Error;

use tokio::net::TcpListener;
use vltava_client::Client;
use vltava_console::{Options, Settings, router};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(servers), Some(address)) = (arguments.next(), arguments.next()) else {
        return Err("usage: serve BROKER:PORT,... ADDRESS:PORT".into());
    };
    let connect = Box::new(move |_: Option<&_>, _| Client::connect(&servers));
    let console = router(Options { hosts: Vec::new(), connect, settings: Settings::default() })?;
    let listener = TcpListener::bind(&address).await?;
    println!("http://{address}/");
    axum::serve(listener, console).await?;
    Ok(())
}
