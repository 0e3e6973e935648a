//! Tests of commits and aborts that respond late, fail, or never respond.

use std::collections::VecDeque;
use std::sync::Mutex;

use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use vltava_proto::status;
use vltava_proto::v1::transactional_producer_server::{
    TransactionalProducer as Service, TransactionalProducerServer,
};
use vltava_proto::v1::{
    ErrorAction, FinishTransactionRequest, FinishTransactionResponse, InitTransactionsRequest,
    InitTransactionsResponse, SendOffsetsRequest, SendOffsetsResponse,
};

use super::*;

/// A fake broker that returns `errors` first, and bumps the epoch with each finished transaction.
#[derive(Clone, Default)]
struct FakeBroker {
    errors: Arc<Mutex<VecDeque<(ErrorCode, ErrorAction)>>>,
    /// The epoch and the commit flag of each `FinishTransaction` request.
    requests: Arc<Mutex<Vec<(u32, bool)>>>,
}

#[tonic::async_trait]
impl Service for FakeBroker {
    async fn init_transactions(
        &self,
        request: Request<InitTransactionsRequest>,
    ) -> Result<Response<InitTransactionsResponse>, Status> {
        let transactional_id = request.into_inner().transactional_id;
        let producer = Some(ProducerIdentity { transactional_id, ..ProducerIdentity::default() });
        Ok(Response::new(InitTransactionsResponse { producer }))
    }

    async fn send_offsets(
        &self,
        _: Request<SendOffsetsRequest>,
    ) -> Result<Response<SendOffsetsResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn finish_transaction(
        &self,
        request: Request<FinishTransactionRequest>,
    ) -> Result<Response<FinishTransactionResponse>, Status> {
        let FinishTransactionRequest { producer, commit } = request.into_inner();
        let producer = producer.unwrap();
        self.requests.lock().unwrap().push((producer.producer_epoch, commit));
        if let Some((code, action)) = self.errors.lock().unwrap().pop_front() {
            let mut detail = status::detail(code, "no");
            detail.action = action.into();
            return Err(status::from_detail(detail));
        }
        let producer = Some(ProducerIdentity { producer_epoch: producer.producer_epoch + 1, ..producer });
        Ok(Response::new(FinishTransactionResponse { producer }))
    }
}

async fn producer(broker: &FakeBroker, retry_timeout: Duration) -> TransactionalProducer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::builder().add_service(TransactionalProducerServer::new(broker.clone()));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let mut options = TransactionalOptions::new("t");
    options.producer.max_block = retry_timeout;
    TransactionalProducer::new(Client::connect(&address).unwrap(), options).await.unwrap()
}

#[tokio::test]
async fn a_commit_is_retried_and_becomes_an_abort_when_too_late() {
    let broker = FakeBroker::default();
    let mut producer = producer(&broker, Duration::from_secs(60)).await;
    broker.errors.lock().unwrap().extend([(ErrorCode::NotCoordinator, ErrorAction::Retry); 2]);
    producer.start_end(true);
    assert_eq!(producer.wait_for_end().await, Ok(None));

    broker.errors.lock().unwrap().push_back((ErrorCode::InvalidTxnState, ErrorAction::Abort));
    producer.start_end(true);
    let aborted = producer.wait_for_end().await.unwrap().unwrap();
    assert_eq!(aborted.code(), ErrorCode::InvalidTxnState);
    assert_eq!(producer.identity.producer_epoch, 2);
    assert_eq!(*broker.requests.lock().unwrap(), [(0, true), (0, true), (0, true), (1, true), (1, false)]);

    broker.errors.lock().unwrap().push_back((ErrorCode::ProducerFenced, ErrorAction::GiveUp));
    producer.start_end(false);
    assert!(matches!(producer.begin().await.err(), Some(TransactionError::Fenced(_))));
}

#[tokio::test]
async fn the_next_transaction_waits_until_the_end_of_the_last_one_is_known() {
    let broker = FakeBroker::default();
    let mut producer = producer(&broker, Duration::ZERO).await;
    broker.errors.lock().unwrap().extend([(ErrorCode::NotCoordinator, ErrorAction::Retry); 2]);
    producer.start_end(true);
    for _ in 0..2 {
        assert!(matches!(producer.begin().await.err(), Some(TransactionError::Unknown(_))));
    }
    drop(producer.begin().await.unwrap());
    assert_eq!(producer.identity.producer_epoch, 1);
    assert_eq!(*broker.requests.lock().unwrap(), [(0, true); 3], "a transaction without records has no end");
}
