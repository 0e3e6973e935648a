//! What clients see of a listener that stops.

use std::io::ErrorKind;

use futures_util::FutureExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use vltava_access::ListenerAccess;

use super::*;

#[tokio::test]
async fn the_port_closes_before_the_connections() {
    let state = state_with(&Access::new(settings()), |_| ());
    testing::serve_clients(&state);
    let server = server(state);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let access = ListenerAccess::open("KAFKA");
    let mut serving = crate::serve(server.clone(), access, listener.into(), stopped.map(drop).boxed());
    let _client = TcpStream::connect(address).await.unwrap();
    let has_connection = || server.connection_limits.usage().iter().any(|it| it.open > 0);
    while !has_connection() {
        assert!((&mut serving).now_or_never().is_none());
        tokio::task::yield_now().await;
    }

    drop(stop);
    // The connection's task cannot end before this test yields.
    assert!((&mut serving).now_or_never().is_none());
    assert!(has_connection());
    assert_eq!(std::net::TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    serving.await;
    assert!(!has_connection());
}
