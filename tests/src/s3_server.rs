//! As much of S3 as brokers and backups need: for stores that are slow or refuse requests, and for measurements in which a
//! real server would take the processors.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;
use tokio_stream::StreamExt;
use vltava_threads::make_thread_preemptible;

pub const BUCKET_URL: &str = "s3://logs";
const BROKEN_DOWNLOAD_BYTES: usize = 512 << 10;
/// How far a limited link catches up after a late timer.
const LINK_BURST: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum S3Fault {
    /// Answers every request with 503.
    Overload,
    NoBucket,
    /// Refuses writes, and serves all else.
    NoSpace,
    ReadOnly,
    /// The credentials may do everything except delete.
    DeniesDeletes,
    /// Refuses writes without a checksum.
    ObjectLock,
    /// Objects are listed, but cannot be read.
    Archived,
    /// Responds with 409 to every request for an object.
    Conflict,
    NoBulkDelete,
    /// The first part of an upload fails this many times.
    FailingPart {
        failures: u32,
    },
    /// Closes the connection in the middle of every large response.
    BrokenDownloads,
}

/// Serves until it is dropped.
pub struct S3Server {
    _runtime: Runtime,
    port: u16,
    bucket: Arc<Mutex<Bucket>>,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// By upload id and part number.
    parts: BTreeMap<String, BTreeMap<u32, Bytes>>,
    multipart_uploads: u64,
    fault: Option<S3Fault>,
    requests: u64,
    segment_bytes: u64,
    is_discarding_segments: bool,
    link: Option<Link>,
}

/// The bandwidth that all request bodies share.
struct Link {
    bytes_per_second: u64,
    busy_until: Instant,
}

impl Link {
    /// Returns when the bytes will have arrived.
    fn reserve(&mut self, bytes: usize) -> Instant {
        let duration = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.busy_until = self.busy_until.max(Instant::now() - LINK_BURST) + duration;
        self.busy_until
    }
}

impl S3Server {
    pub fn start() -> Self {
        // A real store does not compete with the broker for its processors.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(make_thread_preemptible)
            .enable_all()
            .build();
        let runtime = runtime.expect("threads can be started");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        listener.set_nonblocking(true).expect("it is a socket");
        let port = listener.local_addr().expect("it is bound").port();
        let bucket = Arc::<Mutex<Bucket>>::default();
        let router = Router::new().fallback(serve).with_state(bucket.clone());
        runtime.spawn(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await });
        Self { _runtime: runtime, port, bucket }
    }

    /// For nodes and commands.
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
        lock(&self.bucket).fault = fault;
    }

    pub fn limit_uploads(&self, bytes_per_second: u64) {
        lock(&self.bucket).link = Some(Link { bytes_per_second, busy_until: Instant::now() });
    }

    /// Keeps only the names and sizes of segments from now on.
    pub fn discard_segments(&self) {
        lock(&self.bucket).is_discarding_segments = true;
    }

    pub fn requests(&self) -> u64 {
        lock(&self.bucket).requests
    }

    /// How many have been started.
    pub fn multipart_uploads(&self) -> u64 {
        lock(&self.bucket).multipart_uploads
    }

    pub fn segments(&self) -> usize {
        lock(&self.bucket).objects.keys().filter(|key| key.ends_with(".segment")).count()
    }

    /// How many bytes of segments have been received.
    pub fn segment_bytes(&self) -> u64 {
        lock(&self.bucket).segment_bytes
    }
}

fn lock(bucket: &Mutex<Bucket>) -> MutexGuard<'_, Bucket> {
    bucket.lock().expect("no request panics")
}

async fn serve(State(bucket): State<Arc<Mutex<Bucket>>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let key = head.uri.path().splitn(3, '/').nth(2).unwrap_or_default();
    let is_segment = key.ends_with(".segment") && head.method == Method::PUT;
    let is_discarded = is_segment && lock(&bucket).is_discarding_segments;
    let mut chunks = body.into_data_stream();
    let mut content = Vec::new();
    let mut length = 0;
    while let Some(chunk) = chunks.next().await {
        let Ok(chunk) = chunk else { return error(StatusCode::BAD_REQUEST, "IncompleteBody") };
        let arrival = lock(&bucket).link.as_mut().map(|link| link.reserve(chunk.len()));
        if let Some(arrival) = arrival {
            tokio::time::sleep_until(arrival).await;
        }
        if is_segment {
            lock(&bucket).segment_bytes += chunk.len() as u64;
        }
        length += chunk.len();
        if !is_discarded {
            content.extend_from_slice(&chunk);
        }
    }
    if is_discarded {
        // A broker uploads a segment again unless it has the right size. Zeroes that nobody reads take no memory.
        content = vec![0; length];
    }
    let mut bucket = lock(&bucket);
    bucket.requests += 1;
    bucket.refusal(&head, key).unwrap_or_else(|| bucket.answer(&head, key, content.into()))
}

