//! A request to a coordinator: it runs in its turn, and gets its response once its changes are durable.

use std::collections::{BTreeMap, VecDeque};

use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_coordinator::Token;
use vltava_model::ErrorCode;

pub trait StateMachine: Send + 'static {
    /// The state machine with everything else that a request needs: the time, and the output.
    type Turn<'a>;
}

pub type ReplyTo<T> = oneshot::Sender<Result<T, ErrorCode>>;

/// Requests whose response is delayed beyond their turn.
pub struct PendingReplies<R> {
    next: Token,
    replies: BTreeMap<Token, ReplyTo<R>>,
}

impl<R> Default for PendingReplies<R> {
    fn default() -> Self {
        Self { next: 0, replies: BTreeMap::new() }
    }
}

impl<R> PendingReplies<R> {
    /// Registers a request. The state machine responds to it by the token.
    pub fn add(&mut self, reply: ReplyTo<R>) -> Token {
        self.next += 1;
        self.replies.insert(self.next, reply);
        self.next
    }

    pub fn contains(&self, token: Token) -> bool {
        self.replies.contains_key(&token)
    }

    pub fn next_token(&self) -> Token {
        self.next + 1
    }

    /// The requester may have gone away.
    pub fn respond(&mut self, token: Token, reply: Result<R, ErrorCode>) {
        if let Some(sender) = self.replies.remove(&token) {
            let _ = sender.send(reply);
        }
    }

    /// Fails all requests from this token on.
    pub fn refuse_from(&mut self, first: Token, code: ErrorCode) {
        for (_, sender) in self.replies.split_off(&first) {
            let _ = sender.send(Err(code));
        }
    }
}

/// Sends a request's response once it is known whether the records that it depends on are durable.
pub type Completion = Box<dyn FnOnce(Result<(), ErrorCode>) + Send>;

/// A request that has run, and waits for its changes to become durable.
pub struct ExecutedJob {
    pub complete: Completion,
    /// The earliest time for a successful response.
    pub after: Option<Instant>,
}

impl ExecutedJob {
    /// Sends the response as soon as `after` allows.
    pub fn complete(self, stored: Result<(), ErrorCode>) {
        let Self { complete, after } = self;
        match after.filter(|_| stored.is_ok()) {
            Some(after) => {
                tokio::spawn(async move {
                    tokio::time::sleep_until(after).await;
                    complete(stored);
                });
            }
            None => complete(stored),
        }
    }
}

type Action<M> =
    dyn FnOnce(Result<&mut <M as StateMachine>::Turn<'_>, ErrorCode>) -> Option<Completion> + Send;

pub struct Job<M: StateMachine>(Box<Action<M>>);

impl<M: StateMachine> Job<M> {
    /// A request whose result is known in its turn.
    pub fn new<T: Send + 'static>(
        action: impl FnOnce(&mut M::Turn<'_>) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<Result<T, ErrorCode>>) {
        let (reply, response) = oneshot::channel();
        let action = move |turn: Result<&mut M::Turn<'_>, ErrorCode>| -> Option<Completion> {
            match turn {
                Ok(turn) => {
                    let result = action(turn);
                    Some(Box::new(move |stored| _ = reply.send(stored.map(|()| result))))
                }
                Err(code) => {
                    let _ = reply.send(Err(code));
                    None
                }
            }
        };
        (Self(Box::new(action)), response)
    }

    /// A request that changes no stored state, so its response does not wait for any append.
    pub fn immediate<T: Send + 'static>(
        action: impl FnOnce(&mut M::Turn<'_>) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<Result<T, ErrorCode>>) {
        let (reply, response) = oneshot::channel();
        let action = move |turn: Result<&mut M::Turn<'_>, ErrorCode>| -> Option<Completion> {
            let _ = reply.send(turn.map(action));
            None
        };
        (Self(Box::new(action)), response)
    }

    /// A request whose response may come after its turn: `action` registers it as pending.
    pub fn deferred<T: Send + 'static>(
        action: impl FnOnce(&mut M::Turn<'_>, ReplyTo<T>) + Send + 'static,
    ) -> (Self, oneshot::Receiver<Result<T, ErrorCode>>) {
        let (reply, response) = oneshot::channel();
        let action = move |turn: Result<&mut M::Turn<'_>, ErrorCode>| -> Option<Completion> {
            match turn {
                Ok(turn) => action(turn, reply),
                Err(code) => _ = reply.send(Err(code)),
            }
            None
        };
        (Self(Box::new(action)), response)
    }

    pub fn run(self, turn: &mut M::Turn<'_>) -> Option<Completion> {
        (self.0)(Ok(turn))
    }

    /// Fails the request without running it.
    pub fn refuse(self, code: ErrorCode) {
        let _ = (self.0)(Err(code));
    }
}

/// Runs all queued requests in order.
pub fn run_all<M: StateMachine>(jobs: &mut VecDeque<Job<M>>, turn: &mut M::Turn<'_>) -> Vec<ExecutedJob> {
    let completions = jobs.drain(..).filter_map(|job| job.run(turn));
    completions.map(|complete| ExecutedJob { complete, after: None }).collect()
}
