//! `vltava quotas list`.

use clap::Args;
use serde::Serialize;
use vltava_metadata::access::quota_from_proto;
use vltava_model::access::{QuotaEntity, QuotaKey};
use vltava_proto::v1::QuotaRecord;

use super::entity::Entity;
use crate::client;
use crate::context::Context;
use crate::disk_usage::size_text;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Rows};

/// List quotas
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava quotas list
  vltava quotas list --output json | jq '.quotas[] | select(.user == \"alice\")'

<default> applies to every entity without its own quota.")]
pub struct ListArgs {}

#[derive(Serialize)]
struct Quotas {
    quotas: Vec<Quota>,
}

#[derive(Serialize)]
pub struct Quota {
    #[serde(flatten)]
    entity: Entity,
    quota: &'static str,
    value: f64,
}

impl Quota {
    pub fn new(entity: &QuotaEntity, key: QuotaKey, value: f64) -> Self {
        Self { entity: Entity::from(entity), quota: key.name(), value }
    }

    /// With its unit, for people.
    fn value(&self) -> String {
        match QuotaKey::from_name(self.quota) {
            Some(QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate) if self.value >= 1024.0 => {
                format!("{}/s", size_text(Some(self.value as u64)))
            }
            Some(QuotaKey::RequestPercentage) => format!("{} %", self.value),
            _ => self.value.to_string(),
        }
    }
}

fn view(record: &QuotaRecord) -> CliResult<Quota> {
    let unknown = |error| {
        CliError::failed(format!(
            "cannot decode a quota from the server, which may run another release: {error}"
        ))
    };
    let (entity, key, value) = quota_from_proto(record).map_err(unknown)?;
    Ok(Quota::new(&entity, key, value.unwrap_or_default()))
}

pub fn table(quotas: &[Quota]) -> String {
    let mut rows = Rows::new(&["user", "client id", "ip", "quota", "value"]);
    for quota in quotas {
        let [user, client_id, ip] = quota.entity.cells();
        rows.add([user, client_id, ip, quota.quota.to_owned(), quota.value()]);
    }
    rows.render()
}

pub async fn run(context: &Context) -> CliResult {
    let found = client::admin(context)?.describe_quotas().await?;
    let quotas = found.iter().map(view).collect::<CliResult<_>>()?;
    output::print(context.format, &Quotas { quotas }, |view| table(&view.quotas))
}
