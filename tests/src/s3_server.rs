//! As much of S3 as a broker needs to upload: for stores that refuse requests, and for measurements in which a real server
//! would take the processors. Of segments it keeps only the names.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use tokio::runtime::{Builder, Runtime};
use tokio_stream::StreamExt;

pub const BUCKET_URL: &str = "s3://logs";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum S3Fault {
    /// Answers every request with 503.
    Overload,
    NoBucket,
    /// Refuses writes, and serves all else.
    NoSpace,
}

/// Serves until it is dropped.
pub struct S3Server {
    _runtime: Runtime,
    port: u16,
    bucket: Arc<Mutex<Bucket>>,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    fault: Option<S3Fault>,
    requests: u64,
    discarded_bytes: u64,
}

impl S3Server {
    pub fn start() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("threads can be started");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        listener.set_nonblocking(true).expect("it is a socket");
        let port = listener.local_addr().expect("it is bound").port();
        let bucket = Arc::<Mutex<Bucket>>::default();
        let router = Router::new().fallback(serve).with_state(bucket.clone());
        runtime.spawn(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await });
        Self { _runtime: runtime, port, bucket }
    }

    /// For the nodes.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_ACCESS_KEY_ID", "any".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "any".to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
        ]
    }

    pub fn set_fault(&self, fault: Option<S3Fault>) {
        self.bucket.lock().expect("no request panics").fault = fault;
    }

    pub fn requests(&self) -> u64 {
        self.bucket.lock().expect("no request panics").requests
    }

    pub fn discarded_bytes(&self) -> u64 {
        self.bucket.lock().expect("no request panics").discarded_bytes
    }
}

async fn serve(State(bucket): State<Arc<Mutex<Bucket>>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let is_discarded = head.uri.path().ends_with(".segment");
    let mut chunks = body.into_data_stream();
    let mut content = Vec::new();
    let mut discarded_bytes = 0;
    while let Some(chunk) = chunks.next().await {
        match chunk {
            Ok(chunk) if is_discarded => discarded_bytes += chunk.len() as u64,
            Ok(chunk) => content.extend(chunk),
            Err(_) => return error(StatusCode::BAD_REQUEST, "IncompleteBody"),
        }
    }
    let mut bucket = bucket.lock().expect("no request panics");
    bucket.requests += 1;
    bucket.discarded_bytes += discarded_bytes;
    match bucket.fault {
        Some(S3Fault::Overload) => error(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
        Some(S3Fault::NoBucket) => error(StatusCode::NOT_FOUND, "NoSuchBucket"),
        Some(S3Fault::NoSpace) if head.method == Method::PUT => {
            error(StatusCode::INSUFFICIENT_STORAGE, "StorageFull")
        }
        _ => bucket.answer(&head, content),
    }
}

impl Bucket {
    fn answer(&mut self, head: &Parts, content: Vec<u8>) -> Response {
        let key = head.uri.path().splitn(3, '/').nth(2).unwrap_or_default();
        let is_conditional = head.headers.contains_key(header::IF_NONE_MATCH);
        match head.method {
            Method::GET if key.is_empty() => {
                result(&self.list(&parameter(head, "prefix").unwrap_or_default()))
            }
            Method::GET => {
                self.objects.get(key).cloned().map_or_else(|| error(StatusCode::NOT_FOUND, "NoSuchKey"), ok)
            }
            Method::PUT if is_conditional && self.objects.contains_key(key) => {
                error(StatusCode::PRECONDITION_FAILED, "PreconditionFailed")
            }
            Method::PUT => {
                self.objects.insert(key.to_owned(), content);
                ok(Vec::new())
            }
            Method::POST if key.is_empty() => result(&self.delete(&String::from_utf8_lossy(&content))),
            // For the beginning of a multipart upload, and for its end.
            Method::POST => result("<UploadId>1</UploadId><ETag>1</ETag>"),
            _ => error(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
        }
    }

    fn list(&self, prefix: &str) -> String {
        let entry = |(key, content): (&String, &Vec<u8>)| {
            let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
            format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", content.len())
        };
        self.objects.iter().filter(|(key, _)| key.starts_with(prefix)).map(entry).collect()
    }

    fn delete(&mut self, request: &str) -> String {
        let delete = |(key, _)| {
            self.objects.remove(key);
            format!("<Deleted><Key>{key}</Key></Deleted>")
        };
        request.split("<Key>").filter_map(|rest| rest.split_once("</Key>")).map(delete).collect()
    }
}

fn parameter(head: &Parts, name: &str) -> Option<String> {
    let value = head.uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

fn ok(content: Vec<u8>) -> Response {
    ([(header::ETAG, "1")], content).into_response()
}

fn result(elements: &str) -> Response {
    ok(format!("<Result>{elements}</Result>").into_bytes())
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}
