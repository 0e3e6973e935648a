//! Which leaders a worker asks for records. Pure: the time is an argument.
//!
//! It asks all of them, since it can't know which has any, and gives back what it has no room for. Then the quickest
//! leader would always win against a slow worker: so one whose records were given back is asked alone next time.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::leader::SessionId;

/// For how long a leader is asked alone: others may have taken its records meanwhile.
const HEAD_START: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Turns {
    /// The sessions whose records were given back, in that order.
    owed: VecDeque<SessionId>,
    /// Until this time, only the first owed session is asked for records.
    until: Option<Instant>,
}

impl Turns {
    pub fn gave_back(&mut self, session: SessionId) {
        if !self.owed.contains(&session) {
            self.owed.push_back(session);
        }
    }

    /// The session has delivered records, or has ended.
    pub fn served(&mut self, session: SessionId) {
        if self.owed.front() == Some(&session) {
            self.until = None;
        }
        self.owed.retain(|owed| *owed != session);
    }

    /// Now that the worker has room: the only session to ask, and until when; `None` for all of them.
    pub fn only(&mut self, now: Instant) -> Option<(SessionId, Instant)> {
        if self.until.take_if(|until| *until <= now).is_some() {
            self.owed.pop_front();
        }
        Some((*self.owed.front()?, *self.until.get_or_insert(now + HEAD_START)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_whose_records_were_given_back_come_first() {
        let (mut turns, now) = (Turns::default(), Instant::now());
        assert_eq!(turns.only(now), None);
        [2, 3, 2].into_iter().for_each(|session| turns.gave_back(session));
        assert_eq!(turns.only(now), Some((2, now + HEAD_START)));
        turns.served(2);
        let later = now + 10 * HEAD_START;
        assert_eq!(turns.only(later), Some((3, later + HEAD_START)), "its time begins when there is room");
        assert_eq!(turns.only(later + HEAD_START), None, "it had nothing");
    }
}
