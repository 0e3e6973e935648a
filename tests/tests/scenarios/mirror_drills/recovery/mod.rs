//! A seeded series of incidents in which a standby, backups, tiered storage and the schema registry must agree. After
//! every step, each acknowledged record is where the commands said, it decodes as it was written, and the pipeline has
//! skipped no input without a warning.
//!
//! | module | contents |
//! |---|---|
//! | `site` | one cluster with its tiered store |
//! | `schemas` | Avro schemas, and the check that no id is assigned twice |
//! | `application` | the producers and the pipeline |
//! | `contents` | the records and schemas that a cluster or a backup must have |
//! | `backups`, `failover`, `lost_store` | the steps |

mod application;
mod backups;
mod contents;
mod failover;
mod lost_store;
mod schemas;
mod site;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use vltava_model::schema_registry::TOPIC as SCHEMAS;
use vltava_tests::fixtures::mirror_cutover::{catch_up, reverse_command};
use vltava_tests::fixtures::support::{create, number, rng};
use vltava_tests::fixtures::tiered_storage::TIERED;

use self::application::{Application, CLICKS, PARTITIONS, TOPICS};
use self::backups::{Backup, Lag};
use self::failover::LATE;
use self::site::Site;

#[derive(Clone, Copy, Debug)]
enum Step {
    BackUpPrimary,
    BackUpStandby(Lag),
    DeleteSchemas,
    Prune,
    RestoreTopic,
    RestoreEverything,
    LosePrimaryStore,
    LoseStandbyStore,
    Disaster { truncates: bool },
    Reverse,
}

const ROUND: [Step; 16] = [
    Step::BackUpPrimary,
    Step::BackUpStandby(Lag::Paused),
    Step::BackUpStandby(Lag::ShortTransaction),
    Step::BackUpStandby(Lag::LongTransaction),
    Step::DeleteSchemas,
    Step::Prune,
    Step::RestoreTopic,
    Step::RestoreTopic,
    Step::RestoreEverything,
    Step::RestoreEverything,
    Step::LosePrimaryStore,
    Step::LoseStandbyStore,
    Step::Disaster { truncates: false },
    Step::Disaster { truncates: true },
    Step::Disaster { truncates: true },
    Step::Reverse,
];

struct Drill {
    primary: Site,
    /// Its mirror is named for the primary.
    standby: Site,
    application: Application,
    /// Oldest first.
    backups: Vec<Backup>,
    backup_store: TempDir,
    sources: TempDir,
    random: StdRng,
}

impl Drill {
    fn start(mut random: StdRng) -> Self {
        let sources = tempfile::tempdir().expect("there is a place for temporary files");
        let mut drill = Self {
            primary: Site::start("east", sources.path()),
            standby: Site::start("west", sources.path()),
            application: Application::new(StdRng::from_rng(&mut random)),
            backups: Vec::new(),
            backup_store: tempfile::tempdir().expect("there is a place for temporary files"),
            sources,
            random,
        };
        for topic in TOPICS {
            create(&drill.primary.cluster, topic, PARTITIONS as u32, 1, &["retention.ms=-1"]);
        }
        drill.set_group_config();
        drill.create_mirror();
        drill.catch_up();
        // A mirror does not copy these configs.
        for site in [&drill.primary, &drill.standby] {
            site.run(&format!("topics alter {CLICKS} --config {}", TIERED.join(" --config "))).ok();
        }
        drill.application.restart(&drill.primary);
        drill
    }

