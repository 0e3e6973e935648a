//! The request queue of the metadata log's single writer.
//!
//! All changes wait in one bounded queue. While this controller is active, one task drains it, decides one
//! request after the other on the applied image plus this round's records, proposes the round as one entry
//! (or a few, if it is large), and responds only when its records are applied. It does not know what the
//! requests mean.
//!
//! | error | meaning |
//! |---|---|
//! | [`QueueError::Full`], [`QueueError::NotActive`], [`QueueError::Refused`] | nothing was changed |
//! | [`QueueError::OutcomeUnknown`] | the change may have been made, or may still be made |

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use vltava_model::{ErrorCode, MetadataOffset, NodeId};
use vltava_proto::status;
use vltava_proto::v1::ErrorDetail;

use crate::active_term::ActiveTermReceiver;
use crate::decide::{Decision, Refusal, View};
use crate::raft::leadership::{LeaderState, Leadership};

/// Why a request got no decision.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QueueError {
    #[error("the controller's queue is full")]
    Full,
    #[error("this controller is not active")]
    NotActive {
        /// The active one, where it is known.
        leader: Option<NodeId>,
    },
    /// It was proposed, but not seen to be applied before the timeout or before this controller lost
    /// leadership.
    #[error("whether the request took effect is unknown")]
    OutcomeUnknown,
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl QueueError {
    /// The error as sent in statuses and responses.
    pub fn detail(&self) -> ErrorDetail {
        match self {
            Self::Full => {
                status::detail(ErrorCode::ThrottlingQuotaExceeded, format!("{self}: try again after a pause"))
            }
            Self::NotActive { leader } => not_active(*leader),
            Self::OutcomeUnknown => status::detail(
                ErrorCode::RequestTimedOut,
                format!("{self}: check the current state, then try again"),
            ),
            Self::Refused(refusal) => refusal.into(),
        }
    }
}

/// NOT_CONTROLLER, with a hint at the active controller.
pub(crate) fn not_active(leader: Option<NodeId>) -> ErrorDetail {
    let text = match leader {
        Some(leader) => format!("this controller is not active; controller {leader} is"),
        None => "no controller is active now; try again after a pause".to_owned(),
    };
    let leader_id = leader.map(NodeId::get);
    ErrorDetail { leader_id, ..status::detail(ErrorCode::NotController, text) }
}

/// The response of a decision that was committed and applied.
#[derive(Clone, PartialEq, Debug)]
pub struct CommittedResponse<T> {
    pub response: T,
    /// The metadata offset from which the decision is visible.
    pub offset: MetadataOffset,
}

/// Called when a job's records are applied, are known not to be, or their outcome is unknown.
pub(crate) type CompletionCallback = Box<dyn FnOnce(Result<(), QueueError>) + Send>;

pub(crate) struct JobResult {
    pub records: Vec<vltava_proto::v1::MetadataRecord>,
    pub finish: CompletionCallback,
}

/// A request in the queue.
pub(crate) trait Job: Send {
    /// Decides. A refusal is a decision without records.
    fn decide(self: Box<Self>, view: &View) -> JobResult;
    /// Fails the request without deciding it.
    fn refuse(self: Box<Self>, why: QueueError);
    /// Whether the caller still waits for the response.
    fn is_awaited(&self) -> bool;
}

struct DecisionJob<F, T> {
    decide: F,
    reply: oneshot::Sender<Result<CommittedResponse<T>, QueueError>>,
}

impl<F, T> Job for DecisionJob<F, T>
where
    F: FnOnce(&View) -> Result<Decision<T>, Refusal> + Send,
    T: Send + 'static,
{
    fn decide(self: Box<Self>, view: &View) -> JobResult {
        let Self { decide, reply } = *self;
        let (records, result) = match decide(view) {
            Ok(decision) => {
                let offset = decision.offset_after(view);
                (decision.records, Ok(CommittedResponse { response: decision.response, offset }))
            }
            // A refusal may also depend on earlier decisions of this round, so it waits for them.
            Err(refusal) => (Vec::new(), Err(QueueError::Refused(refusal))),
        };
        let finish = Box::new(move |applied: Result<(), QueueError>| {
            // The caller may be gone; the change stands.
            let _ = reply.send(applied.and(result));
        });
        JobResult { records, finish }
    }

    fn refuse(self: Box<Self>, why: QueueError) {
        let _ = self.reply.send(Err(why));
    }

    fn is_awaited(&self) -> bool {
        !self.reply.is_closed()
    }
}

