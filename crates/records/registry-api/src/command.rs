//! Authorised changes, and how they become records.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use vltava_access::Caller;
use vltava_registry::{Config, Deletion, Error, ErrorCode, Mode, Plan, Planner, Record, Registry, Subject};
use vltava_schemas::SchemaEngine;

use crate::analyzer::Analyzer;
use crate::bodies::ConfigBody;
use crate::registration::RegisterCommand;
use crate::views;

/// All other changes wait while the leader plans one.
const PLAN_TIMEOUT: Duration = Duration::from_secs(20);

/// Nodes send commands to the leader as JSON, so the names here must stay compatible between releases.
#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Release 0.6.0 also sends it under the alias.
    #[serde(alias = "RegisterWithOptions")]
    Register(RegisterCommand),
    DeleteSubject {
        subject: Subject,
        deletion: Deletion,
    },
    /// Never "latest", so that a repeated command cannot delete a second version.
    DeleteVersion {
        subject: Subject,
        version: u32,
        deletion: Deletion,
    },
    DeleteContext {
        context: String,
    },
    UpdateConfig {
        scope: Subject,
        update: ConfigBody,
        /// Always true. Without it, a leader of release 0.6.0 would not enforce `validateFields`.
        has_field_validation: bool,
    },
    DeleteConfig {
        scope: Subject,
    },
    SetMode {
        scope: Subject,
        mode: Mode,
        is_forced: bool,
    },
    DeleteMode {
        scope: Subject,
    },
    /// Unlike `DeleteMode`, it succeeds if there is no mode.
    ClearMode {
        scope: Subject,
    },
    DeleteModesIn {
        context: Subject,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// On the node that received the request. Commands that are invalid or change nothing end there, so they
    /// neither wait for the leader nor create `_schemas`. The records are discarded.
    Preview,
    Leader {
        now_ms: i64,
    },
}

impl Command {
    pub async fn plan(&self, analyzer: Analyzer<'_>, stage: Stage) -> Result<Plan, Error> {
        let registry = analyzer.registry;
        Ok(match self {
            Self::Register(command) => command.plan(analyzer, stage).await?,
            Self::DeleteSubject { subject, deletion } => {
                let change = registry.delete_subject(subject, *deletion)?;
                plan(change.records, &change.result)
            }
            Self::DeleteVersion { subject, version, deletion } => {
                plan(registry.delete_version(subject, *version, *deletion)?, version)
            }
            Self::DeleteContext { context } => {
                Plan { records: registry.delete_context(context)?, response: Bytes::new() }
            }
            Self::UpdateConfig { scope, update, .. } => {
                let mut config = update.to_config()?;
                config.enforced_validate_fields = config.validate_fields;
                let current = (config == Config::default())
                    .then(|| ConfigBody::of_config(registry.effective_config(scope)));
                plan(registry.update_config(scope, config)?, current.as_ref().unwrap_or(update))
            }
            Self::DeleteConfig { scope } => {
                let change = registry.delete_config(scope)?;
                plan(change.records, &change.result)
            }
            Self::SetMode { scope, mode, is_forced } => {
                plan(registry.set_mode(scope, *mode, *is_forced)?, &json!({ "mode": mode }))
            }
            Self::ClearMode { scope } if registry.mode(scope).is_none() => plan(Vec::new(), &json!({})),
            Self::ClearMode { scope } => plan(registry.delete_mode(scope)?.records, &json!({})),
            Self::DeleteModesIn { context } => {
                let change = registry.delete_modes_in(context);
                plan(change.records, &json!({ "mode": change.result }))
            }
            Self::DeleteMode { scope } => {
                let change = registry.delete_mode(scope)?;
                plan(change.records, &json!({ "mode": change.result }))
            }
        })
    }

    /// Logs a committed change. Schemas, metadata and rules are left out, because they can be confidential.
    pub fn audit(&self, caller: &Caller, response: &[u8]) {
        if !caller.access.is_enabled() {
            return;
        }
        let response: serde_json::Value = serde_json::from_slice(response).unwrap_or_default();
        let log = |request: &str, scope: &Subject, change: &str| {
            let resource = if scope.is_context() {
                format!("context {}", scope.context())
            } else {
                format!("subject {scope}")
            };
            caller.log_change(request, &resource, change);
        };
        match self {
            Self::Register(command) => {
                let force = if command.is_forced { ", forced" } else { "" };
                log("RegisterSchema", &command.subject, &format!("id {}{force}", response["id"]))
            }
            Self::DeleteSubject { subject, deletion } => log("DeleteSubject", subject, describe(*deletion)),
            Self::DeleteVersion { subject, version, deletion } => {
                log("DeleteSchemaVersion", subject, &format!("version {version} {}", describe(*deletion)));
            }
            Self::DeleteContext { context } => {
                log("DeleteSchemaContext", &Subject::in_context(context, ""), "deleted")
            }
            Self::UpdateConfig { scope, .. } => {
                let fields = response.as_object().into_iter().flatten();
                let fields: Vec<String> = fields
                    .map(
                        |(name, value)| {
                            if value.is_object() { name.clone() } else { format!("{name}={value}") }
                        },
                    )
                    .collect();
                log("AlterSchemaConfig", scope, &fields.join(", "));
            }
            Self::DeleteConfig { scope } => log("AlterSchemaConfig", scope, "deleted"),
            Self::SetMode { scope, .. } => {
                log("AlterSchemaMode", scope, response["mode"].as_str().unwrap_or_default())
            }
            Self::DeleteModesIn { context } => log("AlterSchemaMode", context, "deleted recursively"),
            Self::DeleteMode { scope } | Self::ClearMode { scope } => {
                log("AlterSchemaMode", scope, "deleted")
            }
        }
    }
}

fn plan(records: Vec<Record>, response: &impl Serialize) -> Plan {
    Plan { records, response: views::json(response) }
}

const fn describe(deletion: Deletion) -> &'static str {
    match deletion {
        Deletion::Soft => "soft-deleted",
        Deletion::Hard => "deleted permanently",
    }
}

/// Every broker needs one, with or without a listener, because any broker can lead `_schemas`.
pub struct CommandPlanner {
    engine: Arc<SchemaEngine>,
}

impl CommandPlanner {
    pub fn new(engine: Arc<SchemaEngine>) -> Self {
        Self { engine }
    }
}

#[async_trait]
impl Planner for CommandPlanner {
    async fn plan(&self, registry: &Registry, command: &[u8], now_ms: i64) -> Result<Plan, Error> {
        let command: Command = serde_json::from_slice(command).map_err(|error| {
            let message =
                format!("The leader does not understand the request, and may run an older release: {error}");
            Error::new(ErrorCode::FORWARDING_FAILED, message)
        })?;
        let analyzer = Analyzer { engine: &self.engine, registry };
        tokio::time::timeout(PLAN_TIMEOUT, command.plan(analyzer, Stage::Leader { now_ms })).await.map_err(|_| {
            let message = format!(
                "Checking the schema took more than {} s, and nothing was stored. If this persists, delete old \
                 versions or use a compatibility level that is not transitive.",
                PLAN_TIMEOUT.as_secs()
            );
            Error::new(ErrorCode::TIMEOUT, message)
        })?
    }
}
