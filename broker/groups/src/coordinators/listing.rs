//! Lists the contents of all coordinators of a kind. Each broker responds for its own partitions, which may
//! move meanwhile, so a list is complete only when it covers all partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::TopicImage;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal};
use vltava_proto::v1::ListedGroup;

use super::topic::{InternalTopic, partition_of};

/// Timeout for one broker's response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for partitions that are moving or loading.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// An item that coordinators list.
pub trait ListItem: Send + 'static {
    /// The plural name, for messages.
    const WHAT: &'static str;

    /// The id, which determines its partition.
    fn id(&self) -> &str;
}

impl ListItem for ListedGroup {
    const WHAT: &'static str = "groups";

    fn id(&self) -> &str {
        &self.group_id
    }
}

/// One broker's part of a listing.
pub struct ListingPart<T> {
    /// In any order.
    pub listed: Vec<T>,
    /// The partitions that it covers completely.
    pub covered: Vec<u32>,
}

/// The merged responses of all reachable coordinators.
pub struct Listing<T> {
    /// Sorted by id.
    pub listed: Vec<T>,
    /// The partitions that it covers completely.
    pub covered: BTreeSet<PartitionIndex>,
    /// Why the other partitions are missing, if any are.
    pub missing: Option<Refusal>,
}

/// Lists the whole cluster. `ask` fetches one broker's part; that broker may be this one.
///
/// # Errors
/// `BROKER_NOT_AVAILABLE` without current metadata.
pub async fn list_cluster<T: ListItem, F>(
    state: &BrokerState,
    topic: &InternalTopic,
    ask: impl Fn(NodeId) -> F,
) -> Result<Listing<T>, Refusal>
where
    F: Future<Output = Result<ListingPart<T>, Refusal>> + Send + 'static,
{
    let mut retry = Retry::within(LISTING_TIMEOUT);
    let mut listing = Listing::new();
    loop {
        let image = state.image();
        let Some(topic) = topic.find(&image) else {
            state.check_current(&image)?;
            return Ok(Listing::new());
        };
        listing.fetch_missing(topic, &ask).await;
        if listing.missing.is_none() || !retry.pause().await {
            listing.listed.sort_unstable_by(|a, b| a.id().cmp(b.id()));
            return Ok(listing);
        }
    }
}

impl<T: ListItem> Listing<T> {
    const fn new() -> Self {
        Self { listed: Vec::new(), covered: BTreeSet::new(), missing: None }
    }

    /// Queries the coordinators of the partitions that are not covered yet.
    async fn fetch_missing<F>(&mut self, topic: &TopicImage, ask: impl Fn(NodeId) -> F)
    where
        F: Future<Output = Result<ListingPart<T>, Refusal>> + Send + 'static,
    {
        let mut coordinators = BTreeSet::new();
        let mut reason = "they are being loaded".to_owned();
        for (index, partition) in topic.partitions().filter(|(index, _)| !self.covered.contains(index)) {
            match partition.leader {
                Some(leader) => _ = coordinators.insert(leader),
                None => reason = format!("{}-{index} has no leader now", topic.name),
            }
        }
        let tasks: JoinSet<_> = coordinators.into_iter().map(ask).collect();
        let all = topic.partitions().count();
        for response in tasks.join_all().await {
            match response {
                Ok(part) => self.merge(part, all),
                Err(refusal) => reason = refusal.message,
            }
        }
        let missing = all.saturating_sub(self.covered.len());
        let what = T::WHAT;
        let topic = &topic.name;
        self.missing = (missing > 0).then(|| {
            let message =
                format!("the {what} of {missing} of the {all} partitions of {topic} are missing: {reason}");
            Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
        });
    }

    /// Adds the partitions that are not covered yet: one that moved meanwhile may be in two responses.
    fn merge(&mut self, part: ListingPart<T>, partitions: usize) {
        let covered = part.covered.into_iter().map(PartitionIndex::new);
        let new: BTreeSet<_> = covered.filter(|index| !self.covered.contains(index)).collect();
        let is_new = |listed: &T| {
            partition_of(listed.id(), partitions).is_some_and(|partition| new.contains(&partition))
        };
        self.listed.extend(part.listed.into_iter().filter(is_new));
        self.covered.extend(new);
    }

    /// The covered partitions, in the form of protocol messages.
    pub fn covered(&self) -> Vec<u32> {
        self.covered.iter().map(|index| index.get()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An id, and the broker that listed it.
    type TestItem = (&'static str, u32);

    impl ListItem for TestItem {
        const WHAT: &'static str = "ids";

        fn id(&self) -> &str {
            self.0
        }
    }

    #[test]
    fn an_item_that_moves_is_listed_once() {
        // With two partitions, `a` is in the second one and `b` in the first.
        let mut listing = Listing::<TestItem>::new();
        listing.merge(ListingPart { listed: vec![("a", 1)], covered: vec![1] }, 2);
        listing.merge(ListingPart { listed: vec![("b", 2), ("a", 2)], covered: vec![0, 1] }, 2);
        assert_eq!((listing.listed.as_slice(), listing.covered()), (&[("a", 1), ("b", 2)][..], vec![0, 1]));
    }
}
