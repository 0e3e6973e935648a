//! Admin calls for transactions. Any broker lists them and aborts hanging ones; other calls are redirected to
//! the transactional id's coordinator.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::ErrorCode;
use vltava_proto::codec::ADMIN_REQUEST_BYTES;
use vltava_proto::v1::transaction_admin_client::TransactionAdminClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::backoff::Backoff;
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

/// Bytes of partition names per request. Far below the brokers' limit, because the response is larger than
/// the request.
const PARTITION_BYTES_MAX: usize = ADMIN_REQUEST_BYTES / 8;

/// How many of the leading partitions fit into one request.
fn count_fitting(partitions: &[NamedPartition]) -> usize {
    let mut bytes = 0;
    let fitting = partitions.iter().take_while(|at| {
        bytes += at.topic.len() + 16;
        bytes <= PARTITION_BYTES_MAX
    });
    fitting.count().max(1)
}

impl Admin {
    /// Lists transactional ids, filtered by `states` unless that is empty, and with `open_for` by the minimum
    /// age of the open transaction. See [`ListTransactionsResponse::error`] for those that are missing.
    ///
    /// # Errors
    /// When no broker responds; `INVALID_REQUEST` for an unknown state.
    pub async fn list_transactions(
        &self,
        states: Vec<String>,
        open_for: Option<Duration>,
    ) -> Result<ListTransactionsResponse, ClientError> {
        let open_for_ms = open_for.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let request = ListTransactionsRequest { here: false, states, open_for_ms };
        call!(self, TransactionAdminClient, list_transactions, request.clone(), CallKind::ReadOnly)
    }

    /// Shows a transactional id: its producer, and the partitions of its open transaction.
    ///
    /// # Errors
    /// `TRANSACTIONAL_ID_NOT_FOUND` when there is none; when its coordinator can't be reached.
    pub async fn describe_transaction(&self, id: &str) -> Result<DescribeTransactionResponse, ClientError> {
        let request = DescribeTransactionRequest { transactional_id: id.to_owned() };
        call!(self, TransactionAdminClient, describe_transaction, request.clone(), CallKind::ReadOnly)
    }

    /// Lists the open transactions in partitions, optionally of one producer: one result per partition, in
    /// order.
    ///
    /// # Errors
    /// When no broker responds. A partition whose leader does not respond has the error in its result.
    pub async fn list_open_transactions(
        &self,
        partitions: Vec<NamedPartition>,
        producer_id: Option<u64>,
    ) -> Result<Vec<PartitionTransactions>, ClientError> {
        let mut found = Vec::with_capacity(partitions.len());
        let mut left = &partitions[..];
        while !left.is_empty() {
            let (next, later) = left.split_at(count_fitting(left));
            let request = ListOpenTransactionsRequest { partitions: next.to_vec(), here: false, producer_id };
            let response = call!(
                self,
                TransactionAdminClient,
                list_open_transactions,
                request.clone(),
                CallKind::ReadOnly
            )?;
            if response.partitions.len() != next.len() {
                let message = "a broker's response has other partitions than the request";
                return Err(ClientError::new(ErrorCode::UnknownServerError, message));
            }
            found.extend(response.partitions);
            left = later;
        }
        Ok(found)
    }

    /// Aborts the transaction that is open now, fences its producer, and waits until every partition has the
    /// end marker. Returns what was aborted.
    ///
    /// # Errors
    /// `TRANSACTIONAL_ID_NOT_FOUND` when there is none; `INVALID_TXN_STATE` when no transaction is open;
    /// `CONCURRENT_TRANSACTIONS` when the abort has begun, but some partitions don't write the marker in
    /// time; when its coordinator can't be reached.
    pub async fn abort_transaction(&self, id: &str) -> Result<ListedTransaction, ClientError> {
        let started_at = Instant::now();
        let described = self.describe_transaction(id).await?.transaction.unwrap_or_default();
        if described.open_for_ms.is_none() {
            let message = format!("'{id}' has no open transaction: its state is {}", described.state);
            return Err(ClientError::new(ErrorCode::InvalidTxnState, message));
        }
        // The producer id and epoch keep a later transaction from being aborted.
        let request = AbortTransactionRequest {
            transactional_id: id.to_owned(),
            producer_id: described.producer_id,
            producer_epoch: described.producer_epoch,
        };
        let wait = self.client.wait_for("aborting a transaction");
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        loop {
            match call!(
                self,
                TransactionAdminClient,
                abort_transaction,
                request.clone(),
                CallKind::Idempotent
            ) {
                Err(error)
                    if error.code() == ErrorCode::ConcurrentTransactions
                        && started_at.elapsed() < self.timeout =>
                {
                    wait.because(&error);
                    backoff.wait().await;
                }
                response => return response.map(|_| described),
            }
        }
    }

