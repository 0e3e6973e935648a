//! Logins that last longer than a request: connections of Kafka clients, and streams. A session ends with its token or
//! its password, unless the client presents fresh credentials first.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Caller;
use crate::password_uses::{PasswordUse, REPLACEMENT_GRACE, Validity};

/// How long before its end a session is first asked for fresh credentials.
const NOTICE: Duration = Duration::from_secs(60);
/// An answer would come too late.
const NOTICE_MIN: Duration = Duration::from_millis(200);

/// Clones share it.
#[derive(Clone, Debug)]
pub struct Session(Arc<watch::Sender<SessionState>>);

#[derive(Default, Debug)]
struct SessionState {
    expires: Option<Instant>,
    password: Option<PasswordUse>,
    has_other_principal: bool,
}

/// Why a session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionEnd {
    /// Its token or its time has run out, or its password is no longer valid.
    Expired,
    UserDeleted,
    /// The client has presented somebody else's credentials.
    OtherPrincipal,
}

#[derive(PartialEq, Eq)]
enum SessionChange {
    Renewal,
    PasswordValidity,
}

impl SessionState {
    fn validity(&self) -> Validity {
        self.password.as_ref().map_or(Validity::Unlimited, |password| *password.validity.borrow())
    }

    fn deadline(&self) -> Option<Instant> {
        match self.validity() {
            Validity::Until(end) => Some(self.expires.map_or(end, |expires| expires.min(end))),
            Validity::Unlimited | Validity::UserDeleted => self.expires,
        }
    }
}

impl Session {
    /// `None` if nothing can end it.
    pub(crate) fn new(expires: Option<Instant>, password: Option<PasswordUse>) -> Option<Self> {
        let state = SessionState { expires, password, has_other_principal: false };
        (expires.is_some() || state.password.is_some()).then(|| Self(Arc::new(watch::Sender::new(state))))
    }

    /// Continues as `fresh`, the session of a new login of the same principal.
    pub fn renew(&self, fresh: Option<Self>) {
        let fresh = fresh.map(|fresh| fresh.0.send_replace(SessionState::default())).unwrap_or_default();
        self.0.send_modify(|state| {
            *state = SessionState { has_other_principal: state.has_other_principal, ..fresh }
        });
    }

    pub(crate) fn reject_other_principal(&self) {
        self.0.send_modify(|state| state.has_other_principal = true);
    }

    pub(crate) fn has_password(&self) -> bool {
        self.0.borrow().password.is_some()
    }

    fn ended(&self) -> Option<SessionEnd> {
        let state = self.0.borrow();
        if state.has_other_principal {
            Some(SessionEnd::OtherPrincipal)
        } else if state.validity() == Validity::UserDeleted {
            Some(SessionEnd::UserDeleted)
        } else {
            state.deadline().filter(|end| *end <= Instant::now()).map(|_| SessionEnd::Expired)
        }
    }

    fn remaining(&self) -> Option<Duration> {
        self.0.borrow().deadline().map(|end| end.saturating_duration_since(Instant::now()))
    }

    /// Notices every change after this call, even one before the first poll.
    fn next_change(&self) -> impl Future<Output = SessionChange> + use<> {
        let mut states = self.0.subscribe();
        let mut validity = states.borrow().password.as_ref().map(|password| password.validity.clone());
        validity.iter_mut().for_each(watch::Receiver::mark_unchanged);
        async move {
            tokio::select! {
                biased;
                Some(Ok(())) = async { Some(validity.as_mut()?.changed().await) } => SessionChange::PasswordValidity,
                _ = states.changed() => SessionChange::Renewal,
            }
        }
    }

    async fn end(self) -> SessionEnd {
        loop {
            let change = self.next_change();
            if let Some(end) = self.ended() {
                return end;
            }
            let deadline = self.0.borrow().deadline();
            tokio::select! {
                biased;
                _ = change => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
            }
        }
    }

    /// Waits until the client should be asked for fresh credentials, and returns the time that it has left. It is asked
    /// again at half of that time, because its provider may have had no newer token yet.
    pub async fn renewal_due(&self) -> Duration {
        loop {
            let change = self.next_change();
            let has_old_password = self.0.borrow().validity() != Validity::Unlimited;
            let delay = self.remaining().filter(|it| *it >= NOTICE_MIN).map(|remaining| {
                let delay = remaining.saturating_sub(NOTICE).max(remaining / 2);
                // The client can get the new password at any time, and operators wait until the old one is unused.
                if has_old_password { delay.min(REPLACEMENT_GRACE) } else { delay }
            });
            let is_due = tokio::select! {
                biased;
                change = change => change == SessionChange::PasswordValidity,
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => true,
            };
            if is_due && let Some(remaining) = self.remaining() {
                return remaining;
            }
        }
    }
}

impl Caller {
    /// Why the caller's session has ended, if it has.
    pub fn session_end(&self) -> Option<SessionEnd> {
        self.session.as_ref()?.ended()
    }

