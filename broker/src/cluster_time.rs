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

/// Why retention by time is on hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Hold {
    /// No majority has agreed on the time since this process started.
    #[error(
        "no majority of the brokers agrees on the time: set their clocks, and unregister brokers that are gone"
    )]
    Unconfirmed,
    /// This is the only broker, and its clock was set.
    #[error(
        "the wall clock jumped while this broker ran, and no other broker tells the time: check the clock, then restart"
    )]
    Jumped,
}

/// Where the time comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Basis {
    /// This machine's clock as it was at startup, not confirmed yet.
    Guess,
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
    basis: Basis,
    corrected_ms: Option<i64>,
}

impl ClusterTime {
    /// `own` is the lead of this machine's wall clock at startup.
    pub fn new(own: i64) -> Self {
        Self { lead: own, basis: Basis::Guess, corrected_ms: None }
    }

    /// The time when the monotonic clock shows `monotonic_ms`.
    pub fn at(&self, monotonic_ms: i64) -> i64 {
        monotonic_ms.saturating_add(self.lead)
    }

    /// How far this machine's wall clock is ahead of the time.
    pub fn error_ms(&self, own: i64) -> i64 {
        own.saturating_sub(self.lead)
    }

    /// Compares this machine's clock with those that other brokers reported. `brokers` counts all that have a
    /// vote, including this one.
    pub fn compare(&mut self, monotonic_ms: i64, own: i64, others: &[i64], brokers: usize) {
        if brokers <= 1 {
            return self.look_at_own(own);
        }
        let mut leads: Vec<i64> = others.iter().copied().chain([own]).collect();
        leads.sort_unstable();
        let median = leads[(leads.len() - 1) / 2];
        let agrees = |lead: &&i64| lead.abs_diff(median) <= AGREEMENT_MS.unsigned_abs();
        if leads.iter().filter(agrees).count() * 2 <= brokers {
            if self.basis != Basis::Median {
                self.basis = Basis::Guess;
            }
            return;
        }
        if median.saturating_sub(self.lead) > JUMP_MS {
            self.corrected_ms = Some(monotonic_ms.saturating_add(median));
        }
        self.lead = median;
        self.basis = Basis::Median;
    }

    /// Without other brokers, the local clock is the source unless it jumps.
    fn look_at_own(&mut self, own: i64) {
        if self.basis == Basis::Jumped || self.error_ms(own).saturating_abs() > JUMP_MS {
            self.basis = Basis::Jumped;
            // Either may be right. The later one makes no record look too old.
            self.lead = self.lead.max(own);
        } else {
            self.basis = Basis::Own;
            self.lead = own;
        }
    }

    /// When the time was last corrected forwards. Records appended before that got timestamps that are too
    /// early, and would look older than they are.
    pub fn corrected_ms(&self) -> Option<i64> {
        self.corrected_ms
    }

    /// The time that retention may use, or why retention by time is on hold.
    pub fn certain(&mut self, monotonic_ms: i64, own: i64) -> Result<i64, Hold> {
        if self.basis == Basis::Own {
            self.look_at_own(own);
        }
        match self.basis {
            Basis::Guess => Err(Hold::Unconfirmed),
            Basis::Jumped => Err(Hold::Jumped),
            Basis::Own | Basis::Median => Ok(self.at(monotonic_ms)),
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
    fn one_wrong_clock_of_three_decides_nothing_whoever_has_it() {
        for error in ERRORS {
            let mut wrong = ClusterTime::new(RIGHT + error);
            assert_eq!(wrong.certain(5, RIGHT + error), Err(Hold::Unconfirmed));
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
    fn two_wrong_clocks_of_five_are_outvoted_or_nothing_is_known() {
        for error in ERRORS {
            let wrong = RIGHT + error;
            let mut time = ClusterTime::new(wrong);
            time.compare(10, wrong, &[wrong, RIGHT], 5);
            time.compare(20, wrong, &[wrong, RIGHT, RIGHT], 5);
            assert_eq!(time.certain(30, wrong), Err(Hold::Unconfirmed));
            time.compare(40, wrong, &[wrong, RIGHT, RIGHT, RIGHT], 5);
            assert_eq!(time.certain(50, wrong), Ok(RIGHT + 50));
        }
    }

    #[test]
    fn of_two_that_disagree_nobody_is_believed() {
        let mut time = ClusterTime::new(RIGHT);
        time.compare(10, RIGHT, &[RIGHT + DAY], 2);
        assert_eq!(time.certain(20, RIGHT), Err(Hold::Unconfirmed));
        time.compare(30, RIGHT, &[RIGHT + 100], 2);
        assert_eq!(time.certain(40, RIGHT), Ok(RIGHT + 40));
    }

    #[test]
    fn it_is_known_until_when_appends_were_stamped_too_early() {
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
    fn a_lone_broker_deletes_nothing_by_time_after_its_clock_jumped() {
        for error in ERRORS {
            let mut time = ClusterTime::new(RIGHT);
            time.compare(10, RIGHT, &[], 1);
            assert_eq!(time.certain(20, RIGHT + 300), Ok(RIGHT + 320), "it may be set by a little");
            assert_eq!(time.certain(30, RIGHT + error), Err(Hold::Jumped), "before any heartbeat");
            time.compare(40, RIGHT, &[], 1);
            assert_eq!(time.certain(50, RIGHT), Err(Hold::Jumped), "nor when it returns");
            assert!(time.at(50) >= RIGHT + 50, "what is appended now does not seem old after a restart");
            time.compare(60, RIGHT, &[RIGHT, RIGHT], 3);
            assert_eq!(time.certain(70, RIGHT), Ok(RIGHT + 70), "others answer for it");
        }
    }
}
