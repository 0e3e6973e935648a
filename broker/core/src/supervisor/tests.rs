//! Handovers between the tasks of one partition, whose duty is the metadata offset.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use vltava_model::{PartitionIndex, TopicId};

use super::*;

const ABORT: usize = 0;
const WAIT: usize = 1;
const OVERLAP: usize = 2;

enum Event {
    /// The task ends when it receives a message, and panics when the sender is dropped.
    Started(oneshot::Sender<()>),
    Released,
}

struct TestService<const MODE: usize> {
    published: watch::Receiver<MetadataOffset>,
    events: mpsc::UnboundedSender<Event>,
}

impl<const MODE: usize> Service for TestService<MODE> {
    type Duty = MetadataOffset;

    const HANDOVER: Handover = [Handover::Abort, Handover::Wait, Handover::Overlap][MODE];

    fn duties(&mut self) -> BTreeMap<TopicPartition, MetadataOffset> {
        [(TopicPartition::new(TopicId::new(1), PartitionIndex::new(0)), *self.published.borrow())].into()
    }

    fn start(&mut self, _: &MetadataOffset) -> BoxFuture<'static, ()> {
        let (stop, stopped) = oneshot::channel();
        self.events.send(Event::Started(stop)).expect("the test is running");
        Box::pin(async { stopped.await.expect("the test asks for a panic") })
    }

    fn release(&mut self, _: &MetadataOffset) {
        self.events.send(Event::Released).expect("the test is running");
    }
}

struct Fixture {
    metadata: watch::Sender<MetadataOffset>,
    events: mpsc::UnboundedReceiver<Event>,
    supervisor: JoinHandle<()>,
}

impl Fixture {
    fn new<const MODE: usize>() -> Self {
        let (metadata, published) = watch::channel(MetadataOffset::new(0));
        let (sender, events) = mpsc::unbounded_channel();
        let supervisor =
            tokio::spawn(run(published.clone(), TestService::<MODE> { published, events: sender }));
        Self { metadata, events, supervisor }
    }

    /// The clock is paused, so the timeout expires as soon as all tasks are idle.
    async fn next_event(&mut self) -> Option<Event> {
        tokio::time::timeout(Duration::from_secs(1), self.events.recv()).await.ok().flatten()
    }

    async fn expect_start(&mut self) -> oneshot::Sender<()> {
        let Some(Event::Started(stop)) = self.next_event().await else { panic!("no task was started") };
        stop
    }

    async fn expect_handover(&mut self) -> oneshot::Sender<()> {
        assert!(matches!(self.next_event().await, Some(Event::Released)));
        self.expect_start().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_is_aborted_only_when_its_duty_changes() {
    let mut fixture = Fixture::new::<ABORT>();
    let first = fixture.expect_start().await;
    fixture.metadata.send_replace(MetadataOffset::new(0));
    assert!(fixture.next_event().await.is_none());
    fixture.metadata.send_replace(MetadataOffset::new(1));
    let _second = fixture.expect_handover().await;
    assert!(first.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_successor_waits_for_the_previous_task() {
    let mut fixture = Fixture::new::<WAIT>();
    let first = fixture.expect_start().await;
    fixture.metadata.send_replace(MetadataOffset::new(1));
    assert!(fixture.next_event().await.is_none());
    first.send(()).unwrap();
    let _second = fixture.expect_handover().await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_overlapping_task_does_not_release_its_successor() {
    let mut fixture = Fixture::new::<OVERLAP>();
    let first = fixture.expect_start().await;
    fixture.metadata.send_replace(MetadataOffset::new(1));
    let _second = fixture.expect_handover().await;
    first.send(()).unwrap();
    assert!(fixture.next_event().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_task_propagates() {
    let mut fixture = Fixture::new::<WAIT>();
    drop(fixture.expect_start().await);
    assert!(fixture.next_event().await.is_none());
    assert!(fixture.supervisor.await.unwrap_err().is_panic());
}
