//! The loss of the primary, the failover, and the former primary's return as the standby.

use rand::RngExt;
use serde_json::Value;
use vltava_model::schema_registry::TOPIC as SCHEMAS;
use vltava_tests::fixtures::mirror_cutover::named;

use super::Drill;
use super::application::{GROUP, ORDERS, TOPICS, skipped_orders};
use super::schemas::assert_keeps_live_versions;
use super::site::{SideCopy, items};
use crate::mirror_drills::ledger::Ledger;

/// A topic that the mirror selects, but that is created too late to be found.
pub const LATE: &str = "late";
/// It never runs, because a group with progress of its own keeps its configs anyway.
const IDLE_GROUP: &str = "workers";

impl Drill {
    pub(super) fn survive_disaster(&mut self, truncates: bool) {
        let has_late_topic = self.random.random();
        self.standby.cluster.pause(1);
        if has_late_topic {
            self.primary.run(&format!("topics create {LATE}")).ok();
            self.primary.cluster.cli_with(&["produce", LATE], b"late\n").ok();
        }
        self.primary.cluster.kill(1);
        self.standby.cluster.resume(1);

        let mirrored_schemas = self.application.mirrored_schemas.clone();
        let all_schemas = std::mem::replace(&mut self.application.contents.schemas, mirrored_schemas);
        let uncopied = self.fail_over();
        if self.random.random() {
            self.application.work(&self.primary);
        }
        self.start_former_primary();
        self.resync(truncates, &uncopied);
        self.application.contents.schemas.extend(all_schemas);

        if has_late_topic {
            assert_eq!(self.standby.run(&format!("consume {LATE} --from-beginning --to-end")).ok(), "late\n");
            self.standby.run(&format!("topics delete {LATE} --now --yes")).ok();
        }
    }

    /// Returns the records that the command reports as not copied.
    fn fail_over(&mut self) -> Ledger {
        let report = self.mirror("failover", "--yes");
        let uncopied = self.application.contents.ledger.remove_uncopied(&report);
        self.swap_roles();
        let has_warned =
            items(&report["warnings"]).iter().any(|warning| warning.to_string().contains("past input"));
        if has_warned && !skipped_orders(&self.primary, &self.primary.read()).is_empty() {
            self.primary.run(&format!("groups reset-offsets {GROUP} --topic {ORDERS} --to-earliest")).ok();
        }
        self.application.contents.assert_stored(&self.primary);
        uncopied.into()
    }

    pub(super) fn set_group_config(&mut self) {
        let limit = self.random.random_range(2..=10);
        self.primary
            .run(&format!(
                "configs alter --group {IDLE_GROUP} --add-config share.delivery.count.limit={limit}"
            ))
            .ok();
    }

    /// The mirror that has failed over reaches its source again, and must change nothing.
    fn start_former_primary(&mut self) {
        self.set_group_config();
        let before = self.topics_and_group_configs();
        self.standby.start_again();
        // The first round may still use a connection to the killed process.
        for _ in 0..2 {
            self.primary.run(&format!("mirror status {}", self.standby.name));
        }
        assert_eq!(self.topics_and_group_configs(), before, "the old mirror has changed the new primary");
    }

    fn topics_and_group_configs(&self) -> String {
        let listing = self.primary.run_quietly("topics list --output json").json();
        let names = Value::from_iter(items(&listing["topics"]).iter().map(|topic| topic["name"].clone()));
        format!(
            "{names}\n{}",
            self.primary.run_quietly(&format!("configs describe --group {IDLE_GROUP}")).ok()
        )
    }

    fn resync(&mut self, truncates: bool, uncopied: &Ledger) {
        self.create_mirror();
        let flag = if truncates { "--truncate" } else { "" };
        // A topic with delete protection is replaced only if it is named.
        let report = self.mirror("resync", &format!("--yes --topic {},{SCHEMAS} {flag}", TOPICS.join(",")));
        self.primary.run(&format!("mirror delete {}", self.standby.name)).ok();
        for topic in TOPICS.into_iter().filter(|topic| uncopied.entries(topic).next().is_some()) {
            self.track_saved_records(&report, topic, uncopied.clone());
        }
        self.recover_schemas(&report);
        // The group can have started just before the disaster, so that only the former primary has offsets for it.
        if self.mirror("status", "--wait 60s").to_string().contains("has progress from") {
            self.standby.run(&format!("groups delete-offsets {GROUP} --topic {ORDERS}")).ok();
        }
    }

    /// From now on, expects the topic's entries in `ledger` where the report of a resync says that they are.
    pub(super) fn track_saved_records(&mut self, report: &Value, original: &'static str, ledger: Ledger) {
        let outcome = named(&report["topics"], original);
        let name = match outcome["surplus_topic"].as_str() {
            Some(name) => name.to_owned(),
            None => {
                assert!(outcome["replaced"] == true, "the records of {original} were not saved: {report}");
                let name = self.standby.name_copy(original);
                self.standby.run(&format!("topics undelete {original} --as {name}")).ok();
                name
            }
        };
        self.standby.side_copies.push(SideCopy { name, original, ledger });
    }

    /// Follows the advice that a resync has printed, if any.
    fn recover_schemas(&self, report: &Value) {
        let warnings = report["warnings"].to_string();
        let Some(arguments) =
            warnings.split('`').find_map(|text| text.strip_prefix("vltava schemas recover "))
        else {
            return;
        };
        let (topic, _) = arguments.split_once(' ').expect("the command names a topic and the primary");
        if named(&report["topics"], SCHEMAS)["surplus_topic"].is_null() {
            self.standby.run(&format!("topics undelete {SCHEMAS} --as {topic}")).ok();
        }
        let command =
            format!("schemas recover {}", arguments.replace("HOST:PORT", &self.primary.cluster.servers()));
        assert_keeps_live_versions(&self.primary, || drop(self.standby.report(&command)));
        self.standby.run(&format!("topics alter {topic} --config delete.protection=false")).ok();
        self.standby.run(&format!("topics delete {topic} --now --yes")).ok();
    }
}
