//! The size and the memory of a delivery. The memory is held until the client has read it.

use vltava_broker_core::request_memory::{ResponsePermit, StreamMemory};
use vltava_broker_grpc::plain::memory_size;
use vltava_proto::pubsub::{Record, SubscribeResponse};

/// A quarter of gRPC's default message limit.
const DELIVERY_BYTES_MAX: usize = 1 << 20;

/// A response, and the memory that it holds until it is sent. The default is a heartbeat.
#[derive(Default)]
pub struct Delivery {
    pub response: SubscribeResponse,
    pub memory: Option<ResponsePermit>,
}

pub struct DeliveryCredit {
    pub bytes: usize,
    permit: ResponsePermit,
}

impl DeliveryCredit {
    /// While memory is short, it waits for the deliveries of the subscriber's own connection.
    pub async fn acquire(memory: &StreamMemory, first_record_bytes: usize) -> Self {
        let permit = memory.acquire(DELIVERY_BYTES_MAX.max(first_record_bytes)).await;
        Self { bytes: permit.bytes(), permit }
    }

    /// Takes at least one of the records, and at most `count_max`.
    pub fn fill(self, source: &mut std::vec::IntoIter<Record>, count_max: usize) -> Delivery {
        let mut count = 0;
        let mut bytes = 0;
        for size in source.as_slice().iter().take(count_max).map(memory_size) {
            if count > 0 && bytes + size > self.bytes {
                break;
            }
            count += 1;
            bytes += size;
        }
        let records = source.take(count).collect();
        Delivery {
            response: SubscribeResponse { records, ..SubscribeResponse::default() },
            memory: Some(self.permit.resized(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use vltava_broker_core::request_memory::ResponseMemory;

    use super::*;

    #[test]
    fn unread_deliveries_block_only_the_subscribers_of_their_connection() {
        let budget = ResponseMemory::new(8 << 20, 8 << 20);
        let record = Record { value: Some(vec![0; 1 << 20].into()), ..Record::default() };
        let deliver = |connection| {
            let subscriber = budget.stream(Some(connection));
            let credit = DeliveryCredit::acquire(&subscriber, memory_size(&record)).now_or_never()?;
            Some(credit.fill(&mut vec![record.clone(); 9].into_iter(), 9))
        };
        let unread: Vec<_> = (0..100).map_while(|_| deliver(1)).collect();
        assert_eq!(unread.iter().map(|it| it.response.records.len()).collect::<Vec<_>>(), [1, 1, 1]);
        assert!((0..5).all(|_| deliver(2).is_some()));
    }
}