/// The sending side of the queue. Clones share it.
#[derive(Clone)]
pub struct Queue {
    jobs: mpsc::Sender<Box<dyn Job>>,
    active_term: ActiveTermReceiver,
    leader_state: watch::Receiver<LeaderState>,
    me: NodeId,
    timeout: Duration,
}

impl Queue {
    pub(crate) fn new(
        jobs: mpsc::Sender<Box<dyn Job>>,
        active_term: ActiveTermReceiver,
        leader_state: watch::Receiver<LeaderState>,
        me: NodeId,
        timeout: Duration,
    ) -> Self {
        Self { jobs, active_term, leader_state, me, timeout }
    }

    /// Queues a decision and waits until it is applied.
    pub async fn decide<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&View) -> Result<Decision<T>, Refusal> + Send + 'static,
    ) -> Result<CommittedResponse<T>, QueueError> {
        if self.active_term.borrow().is_none() {
            return Err(self.not_active());
        }
        let (reply, reply_receiver) = oneshot::channel();
        self.jobs.try_send(Box::new(DecisionJob { decide, reply })).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => QueueError::Full,
            mpsc::error::TrySendError::Closed(_) => QueueError::NotActive { leader: None },
        })?;
        match tokio::time::timeout(self.timeout, reply_receiver).await {
            Ok(Ok(result)) => result,
            // Timed out, or the writer dropped the job.
            Ok(Err(_)) | Err(_) => Err(QueueError::OutcomeUnknown),
        }
    }

    pub fn depth(&self) -> usize {
        self.jobs.max_capacity() - self.jobs.capacity()
    }

    /// The error with a hint at the active controller.
    pub(crate) fn not_active(&self) -> QueueError {
        let leader_state = self.leader_state.borrow();
        let leader = match &leader_state.leadership {
            // This controller leads, but is not active yet.
            Leadership::Leading => Some(self.me),
            _ => leader_state.leader(self.me),
        };
        QueueError::NotActive { leader }
    }

    pub(crate) fn active_term(&self) -> ActiveTermReceiver {
        self.active_term.clone()
    }

    /// The active term, or an error with a hint at the active controller.
    pub(crate) fn active(&self) -> Result<Arc<crate::active_term::ActiveTerm>, QueueError> {
        self.active_term.borrow().clone().ok_or_else(|| self.not_active())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::active_term::ActiveTerm;

    fn queue(
        capacity: usize,
        active_term: Option<Arc<ActiveTerm>>,
        leadership: Leadership,
    ) -> (Queue, mpsc::Receiver<Box<dyn Job>>) {
        let (jobs, waiting) = mpsc::channel(capacity);
        let active_term = watch::channel(active_term).1;
        let leader_state = watch::channel(LeaderState { term: 3, leadership }).1;
        (Queue::new(jobs, active_term, leader_state, NodeId::new(1), Duration::from_millis(20)), waiting)
    }

    fn active_term() -> Option<Arc<ActiveTerm>> {
        let image = vltava_metadata::Image::empty();
        Some(Arc::new(ActiveTerm::begin(
            3,
            crate::liveness::SessionTimeouts::default(),
            &image,
            Default::default(),
        )))
    }

    async fn submit(queue: &Queue) -> Result<CommittedResponse<()>, QueueError> {
        queue.decide(|_| Ok(Decision::unchanged(()))).await
    }

    #[tokio::test]
    async fn an_inactive_controller_names_the_active_one() {
        let leader = NodeId::new(2);
        let (follower, _waiting) = queue(1, None, Leadership::Following { leader, address: String::new() });
        let refused = submit(&follower).await.unwrap_err();
        assert_eq!(refused, QueueError::NotActive { leader: Some(leader) });
        assert_eq!((refused.detail().code, refused.detail().leader_id), (41, Some(2)));
        let (lost, _waiting) = queue(1, None, Leadership::Unknown);
        assert_eq!(submit(&lost).await, Err(QueueError::NotActive { leader: None }));
    }

    #[tokio::test]
    async fn a_full_queue_refuses_and_a_timeout_leaves_the_outcome_unknown() {
        let (queue, mut waiting) = queue(1, active_term(), Leadership::Leading);
        assert_eq!(submit(&queue).await, Err(QueueError::OutcomeUnknown), "no writer runs");
        assert_eq!(queue.depth(), 1);
        assert_eq!(submit(&queue).await, Err(QueueError::Full));
        let job = waiting.recv().await.unwrap();
        assert!(!job.is_awaited(), "the caller has timed out");
    }
}
