//! All configs of a topic or a broker, with their sources.

use serde::{Deserialize, Serialize};
use vltava_client::ClientError;
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_proto::v1::{ConfigEntry, ConfigResource, ConfigSource, ConfigTarget};

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// What has the configs.
#[derive(Deserialize, Debug)]
#[serde(rename_all = "lowercase")]
pub enum Owner {
    Topic(String),
    Broker(u32),
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Config {
    pub name: String,
    /// `None` for a secret.
    pub value: Option<String>,
    pub source: &'static str,
    /// Whether it was set for this topic or broker at run time, and so can be cleared.
    own: bool,
    read_only: bool,
    without_effect: bool,
    documentation: String,
}

const CONFIGS: Columns<Config> = &[
    ("name", |config| Cell::Text(&config.name)),
    ("value", |config| Cell::Text(config.value.as_deref().unwrap_or_default())),
    ("source", |config| Cell::Text(config.source)),
];

/// `/api/configs?topic=` or `/api/configs?broker=`.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<Config>>, ApiError> {
    let owner = match query.parsed("broker")? {
        Some(id) => Owner::Broker(id),
        None => Owner::Topic(query.required("topic")?.to_owned()),
    };
    Ok(Json(page(owner.configs(&session).await?, CONFIGS, &query)?))
}

impl Owner {
    pub fn resource(&self) -> Resource<'_> {
        match self {
            Self::Topic(name) => Resource::Topic(name),
            Self::Broker(_) => Resource::Cluster,
        }
    }

    pub fn target(&self) -> ConfigTarget {
        match self {
            Self::Topic(name) => ConfigTarget { resource: ConfigResource::Topic.into(), name: name.clone() },
            Self::Broker(id) => {
                ConfigTarget { resource: ConfigResource::Broker.into(), name: id.to_string() }
            }
        }
    }

    /// By name; its own first, defaults last.
    pub async fn configs(&self, session: &BrowserSession) -> Result<Vec<Config>, ApiError> {
        session.require(AclOperation::DescribeConfigs, self.resource()).await?;
        let mut configs = Vec::new();
        for described in session.admin.describe_configs(vec![self.target()]).await? {
            if let Some(error) = described.error {
                return Err(ClientError::from(error).into());
            }
            configs.extend(described.entries.into_iter().map(|entry| self.config(entry)));
        }
        configs.sort_by(|a, b| {
            (!a.own, a.source == DEFAULT, &a.name).cmp(&(!b.own, b.source == DEFAULT, &b.name))
        });
        Ok(configs)
    }

    fn config(&self, entry: ConfigEntry) -> Config {
        let own = match self {
            Self::Topic(_) => ConfigSource::Topic,
            Self::Broker(_) => ConfigSource::Broker,
        };
        Config {
            source: match entry.source() {
                _ if entry.overridden => "override",
                ConfigSource::Default => DEFAULT,
                ConfigSource::Topic => "topic",
                ConfigSource::Broker => "broker",
                ConfigSource::Cluster => "cluster",
                ConfigSource::File => "file",
                ConfigSource::Group => "group",
                ConfigSource::ClientMetrics => "client-metrics",
            },
            own: entry.source() == own,
            name: entry.name,
            value: (!entry.secret).then_some(entry.value),
            read_only: entry.read_only,
            without_effect: entry.without_effect,
            documentation: entry.documentation,
        }
    }
}

const DEFAULT: &str = "default";
