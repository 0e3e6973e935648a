//! Probes a server after a connection closed without a reason: a protocol mismatch gives none, and HTTP/2 may
//! lose the final TLS alert.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vltava_transport::{Dialer, TLS_PROBE};

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The error with which a server closes an idle TLS connection, if it does. In TLS 1.3 the server checks the
/// client's certificate after the client has finished the handshake.
pub(super) async fn close_error(dialer: &Dialer, address: &str) -> Option<io::Error> {
    let probe = async {
        let mut stream = dialer.dial(address).await?;
        stream.read(&mut [0]).await
    };
    tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?.err()
}

/// Whether TLS is spoken at `HOST:PORT`.
pub(super) async fn is_tls(address: &str) -> bool {
    let probe = async {
        let mut stream = vltava_transport::dial(address).await.ok()?;
        stream.write_all(&TLS_PROBE).await.ok()?;
        stream.flush().await.ok()?;
        let mut response = [0; 2];
        stream.read_exact(&mut response).await.ok()?;
        Some(response)
    };
    // A record with an alert, or with a part of a handshake.
    matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Some([21 | 22, 3])))
}
