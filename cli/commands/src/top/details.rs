//! The screen of an opened row.

use vltava_client::{Admin, ClientError};
use vltava_health::overview::Overview;
use vltava_proto::v1::{ConnectionFilter, ListConnectionsRequest};

use super::controls::RowId;
use crate::connections::connections_text;
use crate::disk_usage::size_text;
use crate::groups::describe::group_text;
use crate::output::{Rows, numbers, or_dash};
use crate::text::one_line;

pub struct Details {
    pub row: RowId,
    pub text: String,
}

impl Details {
    /// An error, such as for a topic that was deleted meanwhile, becomes the text.
    pub async fn ask(admin: &Admin, row: RowId, overview: &Overview) -> Self {
        let text = describe(admin, &row, overview).await;
        Self { row, text: text.unwrap_or_else(|error| format!("Error: {}", one_line(error.message()))) }
    }
}

async fn describe(admin: &Admin, row: &RowId, overview: &Overview) -> Result<String, ClientError> {
    Ok(match row {
        RowId::Group(group) => group_text(admin.describe_group(group).await?),
        RowId::Topic(topic) => format!("Topic: {}\n{}", one_line(topic), partitions(admin, topic).await?),
        RowId::Broker(id) => {
            let filter = ConnectionFilter { broker_id: Some(*id), ..ConnectionFilter::default() };
            format!("Broker: {id}\n{}\n{}", disks(overview, *id), connections(admin, filter).await?)
        }
        RowId::Client(client) => {
            let filter = ConnectionFilter {
                principal: Some(client.principal.clone()),
                client_id: Some(client.client_id.clone()),
                host: Some(client.host.clone()),
                ..ConnectionFilter::default()
            };
            format!("Client: {}\n{}", one_line(&client.client_id), connections(admin, filter).await?)
        }
    })
}

async fn connections(admin: &Admin, filter: ConnectionFilter) -> Result<String, ClientError> {
    let request = ListConnectionsRequest { filter: Some(filter), ..Default::default() };
    Ok(connections_text(admin.list_connections(request).await?))
}

fn disks(overview: &Overview, broker: u32) -> String {
    let Some(disks) = &overview.disks else { return "Disk usage is unavailable.\n".to_owned() };
    let mut rows = Rows::new(&["size", "free", "log directory"]);
    for disk in disks.iter().filter(|disk| disk.broker == broker) {
        let free = if disk.has_failed { "failed".to_owned() } else { size_text(Some(disk.free_bytes)) };
        rows.add([size_text(Some(disk.total_bytes)), free, disk.path.clone()]);
    }
    rows.render()
}

async fn partitions(admin: &Admin, topic: &str) -> Result<String, ClientError> {
    let topic = admin.describe_topics(vec![topic.to_owned()]).await?.pop().unwrap_or_default();
    if let Some(error) = topic.error {
        return Err(error.into());
    }
    let mut rows = Rows::new(&["partition", "leader", "replicas", "in sync", "first offset", "next offset"]);
    for partition in topic.partitions {
        let metadata = partition.metadata.unwrap_or_default();
        rows.add([
            metadata.partition.to_string(),
            or_dash(metadata.leader),
            numbers(&metadata.replicas),
            numbers(&metadata.isr),
            or_dash(partition.log_start_offset),
            or_dash(partition.high_watermark),
        ]);
    }
    Ok(rows.render())
}
