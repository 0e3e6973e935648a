//! The time for retention and timestamps. It is the cluster's, since one machine's clock may be wrong by any
//! amount.
//!
//! A wall clock is described by its *lead*: how far it is ahead of this machine's monotonic clock, which
//! includes suspend. A lead changes only when the clock is set. If a majority of the brokers agrees, the time
//! is the monotonic clock plus the median of their leads. Pure: every clock is an argument, in milliseconds.

/// The largest adjustment of the clock at run time that does not count as a jump.
pub const JUMP_MS: i64 = 10_000;

/// The largest distance from the median at which a clock agrees with it.
const AGREEMENT_MS: i64 = 60_000;

/// How long a majority must report an earlier time before the time jumps back. A heartbeat that was delayed, for example by a
/// paused VM, also looks like that, and the jump forward after it would restart retention.
const STEP_BACK_DELAY_MS: i64 = 5_000;

/// Why retention by time is on hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HoldReason {
    /// No majority has reported a time since this process started.
    #[error(
        "no majority of the brokers has reported its time: start the stopped brokers, and unregister those that are gone"
    )]
    Unconfirmed,
    /// A majority has reported, but none has agreed since this process started.
    #[error("no majority of the brokers agrees on the time: set their clocks")]
    Disagreement,
    /// This is the only broker, and its clock was set.
    #[error(
        "the wall clock jumped while this broker ran, and no other broker is available to confirm the time: check the clock, then restart"
    )]
    Jumped,
}

/// Where the time comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TimeSource {
    /// This machine's clock as it was at startup, not confirmed yet.
    Unconfirmed,
    /// The same, although enough brokers have reported.
    Disputed,
    /// This machine's clock, because there is no other.
    Own,
    /// The same, after it jumped.
    Jumped,
    /// The median of several brokers. It stays valid when they stop reporting.
    Median,
}

#[derive(Clone, Debug)]
pub struct ClusterTime {
    lead: i64,
    source: TimeSource,
    corrected_ms: Option<i64>,
    /// The monotonic time since which a majority has reported a much earlier time.
    step_back_since_ms: Option<i64>,
}

impl ClusterTime {
    /// `own` is the lead of this machine's wall clock at startup.
    pub fn new(own: i64) -> Self {
        Self { lead: own, source: TimeSource::Unconfirmed, corrected_ms: None, step_back_since_ms: None }
    }

    /// The time when the monotonic clock shows `monotonic_ms`.
    pub fn at(&self, monotonic_ms: i64) -> i64 {
        monotonic_ms.saturating_add(self.lead)
    }

    /// How far this machine's wall clock is ahead of the time.
    pub fn error_ms(&self, own: i64) -> i64 {
        own.saturating_sub(self.lead)
    }

    /// The later of the time and this machine's wall clock, unless that is wrong. Reports of other clocks are as old as
    /// the network is slow, so their median may be behind although all clocks are right.
    pub fn latest_at(&self, monotonic_ms: i64, own: i64) -> i64 {
        let ahead_ms = Some(self.error_ms(own)).filter(|error_ms| (0..=AGREEMENT_MS).contains(error_ms));
        self.at(monotonic_ms).saturating_add(ahead_ms.unwrap_or(0))
    }

    /// Compares this machine's clock with those that other brokers reported. `brokers` counts all that have a
    /// vote, including this one.
    pub fn compare(&mut self, monotonic_ms: i64, own: i64, others: &[i64], brokers: usize) {
        if brokers <= 1 {
            // When the other voters leave, a clock that they had outvoted must not become the source.
            if self.source != TimeSource::Median || self.error_ms(own).saturating_abs() <= JUMP_MS {
                self.follow_own_clock(own);
            }
            return;
        }
        let mut leads: Vec<i64> = others.iter().copied().chain([own]).collect();
        leads.sort_unstable();
        let median = leads[(leads.len() - 1) / 2];
        let agrees = |lead: &&i64| lead.abs_diff(median) <= AGREEMENT_MS.unsigned_abs();
        if leads.iter().filter(agrees).count() * 2 <= brokers {
            if self.source != TimeSource::Median {
                let has_majority = leads.len() * 2 > brokers;
                self.source = if has_majority { TimeSource::Disputed } else { TimeSource::Unconfirmed };
            }
            return;
        }
        if self.source == TimeSource::Median && self.lead.saturating_sub(median) > JUMP_MS {
            let since_ms = *self.step_back_since_ms.get_or_insert(monotonic_ms);
            if monotonic_ms - since_ms < STEP_BACK_DELAY_MS {
                return;
            }
        }
        self.step_back_since_ms = None;
        if median.saturating_sub(self.lead) > JUMP_MS {
            self.corrected_ms = Some(monotonic_ms.saturating_add(median));
        }
        self.lead = median;
        self.source = TimeSource::Median;
    }

