//! The server with a plain HTTP/2 client, on in-memory connections and with paused time.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;

use futures_util::future::BoxFuture;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http_body_util::{BodyExt, Full};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::{Accept, ByteStream, ConnectionLimits, Listener};

const BUDGET: u64 = 8 << 20;
const WINDOW_MAX: u32 = 2 << 20;
const KEEPALIVE: Duration = Duration::from_secs(5);
const DOWNLOAD_BYTES: usize = 2 << 20;
const STALL_MAX: Duration = Duration::from_secs(3);
static CHUNK: [u8; 8 << 10] = [7; 8 << 10];

struct Pipes(mpsc::UnboundedReceiver<DuplexStream>);

impl Accept for Pipes {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        match self.0.poll_recv(context) {
            Poll::Ready(Some(pipe)) => Poll::Ready(Ok(Box::new(pipe))),
            _ => Poll::Pending,
        }
    }
}

/// Reads each request to its end, except while it is told to hold requests back. It responds to [`download`] with
/// [`DOWNLOAD_BYTES`], which it drops after a stall of [`STALL_MAX`].
#[derive(Clone)]
struct Reader {
    is_reading: watch::Sender<bool>,
    read_bytes: Arc<AtomicUsize>,
}

impl Service<http::Request<Body>> for Reader {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() == "/download" {
            let mut response =
                http::Response::new(Body::new(Full::new(Bytes::from(vec![7_u8; DOWNLOAD_BYTES]))));
            let verdict =
                |stall: Duration| if stall < STALL_MAX { StallVerdict::Wait } else { StallVerdict::Reset };
            response.extensions_mut().insert(StallHandler::new(verdict));
            return Box::pin(std::future::ready(Ok(response)));
        }
        let mut is_reading = self.is_reading.subscribe();
        let read_bytes = self.read_bytes.clone();
        Box::pin(async move {
            let mut body = request.into_body();
            loop {
                drop(is_reading.wait_for(|is_reading| *is_reading).await);
                let Some(Ok(frame)) = body.frame().await else { return Ok(http::Response::default()) };
                read_bytes.fetch_add(frame.into_data().unwrap().len(), Ordering::Relaxed);
            }
        })
    }
}

struct Server {
    pipes: mpsc::UnboundedSender<DuplexStream>,
    budget: Arc<WindowBudget>,
    reader: Reader,
    sent_bytes: Arc<AtomicUsize>,
    stop: watch::Sender<()>,
    task: JoinHandle<()>,
}

impl Server {
    fn start() -> Self {
        Self::with_connection_window(512 << 20)
    }

    fn with_connection_window(connection_window: u32) -> Self {
        let (pipes, accepted) = mpsc::unbounded_channel();
        let budget = Arc::new(WindowBudget::new(BUDGET, WINDOW_MAX));
        let reader = Reader { is_reading: watch::Sender::new(true), read_bytes: Arc::default() };
        let server = GrpcServer {
            windows: budget.clone(),
            connection_window,
            frame_bytes: 64 << 10,
            keepalive: KEEPALIVE,
        };
        let incoming = Listener::Other(Box::new(Pipes(accepted))).incoming(ConnectionLimits::new(1000));
        let (stop, mut stopped) = watch::channel(());
        let stopped = async move { drop(stopped.changed().await) };
        let task = tokio::spawn(server.serve(incoming, reader.clone(), stopped));
        Self { pipes, budget, reader, sent_bytes: Arc::default(), stop, task }
    }

    fn pipe(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(256 << 10);
        self.pipes.send(server).unwrap();
        client
    }

    /// A pipe through a proxy with a buffer of megabytes, on a link with these bytes per second in each direction.
    fn slow_pipe(&self, bytes_per_second: u32) -> DuplexStream {
        let (proxy_back, server) = tokio::io::duplex(8 << 20);
        self.pipes.send(server).unwrap();
        let (client, proxy_front) = tokio::io::duplex(8 << 20);
        let (from_server, to_server) = tokio::io::split(proxy_back);
        let (from_client, to_client) = tokio::io::split(proxy_front);
        tokio::spawn(copy_slowly(from_server, to_client, bytes_per_second));
        tokio::spawn(copy_slowly(from_client, to_server, bytes_per_second));
        client
    }

