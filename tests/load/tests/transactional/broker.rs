//! A mock broker on loopback with just enough for transactional clients: transactions, their topics and one
//! group. On demand it refuses requests, loses responses, and has bugs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use vltava_kafka::{ApiKey, Encode, Request, decode_header, frame_response};
use vltava_model::ErrorCode;

use crate::state::BrokerState;

/// What happens to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// It is refused.
    Refuse(ErrorCode),
    /// It is executed, and the connection breaks before the response.
    LoseResponse,
    /// The connection breaks before it is executed.
    LoseRequest,
    /// It is executed, and the response has the wrong correlation id.
    WrongCorrelationId,
}

pub struct Broker {
    /// `HOST:PORT`.
    pub address: String,
    pub state: Mutex<BrokerState>,
    /// Each applies to the next request of its API.
    faults: Mutex<VecDeque<(ApiKey, Fault)>>,
    /// The API key and version of every request so far.
    pub calls: Mutex<BTreeSet<(i16, i16)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Broker {
    /// Starts one on a free port.
    pub async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let address = listener.local_addr().expect("it is bound");
        let broker = Arc::new(Self {
            address: address.to_string(),
            state: Mutex::new(BrokerState::new(address.port())),
            faults: Mutex::default(),
            calls: Mutex::default(),
        });
        let shared = broker.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(shared.clone(), stream));
            }
        });
        broker
    }

    /// Injects a fault into the next request of an API.
    pub fn fail(&self, key: ApiKey, fault: Fault) {
        lock(&self.faults).push_back((key, fault));
    }

    /// How many faults have not happened yet.
    pub fn faults_left(&self) -> usize {
        lock(&self.faults).len()
    }

    fn fault(&self, key: ApiKey) -> Option<Fault> {
        let mut faults = lock(&self.faults);
        let at = faults.iter().position(|(entry, _)| *entry == key)?;
        faults.remove(at).map(|(_, fault)| fault)
    }
}

async fn serve(broker: Arc<Broker>, mut stream: TcpStream) {
    while let Ok(length) = stream.read_u32().await {
        let mut frame = vec![0; length as usize];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let mut frame = Bytes::from(frame);
        let header = decode_header(&mut frame).expect("clients send headers");
        let key = ApiKey::from_number(header.api_key).expect("it is known");
        let request = Request::decode(key, header.api_version, frame).expect("clients send requests");
        lock(&broker.calls).insert((header.api_key, header.api_version));
        let fault = broker.fault(key);
        if fault == Some(Fault::LoseRequest) {
            return;
        }
        let refusal = match fault {
            Some(Fault::Refuse(code)) => Some(code),
            _ => None,
        };
        let is_fetch = key == ApiKey::Fetch;
        let response: Box<dyn Encode + Send> =
            lock(&broker.state).handle(request, header.api_version, refusal);
        if fault == Some(Fault::LoseResponse) {
            return;
        }
        if is_fetch {
            // Consumers wait for records.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let correlation = header.correlation_id + i32::from(fault == Some(Fault::WrongCorrelationId));
        let frame = frame_response(key, header.api_version, correlation, &*response);
        if stream.write_all(&frame.into_vec().concat()).await.is_err() {
            return;
        }
    }
}
