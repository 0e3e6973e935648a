//! This process's clocks, and the [`ClusterTime`] made from them and the other brokers' clocks.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::Notify;
use vltava_model::NodeId;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::BrokerClock;

use crate::cluster_time::{ClusterTime, HoldReason, JUMP_MS};

pub struct Clock {
    /// [`ClusterTime`] minus the monotonic clock. Atomic, because appends read the time and must not wait for
    /// a lock.
    lead: AtomicI64,
    state: Mutex<ClockState>,
    /// Notified when [`Self::corrected_ms`] changes, and when the time is confirmed.
    pub corrected: Notify,
}

struct ClockState {
    time: ClusterTime,
    /// What [`Clock::report`] logged last.
    logged: LoggedStatus,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct LoggedStatus {
    hold: Option<HoldReason>,
    is_wrong: bool,
}

/// This machine's wall clock, in milliseconds since 1970.
pub fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// A clock that cannot be set and keeps running during suspend. Outside Linux that is the monotonic clock.
#[cfg(target_os = "linux")]
const STEADY: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const STEADY: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// Milliseconds since boot. With a clock that stops during suspend, every resume would look like a jump of
/// the wall clock.
fn monotonic_ms() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writes.
    let result = unsafe { libc::clock_gettime(STEADY, &raw mut time) };
    assert_eq!(result, 0, "Linux has this clock since version 2.6.39");
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

/// How far this machine's wall clock is ahead of the monotonic one.
fn own_lead() -> i64 {
    wall_ms().saturating_sub(monotonic_ms())
}

impl Default for Clock {
    fn default() -> Self {
        let own = own_lead();
        let state = ClockState { time: ClusterTime::new(own), logged: LoggedStatus::default() };
        Self { lead: AtomicI64::new(own), state: Mutex::new(state), corrected: Notify::new() }
    }
}

impl Clock {
    fn state(&self) -> MutexGuard<'_, ClockState> {
        self.state.locked()
    }

