//! Authorises one request and answers it from one copy of the registry.

mod changes;
mod ids;
mod lists;
mod subjects;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use vltava_access::Caller;
use vltava_registry::{Error, Registry, SchemaType, Subject, Version};
use vltava_schemas::{REFERENCES_MAX, Rendering, SchemaEngine};

use crate::analyzer::{Analyzer, engine_error};
use crate::command::Command;
use crate::permissions::require_read;
use crate::route::{Part, Route, Target};
use crate::views::{Dialect, SchemaView};

/// Each holds copies of its schemas with all references. The leader's checks queue behind them.
const PARSING_REQUESTS_MAX: usize = 8;
/// Each takes a thread.
const SCANS_MAX: usize = 2;

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub caller: &'a Caller,
    pub target: &'a Target,
    pub body: &'a [u8],
    pub dialect: Dialect,
}

pub enum Outcome {
    Response(Bytes),
    Write(Box<Command>),
}

/// The capacity for expensive work, shared by all requests.
pub struct Workers {
    engine: Arc<SchemaEngine>,
    parsing: Semaphore,
    scans: Arc<Semaphore>,
}

impl Workers {
    pub fn new(engine: Arc<SchemaEngine>) -> Self {
        Self {
            engine,
            parsing: Semaphore::new(PARSING_REQUESTS_MAX),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }

    async fn parsing_permit(&self) -> SemaphorePermit<'_> {
        self.parsing.acquire().await.expect("the semaphore is never closed")
    }
}

#[derive(Clone, Copy)]
pub struct Handler<'a> {
    workers: &'a Workers,
    registry: &'a Registry,
    caller: &'a Caller,
    target: &'a Target,
    body: &'a [u8],
    dialect: Dialect,
}

impl<'a> Handler<'a> {
    pub fn new(workers: &'a Workers, registry: &'a Registry, request: Request<'a>) -> Self {
        let Request { caller, target, body, dialect } = request;
        Self { workers, registry, caller, target, body, dialect }
    }

    pub async fn run(self) -> Result<Outcome, Error> {
        let response = match &self.target.route {
            Route::Info(_) => unreachable!("it is answered without a registry"),
            Route::Schema(id, part) => self.schema(self.find_id(*id)?, *part).await,
            Route::SchemaSubjects(id) => self.subjects_of_id(*id),
            Route::SchemaVersions(id) => self.versions_of_id(*id),
            Route::Guid(guid) => self.schema(self.find_guid(*guid)?, Part::Whole).await,
            Route::GuidIds(guid) => self.ids_of_guid(*guid),
            Route::List(list) => self.list(*list).await,
            Route::Versions(subject) => self.versions(subject),
            Route::Version(subject, selector, part) => self.version(subject, *selector, *part).await,
            Route::ReferencedBy(subject, selector) => self.referenced_by(subject, *selector),
            Route::VersionByMetadata(subject) => self.version_by_metadata(subject).await,
            Route::Lookup(subject) => self.lookup(subject).await,
            Route::Compatibility(subject, selector) => self.compatibility(subject, *selector).await,
            Route::Config(scope) => self.config(scope),
            Route::Mode(scope) => self.mode(scope),
            Route::Register(subject) => return self.register(subject).await,
            Route::DeleteSubject(subject) => return self.delete_subject(subject).await,
            Route::DeleteVersion(subject, selector) => return self.delete_version(subject, *selector).await,
            Route::DeleteContext(context) => return self.delete_context(context).await,
            Route::UpdateConfig(scope) => return self.update_config(scope).await,
            Route::DeleteConfig(scope) => return self.delete_config(scope).await,
            Route::SetMode(scope) => return self.set_mode(scope).await,
            Route::DeleteMode(scope) => return self.delete_mode(scope).await,
        };
        response.map(Outcome::Response)
    }

    fn analyzer(self) -> Analyzer<'a> {
        Analyzer { engine: &self.workers.engine, registry: self.registry }
    }

    /// A `format` that does not apply to the schema's type is ignored.
    fn rendering(self, version: &Version) -> Option<Rendering> {
        let format = self.target.query.text("format")?;
        match version.schema.schema_type {
            SchemaType::Protobuf if format.eq_ignore_ascii_case("serialized") => Some(Rendering::Serialized),
            SchemaType::Avro if format.eq_ignore_ascii_case("resolved") => Some(Rendering::Resolved),
            _ => None,
        }
    }

    /// Applies the parameters `format` and `referenceFormat`.
    async fn render(self, version: &Version, mut view: SchemaView<'_>, part: Part) -> Result<Bytes, Error> {
        let context = version.subject.context();
        if let Some(rendering) = self.rendering(version) {
            if matches!(rendering, Rendering::Resolved) {
                for dependency in
                    self.registry.dependencies(context, &version.schema.references, REFERENCES_MAX)?
                {
                    require_read(self.caller, &dependency.version.subject)?;
                }
            }
            let _permit = self.workers.parsing_permit().await;
            let texts = self.analyzer().stored_texts(version)?;
            view.schema = self.workers.engine.render(&texts, rendering).await.map_err(engine_error)?.into();
        }
        if self.has_qualified_references() {
            for reference in view.references.to_mut() {
                reference.subject = Subject::in_context(context, &reference.subject).to_string();
            }
        }
        Ok(match part {
            Part::Whole => view.to_json(),
            Part::Text => view.schema.into_owned().into(),
        })
    }

    fn has_qualified_references(self) -> bool {
        self.target.query.text("referenceFormat") == Some("qualified")
    }
}
