//! A leader whose disk is far slower than the other voters' lets them elect one of their own.
//!
//! The evidence is an entry that they have committed without it. It then sends nothing more, so its lease ends at the same
//! time for it and for them. If all disks are slow, no entry is committed that early, and it stays.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_model::FAR_SLOWER;
use vltava_model::locking::MutexExt;
use vltava_threads::Pauses;

use super::Raft;

/// If the others elect nobody within this many election timeouts, the leader continues.
const SILENCE_TIMEOUTS: u32 = 4;

pub(crate) struct SlowLeader {
    /// The end of this voter's durable log.
    durable_end: Box<dyn Fn() -> u64 + Send + Sync>,
    pauses: Pauses,
    election_timeout: Duration,
    /// Oldest first.
    unstored: VecDeque<CommittedEntry>,
    silence: Silence,
}

struct CommittedEntry {
    index: u64,
    committed_at: Instant,
    /// How much later this voter may store it.
    allowance: Duration,
}

/// Whether the leader is handing over. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Silence(Arc<Mutex<Option<SilentTerm>>>);

#[derive(Clone, Copy)]
struct SilentTerm {
    term: u64,
    until: Instant,
}

impl Silence {
    pub(crate) fn is_kept_in(&self, term: u64) -> bool {
        self.0.locked().is_some_and(|it| it.term == term && Instant::now() < it.until)
    }
}

impl SlowLeader {
    pub(crate) fn new(raft: &Raft, pauses: Pauses, election_timeout: Duration) -> Self {
        let progress = raft.watch_log_progress();
        let durable_end =
            move || progress.get().and_then(|it| it.last_log_id).map_or(0, |last| last.index + 1);
        Self::with(Box::new(durable_end), pauses, election_timeout)
    }

    fn with(
        durable_end: Box<dyn Fn() -> u64 + Send + Sync>,
        pauses: Pauses,
        election_timeout: Duration,
    ) -> Self {
        Self { durable_end, pauses, election_timeout, unstored: VecDeque::new(), silence: Silence::default() }
    }

    pub(crate) fn silence(&self) -> Silence {
        self.silence.clone()
    }

    /// Records an entry that was committed `took` after it was proposed.
    pub(crate) fn record_commit(&mut self, index: u64, took: Duration) {
        let allowance = self.election_timeout.max(took * FAR_SLOWER);
        self.unstored.push_back(CommittedEntry { index, committed_at: Instant::now(), allowance });
    }

    /// Waits until this voter's disk is far behind. It is cancel safe.
    pub(crate) async fn until_due(&mut self) {
        loop {
            let durable_end = (self.durable_end)();
            self.unstored.retain(|entry| entry.index >= durable_end);
            let Some(oldest) = self.unstored.front() else { return std::future::pending().await };
            match oldest.allowance.saturating_sub(self.pauses.elapsed(oldest.committed_at)) {
                Duration::ZERO => return,
                left => sleep(left).await,
            }
        }
    }

    /// Stops the heartbeats of a term, and returns until when. The caller must propose nothing meanwhile.
    pub(crate) fn begin(&mut self, term: u64) -> Instant {
        let until = Instant::now() + self.election_timeout * SILENCE_TIMEOUTS;
        *self.silence.0.locked() = Some(SilentTerm { term, until });
        until
    }

    /// Forgets the entries of an earlier activation, which another leader may have replaced by a snapshot.
    pub(crate) fn reset(&mut self) {
        self.unstored.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_is_due_only_if_the_others_were_far_faster() {
        let ms = Duration::from_millis;
        let durable_end = Arc::new(AtomicU64::new(0));
        let end = durable_end.clone();
        let mut slow_leader =
            SlowLeader::with(Box::new(move || end.load(Ordering::Relaxed)), Pauses::default(), ms(1_000));
        slow_leader.record_commit(0, ms(3_000));
        assert!(timeout(ms(20_000), slow_leader.until_due()).await.is_err(), "all disks are slow");
        durable_end.store(1, Ordering::Relaxed);
        assert!(timeout(ms(60_000), slow_leader.until_due()).await.is_err(), "it has stored everything");
        slow_leader.record_commit(1, ms(5));
        assert!(timeout(ms(999), slow_leader.until_due()).await.is_err());
        assert!(timeout(ms(2), slow_leader.until_due()).await.is_ok());
        let until = slow_leader.begin(7);
        assert!(slow_leader.silence().is_kept_in(7) && !slow_leader.silence().is_kept_in(8));
        tokio::time::sleep_until(until).await;
        assert!(!slow_leader.silence().is_kept_in(7));
    }
}