    async fn connect(&self) -> SendRequest<Bytes> {
        // What the client has queued counts as sent, so its buffer is small.
        let handshake = h2::client::Builder::new().max_send_buffer_size(CHUNK.len()).handshake(self.pipe());
        let (client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        settle().await;
        client
    }

    /// Opens a stream that sends `bytes` as fast as its window allows, and then ends.
    fn upload(&self, client: &mut SendRequest<Bytes>, bytes: usize) -> ResponseFuture {
        let (response, mut stream) = client.send_request(request(), false).unwrap();
        let sent_bytes = self.sent_bytes.clone();
        tokio::spawn(async move {
            send(&mut stream, bytes, &sent_bytes).await;
            stream.send_data(Bytes::new(), true).unwrap();
        });
        response
    }

    fn unread_bytes(&self) -> u64 {
        (self.sent_bytes.load(Ordering::Relaxed) - self.reader.read_bytes.load(Ordering::Relaxed)) as u64
    }
}

fn request() -> http::Request<()> {
    http::Request::post("http://server/call").body(()).unwrap()
}

fn download() -> http::Request<()> {
    http::Request::post("http://server/download").body(()).unwrap()
}

async fn copy_slowly(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    bytes_per_second: u32,
) -> io::Result<()> {
    let mut packet = [0; 1500];
    loop {
        let length = from.read(&mut packet).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        sleep(Duration::from_secs(length as u64) / bytes_per_second).await;
        to.write_all(&packet[..length]).await?;
    }
}

/// A client whose windows never limit the server.
async fn connect_with_large_windows(pipe: DuplexStream) -> (SendRequest<Bytes>, PingPong) {
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(64 << 20).initial_connection_window_size(512 << 20);
    let (client, mut connection) = builder.handshake::<_, Bytes>(pipe).await.unwrap();
    let pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    (client.ready().await.unwrap(), pings)
}

async fn read_to_end(response: ResponseFuture) -> Result<usize, h2::Error> {
    let mut body = response.await?.into_body();
    let mut bytes = 0;
    while let Some(data) = body.data().await {
        let length = data?.len();
        bytes += length;
        body.flow_control().release_capacity(length)?;
    }
    Ok(bytes)
}

async fn send(stream: &mut SendStream<Bytes>, mut bytes: usize, sent_bytes: &AtomicUsize) {
    while bytes > 0 {
        let wanted = bytes.min(CHUNK.len());
        stream.reserve_capacity(wanted);
        while stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context)).await.unwrap().unwrap();
        }
        let length = stream.capacity().min(wanted);
        stream.send_data(Bytes::from_static(&CHUNK[..length]), false).unwrap();
        sent_bytes.fetch_add(length, Ordering::Relaxed);
        bytes -= length;
    }
}

/// Paused time advances only when no task can run.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

