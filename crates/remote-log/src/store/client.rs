//! The client for a store. Credentials come from the environment.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, RetryConfig};
use vltava_model::store_url::{StoreService, StoreUrl};

/// Sends no request. Returns the client, and the prefix of all objects.
pub(super) fn build(url: &StoreUrl) -> object_store::Result<(Arc<dyn ObjectStore>, ObjectPath)> {
    let (service, bucket, prefix) = match url {
        StoreUrl::Bucket { service, bucket, prefix } => (service, bucket, prefix),
        StoreUrl::Directory(path) => {
            return Ok((
                Arc::new(LocalFileSystem::new().with_fsync(true)),
                ObjectPath::from_absolute_path(path)?,
            ));
        }
    };
    // An error means that it is installed already.
    #[expect(deprecated, reason = "the other provider needs more than a C compiler to build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Callers try again, at a rate that they limit together.
    let retry =
        RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
    let client: Arc<dyn ObjectStore> = match service {
        StoreService::S3 => {
            Arc::new(AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry).build()?)
        }
        StoreService::Gcs => Arc::new(
            GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).with_retry(retry).build()?,
        ),
        StoreService::Azure => {
            Arc::new(MicrosoftAzureBuilder::from_env().with_container_name(bucket).with_retry(retry).build()?)
        }
    };
    Ok((client, ObjectPath::parse(prefix)?))
}
