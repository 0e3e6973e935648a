//! The router, as a browser meets it.

use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use tower_service::Service;
use vltava_client::{Client, ClientError};
use vltava_model::ErrorCode;

use super::*;

/// Asks a console whose cluster wants a login, and can't be reached with one.
async fn ask(path: &str, headers: &[(&str, &str)]) -> Response<Body> {
    let connect = |login: Option<&Login>, _| match login {
        None => Err(ClientError::new(ErrorCode::SaslAuthenticationFailed, "log in")),
        Some(_) => Client::connect("127.0.0.1:1"),
    };
    let mut console =
        router(Options { hosts: Vec::new(), connect: Box::new(connect), settings: Settings::default() })
            .unwrap();
    let request =
        headers.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
    console.call(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn text(answer: Response<Body>) -> String {
    String::from_utf8(answer.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

const HOST: (&str, &str) = ("host", "127.0.0.1:8092");

#[tokio::test]
async fn requests_run_on_the_consoles_own_threads() {
    let connect = |_: Option<&Login>, _| {
        Err(ClientError::new(ErrorCode::BrokerNotAvailable, format!("{:?}", std::thread::current().name())))
    };
    let options = Options { hosts: Vec::new(), connect: Box::new(connect), settings: Settings::default() };
    let mut console = router(options).unwrap();
    for path in ["/api/records", "/api/search", "/api/dead-letter", "/api/topics"] {
        let request = Request::get(path).header(HOST.0, HOST.1).body(Body::empty()).unwrap();
        let answer = text(console.call(request).await.unwrap()).await;
        assert!(answer.contains("vltava-console"), "{path}: {answer}");
    }
}

#[tokio::test]
async fn who_has_not_logged_in_is_asked_to() {
    for path in ["/", "/api/topics"] {
        let answer = ask(path, &[HOST]).await;
        assert_eq!(answer.status(), StatusCode::UNAUTHORIZED);
        assert!(answer.headers()[header::WWW_AUTHENTICATE].to_str().unwrap().starts_with("Basic "), "{path}");
    }
}

#[tokio::test]
async fn a_logout_replaces_the_password_and_only_the_page_asks_for_another() {
    let outcome = async |path, login| {
        let destination = if path == "/" { "document" } else { "empty" };
        let answer = ask(path, &[HOST, ("authorization", login), ("sec-fetch-dest", destination)]).await;
        (answer.status().as_u16(), answer.headers().contains_key(header::WWW_AUTHENTICATE))
    };
    let placeholder = "Basic QU5PTllNT1VTOi0=";
    assert_eq!(outcome("/api/logout", "Basic YTpi").await, (401, true));
    assert_eq!(outcome("/api/logout", placeholder).await, (204, false));
    assert_eq!(outcome("/api/topics", placeholder).await, (401, false));
    assert_eq!(outcome("/", placeholder).await, (401, true));
}

#[tokio::test]
async fn the_page_is_there_without_a_cluster_and_runs_no_foreign_script() {
    let answer = ask("/", &[HOST, ("authorization", "Basic YTpi")]).await;
    assert_eq!(answer.status(), StatusCode::OK);
    let policy = answer.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap().to_owned();
    assert!(
        policy.starts_with("default-src 'none'; script-src 'self' 'sha256-") && !policy.contains("unsafe")
    );
    assert!(text(answer).await.contains("\"console/main.js\""));
    let script = ask("/console/main.js", &[HOST]).await;
    assert_eq!(script.headers()[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
    assert_eq!(ask("/console/../Cargo.toml", &[HOST]).await.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn another_sites_name_gets_nothing() {
    for path in ["/", "/console/main.js", "/api/topics"] {
        let answer = ask(path, &[("host", "evil.example")]).await;
        assert_eq!(answer.status(), StatusCode::FORBIDDEN, "{path}");
        assert!(text(answer).await.contains("`evil.example` is not a name of this node"));
    }
}

#[tokio::test]
async fn files_are_compressed_for_browsers_that_take_it() {
    let encoding = async |accepted| {
        let answer = ask("/console/pages/topics.js", &[HOST, ("accept-encoding", accepted)]).await;
        assert_eq!(answer.status(), StatusCode::OK);
        answer.headers().get(header::CONTENT_ENCODING).cloned()
    };
    assert_eq!(encoding("deflate, gzip, br").await.unwrap(), "gzip");
    assert_eq!(encoding("gzip;q=0").await, None);
}