    /// Aborts a producer's open transaction in a partition, provided that no coordinator knows of it. Returns
    /// the aborted transaction.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` when the producer has no open transaction there; `INVALID_TXN_STATE` when a
    /// coordinator knows of it; when not all coordinators can be reached.
    pub async fn abort_hanging_transaction(
        &self,
        partition: NamedPartition,
        producer_id: u64,
    ) -> Result<OpenTransaction, ClientError> {
        let described = self.list_open_transactions(vec![partition.clone()], Some(producer_id)).await?;
        let mut described = described.into_iter().flat_map(|partition| partition.transactions);
        let hanging = described.find(|open| open.is_hanging);
        let request = AbortHangingTransactionRequest { partition: Some(partition), producer_id };
        let aborted = call!(
            self,
            TransactionAdminClient,
            abort_hanging_transaction,
            request.clone(),
            CallKind::Idempotent
        );
        match (aborted, hanging) {
            // An earlier attempt aborted it and the response was lost: nothing else ends a hanging
            // transaction.
            (Err(error), Some(hanging)) if error.code() == ErrorCode::ResourceNotFound => Ok(hanging),
            (aborted, _) => Ok(aborted?.aborted.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};

    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic::{Request, Response, Status};
    use vltava_proto::status;
    use vltava_proto::v1::transaction_admin_server::{TransactionAdmin, TransactionAdminServer};

    use super::*;
    use crate::cluster::Client;

    /// A fake broker with one transactional id, which fails aborts with `errors` first.
    #[derive(Clone, Default)]
    struct FakeBroker {
        described: Arc<Mutex<ListedTransaction>>,
        errors: Arc<Mutex<VecDeque<ErrorCode>>>,
        aborted: Arc<Mutex<Vec<AbortTransactionRequest>>>,
        hanging: Arc<Mutex<Option<OpenTransaction>>>,
    }

    #[tonic::async_trait]
    impl TransactionAdmin for FakeBroker {
        async fn list_transactions(
            &self,
            _: Request<ListTransactionsRequest>,
        ) -> Result<Response<ListTransactionsResponse>, Status> {
            Err(Status::unimplemented("not used by this test"))
        }

        async fn describe_transaction(
            &self,
            _: Request<DescribeTransactionRequest>,
        ) -> Result<Response<DescribeTransactionResponse>, Status> {
            let transaction = Some(self.described.lock().unwrap().clone());
            Ok(Response::new(DescribeTransactionResponse { transaction, ..Default::default() }))
        }

        async fn list_open_transactions(
            &self,
            request: Request<ListOpenTransactionsRequest>,
        ) -> Result<Response<ListOpenTransactionsResponse>, Status> {
            let transactions: Vec<_> = self.hanging.lock().unwrap().iter().cloned().collect();
            let open = |at: NamedPartition| PartitionTransactions {
                high_watermark: at.partition.into(),
                transactions: transactions.clone(),
                ..Default::default()
            };
            let partitions = request.into_inner().partitions.into_iter().map(open).collect();
            Ok(Response::new(ListOpenTransactionsResponse { partitions }))
        }

        async fn abort_transaction(
            &self,
            request: Request<AbortTransactionRequest>,
        ) -> Result<Response<AbortTransactionResponse>, Status> {
            self.aborted.lock().unwrap().push(request.into_inner());
            match self.errors.lock().unwrap().pop_front() {
                Some(code) => Err(status::status(code, "not yet")),
                None => Ok(Response::new(AbortTransactionResponse {})),
            }
        }

        async fn abort_hanging_transaction(
            &self,
            _: Request<AbortHangingTransactionRequest>,
        ) -> Result<Response<AbortHangingTransactionResponse>, Status> {
            Err(match self.hanging.lock().unwrap().take() {
                Some(_) => Status::unavailable("the response is lost"),
                None => status::status(ErrorCode::ResourceNotFound, "nothing is open"),
            })
        }
    }

    async fn serve(broker: FakeBroker) -> Admin {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = TransactionAdminServer::new(broker).max_decoding_message_size(ADMIN_REQUEST_BYTES);
        let server = Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Admin::new(Client::connect(&address).unwrap())
    }

    #[tokio::test]
    async fn many_partitions_are_split_over_several_requests() {
        let admin = serve(FakeBroker::default()).await;
        let topic = "t".repeat(200);
        let partitions = (0..10_000).map(|partition| NamedPartition { topic: topic.clone(), partition });
        let found = admin.list_open_transactions(partitions.collect(), None).await.unwrap();
        assert!(found.iter().map(|at| at.high_watermark).eq(0..10_000), "in order");
    }

    #[tokio::test]
    async fn an_abort_whose_response_was_lost_succeeds() {
        let hanging = OpenTransaction { producer_id: 7, is_hanging: true, ..OpenTransaction::default() };
        let broker =
            FakeBroker { hanging: Arc::new(Mutex::new(Some(hanging.clone()))), ..FakeBroker::default() };
        let admin = serve(broker).await;
        let partition = NamedPartition { topic: "orders".into(), partition: 0 };
        assert_eq!(admin.abort_hanging_transaction(partition.clone(), 7).await, Ok(hanging));
        let none = admin.abort_hanging_transaction(partition, 7).await.unwrap_err();
        assert_eq!(none.code(), ErrorCode::ResourceNotFound);
    }

    #[tokio::test]
    async fn an_abort_waits_for_the_end_of_the_transaction_that_was_seen() {
        let broker = FakeBroker::default();
        let admin = serve(broker.clone()).await;

        let none = admin.abort_transaction("billing").await.unwrap_err();
        assert_eq!(none.code(), ErrorCode::InvalidTxnState);
        assert!(broker.aborted.lock().unwrap().is_empty(), "an idle producer is not fenced");

        let open = ListedTransaction {
            producer_id: 7,
            producer_epoch: 3,
            open_for_ms: Some(0),
            ..ListedTransaction::default()
        };
        *broker.described.lock().unwrap() = open.clone();
        broker.errors.lock().unwrap().extend([ErrorCode::ConcurrentTransactions; 2]);
        assert_eq!(admin.abort_transaction("billing").await, Ok(open));
        let requests = broker.aborted.lock().unwrap().clone();
        let requests: Vec<_> = requests.iter().map(|it| (it.producer_id, it.producer_epoch)).collect();
        assert_eq!(requests, [(7, 3); 3]);
    }
}