    fn take(&mut self, step: Step) {
        eprintln!("{step:?}, with {} as the primary", self.primary.name);
        self.application.work(&self.primary);
        match step {
            Step::BackUpPrimary => drop(self.back_up_primary()),
            Step::BackUpStandby(lag) => self.back_up_standby(lag),
            Step::DeleteSchemas => self.delete_schemas(),
            Step::Prune => self.prune(),
            Step::RestoreTopic => {
                let backup = self.choose_backup();
                let topic = self.choose_topic();
                self.restore_topic(backup, topic);
            }
            Step::RestoreEverything => {
                let backup = self.choose_backup();
                self.restore_everything(&backup);
            }
            Step::LosePrimaryStore => self.lose_primary_store(),
            Step::LoseStandbyStore => self.lose_standby_store(),
            Step::Disaster { truncates } => {
                self.fall_behind();
                self.survive_disaster(truncates);
            }
            Step::Reverse => {
                self.standby
                    .run(&reverse_command(self.primary.name, &self.primary.cluster, self.standby.name))
                    .ok();
                self.swap_roles();
            }
        }
        self.assert_both_sites_are_complete();
    }

    /// Runs a `mirror` command on the standby, and requires it to succeed.
    #[track_caller]
    fn mirror(&self, verb: &str, flags: &str) -> serde_json::Value {
        self.standby.report(&format!("mirror {verb} {} {flags}", self.primary.name))
    }

    fn create_mirror(&self) {
        self.mirror("create", &format!("--topics {}|{SCHEMAS}|{LATE}", TOPICS.join("|")));
    }

    /// A status request runs a round of the mirror, whatever problems it then reports.
    fn run_mirror_round(&self) {
        self.standby.run(&format!("mirror status {}", self.primary.name));
    }

    #[track_caller]
    fn catch_up(&mut self) {
        catch_up(&self.standby.cluster, self.primary.name);
        self.application.mirrored_schemas = self.application.contents.schemas.clone();
    }

    /// Pauses some copies while the application works, so that records, schemas and offsets lag by different amounts.
    fn fall_behind(&mut self) {
        let mut topics = [&TOPICS[..], &[SCHEMAS]].concat();
        topics.shuffle(&mut self.random);
        topics.truncate(self.random.random_range(1..=topics.len()));
        self.mirror("pause", &format!("--topic {}", topics.join(",")));
        self.application.work(&self.primary);
        self.run_mirror_round();
    }

    fn swap_roles(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.standby);
        self.application.restart(&self.primary);
    }

    fn choose_topic(&mut self) -> &'static str {
        TOPICS.choose(&mut self.random).expect("there are topics")
    }

    /// Leaves a backup with versions that the cluster has deleted permanently, and whose numbers it partly reuses.
    fn delete_schemas(&mut self) {
        let topic = self.choose_topic();
        let count = self.random.random_range(1..=4);
        let mut mistakes = Vec::new();
        for _ in 0..count {
            mistakes.push(self.application.evolve(&self.primary, topic));
            self.application.produce(&self.primary);
        }
        let backup = self.back_up_primary();
        for schema in mistakes {
            schema.delete_permanently(&self.primary, topic);
            self.application.contents.schemas.remove(&schema);
        }
        self.application.evolve(&self.primary, topic);
        // A few steps later, the subject will have outgrown the backup's version numbers.
        if self.random.random() {
            self.restore_topic(backup, topic);
        }
    }

    fn assert_both_sites_are_complete(&mut self) {
        self.catch_up();
        for site in [&self.primary, &self.standby] {
            self.application.contents.assert_stored(site);
            self.application.assert_schemas_are_latest(site);
        }
    }
}

#[test]
fn backups_standbys_tiers_and_schemas_agree_after_every_incident() {
    let mut random = rng("recovery drill");
    let mut steps = ROUND.repeat(number("VLTAVA_ROUNDS", 1) as usize);
    steps.shuffle(&mut random);
    let mut drill = Drill::start(random);
    drill.application.work(&drill.primary);
    if drill.random.random_ratio(1, 4) {
        eprintln!("A disaster before the mirror has found {SCHEMAS}");
        drill.survive_disaster(true);
    }
    drill.assert_both_sites_are_complete();
    drill.back_up_primary();
    for step in steps {
        drill.take(step);
    }
    drill.application.process(&drill.primary, 0);
    drill.assert_both_sites_are_complete();
}
