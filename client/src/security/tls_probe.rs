//! What a server has against a connection. It is asked when one has ended without a word: the wrong protocol gets no more, and HTTP/2
//! may lose the last word of TLS.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vltava_transport::Dialer;

/// How long a server may take to say anything.
const PATIENCE: Duration = Duration::from_millis(500);

/// The smallest ClientHello (RFC 5246): one cipher, no extensions. Whoever speaks TLS answers, if only with an alert.
const CLIENT_HELLO: [u8; 50] =
    *b"\x16\x03\x01\x00\x2d\x01\x00\x00\x29\x03\x03vltava asks whether you talk TLS\x00\x00\x02\xc0\x2f\x01\x00";

/// How a server ends an encrypted connection on which nothing was asked; `None` when it does not. With TLS 1.3 it looks at a client's
/// certificate when the handshake is over for the client.
pub(super) async fn refusal(dialer: &Dialer, address: &str) -> Option<io::Error> {
    let asking = async {
        let mut stream = dialer.dial(address).await?;
        stream.read(&mut [0]).await
    };
    tokio::time::timeout(PATIENCE, asking).await.ok()?.err()
}

/// Whether TLS is spoken at `HOST:PORT`.
pub(super) async fn is_tls(address: &str) -> bool {
    let asking = async {
        let mut stream = vltava_transport::dial(address).await.ok()?;
        stream.write_all(&CLIENT_HELLO).await.ok()?;
        stream.flush().await.ok()?;
        let mut answer = [0; 2];
        stream.read_exact(&mut answer).await.ok()?;
        Some(answer)
    };
    // A record with an alert, or with a part of a handshake.
    matches!(tokio::time::timeout(PATIENCE, asking).await, Ok(Some([21 | 22, 3])))
}
