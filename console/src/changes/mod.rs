//! Changes from the browser. Each goes through the client of the user's login, so brokers check the permission
//! and write the audit log as for a command. Each has a preview, which changes nothing, and names the command
//! line that does the same.
//!
//! | module | changes |
//! |---|---|
//! | `topics` | creates, deletes and restores a topic |
//! | `config` | sets or clears a config |
//! | `offsets` | resets the offsets of a group |
//! | `dead_letters` | redrives or discards dead letters |
//! | `healing` | approves the repair of a missing broker |
//! | `record`, `schema_encoding`, `schema_check` | sends a record; encodes it with a schema; warns if it lacks the schema of the topic's other records |

mod config;
mod dead_letters;
mod healing;
mod offsets;
mod record;
mod schema_check;
mod schema_encoding;
mod topics;

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::HeaderMap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq;
use vltava_client::{Admin, Certainty, ClientError};
use vltava_health::permissions::{Decision, Resource};
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;

use crate::login::csrf_token;
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// The header with the session's token. Pages of other sites can neither read the token nor set a header.
const TOKEN: &str = "x-vltava-token";

/// Longer than for reading: after a timeout nobody knows whether the change was made.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Who may make changes in the console, within the permissions that the brokers check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangePolicy {
    Never,
    /// Users whose login a broker has checked. The browser's address never counts: behind a proxy everybody is
    /// local.
    AfterLogin,
    Always,
}

impl ChangePolicy {
    pub(crate) fn allows(self, access: &Decision) -> bool {
        match self {
            Self::Never => false,
            Self::AfterLogin => access.logged_in_user().is_some(),
            Self::Always => true,
        }
    }
}

/// What a change would do, or has done.
#[derive(Serialize, Default, Debug)]
pub struct Report {
    summary: String,
    warnings: Vec<String>,
    /// A table, whose first row has the headings; empty if there is none.
    table: Vec<Vec<String>>,
    /// The command line that makes the same change.
    command: String,
    /// The topic that a preview is about: the change names it, and so never hits a newer one of its name.
    topic_id: Option<String>,
    /// The offsets before a reset, as CSV.
    old_offsets: Option<String>,
    /// Of a change that takes several requests: the next one repeats it. `None` at the end.
    progress: Option<dead_letters::ChangeProgress>,
}

/// One request for a change or for its preview.
struct Change<'a> {
    session: &'a BrowserSession,
    admin: Admin,
    is_preview: bool,
}

/// `POST /api/changes/KIND` with the change as JSON; with `?apply=true` it is made, else previewed.
pub async fn handle(
    Path(kind): Path<String>,
    ApiRequest { session, query }: ApiRequest,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Report>, ApiError> {
    let token = headers.get(TOKEN).map(|token| token.as_bytes()).unwrap_or_default();
    if token.is_empty() || !bool::from(token.ct_eq(csrf_token(&session.outline().await?.access).as_bytes())) {
        return Err(ApiError::Refused(
            "The request lacks this console's token: try again, or reload the page.",
        ));
    }
    if !session.settings.changes.allows(&session.outline().await?.access) {
        return Err(ApiError::Refused(
            "This console is read-only. To allow changes, set `console.changes.enable = true` in the node's config file.",
        ));
    }
    let is_preview = query.parsed("apply")? != Some(true);
    let change = Change {
        session: &session,
        admin: Admin::with_timeout(session.client.clone(), CHANGE_TIMEOUT),
        is_preview,
    };
    let report = match kind.as_str() {
        "create-topic" => topics::create(&change, parse(&body)?).await,
        "delete-topic" => topics::delete(&change, parse(&body)?).await,
        "restore-topic" => topics::restore(&change, parse(&body)?).await,
        "config" => config::alter(&change, parse(&body)?).await,
        "offsets" => offsets::reset(&change, parse(&body)?).await,
        "dead-letters" => dead_letters::handle(&change, parse(&body)?).await,
        "approve-repair" => healing::approve(&change, parse(&body)?).await,
        "record" => record::send(&change, parse(&body)?).await,
        _ => return Err(ApiError::InvalidRequest(format!("unknown action `{kind}`"))),
    };
    if is_preview {
        return report.map(Json);
    }
    session.expire_responses();
    report.map(Json).map_err(with_uncertainty)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::InvalidRequest(format!("the change is invalid: {error}")))
}

/// Adds to an error that the change may have been made all the same, if so.
fn with_uncertainty(error: ApiError) -> ApiError {
    match error {
        ApiError::Cluster(error) if error.certainty() == Certainty::Unknown => {
            let message =
                format!("{}. The change may have been applied, so check before you retry.", error.message());
            ClientError::new(error.code(), message).into()
        }
        other => other,
    }
}

impl Change<'_> {
    /// A preview says which permission is missing. The change itself is left to the brokers to refuse, so that
    /// the attempt is in the audit log.
    async fn require(&self, operation: AclOperation, resource: Resource<'_>) -> Result<(), ApiError> {
        if self.is_preview { self.session.require(operation, resource).await } else { Ok(()) }
    }

    /// The word for a preview, or for a change that was made.
    fn verb(&self, will: &'static str, did: &'static str) -> &'static str {
        if self.is_preview { will } else { did }
    }

    /// With `--server`, so that it never goes to another cluster.
    fn command(&self, line: CommandLine) -> String {
        line.option("--server", &self.session.server()).to_string()
    }
}

/// `1 partition`, `3 partitions`.
fn counted(count: u64, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

fn row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}
