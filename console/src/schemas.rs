//! The subjects of the built-in schema registry, and the versions of one. Another registry is never listed, because the node
//! reads it with its own credentials and not with the user's.

use futures_util::future::try_join_all;
use serde::Serialize;
use serde_json::Value;
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_schemas::client::{
    Deleted, Reference, RegistryClient, RegistryError, Version, context_prefix, optional, unified_diff,
};

use crate::list::{self, Cell, Columns, Page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

const CONCURRENT_REQUESTS: usize = 10;
const COLUMNS: Columns<SubjectRow> = &[("name", |row| Cell::Text(&row.name))];

#[derive(Serialize)]
pub struct RegistryFacts {
    has_registry: bool,
}

#[derive(Serialize)]
pub struct SubjectRow {
    name: String,
    /// `None` if all versions are soft-deleted.
    latest: Option<LatestVersion>,
}

#[derive(Serialize)]
struct LatestVersion {
    version: u32,
    id: u32,
    schema_type: String,
}

#[derive(Serialize)]
pub struct SubjectDetails {
    versions: Vec<VersionEntry>,
    version: u32,
    id: u32,
    schema_type: String,
    text: String,
    references: Vec<Reference>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    /// `None` if the user may not see it.
    compatibility: Option<String>,
    /// The changes since the version in the parameter `compare`.
    diff: Option<String>,
}

#[derive(Serialize)]
struct VersionEntry {
    version: u32,
    deleted: bool,
}

/// `/api/subjects`. Only the rows of one page are looked up.
pub async fn list(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<SubjectRow, RegistryFacts>>, ApiError> {
    let has_registry = session.outline().await?.has_schema_registry();
    let mut rows = Vec::new();
    if has_registry {
        let names = session.registry.subjects(Deleted::Include).await?;
        rows.extend(names.into_iter().map(|name| SubjectRow { name, latest: None }));
    }
    let mut page = list::page(rows, COLUMNS, &query)?;
    for rows in page.rows.chunks_mut(CONCURRENT_REQUESTS) {
        let requests = Vec::from_iter(rows.iter_mut().map(|row| add_latest(&session.registry, row)));
        try_join_all(requests).await?;
    }
    Ok(Json(page.with_about(RegistryFacts { has_registry })))
}

async fn add_latest(registry: &RegistryClient, row: &mut SubjectRow) -> Result<(), RegistryError> {
    // For a deleted subject, the registry may return one with the same name from another context.
    let latest = optional(registry.version(&row.name, Version::Latest, Deleted::Exclude).await)?
        .filter(|it| context_prefix(&it.subject) == context_prefix(&row.name));
    row.latest = latest.map(|it| LatestVersion {
        version: it.version,
        id: it.id,
        schema_type: it.definition.type_name().to_owned(),
    });
    Ok(())
}

/// `/api/subject?name=&version=&compare=`.
pub async fn describe(ApiRequest { session, query }: ApiRequest) -> Result<Json<SubjectDetails>, ApiError> {
    // Makes the browser ask again if the login is wrong.
    session.outline().await?;
    let name = query.get("name").ok_or_else(|| ApiError::invalid("the request lacks `name`"))?;
    let registry = &session.registry;
    let all = registry.versions(name, Deleted::Include).await?;
    let live = registry.versions(name, Deleted::Exclude).await?;
    let number = query.parsed("version")?.or(live.last().or(all.last()).copied());
    let found =
        registry.version(name, number.map_or(Version::Latest, Version::Number), Deleted::Include).await?;
    let definition = found.definition;
    let diff = match query.parsed("compare")? {
        Some(other) => Some(unified_diff(
            &registry.version(name, other, Deleted::Include).await?.definition,
            &definition,
        )),
        None => None,
    };
    let compatibility = compatibility(&session, name).await?;
    let references = definition.references().iter();
    Ok(Json(SubjectDetails {
        versions: all
            .into_iter()
            .map(|version| VersionEntry { version, deleted: !live.contains(&version) })
            .collect(),
        version: found.version,
        id: found.id,
        schema_type: definition.type_name().to_owned(),
        text: definition.pretty_text(),
        references: references
            .map(|it| Reference { subject: it.qualified_subject(name), ..it.clone() })
            .collect(),
        metadata: definition.metadata,
        rule_set: definition.rule_set,
        compatibility,
        diff,
    }))
}

/// Checks the permission first, because every refresh of the page would otherwise add a refusal to the audit log.
async fn compatibility(session: &BrowserSession, subject: &str) -> Result<Option<String>, ApiError> {
    let name = &subject[context_prefix(subject).len()..];
    let topic = name
        .strip_suffix("-value")
        .or(name.strip_suffix("-key"))
        .filter(|topic| !topic.is_empty())
        .unwrap_or(name);
    if session.missing(AclOperation::DescribeConfigs, Resource::Topic(topic)).await?.is_some() {
        return Ok(None);
    }
    match session.registry.effective_config(subject).await {
        Err(error) if error.status() == Some(403) => Ok(None),
        config => Ok(config?.compatibility),
    }
}
