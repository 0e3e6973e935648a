//! What `--registry` adds: clients register, list and delete schemas at random brokers during the faults.

mod checker;
mod client;

use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_tests::wait;

use self::checker::{Checker, Stage};
use self::client::{RegistryClient, SUBJECTS};
use crate::run_log::RunLog;

const CLIENTS: usize = 4;
const STEP_PAUSE: Duration = Duration::from_millis(100);
/// A broker that is ready may still be loading the schemas.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct RegistryLoad {
    brokers: Vec<SocketAddr>,
    checker: Arc<Mutex<Checker>>,
    /// Dropping them stops the threads.
    stops: Vec<mpsc::Sender<()>>,
    threads: Vec<JoinHandle<RegistryClient>>,
}

impl RegistryLoad {
    pub fn start(brokers: Vec<SocketAddr>, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut load = Self { brokers, checker: Arc::default(), stops: Vec::new(), threads: Vec::new() };
        for index in 0..CLIENTS {
            let mut client = RegistryClient::new(index, load.checker.clone(), StdRng::from_rng(&mut random));
            let brokers = load.brokers.clone();
            let (stop, stopped) = mpsc::channel();
            load.stops.push(stop);
            load.threads.push(std::thread::spawn(move || {
                while stopped.recv_timeout(STEP_PAUSE) == Err(RecvTimeoutError::Timeout) {
                    // Any request may fail during faults, and the checker allows for both outcomes of a failed change.
                    let _ = client.take_step(&brokers);
                }
                client
            }));
        }
        load
    }

    /// Checks every broker of the recovered cluster. Logs violations, and returns a line for the summary.
    pub fn finish(self, run_log: &RunLog) -> String {
        drop(self.stops);
        let mut clients = Vec::from_iter(
            self.threads.into_iter().map(|thread| thread.join().expect("a panic aborts the run")),
        );
        let outcome = self.brokers.iter().try_for_each(|broker| {
            wait::until(&format!("the registry at {broker}"), RECOVERY_TIMEOUT, || {
                clients.iter_mut().try_for_each(|client| list_all_and_register(client, *broker))
            })
        });
        let checker = self.checker.lock().expect("a panic aborts the run");
        for violation in checker.violations().chain(outcome.err()) {
            run_log.violation(&violation);
        }
        if checker.count(Stage::PermanentlyDeleted) == 0 {
            run_log.violation("the registry's check is inconclusive: no version was deleted permanently");
        }
        format!(
            "registry: {} versions registered, {} of them deleted, {} permanently",
            checker.count(Stage::Live),
            checker.count(Stage::SoftDeleted),
            checker.count(Stage::PermanentlyDeleted)
        )
    }
}

fn list_all_and_register(client: &mut RegistryClient, broker: SocketAddr) -> Result<(), String> {
    for subject in SUBJECTS {
        for has_soft_deleted in [false, true] {
            client.list(broker, subject, has_soft_deleted)?;
        }
    }
    client.register(broker, SUBJECTS[0])
}