    /// Waits until the caller's session ends, which may be never.
    pub fn wait_for_session_end(&self) -> impl Future<Output = SessionEnd> + Send + use<> {
        let session = self.session.clone();
        async move {
            match session {
                // Boxed, because most connections and streams have no session.
                Some(session) => Box::pin(session.end()).await,
                None => pending().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;
    use vltava_metadata::AccessImage;

    use super::*;
    use crate::password_uses::now_ms;
    use crate::testing::{access_with, basic, image, rotated_image};
    use crate::{AccessSettings, ListenerAccess};

    const HOUR: Duration = Duration::from_secs(3600);

    fn listener(image: &Arc<AccessImage>) -> ListenerAccess {
        let access = access_with(AccessSettings::default());
        access.apply_metadata(image);
        ListenerAccess { access, ..ListenerAccess::open("GRPC") }
    }

    async fn try_log_in(listener: &ListenerAccess, user: &str, password: &str) -> Option<Caller> {
        listener.log_in(&basic(user, password).parse().unwrap(), [10, 0, 0, 1].into()).await.ok()
    }

    async fn log_in(listener: &ListenerAccess, user: &str, password: &str) -> Caller {
        try_log_in(listener, user, password).await.unwrap()
    }

    /// Why and after how many seconds a session ends.
    async fn end_of(caller: &Caller) -> Option<(SessionEnd, u64)> {
        let began = Instant::now();
        let end = timeout(24 * HOUR, caller.wait_for_session_end()).await.ok()?;
        Some((end, began.elapsed().as_secs_f64().round() as u64))
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_with_its_user_at_once_and_with_a_replaced_password_soon() {
        let listener = listener(&image(&[], &[("alice", "a"), ("bob", "b"), ("carol", "c")], &[]));
        let alice = log_in(&listener, "alice", "a").await;
        let bob = log_in(&listener, "bob", "b").await;
        let carol = log_in(&listener, "carol", "c").await;
        listener.access.apply_metadata(&image(&[], &[("alice", "new"), ("bob", "new"), ("carol", "c")], &[]));
        listener.access.apply_metadata(&image(&[], &[("alice", "new"), ("carol", "c")], &[]));
        assert_eq!(end_of(&bob).await, Some((SessionEnd::UserDeleted, 0)));
        assert_eq!(end_of(&alice).await, Some((SessionEnd::Expired, 30)));
        assert_eq!(end_of(&carol).await, None);

        listener.access.apply_metadata(&image(&[], &[("bob", "b")], &[]));
        assert_eq!(
            bob.session_end(),
            Some(SessionEnd::UserDeleted),
            "the next user of that name is another one"
        );
        assert_eq!(log_in(&listener, "bob", "b").await.session_end(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_password_and_its_sessions_last_until_its_time() {
        let listener = listener(&image(&[], &[("alice", "old")], &[]));
        let before = log_in(&listener, "alice", "old").await;
        assert!(listener.access.old_password_uses().is_empty());
        let rotated_at = now_ms();
        listener.access.apply_metadata(&rotated_image("alice", "new", "old", rotated_at + 3_600_000));
        let during = log_in(&listener, "alice", "old").await;
        let new = log_in(&listener, "alice", "new").await;
        assert!(listener.access.old_password_uses()["alice"] >= rotated_at);
        assert!(matches!(end_of(&before).await, Some((SessionEnd::Expired, 3500..=3600))));
        assert_eq!((during.session_end(), end_of(&new).await), (Some(SessionEnd::Expired), None));

        listener.access.apply_metadata(&rotated_image("alice", "new", "old", rotated_at - 1));
        assert!(try_log_in(&listener, "alice", "old").await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn fresh_credentials_continue_a_session_unless_they_are_wrong_or_somebody_elses() {
        let listener = listener(&image(&[], &[("alice", "old"), ("bob", "b")], &[]));
        let mut callers = Vec::new();
        for _ in 0..3 {
            callers.push(log_in(&listener, "alice", "old").await);
        }
        listener.access.apply_metadata(&image(&[], &[("alice", "new"), ("bob", "b")], &[]));
        for (caller, fresh) in
            callers.iter().zip([basic("bob", "b"), basic("alice", "old"), basic("alice", "new")])
        {
            listener.reauthenticate(caller, fresh.as_bytes()).await;
        }
        assert_eq!(end_of(&callers[0]).await, Some((SessionEnd::OtherPrincipal, 0)));
        assert_eq!(end_of(&callers[1]).await, Some((SessionEnd::Expired, 30)));
        assert_eq!(end_of(&callers[2]).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_asked_ever_more_often_before_its_session_expires() {
        let session = Session::new(Some(Instant::now() + HOUR), None).unwrap();
        let mut remaining = Vec::new();
        while let Ok(time) = timeout(HOUR, session.renewal_due()).await {
            remaining.push((time + Duration::from_millis(10)).as_secs());
        }
        assert_eq!(remaining, [60, 30, 15, 7, 3, 1, 0, 0, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_asked_at_once_when_its_password_changes_and_then_at_intervals() {
        let listener = listener(&image(&[], &[("alice", "old")], &[]));
        let session = log_in(&listener, "alice", "old").await.session.unwrap();
        let mut first = Box::pin(session.renewal_due());
        assert!(timeout(HOUR, &mut first).await.is_err());
        listener.access.apply_metadata(&rotated_image("alice", "new", "old", now_ms() + 3_600_000));
        let began = Instant::now();
        first.await;
        assert_eq!(began.elapsed().as_secs(), 0);
        session.renewal_due().await;
        assert_eq!(began.elapsed().as_secs(), 30);
    }

    #[tokio::test]
    async fn open_logins_are_counted_without_the_callers_own() {
        let listener = listener(&image(&[], &[("alice", "a"), ("bob", "b")], &[]));
        let alice = log_in(&listener, "alice", "a").await;
        let again = log_in(&listener, "alice", "a").await;
        let bob = log_in(&listener, "bob", "b").await;
        assert_eq!((bob.other_logins("alice"), alice.clone().other_logins("alice")), (2, 1));
        drop(again);
        assert_eq!((bob.other_logins("alice"), bob.other_logins("nobody")), (1, 0));
    }
}
