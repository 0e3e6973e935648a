//! The share sessions of Kafka's clients. Each belongs to the connection that has opened it, and ends with it. Its
//! requests may come on others, too: franz-go acknowledges beside a fetch that waits.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_queues::queues::session::ShareSession;
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::{ErrorCode, Refusal};

/// The epoch of a request that opens a session.
pub const OPEN_EPOCH: i32 = 0;
/// The epoch of a session's last request.
pub const FINAL_EPOCH: i32 = -1;

pub type SessionKey = (GroupId, MemberId);

#[derive(Default)]
pub struct ShareSessions(BTreeMap<SessionKey, OpenSession>);

struct OpenSession {
    connection: u64,
    next_epoch: i32,
    session: Arc<ShareSession>,
}

impl ShareSessions {
    /// Adds a session, and ends the member's previous one.
    pub fn open(
        &mut self,
        key: SessionKey,
        connection: u64,
        session: Arc<ShareSession>,
        max: usize,
    ) -> Result<(), Refusal> {
        if self.0.len() >= max && !self.0.contains_key(&key) {
            let message = format!("the broker has {max} share sessions: see group.share.max.share.sessions");
            return Err(Refusal::new(ErrorCode::ShareSessionLimitReached, message));
        }
        if let Some(previous) = self.0.insert(key, OpenSession { connection, next_epoch: 1, session }) {
            previous.session.end();
        }
        Ok(())
    }

    /// The session of a request that does not open one. After [`FINAL_EPOCH`] the caller ends it.
    pub fn advance(&mut self, key: &SessionKey, epoch: i32) -> Result<Arc<ShareSession>, Refusal> {
        let wrong_epoch = |why: String| Refusal::new(ErrorCode::InvalidShareSessionEpoch, why);
        if epoch == OPEN_EPOCH {
            return Err(wrong_epoch("only ShareFetch opens a share session".to_owned()));
        }
        let open = self.0.get_mut(key).ok_or_else(|| {
            Refusal::new(
                ErrorCode::ShareSessionNotFound,
                format!("member {} has no share session here", key.1),
            )
        })?;
        let session = open.session.clone();
        match epoch {
            FINAL_EPOCH => _ = self.0.remove(key),
            _ if epoch == open.next_epoch => open.next_epoch = epoch.checked_add(1).unwrap_or(1),
            _ => {
                return Err(wrong_epoch(format!(
                    "the share session's next epoch is {}, not {epoch}",
                    open.next_epoch
                )));
            }
        }
        Ok(session)
    }

    /// The client sends no more on a connection. What it has sent is still handled, but it gets no more records.
    pub fn stop_fetching(&self, connection: u64) {
        self.0
            .values()
            .filter(|open| open.connection == connection)
            .for_each(|open| open.session.stop_fetching());
    }

    /// Ends the sessions of a connection.
    pub fn end(&mut self, connection: u64) {
        self.0
            .extract_if(.., |_, open| open.connection == connection)
            .for_each(|(_, open)| open.session.end());
    }
}
