//! The pages over real connections, with and without TLS.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use vltava_transport::{
    ByteStream, ClientAuth, ClientTls, ClientTlsOptions, Dialer, Pem, ServerTls, ServerTlsOptions,
};

use super::*;

struct Server {
    address: String,
    stop: oneshot::Sender<()>,
    task: JoinHandle<io::Result<()>>,
}

impl Server {
    async fn start(pages: Pages, tls: Option<ServerTls>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let listener = Listener::from(listener);
        let listener = match tls {
            Some(tls) => listener.with_tls(tls),
            None => listener,
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = async move {
            let _ = stopped.await;
        };
        Self { address, stop, task: tokio::spawn(serve(listener, pages, stopped)) }
    }

    async fn fetch(&self, path: &str) -> String {
        send_get(TcpStream::connect(&self.address).await.unwrap(), path, "").await
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap().unwrap();
    }
}

async fn send_get(mut stream: impl ByteStream, path: &str, header: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn pages(metrics_check: Option<AccessCheck>) -> Pages {
    Pages { health: Health::new(), metrics: Metrics::new(), metrics_check, console: None }
}

#[tokio::test]
async fn the_pages_respond_and_the_server_stops() {
    let pages = pages(None);
    let broker = pages.health.component("broker");
    pages.metrics.source(|| vec![crate::metrics::Sample::counter("vltava_test_total", "A test.", 3)]);
    let server = Server::start(pages, None).await;
    assert!(server.fetch("/health/live").await.starts_with("HTTP/1.1 200"));
    let waiting = server.fetch("/health/ready").await;
    assert!(waiting.starts_with("HTTP/1.1 503") && waiting.contains(r#""reason":"starting""#), "{waiting}");
    broker.ready();
    assert!(server.fetch("/health/ready").await.starts_with("HTTP/1.1 200"));
    let page = server.fetch("/metrics").await;
    assert!(
        page.contains("# HELP vltava_test_total A test.") && page.contains("vltava_test_total 3"),
        "{page}"
    );
    assert!(page.contains("process_resident_memory_bytes "), "{page}");
    assert!(server.fetch("/metric").await.starts_with("HTTP/1.1 404"));
    let index = server.fetch("/").await;
    assert!(index.contains("there are /health/live") && index.contains("`console.enable = true`"), "{index}");
    server.stop().await;
}

#[tokio::test]
async fn a_console_takes_the_place_of_the_plain_page_and_of_nothing_else() {
    let console =
        Router::new().route("/", get(async || "the console")).route("/api/topics", get(async || "t"));
    let server = Server::start(Pages { console: Some(console), ..pages(None) }, None).await;
    assert!(server.fetch("/").await.ends_with("the console"));
    assert!(server.fetch("/api/topics").await.starts_with("HTTP/1.1 200"));
    assert!(server.fetch("/health/live").await.ends_with("{\"live\":true}\n"));
    assert!(server.fetch("/metrics").await.contains("process_"));
    assert!(server.fetch("/api/none").await.starts_with("HTTP/1.1 404"));
    server.stop().await;
}

#[tokio::test]
async fn idle_connections_are_evicted() {
    let server = Server::start(pages(None), None).await;
    let mut reader = TcpStream::connect(&server.address).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..3 * connections::CONNECTIONS_MAX {
        silent.push(TcpStream::connect(&server.address).await.unwrap());
        // An active connection is not evicted.
        if silent.len().is_multiple_of(50) {
            reader.write_all(b"GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            let mut response = [0; 12];
            reader.read_exact(&mut response).await.unwrap();
            assert_eq!(&response, b"HTTP/1.1 200");
            while reader.read_u8().await.unwrap() != b'}' {}
            assert_eq!(reader.read_u8().await.unwrap(), b'\n');
        }
    }
    assert!(server.fetch("/health/live").await.starts_with("HTTP/1.1 200"));
    let mut rest = String::new();
    assert_eq!(silent[0].read_to_string(&mut rest).await.unwrap(), 0, "the first one was closed");
    drop((silent, reader));
    server.stop().await;
}

#[tokio::test]
async fn metrics_are_shown_to_those_who_may_see_them() {
    let check = AccessCheck::new(async |peer: Peer, authorization: Option<String>| {
        assert!(peer.address.is_some_and(|address| address.is_loopback()) && peer.certificate.is_none());
        match authorization.as_deref() {
            Some("Bearer good") => Ok(Box::new(|page| page) as PageFilter),
            Some("Bearer poor") => Err(AccessDenial::Forbidden),
            Some("Bearer early") => Err(AccessDenial::Unavailable),
            _ => Err(AccessDenial::Unauthenticated),
        }
    });
    let server = Server::start(pages(Some(check)), None).await;
    let anonymous = server.fetch("/metrics").await;
    assert!(
        anonymous.starts_with("HTTP/1.1 401") && anonymous.contains("www-authenticate: Basic "),
        "{anonymous}"
    );
    assert!(!anonymous.contains("process_"), "{anonymous}");
    assert!(server.fetch("/health/live").await.starts_with("HTTP/1.1 200"));
    for (token, status) in [("good", 200), ("poor", 403), ("early", 503), ("bad", 401)] {
        let stream = TcpStream::connect(&server.address).await.unwrap();
        let page = send_get(stream, "/metrics", &format!("authorization: Bearer {token}\r\n")).await;
        assert!(page.starts_with(&format!("HTTP/1.1 {status}")), "{token}: {page}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_certificate_identifies_the_client() {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let issue = |name: &str| {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &authority).unwrap();
        Pem::Text(key.serialize_pem() + &certificate.pem())
    };
    let truststore = Some(Pem::Text(authority.pem()));
    let tls = ServerTls::new(ServerTlsOptions {
        keystore: issue("node"),
        truststore: truststore.clone(),
        client_auth: ClientAuth::Requested,
        plaintext_too: false,
    });
    let check = AccessCheck::new(async |peer: Peer, _| match peer.certificate.as_deref() {
        Some("CN=prometheus") => Ok(Box::new(|page| page) as PageFilter),
        _ => Err(AccessDenial::Unauthenticated),
    });
    let server = Server::start(pages(Some(check)), Some(tls.unwrap())).await;
    // It does not keep others from being served.
    let _silent = TcpStream::connect(&server.address).await.unwrap();
    for (keystore, status) in [(Some(issue("prometheus")), "HTTP/1.1 200"), (None, "HTTP/1.1 401")] {
        let options = ClientTlsOptions { keystore, truststore: truststore.clone(), check_name: true };
        let dialer = Dialer::tls(ClientTls::new(options).unwrap());
        let page = send_get(dialer.dial(&server.address).await.unwrap(), "/metrics", "").await;
        assert!(page.starts_with(status), "{page}");
    }
    server.stop().await;
}
