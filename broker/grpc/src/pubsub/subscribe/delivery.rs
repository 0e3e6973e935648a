//! The size and the memory of a delivery. Its memory is held until the client reads it, which may be never, so no
//! subscriber ever waits for the deliveries of another.

use std::sync::Arc;

use tokio::sync::Semaphore;
use vltava_broker_core::request_memory::{MemoryPermit, RequestMemory, shrink};
use vltava_proto::pubsub::{Record, SubscribeResponse};

use crate::plain::memory_size;

/// A quarter of gRPC's default message limit.
const DELIVERY_BYTES_MAX: usize = 1 << 20;
/// The limit while the budget is exhausted.
const OVERDRAFT_BYTES: usize = 32 << 10;

/// A response, and the memory that it holds until it is sent. The default is a heartbeat.
#[derive(Default)]
pub struct Delivery {
    pub response: SubscribeResponse,
    pub memory: Option<MemoryPermit>,
}

pub struct DeliveryCredit {
    pub bytes: usize,
    permit: Option<MemoryPermit>,
}

impl DeliveryCredit {
    /// If the budget is exhausted, it waits for the subscriber's own `overdraft`, which allows one small delivery or
    /// one record at a time.
    pub async fn acquire(
        budget: &RequestMemory,
        overdraft: &Arc<Semaphore>,
        first_record_bytes: usize,
    ) -> Self {
        let mut permit = None;
        let bytes = budget.take_for_records(DELIVERY_BYTES_MAX.max(first_record_bytes), &mut permit);
        if bytes >= OVERDRAFT_BYTES.max(first_record_bytes) {
            return Self { bytes, permit };
        }
        drop(permit);
        Self { bytes: OVERDRAFT_BYTES, permit: overdraft.clone().acquire_owned().await.ok() }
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
            memory: shrink(self.permit, bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn unread_deliveries_exceed_the_budget_by_one_and_block_only_their_subscriber() {
        let budget = RequestMemory::new(4 << 20);
        let record = Record { value: Some(vec![0; 1 << 20].into()), ..Record::default() };
        let deliver = |overdraft: &Arc<Semaphore>| {
            let credit = DeliveryCredit::acquire(&budget, overdraft, memory_size(&record)).now_or_never()?;
            Some(credit.fill(&mut vec![record.clone(); 9].into_iter(), 9))
        };
        let stalled = Arc::new(Semaphore::new(1));
        let unread: Vec<_> = (0..100).map_while(|_| deliver(&stalled)).collect();
        assert_eq!(unread.iter().map(|it| it.response.records.len()).collect::<Vec<_>>(), [1, 1, 1]);
        let reading = Arc::new(Semaphore::new(1));
        assert!((0..5).all(|_| deliver(&reading).is_some()));
    }
}
