//! An HTTP GET from a node.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Security;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the whole response, with its status line. Blocks, so it must not be called within a runtime.
pub fn page(address: &str, path: &str, security: &Security) -> io::Result<String> {
    let get = async {
        let mut stream = security.dial(address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, get).await })?
}
