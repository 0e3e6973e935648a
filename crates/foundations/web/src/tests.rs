//! Requests to servers that send prepared responses.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use vltava_client_config::OAuthClient;
use vltava_transport::{
    ClientAuth, ConnectionLimits, Listener, Pem, ServerTls, ServerTlsOptions, WebAddress, WebOptions,
};

use super::*;

/// A self-signed certificate with its key, which is every side's keystore and truststore.
static STORE: LazyLock<Pem> = LazyLock::new(|| {
    let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    Pem::Text(generated.signing_key.serialize_pem() + &generated.cert.pem())
});

struct MockServer {
    url: WebAddress,
    requests: mpsc::UnboundedReceiver<String>,
}

impl MockServer {
    /// Each response is a status and what follows it.
    async fn start(scheme: &str, responses: &[&str]) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}/", socket.local_addr().unwrap()).parse().unwrap();
        let mut listener = Listener::from(socket);
        if scheme == "https" {
            let options = ServerTlsOptions {
                keystore: STORE.clone(),
                truststore: Some(STORE.clone()),
                client_auth: ClientAuth::Requested,
                plaintext_too: false,
            };
            listener = listener.with_tls(ServerTls::new(options).unwrap());
        }
        let responses = Vec::from_iter(responses.iter().map(|it| format!("HTTP/1.1 {it}")));
        let (sender, requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut incoming = listener.incoming(ConnectionLimits::new(10));
            for response in responses {
                let mut connection = incoming.next().await.unwrap().unwrap();
                let mut request = Vec::with_capacity(4096);
                if connection.read_buf(&mut request).await.is_ok() {
                    let certificate = if connection.certificate().is_some() { "certificate" } else { "" };
                    sender.send(String::from_utf8(request).unwrap() + certificate).unwrap();
                    connection.write_all(response.as_bytes()).await.unwrap();
                    connection.shutdown().await.unwrap();
                }
            }
        });
        Self { url, requests }
    }

    async fn request(&mut self) -> String {
        self.requests.recv().await.unwrap()
    }
}

const OK: &str = "200 OK\r\n\r\nkeys";

fn redirect(to: impl std::fmt::Display) -> String {
    format!("307 Temporary Redirect\r\nlocation: {to}\r\n\r\n")
}

fn client() -> WebClient {
    WebClient::new(WebOptions {
        truststore: Some(STORE.clone()),
        keystore: Some(STORE.clone()),
        ..WebOptions::default()
    })
}

#[tokio::test]
async fn credentials_follow_a_redirect_only_within_their_origin() {
    let mut other = MockServer::start("https", &[&redirect("/again"), OK]).await;
    let mut own = MockServer::start("https", &[&redirect("/moved"), &redirect(&other.url)]).await;
    assert_eq!(client().get(&own.url, Some("Bearer secret"), 4).await.unwrap(), "keys");
    for _ in 0..2 {
        let request = own.request().await;
        for part in ["secret", "certificate", "user-agent: vltava/", "application/jwk-set+json"] {
            assert!(request.contains(part), "{request}");
        }
        let request = other.request().await;
        assert!(!request.contains("secret") && !request.contains("certificate"), "{request}");
    }
}

#[tokio::test]
async fn only_a_get_is_redirected_and_only_to_https() {
    let plain = MockServer::start("http", &[OK]).await;
    let server = MockServer::start("https", &[&redirect(&plain.url), &redirect("/"), OK]).await;
    assert!(matches!(client().get(&server.url, None, 4).await, Err(WebError::Redirect(_))));
    assert!(matches!(client().post_json(&server.url, "{}".into()).await, Err(WebError::Status(_))));
    let endless = MockServer::start("https", &[redirect("/").as_str(); 10]).await;
    assert!(matches!(client().get(&endless.url, None, 4).await, Err(WebError::Redirect("too often"))));
}

#[tokio::test]
async fn failures_are_told_apart() {
    let server = MockServer::start("https", &[OK, OK]).await;
    assert!(matches!(client().get(&server.url, None, 3).await, Err(WebError::TooLarge(3))));
    let untrusting = WebClient::new(WebOptions::default());
    assert!(matches!(untrusting.get(&server.url, None, 4).await, Err(WebError::Tls(_))));
}

