//! Joins questions for metadata. While one is under way, those that come wait for the next one, which asks for all their topics.
//!
//! The metadata of a topic have all of its partitions: if each partition asked by itself when their leader is slow, the work would grow
//! with the square of their number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use tokio::time::Instant;
use vltava_model::NodeId;
use vltava_proto::v1::{MetadataRequest, MetadataResponse, TopicMetadata};

use super::Client;
use super::lookup::ask;
use crate::doubt::{self, LATE};

/// Topics in one question: an answer must fit into a message.
const TOPICS_MAX: usize = 1_000;

/// Who is asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Audience {
    /// All brokers in turn, until one has current metadata.
    AnyBroker,
    /// So many others than this leader, which owes an answer.
    Witnesses { leader: NodeId, most: usize },
}

/// What a broker says of the topics that were asked for.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) metadata_offset: u64,
    topics: BTreeMap<String, TopicMetadata>,
}

impl From<MetadataResponse> for Answer {
    fn from(response: MetadataResponse) -> Self {
        let topics = response.topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
        Self { metadata_offset: response.metadata_offset, topics }
    }
}

impl Answer {
    pub(super) fn topic(&self, name: &str) -> Option<&TopicMetadata> {
        self.topics.get(name)
    }
}

/// The newest answer. The sender goes when no other will come.
type Answers = watch::Sender<Option<Arc<Answer>>>;

/// One that has not been asked yet.
#[derive(Default)]
struct Question {
    topics: BTreeSet<String>,
    answers: Answers,
}

/// Questions that wait for the one that is under way, by who is asked. Without an entry none is.
#[derive(Default)]
pub(crate) struct Questions(Mutex<BTreeMap<Audience, VecDeque<Question>>>);

impl Questions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Audience, VecDeque<Question>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes part in a question that has not been asked yet. True when nobody asks: the caller has to begin.
    fn join(&self, audience: Audience, topic: &str) -> (watch::Receiver<Option<Arc<Answer>>>, bool) {
        let mut all = self.lock();
        let is_first = !all.contains_key(&audience);
        let waiting = all.entry(audience).or_default();
        if waiting.back().is_none_or(|last| last.topics.len() >= TOPICS_MAX && !last.topics.contains(topic)) {
            waiting.push_back(Question::default());
        }
        let question = waiting.back_mut().expect("one was there or has been added");
        if !question.topics.contains(topic) {
            question.topics.insert(topic.to_owned());
        }
        (question.answers.subscribe(), is_first)
    }

    /// The next one; without one, whoever comes has to begin anew.
    fn next(&self, audience: Audience) -> Option<Question> {
        let mut all = self.lock();
        let next = all.get_mut(&audience).and_then(VecDeque::pop_front);
        if next.is_none() {
            all.remove(&audience);
        }
        next
    }
}

/// Asks one question after the other. When its runtime ends before it does, those who wait are told that no answer will come.
struct Asking {
    client: Client,
    audience: Audience,
    is_over: bool,
}

impl Drop for Asking {
    fn drop(&mut self) {
        if !self.is_over {
            self.client.inner.questions.lock().remove(&self.audience);
        }
    }
}

impl Asking {
    async fn run(mut self) {
        while let Some(question) = self.client.inner.questions.next(self.audience) {
            let topics = question.topics.into_iter().collect();
            match self.audience {
                Audience::AnyBroker => self.ask_any(topics, &question.answers).await,
                Audience::Witnesses { leader, most } => {
                    self.ask_witnesses(topics, leader, most, &question.answers).await;
                }
            }
        }
        self.is_over = true;
    }

    /// Each time another broker is asked first: one that is cut off from the controllers goes on saying what it knows.
    async fn ask_any(&self, topics: Vec<String>, answers: &Answers) {
        let addresses = self.client.addresses();
        let from = doubt::witnesses(&addresses, None, self.client.next_turn(), addresses.len());
        if let Ok(answer) = self.client.refresh_from(from, &topics).await {
            answers.send_replace(Some(Arc::new(answer.into())));
        }
    }

    async fn ask_witnesses(&self, topics: Vec<String>, leader: NodeId, most: usize, answers: &Answers) {
        let client = &self.client;
        let leader = client.broker_address(leader);
        let request = MetadataRequest { topics, brokers_only: false };
        let mut asked = tokio::task::JoinSet::new();
        for address in doubt::witnesses(&client.addresses(), leader.as_deref(), client.next_turn(), most) {
            asked.spawn(ask(client.clone(), address, request.clone()));
        }
        let until = Instant::now() + LATE;
        while let Ok(Some(answer)) = tokio::time::timeout_at(until, asked.join_next()).await {
            // Who can't say is no witness; older metadata say nothing new.
            let Ok(Ok(answer)) = answer else { continue };
            if answer.metadata_offset >= client.known().metadata_offset {
                client.learn(&answer);
                answers.send_replace(Some(Arc::new(answer.into())));
            }
        }
    }
}

impl Client {
    /// Asks for a topic, together with all who ask the same audience now. The receiver has the newest answer, and closes when no other
    /// will come; what an answer says is learned before it is there. Every one was asked for after this call.
    pub(super) fn question(&self, audience: Audience, topic: &str) -> watch::Receiver<Option<Arc<Answer>>> {
        let (answers, is_first) = self.inner.questions.join(audience, topic);
        if is_first {
            let asking = Asking { client: self.clone(), audience, is_over: false };
            tokio::spawn(asking.run());
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_come_meanwhile_share_the_next_question() {
        let questions = Questions::default();
        let slow = Audience::Witnesses { leader: NodeId::new(1), most: 2 };
        assert!(questions.join(slow, "orders").1, "nobody asks yet");
        assert!(questions.join(Audience::AnyBroker, "orders").1, "another audience");
        let first = questions.next(slow).unwrap();
        for topic in ["orders", "payments", "orders"] {
            assert!(!questions.join(slow, topic).1);
        }
        assert_eq!(first.topics.len(), 1, "what is under way was asked for before");
        assert_eq!(questions.next(slow).unwrap().topics, ["orders", "payments"].map(str::to_owned).into());
        assert!(questions.next(slow).is_none());
        assert!(questions.join(slow, "orders").1);
    }

    #[test]
    fn a_question_has_so_many_topics_that_its_answer_fits_into_a_message() {
        let questions = Questions::default();
        for topic in 0..=TOPICS_MAX {
            questions.join(Audience::AnyBroker, &topic.to_string());
        }
        let topics = |question: Option<Question>| question.map(|question| question.topics.len());
        assert_eq!(topics(questions.next(Audience::AnyBroker)), Some(TOPICS_MAX));
        assert_eq!(topics(questions.next(Audience::AnyBroker)), Some(1));
    }

    #[test]
    fn who_waits_when_a_runtime_ends_is_told_that_no_answer_comes() {
        let (first, second) = [(), ()].map(|()| tokio::runtime::Runtime::new().unwrap()).into();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = silent.local_addr().unwrap().to_string();
        // Its own connections outlast the first runtime.
        let client = second.block_on(async { Client::connect(&server) }).unwrap();
        let ask = || client.question(Audience::AnyBroker, "orders");
        let _asked = first.block_on(async { ask() });
        let mut joined = second.block_on(async { ask() });
        drop(first);
        assert!(second.block_on(joined.changed()).is_err());
        second.block_on(async { ask() });
        assert!(client.inner.questions.lock().contains_key(&Audience::AnyBroker), "it is asked anew");
    }
}