impl Bucket {
    fn refusal(&mut self, head: &Parts, key: &str) -> Option<Response> {
        let is_put = head.method == Method::PUT;
        Some(match self.fault.as_mut()? {
            S3Fault::Overload => error(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
            S3Fault::NoBucket => error(StatusCode::NOT_FOUND, "NoSuchBucket"),
            S3Fault::NoSpace if is_put => error(StatusCode::INSUFFICIENT_STORAGE, "StorageFull"),
            S3Fault::ReadOnly if !head.method.is_safe() => error(StatusCode::FORBIDDEN, "AccessDenied"),
            S3Fault::DeniesDeletes
                if head.method == Method::DELETE || (head.method == Method::POST && key.is_empty()) =>
            {
                error(StatusCode::FORBIDDEN, "AccessDenied")
            }
            S3Fault::ObjectLock if is_put && !head.headers.contains_key("x-amz-checksum-sha256") => {
                let body = "<Error><Code>InvalidRequest</Code><Message>Object Lock needs Content-MD5</Message></Error>";
                (StatusCode::BAD_REQUEST, body).into_response()
            }
            S3Fault::Archived if head.method == Method::GET && !key.is_empty() => {
                error(StatusCode::FORBIDDEN, "InvalidObjectState")
            }
            S3Fault::Conflict if !key.is_empty() => error(StatusCode::CONFLICT, "OperationAborted"),
            S3Fault::NoBulkDelete if head.method == Method::POST && key.is_empty() => {
                error(StatusCode::NOT_IMPLEMENTED, "NotImplemented")
            }
            S3Fault::FailingPart { failures } if *failures > 0 && parameter(head, "partNumber")? == "1" => {
                *failures -= 1;
                error(StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
            }
            _ => return None,
        })
    }

    fn answer(&mut self, head: &Parts, key: &str, content: Bytes) -> Response {
        let is_conditional = head.headers.contains_key(header::IF_NONE_MATCH);
        match (head.method.clone(), parameter(head, "uploadId")) {
            (Method::GET, _) if key.is_empty() => return result(&self.list(head)),
            (Method::GET | Method::HEAD, _) => return self.get(head, key),
            (Method::PUT, None) if is_conditional && self.objects.contains_key(key) => {
                return error(StatusCode::PRECONDITION_FAILED, "PreconditionFailed");
            }
            (Method::PUT, None) => drop(self.objects.insert(key.to_owned(), content)),
            (Method::DELETE, None) => drop(self.objects.remove(key)),
            (Method::POST, None) if key.is_empty() => {
                return result(&self.delete(&String::from_utf8_lossy(&content)));
            }
            (Method::POST, None) => {
                self.multipart_uploads += 1;
                return result(&format!("<UploadId>{}</UploadId>", self.multipart_uploads));
            }
            (Method::PUT, Some(upload)) => {
                let number = parameter(head, "partNumber").and_then(|number| number.parse().ok());
                self.parts.entry(upload).or_default().insert(number.expect("a part has a number"), content);
            }
            (Method::POST, Some(upload)) => {
                let Some(parts) = self.parts.remove(&upload) else {
                    return error(StatusCode::NOT_FOUND, "NoSuchUpload");
                };
                let object = match self.is_discarding_segments {
                    true => vec![0; parts.values().map(Bytes::len).sum()],
                    false => Vec::from_iter(parts.into_values()).concat(),
                };
                self.objects.insert(key.to_owned(), object.into());
                return result("<ETag>1</ETag>");
            }
            (Method::DELETE, Some(upload)) => drop(self.parts.remove(&upload)),
            _ => return error(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
        }
        ok(Body::empty())
    }

    fn get(&self, head: &Parts, key: &str) -> Response {
        let Some(object) = self.objects.get(key) else { return error(StatusCode::NOT_FOUND, "NoSuchKey") };
        let Some(range) = requested_range(head) else { return ok(object.clone().into()) };
        if range.start >= object.len() {
            return error(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange");
        }
        let end = range.end.min(object.len());
        let content = object.slice(range.start..end);
        let headers = [
            (header::CONTENT_RANGE, format!("bytes {}-{}/{}", range.start, end - 1, object.len())),
            (header::CONTENT_LENGTH, content.len().to_string()),
        ];
        let body = if self.fault == Some(S3Fault::BrokenDownloads) && content.len() > BROKEN_DOWNLOAD_BYTES {
            let chunks = [Ok(content.slice(..BROKEN_DOWNLOAD_BYTES)), Err("the connection breaks")];
            // The pause lets the server flush the first chunk.
            Body::from_stream(tokio_stream::iter(chunks).throttle(Duration::from_millis(10)))
        } else {
            content.into()
        };
        (StatusCode::PARTIAL_CONTENT, headers, ok(body)).into_response()
    }

    fn list(&self, head: &Parts) -> String {
        const TIME: &str = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        let prefix = parameter(head, "prefix").unwrap_or_default();
        let after = parameter(head, "start-after").unwrap_or_default();
        let has_delimiter = parameter(head, "delimiter").is_some();
        let objects = self.objects.iter().filter(|(key, _)| key.starts_with(&prefix) && **key > after);
        let entries = objects.map(|(key, content)| match key[prefix.len()..].split_once('/') {
            Some((folder, _)) if has_delimiter => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            _ => format!("<Contents><Key>{key}</Key><Size>{}</Size>{TIME}</Contents>", content.len()),
        });
        BTreeSet::from_iter(entries).into_iter().collect()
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

fn requested_range(head: &Parts) -> Option<std::ops::Range<usize>> {
    let (first, last) =
        head.headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<usize>().ok()? + 1)
}

fn ok(content: Body) -> Response {
    ([(header::ETAG, "1")], content).into_response()
}

fn result(elements: &str) -> Response {
    ok(format!("<Result>{elements}</Result>").into())
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}