#[tokio::test]
async fn a_configured_proxy_is_asked_for_a_tunnel() {
    let mut proxy = MockServer::start("http", &["407 Proxy Authentication Required\r\n\r\n"]).await;
    let address = format!("http://a:b@{}", proxy.url.server()).parse().ok();
    let client = WebClient::new(WebOptions {
        proxy: address,
        truststore: Some(STORE.clone()),
        ..WebOptions::default()
    });
    let error =
        client.get(&"https://id.invalid/path".parse().unwrap(), None, 4).await.unwrap_err().to_string();
    assert!(error.contains("proxy") && !error.contains("path"), "{error}");
    let request = proxy.request().await;
    assert!(request.starts_with("CONNECT id.invalid:443") && request.contains("Basic YTpi"), "{request}");
}

fn token_client(provider: &MockServer) -> std::sync::Arc<TokenClient> {
    TokenClient::new(OAuthClient {
        url: provider.url.clone(),
        id: "a".into(),
        secret: "b".into(),
        scope: Some("x y".into()),
        audience: Some("https://api".into()),
        is_header_encoded: false,
        web: WebOptions::default(),
    })
}

#[tokio::test]
async fn the_refusals_of_okta_and_entra_are_final_and_name_their_cause() {
    let okta = "400 Bad Request\r\n\r\n{\"errorCode\":\"invalid_client\"}";
    let entra = "401 Unauthorized\r\n\r\n{\"error\":\"invalid_client\",\"error_codes\":[7000222]}";
    for (response, cause) in [(okta, "invalid_client;"), (entra, "invalid_client (AADSTS7000222);")] {
        let mut provider = MockServer::start("http", &[response]).await;
        let error = token_client(&provider).token().await.err().unwrap();
        assert!(!error.is_retriable && error.to_string().contains(cause), "{error}");
        let request = provider.request().await;
        assert!(request.ends_with("&scope=x%20y&audience=https%3A%2F%2Fapi"), "{request}");
    }
}

#[tokio::test]
async fn a_throttling_provider_is_asked_less_often() {
    let throttled = "429 Too Many Requests\r\n\r\n";
    let for_a_minute = "429 Too Many Requests\r\nretry-after: 60\r\n\r\n";
    let mut provider = MockServer::start("http", &[for_a_minute, throttled, throttled, throttled]).await;
    let client = token_client(&provider);
    // The seconds that pass, and whether the provider is asked then.
    for (seconds, is_asked) in
        [(0, true), (40, false), (20, true), (1, false), (3, true), (4, false), (4, true)]
    {
        client.age_by(Duration::from_secs(seconds));
        let error = client.token().await.err().unwrap();
        assert!(error.is_retriable && error.to_string().contains("throttling"), "{error}");
        assert_eq!(provider.requests.try_recv().is_ok(), is_asked, "after {seconds} s");
    }
}

#[tokio::test]
async fn a_token_outlasts_an_outage_until_it_expires() {
    let issued = |token: &str| format!("200 OK\r\n\r\n{{\"access_token\":\"{token}\",\"expires_in\":1000}}");
    let down = "503 Service Unavailable\r\n\r\n<html>";
    let refused = "401 Unauthorized\r\n\r\n{\"error\":\"invalid_client\"}";
    let mut provider = MockServer::start(
        "http",
        &[down, refused, &issued("one"), &issued("two"), down, &issued("three"), &issued("four")],
    )
    .await;
    let client = token_client(&provider);
    let after = async |seconds| {
        client.age_by(Duration::from_secs(seconds));
        client.token().await.map(|token| token.text.clone()).map_err(|error| error.is_retriable)
    };
    assert_eq!([after(0).await, after(0).await], [Err(true), Err(false)]);
    assert!(provider.request().await.contains("Basic YTpi"));
    for (seconds, token) in [(0, "one"), (400, "one"), (600, "two"), (600, "two")] {
        assert_eq!(after(seconds).await, Ok(token.into()));
    }
    assert_eq!(after(400).await, Err(true));

    assert_eq!(after(0).await, Ok("three".into()));
    let refused = client.token().await.unwrap();
    assert!(!client.discard(&refused), "the next token would be no better");
    refused.mark_accepted();
    assert!(client.discard(&refused));
    assert_eq!(after(0).await, Ok("four".into()));
}