    /// Without other brokers, the local clock is the source unless it jumps.
    fn follow_own_clock(&mut self, own: i64) {
        if self.source == TimeSource::Jumped || self.error_ms(own).saturating_abs() > JUMP_MS {
            self.source = TimeSource::Jumped;
            // Either may be right. The later one makes no record look too old.
            self.lead = self.lead.max(own);
        } else {
            self.source = TimeSource::Own;
            self.lead = own;
        }
    }

    /// When the time was last corrected forwards. Records appended before that got timestamps that are too
    /// early, and would look older than they are.
    pub fn corrected_ms(&self) -> Option<i64> {
        self.corrected_ms
    }

    pub fn is_confirmed(&self) -> bool {
        !matches!(self.source, TimeSource::Unconfirmed | TimeSource::Disputed)
    }

    /// The time that retention may use, or why retention by time is on hold.
    pub fn certain(&mut self, monotonic_ms: i64, own: i64) -> Result<i64, HoldReason> {
        if self.source == TimeSource::Own {
            self.follow_own_clock(own);
        }
        match self.source {
            TimeSource::Unconfirmed => Err(HoldReason::Unconfirmed),
            TimeSource::Disputed => Err(HoldReason::Disagreement),
            TimeSource::Jumped => Err(HoldReason::Jumped),
            TimeSource::Own | TimeSource::Median => Ok(self.at(monotonic_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    /// The lead of a clock that is right.
    const RIGHT: i64 = 1_000 * DAY;
    /// From minutes to ten years, either way.
    const ERRORS: [i64; 6] = [120_000, -120_000, 30 * DAY, -30 * DAY, 3_650 * DAY, -3_650 * DAY];

    #[test]
    fn one_wrong_clock_of_three_is_outvoted_on_every_broker() {
        for error in ERRORS {
            let mut wrong = ClusterTime::new(RIGHT + error);
            assert_eq!(wrong.certain(5, RIGHT + error), Err(HoldReason::Unconfirmed));
            wrong.compare(10, RIGHT + error, &[RIGHT, RIGHT], 3);
            assert_eq!(wrong.certain(20, RIGHT + error), Ok(RIGHT + 20));
            assert_eq!(wrong.error_ms(RIGHT + error), error);
            let mut right = ClusterTime::new(RIGHT);
            right.compare(10, RIGHT, &[RIGHT, RIGHT + error], 3);
            assert_eq!(right.certain(20, RIGHT), Ok(RIGHT + 20));
        }
    }

    #[test]
    fn a_clock_that_jumps_later_changes_nothing_also_when_another_broker_stops() {
        for error in ERRORS {
            let mut time = ClusterTime::new(RIGHT);
            time.compare(10, RIGHT, &[RIGHT, RIGHT], 3);
            time.compare(20, RIGHT + error, &[RIGHT], 3);
            time.compare(30, RIGHT + error, &[], 3);
            assert_eq!(time.certain(40, RIGHT + error), Ok(RIGHT + 40));
        }
    }

    #[test]
    fn two_wrong_clocks_of_five_are_outvoted_or_the_time_is_unconfirmed() {
        for error in ERRORS {
            let wrong = RIGHT + error;
            let mut time = ClusterTime::new(wrong);
            time.compare(10, wrong, &[wrong, RIGHT], 5);
            time.compare(20, wrong, &[wrong, RIGHT, RIGHT], 5);
            assert_eq!(time.certain(30, wrong), Err(HoldReason::Disagreement));
            time.compare(40, wrong, &[wrong, RIGHT, RIGHT, RIGHT], 5);
            assert_eq!(time.certain(50, wrong), Ok(RIGHT + 50));
        }
    }

    #[test]
    fn two_clocks_that_disagree_confirm_nothing() {
        let mut time = ClusterTime::new(RIGHT);
        time.compare(10, RIGHT, &[RIGHT + DAY], 2);
        assert_eq!(time.certain(20, RIGHT), Err(HoldReason::Disagreement));
        time.compare(30, RIGHT, &[RIGHT + 100], 2);
        assert_eq!(time.certain(40, RIGHT), Ok(RIGHT + 40));
    }

    #[test]
    fn a_forward_correction_records_its_time() {
        let mut late = ClusterTime::new(RIGHT - 30 * DAY);
        assert_eq!(late.at(5), RIGHT - 30 * DAY + 5);
        late.compare(10, RIGHT - 30 * DAY, &[RIGHT, RIGHT], 3);
        late.compare(30, RIGHT, &[RIGHT, RIGHT], 3);
        assert_eq!(late.corrected_ms(), Some(RIGHT + 10));
        let mut good = ClusterTime::new(RIGHT);
        good.compare(10, RIGHT, &[RIGHT + 5, RIGHT + 5], 3);
        assert_eq!(good.corrected_ms(), None);
    }

    #[test]
    fn a_delayed_heartbeat_moves_no_time_but_a_lasting_step_back_does() {
        let mut time = ClusterTime::new(RIGHT);
        let earlier = [RIGHT - DAY; 2];
        time.compare(0, RIGHT, &[RIGHT, RIGHT], 3);
        time.compare(DAY, RIGHT, &earlier, 3);
        time.compare(DAY + 500, RIGHT, &[RIGHT, RIGHT], 3);
        assert_eq!((time.at(0), time.corrected_ms()), (RIGHT, None));
        let leads = [0, STEP_BACK_DELAY_MS - 1, STEP_BACK_DELAY_MS].map(|after_ms| {
            time.compare(2 * DAY + after_ms, RIGHT, &earlier, 3);
            time.at(0)
        });
        assert_eq!(leads, [RIGHT, RIGHT, RIGHT - DAY]);
    }

    #[test]
    fn a_lone_broker_deletes_nothing_by_time_after_its_clock_jumped() {
        for error in ERRORS {
            let mut time = ClusterTime::new(RIGHT);
            time.compare(10, RIGHT, &[], 1);
            assert_eq!(time.certain(20, RIGHT + 300), Ok(RIGHT + 320), "a small adjustment is no jump");
            assert_eq!(time.certain(30, RIGHT + error), Err(HoldReason::Jumped), "before any heartbeat");
            time.compare(40, RIGHT, &[], 1);
            assert_eq!(time.certain(50, RIGHT), Err(HoldReason::Jumped), "nor when it returns");
            assert!(time.at(50) >= RIGHT + 50, "what is appended now does not seem old after a restart");
            time.compare(60, RIGHT, &[RIGHT, RIGHT], 3);
            assert_eq!(time.certain(70, RIGHT), Ok(RIGHT + 70), "other brokers confirm the time");
        }
    }

    #[test]
    fn reports_that_come_late_do_not_set_the_latest_time_back() {
        let mut time = ClusterTime::new(50_000);
        time.compare(0, 50_000, &[48_000, 48_100], 3);
        assert_eq!((time.at(7), time.latest_at(7, 50_000)), (48_107, 50_007));
        for wrong in [20_000, 500_000] {
            assert_eq!(time.latest_at(7, wrong), 48_107);
        }
    }

    #[test]
    fn half_of_the_voters_confirm_nothing_and_are_not_said_to_disagree() {
        let mut time = ClusterTime::new(RIGHT);
        time.compare(10, RIGHT, &[RIGHT, RIGHT], 6);
        assert_eq!(time.certain(20, RIGHT), Err(HoldReason::Unconfirmed));
        time.compare(30, RIGHT, &[RIGHT, RIGHT], 5);
        assert_eq!(time.certain(40, RIGHT), Ok(RIGHT + 40));
    }

    #[test]
    fn the_last_voter_keeps_the_agreed_time_until_its_own_clock_is_right() {
        for error in ERRORS {
            let mut time = ClusterTime::new(RIGHT + error);
            time.compare(10, RIGHT + error, &[RIGHT, RIGHT], 3);
            time.compare(20, RIGHT + error, &[], 1);
            assert_eq!(time.certain(30, RIGHT + error), Ok(RIGHT + 30));
            time.compare(40, RIGHT + 5, &[], 1);
            assert_eq!(time.certain(50, RIGHT + 5), Ok(RIGHT + 55));
        }
    }
}
