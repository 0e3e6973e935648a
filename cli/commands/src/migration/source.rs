//! Connects a command to a source cluster, and retries while its leaders move.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::{Admin, ClientError};
use vltava_kafka::messages::vltava_export_request::VltavaExportRequest;
use vltava_kafka_client::{Cluster, Error, Metadata, Source};
use vltava_model::{Backoff, ClusterId};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{MirrorDescription, MirrorExportRequest, MirrorExportResponse};

use crate::context::Context;
use crate::exit::{CliError, Failure};

/// A Vltava source offers its export API to client ids that start with `vltava-mirror`.
const CLIENT_ID: &str = "vltava-mirror-cli";
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct SourceCluster {
    pub cluster: Cluster,
    /// As of the start of the command.
    pub metadata: Metadata,
    pub retry_timeout: Duration,
}

impl SourceCluster {
    pub async fn connect(file: &Path, context: &Context) -> Result<Self, Error> {
        let mut cluster = Cluster::new(Source::file(file.to_owned()), CLIENT_ID);
        let address = cluster.source().bootstrap_servers().await?.join(",");
        let metadata = timeout(context.timeout.unwrap_or(Duration::MAX), cluster.metadata(None)).await;
        let metadata = metadata.map_err(|_| Error::Unreachable {
            address,
            reason: "no response within --timeout".to_owned(),
        })??;
        if let Some(id) = &metadata.cluster_id {
            cluster = cluster.expecting_cluster_id(id);
        }
        Ok(Self { cluster, metadata, retry_timeout: context.timeout.unwrap_or(RETRY_TIMEOUT) })
    }

    /// This cluster's mirrors of the source.
    pub async fn mirrors(&self, admin: &Admin) -> Result<Vec<MirrorDescription>, ClientError> {
        let id = ClusterId::of_text(self.metadata.cluster_id.as_deref().unwrap_or_default());
        let mut mirrors = admin.list_mirrors().await?;
        mirrors.retain(|mirror| {
            mirror.settings.as_ref().is_some_and(|it| ClusterId::of_text(&it.source_cluster_id) == id)
        });
        Ok(mirrors)
    }

    pub async fn retry<T>(&self, attempt: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
        retry(self.retry_timeout, Error::is_retriable, attempt).await
    }
}

/// Reads what the Kafka protocol lacks from a Vltava source. Other sources fail with [`Error::Unsupported`].
pub async fn export(
    cluster: &Cluster,
    broker: Option<&str>,
    subject: Subject,
) -> Result<MirrorExportResponse, Error> {
    let request =
        VltavaExportRequest { body: MirrorExportRequest { subject: Some(subject) }.encode_to_vec().into() };
    let response = match broker {
        Some(address) => cluster.call(address, &request).await?,
        None => cluster.call_any(&request).await?,
    };
    Error::check(
        response.error_code,
        format_args!("an export: {}", response.error_message.unwrap_or_default()),
    )?;
    MirrorExportResponse::decode(response.body).map_err(|error| Error::Malformed {
        address: broker.unwrap_or("of bootstrap.servers").to_owned(),
        reason: error.to_string(),
    })
}

pub fn if_supported<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Unsupported { .. }) => Ok(None),
        other => other.map(Some),
    }
}

pub async fn retry<T, E>(
    limit: Duration,
    is_retriable: fn(&E) -> bool,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    loop {
        match attempt().await {
            Err(error) if is_retriable(&error) && start.elapsed() < limit => {
                sleep(backoff.next_delay()).await
            }
            result => return result,
        }
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let failure = match error {
            Error::Properties(_) => Failure::Usage,
            Error::Unreachable { .. } => Failure::Unavailable,
            _ => Failure::Failed,
        };
        Self::new(failure, error)
    }
}
