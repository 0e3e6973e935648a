//! The model source's connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};
use tokio_stream::StreamExt;
use vltava_kafka::messages::fetch_request::FetchRequest;
use vltava_kafka::{ApiKey, Encode, Request, decode_header, frame_response};
use vltava_transport::{Connection, ConnectionLimits, Listener};

use super::{ModelSource, responses};
use crate::lock;

const CONNECTIONS_MAX: usize = 10_000;

impl ModelSource {
    pub async fn on_loopback(is_legacy: bool) -> io::Result<Arc<Self>> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let source = Arc::new(Self::new("127.0.0.1", listener.local_addr()?.port(), is_legacy));
        tokio::spawn(source.clone().serve(Listener::Tcp(listener)));
        Ok(source)
    }

    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub async fn serve(self: Arc<Self>, listener: Listener) {
        let mut incoming = listener.incoming(ConnectionLimits::new(CONNECTIONS_MAX));
        while let Some(connection) = incoming.next().await {
            let source = self.clone();
            // Faults break connections, and mirrors reconnect.
            tokio::spawn(async move { source.converse(connection?).await });
        }
    }

    async fn converse(&self, mut connection: Connection) -> io::Result<()> {
        let generation = lock(&self.state).generation;
        loop {
            let mut frame = vec![0; connection.read_u32().await? as usize];
            connection.read_exact(&mut frame).await?;
            let mut frame = Bytes::from(frame);
            let header = decode_header(&mut frame).expect("a mirror sends valid headers");
            let key = ApiKey::from_number(header.api_key).expect("the header was decoded");
            let request =
                Request::decode(key, header.api_version, frame).expect("a mirror sends valid requests");
            if let Request::Fetch(fetch) = &request {
                self.wait_for_records(fetch).await;
            }
            let encode = |body: &dyn Encode| {
                frame_response(key, header.api_version, header.correlation_id, body).into_vec().concat()
            };
            let Some(response) = self.respond(generation, &request, encode) else { return Ok(()) };
            connection.write_all(&response).await?;
            connection.flush().await?;
        }
    }

    async fn wait_for_records(&self, request: &FetchRequest) {
        let deadline = Instant::now() + Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        loop {
            let changed = self.changed.notified();
            let response = responses::fetch(&lock(&self.state), request);
            let is_ready = response.responses.iter().flat_map(|topic| &topic.partitions).any(|partition| {
                partition.error_code != 0 || partition.records.as_ref().is_some_and(|bytes| !bytes.is_empty())
            });
            if is_ready || timeout_at(deadline, changed).await.is_err() {
                return;
            }
        }
    }

    /// `None` closes the connection.
    fn respond(
        &self,
        generation: u64,
        request: &Request,
        encode: impl Fn(&dyn Encode) -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let state = lock(&self.state);
        if state.is_down || state.generation != generation {
            return None;
        }
        Some(match request {
            Request::ApiVersions(_) => encode(&responses::api_versions(&state, self.is_legacy)),
            Request::VltavaExport(_) => encode(&responses::export(&state)),
            Request::Metadata(request) => encode(&responses::metadata(self, &state, request)),
            Request::Fetch(request) if responses::is_oversized(&state, request) => {
                i32::MAX.to_be_bytes().repeat(2)
            }
            Request::Fetch(request) => encode(&responses::fetch(&state, request)),
            Request::ListOffsets(request) => encode(&responses::list_offsets(&state, request)),
            Request::DescribeConfigs(request) => encode(&responses::configs(&state, request)),
            Request::ListGroups(_) => encode(&responses::groups(&state)),
            Request::OffsetFetch(_) => encode(&responses::group_offsets(&state)),
            request => panic!("a mirror sent a request that its source does not offer: {request:?}"),
        })
    }
}
