//! The current stream of each member: the newest one. A client may reconnect before its old stream is known
//! to be broken.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::oneshot;
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::locking::MutexExt;

type MemberKey = (GroupId, MemberId);

#[derive(Default)]
pub struct MemberStreams {
    current: Mutex<HashMap<MemberKey, (u64, oneshot::Sender<()>)>>,
    last: AtomicU64,
}

/// Makes a stream the member's current one, until it is dropped or replaced.
pub struct StreamLease {
    streams: Arc<MemberStreams>,
    key: MemberKey,
    number: u64,
    replaced: oneshot::Receiver<()>,
}

impl MemberStreams {
    fn all(&self) -> MutexGuard<'_, HashMap<MemberKey, (u64, oneshot::Sender<()>)>> {
        self.current.locked()
    }

    /// Registers a stream for a member, and replaces the previous one.
    pub fn register(self: &Arc<Self>, group: &GroupId, member: &MemberId) -> StreamLease {
        let key = (group.clone(), member.clone());
        let (replace, replaced) = oneshot::channel();
        let number = self.last.fetch_add(1, Ordering::Relaxed);
        // This drops the previous stream's sender, which ends that stream.
        self.all().insert(key.clone(), (number, replace));
        StreamLease { streams: self.clone(), key, number, replaced }
    }
}

impl StreamLease {
    /// Whether a newer stream has replaced this one.
    pub fn is_replaced(&mut self) -> bool {
        self.replaced.try_recv() == Err(oneshot::error::TryRecvError::Closed)
    }

    /// Waits until a newer stream replaces this one.
    pub async fn replaced(&mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.replaced).await;
    }
}

impl Drop for StreamLease {
    fn drop(&mut self) {
        let mut all = self.streams.all();
        if all.get(&self.key).is_some_and(|(number, _)| *number == self.number) {
            all.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_newest_stream_replaces_older_ones() {
        let streams = Arc::new(MemberStreams::default());
        let group = GroupId::from("g");
        let member = MemberId::from("m");
        let mut first = streams.register(&group, &member);
        assert!(!first.is_replaced());
        let mut second = streams.register(&group, &member);
        first.replaced().await;
        assert!(first.is_replaced() && !second.is_replaced());
        drop(first);
        let waits = tokio::time::timeout(std::time::Duration::from_millis(1), second.replaced());
        assert!(waits.await.is_err(), "the end of an older stream changes nothing");
        drop(second);
        assert!(streams.all().is_empty());
    }
}
