//! Checks the registry's responses: no acknowledged version is lost or renumbered, no deleted version returns, and no id
//! stands for two schemas.
//!
//! Each schema belongs to one client, which sends one request at a time and never repeats a change. A schema therefore
//! passes through its [`Stage`]s in order, and a change without an acknowledgement may take effect at any later time.

use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    Absent,
    Live,
    SoftDeleted,
    PermanentlyDeleted,
}

const STAGES: [Stage; 4] = [Stage::Absent, Stage::Live, Stage::SoftDeleted, Stage::PermanentlyDeleted];

/// A request to move a schema to its next stage.
#[derive(Clone, Debug)]
pub struct Change {
    pub client: usize,
    pub subject: String,
    pub schema: String,
    pub stage: Stage,
}

#[derive(Clone, Debug)]
pub struct Version {
    pub schema: String,
    pub id: u64,
    pub number: u64,
}

pub struct Listing {
    pub subject: String,
    pub has_soft_deleted: bool,
    pub versions: Vec<Version>,
}

struct SchemaHistory {
    last_change: Change,
    /// The latest stage that an acknowledgement or a listing has proved.
    confirmed_stage: Stage,
    id: Option<u64>,
    number: Option<u64>,
}

#[derive(Default)]
pub struct Checker {
    histories: BTreeMap<String, SchemaHistory>,
    schemas_by_id: BTreeMap<u64, String>,
    /// Only the first of each schema, because every later listing would repeat it.
    violations: BTreeMap<String, String>,
}

impl Checker {
    /// Must be called before the request is sent.
    pub fn record_request(&mut self, change: &Change) {
        let new = SchemaHistory {
            last_change: change.clone(),
            confirmed_stage: Stage::Absent,
            id: None,
            number: None,
        };
        self.histories.entry(change.schema.clone()).or_insert(new).last_change.stage = change.stage;
    }

    pub fn record_acknowledgement(&mut self, change: &Change) {
        self.histories.get_mut(&change.schema).expect("the request was recorded").confirmed_stage =
            change.stage;
    }

    pub fn record_id(&mut self, schema: &str, id: u64) {
        let first_schema = self.schemas_by_id.entry(id).or_insert_with(|| schema.to_owned()).clone();
        if first_schema != schema {
            self.report(schema, format!("has id {id}, which also stands for {first_schema}"));
        }
        match self.histories.get_mut(schema).map(|history| *history.id.get_or_insert(id)) {
            None => self.report(schema, "was never registered".to_owned()),
            Some(first_id) if first_id != id => {
                self.report(schema, format!("had id {first_id}, and now has {id}"))
            }
            Some(_) => {}
        }
    }

    /// Checks the stages of only this client's schemas, because the others may have changed during the request.
    pub fn record_listing(&mut self, client: usize, listing: &Listing) {
        for version in &listing.versions {
            self.record_id(&version.schema, version.id);
        }
        for (schema, history) in &mut self.histories {
            if history.last_change.client == client
                && history.last_change.subject == listing.subject
                && let Err(problem) = history.observe(listing)
            {
                self.violations.entry(schema.clone()).or_insert(problem);
            }
        }
    }

    /// `None` if the schema is another client's, or its last change may still be under way.
    pub fn next_deletion(&self, client: usize, schema: &str) -> Option<Change> {
        let SchemaHistory { last_change, confirmed_stage, .. } = self.histories.get(schema)?;
        let stage = STAGES.into_iter().find(|stage| stage > confirmed_stage)?;
        (last_change.client == client && last_change.stage == *confirmed_stage)
            .then(|| Change { stage, ..last_change.clone() })
    }

    /// How many schemas are known to have reached or passed a stage.
    pub fn count(&self, stage: Stage) -> usize {
        self.histories.values().filter(|history| history.confirmed_stage >= stage).count()
    }

    pub fn violations(&self) -> impl Iterator<Item = String> {
        self.violations.iter().map(|(schema, problem)| format!("schema {schema} {problem}"))
    }

    fn report(&mut self, schema: &str, problem: String) {
        self.violations.entry(schema.to_owned()).or_insert(problem);
    }
}

