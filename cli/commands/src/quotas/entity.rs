//! The user, client id or IP address of a quota, in flags and tables.

use std::sync::Arc;

use clap::Args;
use serde::Serialize;
use vltava_model::access::QuotaEntity;

use crate::exit::{CliError, CliResult};
use crate::text::one_line;

#[derive(Args, Debug, Default)]
#[group(required = true, multiple = true)]
pub struct EntityArgs {
    /// User name; combine with a client ID to select only that client of the user
    #[arg(long, value_name = "USER", conflicts_with = "user_defaults")]
    user: Option<String>,

    /// All users without a quota of their own
    #[arg(long)]
    user_defaults: bool,

    /// Client ID (`client.id` in Kafka clients)
    #[arg(long, value_name = "ID", conflicts_with = "client_defaults")]
    client_id: Option<String>,

    /// All client ids without a quota of their own
    #[arg(long)]
    client_defaults: bool,

    /// Connections from an IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["ip_defaults", "user", "user_defaults", "client_id", "client_defaults"])]
    ip: Option<std::net::IpAddr>,

    /// Connections from all IP addresses without a quota of their own
    #[arg(long, conflicts_with_all = ["user", "user_defaults", "client_id", "client_defaults"])]
    ip_defaults: bool,
}

impl EntityArgs {
    /// # Errors
    /// When a name is empty.
    pub fn entity(&self) -> CliResult<QuotaEntity> {
        let name = |name: &Option<String>, is_default: bool| match name.as_deref() {
            Some("") => Err(CliError::usage("a name must not be empty")),
            Some(name) => Ok(Some(Some(Arc::from(name)))),
            None => Ok(is_default.then_some(None)),
        };
        if let Some(ip) = self.ip {
            return Ok(QuotaEntity::Ip(Some(ip.to_canonical().to_string().into())));
        }
        if self.ip_defaults {
            return Ok(QuotaEntity::Ip(None));
        }
        // Accept also the form of principals in access control lists.
        let user = self.user.as_ref().map(|user| user.strip_prefix("User:").unwrap_or(user).to_owned());
        Ok(QuotaEntity::Client {
            user: name(&user, self.user_defaults)?,
            client_id: name(&self.client_id, self.client_defaults)?,
        })
    }
}

/// As in Kafka's tools.
const DEFAULT: &str = "<default>";

#[derive(Serialize, Debug)]
pub struct Entity {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
}

impl From<&QuotaEntity> for Entity {
    fn from(entity: &QuotaEntity) -> Self {
        let name = |name: &Option<Arc<str>>| name.as_deref().unwrap_or(DEFAULT).to_owned();
        match entity {
            QuotaEntity::Client { user, client_id } => {
                Self { user: user.as_ref().map(name), client_id: client_id.as_ref().map(name), ip: None }
            }
            QuotaEntity::Ip(ip) => Self { user: None, client_id: None, ip: Some(name(ip)) },
        }
    }
}

impl Entity {
    pub fn cells(&self) -> [String; 3] {
        [&self.user, &self.client_id, &self.ip].map(|name| name.as_deref().map_or("-".to_owned(), one_line))
    }
}

impl std::fmt::Display for Entity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kinds = [("user", &self.user), ("client id", &self.client_id), ("IP address", &self.ip)];
        let named =
            kinds.iter().filter_map(|(kind, name)| Some(format!("{kind} {}", one_line(name.as_ref()?))));
        f.write_str(&named.collect::<Vec<_>>().join(", "))
    }
}
