//! The flags that choose how `consume`, `find` and `query` decode keys and values.

use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use tokio::runtime::Handle;
use vltava_schemas::client::{RegistryClient, RegistryError, Request, Transport};
use vltava_schemas::{Decoder, Format, FormatError, Formats, LocalSchema, Priority};
use vltava_search::ClusterRegistry;

use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::schema_registry::{RegistryProperties, RegistryUrls};
use crate::text::one_line;
use crate::{client, files};

const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct DecodingArgs {
    /// Decode Avro, Protobuf and JSON Schema using this schema registry (comma-separated URLs). Set credentials in
    /// VLTAVA_SCHEMA_REGISTRY_USER_INFO as USER:PASSWORD. Default: that of the context or of --command-config, or
    /// else the cluster's own
    #[arg(long, value_name = "URL")]
    schema_registry: Option<RegistryUrls>,

    /// Format of keys: auto (default), string, json, connect-json, int, long, double, uuid, hex, registry, FILE.avsc,
    /// FILE.proto or FILE.proto#MESSAGE
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<String>,

    /// Format of values, with the same choices as --key-format
    #[arg(long, value_name = "FORMAT")]
    value_format: Option<String>,
}

/// What a command prints unless the user asks for decoding.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DefaultOutput {
    Decoded,
    /// A script may be copying a topic, so a registry that merely appears in a shared properties file must not change the bytes.
    StoredBytes,
    /// As `StoredBytes`, except that the built-in registry is used: conditions would otherwise silently match nothing.
    SearchResults,
}

/// Tells the user once that piped records are not the stored bytes.
struct AnnouncingRegistry {
    registry: ClusterRegistry,
    note: Once,
}

#[async_trait::async_trait]
impl Transport for AnnouncingRegistry {
    async fn send(&self, request: &Request) -> Result<Bytes, RegistryError> {
        let schema = self.registry.send(request).await?;
        self.note.call_once(|| {
            eprintln!("vltava: decoding with the cluster's schema registry; for the stored bytes, add --key-format string --value-format string");
        });
        Ok(schema)
    }
}

impl DecodingArgs {
    /// The flags as they were given.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        let flags = [
            ("schema-registry", self.schema_registry.as_ref().map(ToString::to_string)),
            ("key-format", self.key_format.clone()),
            ("value-format", self.value_format.clone()),
        ];
        flags.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Returns `None` if all records stay as they are stored.
    pub async fn decoder(
        &self,
        context: &Context,
        default_output: DefaultOutput,
    ) -> CliResult<Option<Arc<Decoder>>> {
        let formats = Formats {
            key: read_format(self.key_format.as_deref()).map_err(|error| error.context("--key-format"))?,
            value: read_format(self.value_format.as_deref())
                .map_err(|error| error.context("--value-format"))?,
        };
        let properties = RegistryProperties::read(context)?;
        let urls = self.registry_urls(context, &properties, default_output)?;
        let has_outside_registry = urls.is_some() || properties.has_urls();
        let mut decoder = Decoder::new(urls.map(|urls| properties.options(urls, context)), Priority::Normal);
        if !has_outside_registry
            && let Some(registry) = self.built_in_registry(context, default_output).await?
        {
            decoder = decoder.with_built_in_registry(registry);
        }
        if !formats.is_automatic() {
            decoder = decoder.with_formats(formats).await?;
        }
        Ok((!decoder.is_passthrough()).then(|| Arc::new(decoder)))
    }

    async fn built_in_registry(
        &self,
        context: &Context,
        default_output: DefaultOutput,
    ) -> CliResult<Option<RegistryClient>> {
        let mut flags = self.key_format.iter().chain(&self.value_format);
        let is_requested = flags.any(|flag| matches!(flag.parse(), Ok(Format::Auto | Format::Registry)));
        if default_output == DefaultOutput::StoredBytes && !is_requested {
            return Ok(None);
        }
        let client = client::connect(context)?;
        let admin = client::admin_of(client.clone(), context);
        // As a task it outlasts the limit, so that progress messages and `--timeout` count an outage from its start.
        let discovery = tokio::spawn(async move { admin.has_schema_registry().await });
        let limit = context.timeout.map_or(DISCOVERY_TIMEOUT, |timeout| DISCOVERY_TIMEOUT.min(timeout / 4));
        // Without an answer, the first lookup of a schema finds out. The command's own requests report an outage.
        if matches!(tokio::time::timeout(limit, discovery).await, Ok(Ok(Ok(false)))) {
            return Ok(None);
        }
        let registry = ClusterRegistry(client);
        Ok(Some(if default_output == DefaultOutput::SearchResults && !is_requested {
            RegistryClient::new(AnnouncingRegistry { registry, note: Once::new() })
        } else {
            RegistryClient::new(registry)
        }))
    }

    fn registry_urls(
        &self,
        context: &Context,
        properties: &RegistryProperties,
        default_output: DefaultOutput,
    ) -> CliResult<Option<RegistryUrls>> {
        if self.schema_registry.is_some() {
            return Ok(self.schema_registry.clone());
        }
        let expects_bytes = default_output != DefaultOutput::Decoded
            && self.key_format.is_none()
            && self.value_format.is_none();
        if let Some(urls) = &context.schema_registry {
            if expects_bytes {
                eprintln!(
                    "vltava: decoding with the context's schema registry; for the stored bytes, add --key-format string --value-format string"
                );
            }
            return urls.parse::<RegistryUrls>().map(Some).map_err(CliError::usage);
        }
        let urls = properties.urls();
        if urls.is_some() && expects_bytes {
            eprintln!(
                "vltava: output and conditions use the stored bytes; to decode them with schema.registry.url of --command-config, add --value-format auto"
            );
            return Ok(None);
        }
        Ok(urls)
    }
}

impl From<FormatError> for CliError {
    fn from(error: FormatError) -> Self {
        let hint = if error == FormatError::NoRegistry { ": add --schema-registry URL" } else { "" };
        Self::usage(format!("{}{hint}", one_line(&error.to_string())))
    }
}

/// Waits without a cancellation point, as a blocking read or write does.
pub fn wait_for<T>(work: impl Future<Output = T>) -> T {
    tokio::task::block_in_place(|| Handle::current().block_on(work))
}

pub fn read_format(flag: Option<&str>) -> CliResult<Format> {
    let Some(flag) = flag else { return Ok(Format::Auto) };
    let (file, message) = match flag.rsplit_once(['#', ':']) {
        Some((file, message)) if LocalSchema::kind(file).is_some() => (file, Some(message.to_owned())),
        _ if LocalSchema::kind(flag).is_some() => (flag, None),
        _ => return Ok(flag.parse::<Format>()?),
    };
    let text = files::read(Path::new(file))?;
    let path = std::fs::canonicalize(file).map_err(|error| CliError::usage(format!("{file}: {error}")))?;
    let schema = LocalSchema::new(file, text, message, |name| read_import(&path, name))?;
    Ok(Format::Local(Arc::new(schema)))
}

/// Imports are relative to the root of the source tree, which is one of the directories above the main file.
pub fn read_import(main_file: &Path, name: &str) -> Result<Option<String>, String> {
    let mut candidates = main_file.ancestors().skip(1).map(|directory| directory.join(name));
    let found = candidates.find(|path| name.ends_with(".proto") && path.is_file());
    found.map(|path| files::read(&path).map_err(|error| error.to_string())).transpose()
}