impl SchemaHistory {
    fn observe(&mut self, listing: &Listing) -> Result<(), String> {
        let versions =
            Vec::from_iter(listing.versions.iter().filter(|it| it.schema == self.last_change.schema));
        let is_listed = !versions.is_empty();
        let explanation = STAGES.into_iter().find(|stage| {
            let is_visible =
                *stage == Stage::Live || (*stage == Stage::SoftDeleted && listing.has_soft_deleted);
            (self.confirmed_stage..=self.last_change.stage).contains(stage) && is_visible == is_listed
        });
        let problem = if is_listed { "is back in" } else { "is lost from" };
        self.confirmed_stage = explanation.ok_or_else(|| {
            format!("{problem} {}, where it was {:?}", listing.subject, self.confirmed_stage)
        })?;
        for Version { number, .. } in versions {
            let first = *self.number.get_or_insert(*number);
            if first != *number {
                return Err(format!("was version {first} of {}, and now is {number}", listing.subject));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Live, PermanentlyDeleted, SoftDeleted};
    use super::*;

    fn change(schema: &str, stage: Stage) -> Change {
        Change { client: 0, subject: "s".into(), schema: schema.into(), stage }
    }

    /// Schema `a` has id 1 and has reached `stage`.
    fn checker_at(stage: Stage) -> Checker {
        let mut checker = Checker::default();
        checker.record_request(&change("a", stage));
        checker.record_acknowledgement(&change("a", stage));
        checker.record_id("a", 1);
        checker
    }

    /// Lists schema `a` under each of the version numbers.
    fn live(numbers: &[u64]) -> Listing {
        let versions = numbers.iter().map(|&number| Version { schema: "a".into(), id: 1, number }).collect();
        Listing { subject: "s".into(), has_soft_deleted: false, versions }
    }

    fn all(numbers: &[u64]) -> Listing {
        Listing { has_soft_deleted: true, ..live(numbers) }
    }

    fn check(checker: &mut Checker, listings: &[Listing]) -> String {
        listings.iter().for_each(|listing| checker.record_listing(0, listing));
        checker.violations().collect()
    }

    #[test]
    fn correct_listings_pass() {
        assert_eq!(check(&mut checker_at(Live), &[live(&[1]), all(&[1])]), "");
        assert_eq!(check(&mut checker_at(SoftDeleted), &[live(&[]), all(&[1])]), "");
        assert_eq!(check(&mut checker_at(PermanentlyDeleted), &[live(&[]), all(&[])]), "");
    }

    #[test]
    fn a_lost_version_is_found() {
        assert!(check(&mut checker_at(Live), &[live(&[])]).contains("is lost"));
        assert!(check(&mut checker_at(SoftDeleted), &[all(&[])]).contains("is lost"));
    }

    #[test]
    fn a_deleted_version_that_returns_is_found() {
        assert!(check(&mut checker_at(SoftDeleted), &[live(&[1])]).contains("is back"));
        assert!(check(&mut checker_at(PermanentlyDeleted), &[all(&[1])]).contains("is back"));
    }

    #[test]
    fn an_id_stays_taken_after_a_permanent_deletion() {
        let mut checker = checker_at(PermanentlyDeleted);
        checker.record_request(&change("b", Live));
        checker.record_id("b", 1);
        assert_eq!(check(&mut checker, &[]), "schema b has id 1, which also stands for a");
    }

    #[test]
    fn renumbered_duplicated_and_invented_versions_are_found() {
        assert!(check(&mut checker_at(Live), &[live(&[1]), live(&[2])]).contains("was version 1"));
        assert!(check(&mut checker_at(Live), &[live(&[1, 2])]).contains("was version 1"));
        assert!(check(&mut Checker::default(), &[live(&[1])]).contains("never registered"));
        let mut checker = checker_at(Live);
        checker.record_id("a", 2);
        assert!(check(&mut checker, &[]).contains("had id 1"));
    }

    #[test]
    fn an_unacknowledged_change_may_take_effect_late_but_is_then_final() {
        let mut checker = Checker::default();
        checker.record_request(&change("a", Live));
        assert_eq!(check(&mut checker, &[live(&[]), live(&[1])]), "");
        assert!(check(&mut checker, &[live(&[])]).contains("is lost"));

        let mut checker = checker_at(Live);
        checker.record_request(&change("a", SoftDeleted));
        assert!(checker.next_deletion(0, "a").is_none());
        assert_eq!(check(&mut checker, &[live(&[1]), live(&[])]), "");
        assert_eq!(checker.next_deletion(0, "a").unwrap().stage, PermanentlyDeleted);
        assert!(check(&mut checker, &[live(&[1])]).contains("is back"));
    }

    #[test]
    fn other_clients_and_subjects_do_not_affect_a_schema() {
        let mut checker = checker_at(Live);
        checker.record_listing(1, &live(&[]));
        assert!(checker.next_deletion(1, "a").is_none());
        assert_eq!(check(&mut checker, &[Listing { subject: "other".into(), ..live(&[]) }]), "");
    }
}