async fn finish(responses: Vec<ResponseFuture>) {
    for response in responses {
        timeout(Duration::from_secs(600), response).await.expect("the stream is stuck").unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn held_back_streams_stay_within_the_budget_and_resume() {
    const STREAMS: usize = 60;
    for connections in [1, 6, STREAMS] {
        let server = Server::start();
        let mut clients = Vec::new();
        for _ in 0..connections {
            let mut client = server.connect().await;
            finish(vec![server.upload(&mut client, 1 << 20)]).await;
            clients.push(client);
        }
        server.reader.is_reading.send_replace(false);
        let mut responses = Vec::new();
        for stream in 0..STREAMS {
            responses.push(server.upload(&mut clients[stream % connections], 1 << 20));
            settle().await;
        }
        sleep(Duration::from_secs(60)).await;
        let unread = server.unread_bytes();
        let minimum = STREAMS as u64 * u64::from(WINDOW_MIN);
        assert!(
            (minimum + BUDGET / 4..=BUDGET + minimum).contains(&unread),
            "{unread} on {connections} connections"
        );
        // The client still has what it had queued when a window shrank.
        let reserved = server.budget.reserved_bytes();
        assert!(
            ((unread - minimum) * 9 / 10..=BUDGET).contains(&reserved),
            "{reserved} reserved, {unread} unread"
        );
        server.reader.is_reading.send_replace(true);
        finish(responses).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(server.unread_bytes(), 0);
        assert!(server.budget.reserved_bytes() <= BUDGET / 2, "idle connections return their windows");
        drop(clients);
        settle().await;
        assert_eq!(server.budget.reserved_bytes(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_continues_after_its_window_has_shrunk() {
    let server = Server::start();
    let mut client = server.connect().await;
    let (response, mut stream) = client.send_request(request(), false).unwrap();
    send(&mut stream, 4 << 20, &server.sent_bytes).await;
    settle().await;
    assert_eq!(
        server.budget.reserved_bytes(),
        2 * u64::from(WINDOW_MAX - WINDOW_MIN),
        "with the next stream"
    );
    // Each amount is too small for a window update, but larger than the window that follows.
    for bytes in [100 << 10, 300 << 10, 500 << 10] {
        send(&mut stream, bytes, &server.sent_bytes).await;
        settle().await;
        let mut others = Vec::new();
        for _ in 0..100 {
            others.push(client.send_request(request(), false).unwrap());
            settle().await;
        }
        assert_eq!(server.budget.reserved_bytes(), 0);
        let sending = send(&mut stream, 1 << 20, &server.sent_bytes);
        timeout(Duration::from_secs(600), sending).await.expect("the stream is stuck");
        drop(others);
        settle().await;
    }
    stream.send_data(Bytes::new(), true).unwrap();
    finish(vec![response]).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_its_deadline_and_when_it_is_cancelled() {
    let server = Server::start();
    let mut client = server.connect().await;
    server.reader.is_reading.send_replace(false);
    let mut with_deadline = request();
    with_deadline.headers_mut().insert("grpc-timeout", "90S".parse().unwrap());
    let began = Instant::now();
    let response = client.send_request(with_deadline, true).unwrap().0.await.unwrap();
    assert_eq!(tonic::Status::from_header_map(response.headers()).unwrap().code(), tonic::Code::Cancelled);
    assert_eq!(began.elapsed().as_secs(), 90);

    let cancelled = client.send_request(request(), false).unwrap();
    settle().await;
    assert_eq!(server.reader.is_reading.receiver_count(), 1);
    drop(cancelled);
    settle().await;
    assert_eq!(server.reader.is_reading.receiver_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_cancelled_calls_leaves_the_connection_open() {
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    // HEADERS for `POST http /`, as indexes of the static table.
    let open = |stream| frame(1, 4, stream, &[0x83, 0x86, 0x84]);
    let cancel = |stream| frame(3, 0, stream, &8_u32.to_be_bytes());
    let mut bytes = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    bytes.extend((1..200).step_by(2).flat_map(|stream| [open(stream), cancel(stream)].concat()));
    bytes.extend([open(201), frame(0, 0, 201, b"data")].concat());
    let server = Server::start();
    let mut pipe = server.pipe();
    pipe.write_all(&bytes).await.unwrap();
    settle().await;
    assert_eq!(server.reader.read_bytes.load(Ordering::Relaxed), 4);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_calls_but_not_for_an_unresponsive_client() {
    let server = Server::start();
    let began = Instant::now();
    let _without_handshake = server.pipe();
    let _never_polled = h2::client::handshake(server.pipe()).await.unwrap();
    let mut client = server.connect().await;
    server.reader.is_reading.send_replace(false);
    let response = server.upload(&mut client, 1 << 20);
    settle().await;
    server.stop.send_replace(());
    sleep(KEEPALIVE).await;
    server.reader.is_reading.send_replace(true);
    finish(vec![response]).await;
    server.task.await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 2 * KEEPALIVE.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_is_closed() {
    let server = Server::start();
    let mut silent = server.pipe();
    timeout(2 * PREFACE_TIMEOUT, tokio::io::copy(&mut silent, &mut tokio::io::sink()))
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_download_at_256_kbit_delays_the_pings_of_neither_side() {
    let server = Server::start();
    let (mut client, mut pings) = connect_with_large_windows(server.slow_pipe(32_000)).await;
    let began = Instant::now();
    let response = client.send_request(download(), true).unwrap().0;
    let pinging = async {
        loop {
            sleep(KEEPALIVE).await;
            let pong = timeout(Duration::from_secs(2), pings.ping(Ping::opaque())).await;
            if !matches!(pong, Ok(Ok(_))) {
                return;
            }
        }
    };
    tokio::select! {
        bytes = read_to_end(response) => assert_eq!(bytes.unwrap(), DOWNLOAD_BYTES),
        () = pinging => panic!("a ping failed after {:?}", began.elapsed()),
    }
    assert!(began.elapsed() < Duration::from_secs(80), "the link needs 66 s, not {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn large_responses_on_a_slow_link_arrive_one_after_another() {
    let server = Server::start();
    let (mut client, _pings) = connect_with_large_windows(server.slow_pipe(32_000)).await;
    let began = Instant::now();
    let mut downloads = tokio::task::JoinSet::new();
    for _ in 0..5 {
        downloads.spawn(read_to_end(client.send_request(download(), true).unwrap().0));
    }
    assert_eq!(downloads.join_next().await.unwrap().unwrap().unwrap(), DOWNLOAD_BYTES);
    assert!(began.elapsed() < Duration::from_secs(80), "one needs 66 s, not {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_that_nobody_reads_is_a_sign_of_life() {
    let server = Server::start();
    server.reader.is_reading.send_replace(false);
    let (mut client, _pings) = connect_with_large_windows(server.slow_pipe(32_000)).await;
    // Their windows put half a minute of data before the client's response to a ping.
    let responses = (0..16).map(|_| server.upload(&mut client, 100 << 10)).collect();
    sleep(Duration::from_secs(60)).await;
    server.reader.is_reading.send_replace(true);
    finish(responses).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_freezes_during_a_download_is_closed_in_time() {
    let server = Server::start();
    let (client, connection) = h2::client::handshake(server.slow_pipe(32_000)).await.unwrap();
    let mut connection = Box::pin(connection);
    let downloading = async {
        let mut client = client.ready().await.unwrap();
        read_to_end(client.send_request(download(), true).unwrap().0).await
    };
    let mut downloading = Box::pin(downloading);
    tokio::select! {
        _ = &mut connection => panic!("the connection has ended"),
        _ = &mut downloading => panic!("the download has ended"),
        () = sleep(Duration::from_secs(20)) => {}
    }
    let frozen_at = Instant::now();
    server.stop.send_replace(());
    server.task.await.unwrap();
    assert!((8..=10).contains(&frozen_at.elapsed().as_secs()), "{:?}", frozen_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_proxy_without_flow_control_may_stop_reading() {
    let server = Server::start();
    let handshake = h2::client::Builder::new().initial_window_size((1 << 31) - 1).handshake(server.pipe());
    let (client, connection) = handshake.await.unwrap();
    let mut connection = Box::pin(connection);
    assert!(timeout(KEEPALIVE, &mut connection).await.is_err());
    sleep(60 * KEEPALIVE).await;
    tokio::spawn(connection);
    let mut client: SendRequest<Bytes> = client.ready().await.unwrap();
    client.send_request(request(), true).unwrap().0.await.expect("the connection is open");
}

#[tokio::test(start_paused = true)]
async fn the_stall_handler_resets_only_the_response_that_is_not_read() {
    let server = Server::start();
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(512 << 20);
    let (client, connection) = builder.handshake::<_, Bytes>(server.pipe()).await.unwrap();
    tokio::spawn(connection);
    let mut client = client.ready().await.unwrap();
    let unread = client.send_request(download(), true).unwrap().0;
    let mut client = client.ready().await.unwrap();
    let late = client.send_request(download(), true).unwrap().0;
    sleep(STALL_MAX / 2).await;
    assert_eq!(read_to_end(late).await.unwrap(), DOWNLOAD_BYTES);
    sleep(STALL_MAX).await;
    assert_eq!(read_to_end(unread).await.unwrap_err().reason(), Some(h2::Reason::INTERNAL_ERROR));
}

#[tokio::test(start_paused = true)]
async fn held_back_streams_of_tiny_frames_keep_their_connection_and_their_bytes() {
    const STREAMS: usize = 20;
    const FRAMES: usize = 1000;
    // The library closes a connection whose unread frames cost half of its window, at 256 bytes each.
    let server = Server::with_connection_window(2 << 20);
    let mut client = server.connect().await;
    server.reader.is_reading.send_replace(false);
    let mut responses = Vec::new();
    for _ in 0..STREAMS {
        let (response, mut stream) = client.send_request(request(), false).unwrap();
        for frame in 1..=FRAMES {
            stream.send_data(Bytes::from_static(&CHUNK[..20]), frame == FRAMES).unwrap();
        }
        responses.push(response);
        settle().await;
    }
    server.reader.is_reading.send_replace(true);
    finish(responses).await;
    assert_eq!(server.reader.read_bytes.load(Ordering::Relaxed), STREAMS * FRAMES * 20);
}
