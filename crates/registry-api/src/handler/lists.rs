//! Lists that scan the whole registry. They run off the runtime's workers, which also serve produce requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use vltava_access::{Caller, Operation, Resource, may};
use vltava_registry::{DEFAULT_CONTEXT, Error, Registry, Subject, Visibility};

use super::Handler;
use crate::permissions::may_read;
use crate::route::{List, Target};
use crate::views::{self, Dialect, SchemaView};

const ALL_CONTEXTS: &str = ":*:";
const SCHEMAS_PER_PAGE: usize = 1000;

struct Scan {
    registry: Registry,
    caller: Caller,
    target: Target,
}

impl Handler<'_> {
    pub(super) async fn list(self, list: List) -> Result<Bytes, Error> {
        let permit = self.workers.scans.clone().acquire_owned().await.expect("the semaphore is never closed");
        let scan = Scan {
            registry: self.registry.clone(),
            caller: self.caller.clone(),
            target: self.target.clone(),
        };
        let dialect = self.dialect;
        let work = vltava_threads::offload(move || {
            let _permit = permit;
            match list {
                List::Subjects => scan.subjects(),
                List::Schemas => scan.schemas(dialect),
                List::Contexts => scan.contexts(),
            }
        });
        vltava_threads::joined(work).await
    }
}

impl Scan {
    fn prefix(&self, default: &str) -> Subject {
        self.target.qualify(self.target.query.text("subjectPrefix").unwrap_or(default))
    }

    fn readable_subjects(&self, prefix: &Subject, visibility: Visibility) -> Vec<&Subject> {
        let mut subjects = self.registry.subjects(prefix, visibility);
        subjects.retain(|subject| may_read(&self.caller, subject));
        subjects
    }

    fn subjects(&self) -> Result<Bytes, Error> {
        let query = &self.target.query;
        views::list(
            query.page()?.of(self.readable_subjects(&self.prefix(ALL_CONTEXTS), query.list_visibility())),
        )
    }

    fn schemas(&self, dialect: Dialect) -> Result<Bytes, Error> {
        let query = &self.target.query;
        let visibility = query.visibility();
        let is_latest_only = query.flag("latestOnly");
        let mut page = query.page()?;
        page.limit.get_or_insert(SCHEMAS_PER_PAGE);
        let versions = self.readable_subjects(&self.prefix(""), visibility).into_iter().flat_map(|subject| {
            let latest = self.registry.latest(subject, visibility).map(|latest| latest.number);
            self.registry
                .versions(subject, visibility)
                .filter(move |version| !is_latest_only || Some(version.number) == latest)
        });
        views::list(page.of(versions).map(|version| SchemaView::of_version(&self.registry, version, dialect)))
    }

    fn contexts(&self) -> Result<Bytes, Error> {
        let mut contexts: Vec<&str> = self.registry.contexts().collect();
        if !may(&self.caller, Operation::DescribeConfigs, &Resource::Cluster) {
            let subjects = self.readable_subjects(&Subject::new(ALL_CONTEXTS), Visibility::All);
            let readable: BTreeSet<&str> = subjects.into_iter().map(Subject::context).collect();
            contexts.retain(|context| *context == DEFAULT_CONTEXT || readable.contains(context));
        }
        views::list(self.target.query.page()?.of(contexts))
    }
}