    /// The cluster's time, in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        monotonic_ms().saturating_add(self.lead.load(Ordering::Relaxed))
    }

    /// The time from which a delay counts, so that it does not end early.
    pub fn latest_ms(&self) -> i64 {
        let (now, own) = (monotonic_ms(), own_lead());
        self.state().time.latest_at(now, own)
    }

    /// Updates the time from the brokers' clocks, as sent by the active controller. `voters` is the
    /// number of brokers that have a vote on the time, including this one.
    pub fn update(&self, me: NodeId, clocks: &[BrokerClock], voters: usize) {
        let now = monotonic_ms();
        let others = clocks.iter().filter(|clock| clock.broker_id != me.get());
        let leads: Vec<i64> =
            others.filter_map(|clock| Some(clock.wall_clock_ms?.saturating_sub(now))).collect();
        let own = own_lead();
        let mut state = self.state();
        let before = (state.time.corrected_ms(), state.time.is_confirmed());
        state.time.compare(now, own, &leads, voters);
        self.lead.store(state.time.at(0), Ordering::Relaxed);
        if (state.time.corrected_ms(), state.time.is_confirmed()) != before {
            self.corrected.notify_one();
        }
    }

    /// The time until which appends got timestamps that were too early, if any did.
    pub fn corrected_ms(&self) -> Option<i64> {
        self.state().time.corrected_ms()
    }

    /// The time that retention may use, in milliseconds since 1970, or why retention by time is on hold.
    pub fn certain_ms(&self) -> Result<i64, HoldReason> {
        let now = monotonic_ms();
        let own = own_lead();
        let mut state = self.state();
        let certain = state.time.certain(now, own);
        self.lead.store(state.time.at(0), Ordering::Relaxed);
        certain
    }

    /// The time by which a coordinator that started at `started_ms` may expire state with this `lifetime`. It is `None`
    /// while the time is uncertain, and for one lifetime after a correction, because what was stored before looks too old.
    /// For the corrections that this process has not seen, pass the result to [`vltava_metadata::Image::expiry_time_ms`].
    pub fn expiry_ms(&self, started_ms: i64, lifetime: Duration) -> Option<i64> {
        let now_ms = self.certain_ms().ok()?;
        let is_recent =
            |at_ms: i64| at_ms > started_ms && u128::from(now_ms.abs_diff(at_ms)) < lifetime.as_millis();
        (!self.corrected_ms().is_some_and(is_recent)).then_some(now_ms)
    }

    /// The time for appends; `None` while it is unconfirmed. Unlike [`Self::certain_ms`], also known after the only broker's
    /// clock has jumped.
    pub fn confirmed_ms(&self) -> Option<i64> {
        self.state().time.is_confirmed().then(|| self.now_ms())
    }

    /// How far this machine's wall clock is ahead of the cluster's time. It is 0 while that time is uncertain,
    /// because the wall clock may be the one that is right.
    pub fn error_ms(&self) -> i64 {
        if self.certain_ms().is_err() {
            return 0;
        }
        let own = own_lead();
        self.state().time.error_ms(own)
    }

    /// Logs changes since the last call: whether retention by time is on hold, and whether this machine's
    /// clock is wrong.
    pub fn report(&self) {
        let hold = self.certain_ms().err();
        let error_ms = self.error_ms();
        let is_wrong = error_ms.saturating_abs() > JUMP_MS;
        let before = std::mem::replace(&mut self.state().logged, LoggedStatus { hold, is_wrong });
        match hold {
            Some(reason) if before.hold != hold => {
                tracing::warn!(%reason, "retention by time is on hold: no record, offset or transactional id is deleted for its age");
            }
            None if before.hold.is_some() => tracing::info!("retention by time resumes"),
            Some(_) | None => {}
        }
        if is_wrong && !before.is_wrong {
            let ahead_s = error_ms / 1000;
            tracing::warn!(
                ahead_s,
                "this machine's clock is wrong: retention uses the other brokers' clocks"
            );
        } else if before.is_wrong && !is_wrong {
            tracing::info!("this machine's clock agrees with the other brokers' again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_includes_time_in_suspend() {
        // `/proc/uptime` includes the time in suspend, too.
        let shown = std::fs::read_to_string("/proc/uptime").unwrap();
        let seconds: f64 = shown.split_whitespace().next().unwrap().parse().unwrap();
        let difference = monotonic_ms() - (seconds * 1000.0) as i64;
        assert!(difference.abs() < 5_000, "{difference} ms");
        let clock = Clock::default();
        assert!((clock.now_ms() - wall_ms()).abs() < 1_000);
    }

    #[test]
    fn nothing_expires_while_the_time_is_uncertain_or_soon_after_it_was_behind() {
        let clock = Clock::default();
        let day = Duration::from_secs(86_400);
        let started_ms = clock.now_ms();
        assert_eq!(clock.expiry_ms(started_ms, day), None);
        let peers = [2, 3]
            .map(|broker_id| BrokerClock { broker_id, wall_clock_ms: Some(started_ms + 30 * 86_400_000) });
        clock.update(NodeId::new(1), &peers, 3);
        assert_eq!(clock.expiry_ms(started_ms, day), None);
        assert!(clock.expiry_ms(started_ms, Duration::ZERO).is_some());
        assert!(
            clock.expiry_ms(clock.now_ms(), day).is_some(),
            "a later coordinator has stored nothing by the wrong clock"
        );
    }

    #[test]
    fn a_clock_that_was_corrected_is_not_called_wrong_while_the_time_is_uncertain() {
        let clock = Clock::default();
        clock.state().time = ClusterTime::new(own_lead() + 86_400_000);
        assert_eq!(clock.certain_ms(), Err(HoldReason::Unconfirmed));
        assert_eq!(clock.error_ms(), 0);
        clock.update(NodeId::new(1), &[], 1);
        assert_eq!(clock.certain_ms(), Err(HoldReason::Jumped));
        assert_eq!(clock.error_ms(), 0);
    }
}
