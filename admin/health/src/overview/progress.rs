//! How a group gets on: its lag, what holds it up, and whether it catches up.

use serde::Serialize;
use vltava_proto::v1::{GroupRates, LagReason};

use crate::duration_text;

/// A group whose oldest unread record is younger only has not committed yet.
const BEHIND_AFTER_MS: u64 = 15_000;

#[derive(Serialize, Clone, PartialEq, Debug)]
pub struct GroupProgress {
    /// Records that it has not committed.
    pub lag: u64,
    /// The age of the oldest of them.
    pub lag_ms: u64,
    /// If set, `lag_ms` is 0 and has no meaning.
    pub is_lag_time_unknown: bool,
    /// What holds it up, if that is known.
    pub reason: Option<&'static str>,
    /// Per second.
    pub committed_records: f32,
    pub trend: Trend,
    /// `trend` in words, such as `caught up in 4 minutes`; empty if unknown.
    pub trend_text: String,
    /// For a lag that shrinks.
    pub caught_up_in_seconds: Option<u64>,
    /// `lag` in each step, the oldest first; empty unless requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lag_history: Vec<u64>,
}

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum Trend {
    KeepsUp,
    Growing,
    Steady,
    Shrinking,
    /// It has not been watched for long enough.
    Unknown,
}

impl From<&GroupRates> for GroupProgress {
    fn from(group: &GroupRates) -> Self {
        let reason = reason_text(group.reason());
        let is_recent = !group.is_lag_time_unknown && group.lag_ms < BEHIND_AFTER_MS;
        let trend = match group.lag_growth {
            _ if group.lag == 0 => Trend::KeepsUp,
            Some(growth) if growth > 0.0 => Trend::Growing,
            Some(growth) if growth < 0.0 => Trend::Shrinking,
            _ if reason.is_none() && is_recent => Trend::KeepsUp,
            Some(_) => Trend::Steady,
            None => Trend::Unknown,
        };
        let shrinking = group.lag_growth.filter(|_| trend == Trend::Shrinking);
        let caught_up_in_seconds = shrinking.map(|growth| (group.lag as f32 / -growth).ceil() as u64);
        let trend_text = match trend {
            Trend::KeepsUp => "keeps up".to_owned(),
            Trend::Growing => "growing".to_owned(),
            Trend::Steady => "steady".to_owned(),
            Trend::Shrinking => format!("caught up in {}", duration_text(caught_up_in_seconds.unwrap_or(0))),
            Trend::Unknown => String::new(),
        };
        Self {
            lag: group.lag,
            lag_ms: group.lag_ms,
            is_lag_time_unknown: group.is_lag_time_unknown,
            reason,
            committed_records: group.committed_records,
            trend,
            trend_text,
            caught_up_in_seconds,
            lag_history: group.lag_history.iter().map(|lag| *lag as u64).collect(),
        }
    }
}

pub const fn reason_text(reason: LagReason) -> Option<&'static str> {
    match reason {
        LagReason::None => None,
        LagReason::NoMembers => Some("no members"),
        LagReason::OpenTransaction => Some("open transaction"),
        LagReason::Throttled => Some("throttled"),
        LagReason::NotFetched => Some("paused or busy"),
        LagReason::Overdue => Some("overdue delivery"),
        LagReason::Skipped => Some("skipped records"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_of_unknown_age_does_not_count_as_keeping_up() {
        let group = GroupRates { lag: 400, is_lag_time_unknown: true, ..Default::default() };
        assert_eq!(GroupProgress::from(&group).trend, Trend::Unknown);
    }

    #[test]
    fn a_trend_is_put_into_words() {
        for (lag, lag_ms, reason, lag_growth, text) in [
            (0, 0, LagReason::None, Some(-9.0), "keeps up"),
            (400, 3_000, LagReason::None, Some(0.0), "keeps up"),
            (400, 3_000, LagReason::None, None, "keeps up"),
            (400, 3_000, LagReason::NoMembers, Some(0.0), "steady"),
            (400, 90_000, LagReason::None, None, ""),
            (400, 90_000, LagReason::Throttled, Some(2.0), "growing"),
            (24_000, 90_000, LagReason::None, Some(-100.0), "caught up in 4 minutes"),
        ] {
            let group = GroupRates { lag, lag_ms, reason: reason.into(), lag_growth, ..Default::default() };
            assert_eq!(GroupProgress::from(&group).trend_text, text, "{group:?}");
        }
    }
}
