//! Workloads of third-party Kafka clients. Each library has a thin driver in `tests/clients/` that only makes
//! the calls. What to call, and what an outcome means for the history, is decided here.
//!
//! | module | contents |
//! |---|---|
//! | `library` | the libraries, and what each can do |
//! | `driver`, `rust_driver` | the processes that run them; the Rust client's driver, which is a thread |
//! | `config` | the properties of a client |
//! | `session` | the protocol of the drivers |
//! | `client` | a client that records its operations |
//! | `workloads` | idempotent and transactional producers, group members and processors |

mod client;
mod config;
mod driver;
mod library;
mod rust_driver;
mod session;
mod workloads;

use std::time::Duration;

use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_history::event::{self, Commit, Event, Outcome, Role};
use vltava_load::cluster::Cluster;
use vltava_load::member::{Member, Protocol};
use vltava_load::{Run, Topic};
use vltava_model::Offset;

use crate::Fallible;
use config::{ClientConfig, Timeouts, Workload};
pub use driver::{Driver, SCRIPTS, install};
pub use library::Library;
pub use rust_driver::rust_client;
pub use session::{CallError, DriverEvent, Session};
pub use workloads::ClientTopics;

const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const SETUP_BACKOFF: Duration = Duration::from_millis(200);

/// Starts every workload with every library, once with default timeouts and once with short ones. `rate` is
/// in records per second, of all idempotent producers together. Returns the names under which the run counts
/// their progress.
pub async fn spawn(
    run: &Run,
    drivers: &[Driver],
    servers: &str,
    topics: &ClientTopics,
    rate: u32,
    tasks: &mut JoinSet<()>,
) -> Fallible<Vec<String>> {
    let producers = drivers.len() * Timeouts::ALL.len();
    let send_interval = Duration::from_secs(producers as u64) / rate.max(1);
    let mut names = Vec::new();
    for driver in drivers {
        let library = driver.library;
        // Of each library's two groups, one uses the classic protocol and the other one KIP-848.
        let is_swapped = run.random(library.name()).random_bool(0.5);
        let classic = if is_swapped { Workload::Processor } else { Workload::Member };
        for workload in Workload::ALL {
            for timeouts in Timeouts::ALL {
                let config = ClientConfig {
                    library,
                    driver_port: driver.port,
                    servers: servers.to_owned(),
                    workload,
                    timeouts,
                    protocol: if workload == classic { Protocol::Classic } else { Protocol::Consumer },
                    send_interval,
                };
                if library == Library::Librdkafka
                    && timeouts == Timeouts::ALL[0]
                    && let Some(group) = config.group()
                {
                    commit_log_start(run, servers, group, topics.input(workload)).await?;
                }
                run.expect_commits(&config.name());
                names.push(config.name());
                tasks.spawn(workloads::run(run.clone(), config, topics.clone()));
            }
        }
    }
    Ok(names)
}

/// Keeps librdkafka from applying `auto.offset.reset`. If the leader changes during that lookup, it repeats the
/// lookup when the old request ends, and jumps back although it has begun to consume.
async fn commit_log_start(run: &Run, servers: &str, group: String, topic: &Topic) -> Fallible<()> {
    let mut member = Member::new(Cluster::new(&group, servers), Protocol::Classic, &group, None);
    let offsets: Vec<_> = (0..topic.partitions.len()).map(|index| (index, Offset::ZERO)).collect();
    let invoked = run.now();
    let deadline = Instant::now() + SETUP_TIMEOUT;
    while let Err(error) = member.commit(topic, &offsets).await {
        if Instant::now() > deadline || !error.is_retriable() {
            return Err(format!("the offsets of {group} can't be initialized: {error}").into());
        }
        tokio::time::sleep(SETUP_BACKOFF).await;
    }
    let consumer = run.recorder().client(&group, Role::Consumer);
    run.recorder().record(Event::Member(event::Member { client: consumer, group }));
    for &partition in &topic.partitions {
        run.recorder().record(Event::Commit(Commit {
            consumer,
            partition,
            offset: Offset::ZERO,
            invoked,
            completed: run.now(),
            outcome: Outcome::Ok(()),
        }));
    }
    Ok(())
}
