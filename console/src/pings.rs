//! Which brokers have stopped answering. The cluster fences one that hangs only after its session timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// A little less than the time between a page's heartbeats: the one after an unanswered ping shows it.
const SILENT_AFTER: Duration = Duration::from_millis(900);

#[derive(Default)]
pub struct Pings(Mutex<BTreeMap<u32, Ping>>);

struct Ping {
    is_answered: oneshot::Receiver<bool>,
    /// When the first ping after the last answer was sent. `None` if there never was an answer: the broker's address
    /// may not be meant for this node.
    waiting_since: Option<Instant>,
}

impl Pings {
    /// Returns the silent brokers at once, and pings each for the next call, unless its last ping is under way.
    pub fn silent(
        &self,
        brokers: impl IntoIterator<Item = (u32, impl Future<Output = bool> + Send + 'static)>,
    ) -> BTreeSet<u32> {
        let mut pings = self.0.locked();
        let mut earlier = std::mem::take(&mut *pings);
        for (id, ping) in brokers {
            let waiting_since = match earlier.remove(&id).map(|mut last| (last.is_answered.try_recv(), last))
            {
                Some((Err(TryRecvError::Empty), last)) => {
                    pings.insert(id, last);
                    continue;
                }
                Some((Ok(true), _)) => Some(Instant::now()),
                Some((_, last)) => last.waiting_since,
                None => None,
            };
            let (reply, is_answered) = oneshot::channel();
            tokio::spawn(async move { reply.send(ping.await) });
            pings.insert(id, Ping { is_answered, waiting_since });
        }
        let is_silent = |ping: &Ping| ping.waiting_since.is_some_and(|since| since.elapsed() >= SILENT_AFTER);
        pings.iter().filter(|(_, ping)| is_silent(ping)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At which of a page's heartbeats a broker is silent whose pings take so many milliseconds, and end so.
    async fn silent_at(outcomes: &[(u64, bool)]) -> Vec<usize> {
        let (pings, mut found) = (Pings::default(), Vec::new());
        for (beat, &(ms, is_answered)) in outcomes.iter().enumerate() {
            let ping = async move {
                tokio::time::sleep(Duration::from_millis(ms)).await;
                is_answered
            };
            found.extend(pings.silent([(2, ping)]).contains(&2).then_some(beat));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        found
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_silent_from_a_missing_answer_until_the_next_one() {
        let (quick, hanging, refused) = ((5, true), (2_500, true), (5, false));
        assert_eq!(silent_at(&[quick, hanging, quick, quick, quick]).await, [2, 3]);
        assert_eq!(silent_at(&[quick, refused, refused, quick, quick]).await, [2, 3]);
        assert!(silent_at(&[refused; 4]).await.is_empty(), "it could never be reached");
    }
}
