//! The topics and groups of all mirrors. The pages show the brokers' last rounds, and cause no request to a source.

use serde::Serialize;
use vltava_health::mirrors::{GroupStatus, MirrorStatus};
use vltava_proto::v1::DescribeMirrorRequest;

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

#[derive(Serialize, Debug)]
pub struct MirroredTopic {
    mirror: String,
    name: String,
    state: &'static str,
    reason: String,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    last_contact_ms: Option<u64>,
}

#[derive(Serialize, Debug)]
pub struct MirroredGroup {
    mirror: String,
    #[serde(flatten)]
    status: GroupStatus,
}

#[derive(Serialize, Debug)]
pub struct MirrorsSummary {
    problems: Vec<String>,
    warnings: Vec<String>,
}

const TOPICS: Columns<MirroredTopic> = &[
    ("name", |it| Cell::Topic(&it.name)),
    ("mirror", |it| Cell::Text(&it.mirror)),
    ("state", |it| Cell::Text(it.state)),
    ("lag", |it| Cell::Number(it.lag)),
    ("lag_ms", |it| Cell::Number(it.lag_ms)),
    ("last_contact_ms", |it| Cell::Number(it.last_contact_ms)),
];

const GROUPS: Columns<MirroredGroup> = &[
    ("name", |it| Cell::Text(&it.status.name)),
    ("mirror", |it| Cell::Text(&it.mirror)),
    ("state", |it| Cell::Text(it.status.state)),
];

async fn statuses(session: &BrowserSession) -> Result<Vec<MirrorStatus>, ApiError> {
    session.require_cluster().await?;
    let mut statuses = Vec::new();
    for mirror in session.admin.list_mirrors().await? {
        let name = mirror.settings.unwrap_or_default().name;
        let request = DescribeMirrorRequest { name, ..DescribeMirrorRequest::default() };
        statuses.push(MirrorStatus::of(&session.admin.describe_mirror(request).await?));
    }
    Ok(statuses)
}

fn summary(mirrors: &[MirrorStatus]) -> MirrorsSummary {
    MirrorsSummary {
        problems: mirrors.iter().flat_map(|mirror| mirror.problems.clone()).collect(),
        warnings: mirrors.iter().flat_map(|mirror| mirror.warnings.clone()).collect(),
    }
}

/// `/api/mirrored-topics`.
pub async fn topics(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<MirroredTopic, MirrorsSummary>>, ApiError> {
    let mirrors = statuses(&session).await?;
    let about = summary(&mirrors);
    let mut rows = Vec::new();
    for mirror in mirrors {
        rows.extend(mirror.topics.into_iter().map(|topic| MirroredTopic {
            mirror: mirror.name.clone(),
            name: topic.name,
            state: topic.state,
            reason: topic.reason,
            lag: topic.lag,
            lag_ms: topic.lag_ms,
            last_contact_ms: topic.last_contact_ms,
        }));
    }
    Ok(Json(page(rows, TOPICS, &query)?.with_about(about)))
}

/// `/api/mirrored-groups`.
pub async fn groups(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<MirroredGroup, MirrorsSummary>>, ApiError> {
    let mirrors = statuses(&session).await?;
    let about = summary(&mirrors);
    let mut rows = Vec::new();
    for mirror in mirrors {
        rows.extend(
            mirror.groups.into_iter().map(|status| MirroredGroup { mirror: mirror.name.clone(), status }),
        );
    }
    Ok(Json(page(rows, GROUPS, &query)?.with_about(about)))
}
