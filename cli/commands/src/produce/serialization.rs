//! Encodes keys and values: JSON with a schema, and numbers as Kafka's serializers do.

use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use vltava_client::ClientError;
use vltava_proto::v1::{ErrorCause, ErrorDetail};
use vltava_schemas::client::Version;
use vltava_schemas::{EncoderError, EngineError, Format, Part, RecordEncoder, SchemaChoice, SchemaEngine};

use super::record_parts::RecordParts;
use crate::client;
use crate::context::Context;
use crate::decoding::read_format;
use crate::exit::{CliError, CliResult, Failure};
use crate::schema_registry::{self, RegistryUrls};
use crate::text::{one_line, shell_word};

/// An empty line has no record. The error continues a sentence about the line.
pub type ParsedLine = Result<Option<RecordParts>, String>;

#[derive(Args, Debug)]
#[command(next_help_heading = "Formats and schemas")]
pub struct SerializationArgs {
    /// Encode values: `registry` converts JSON to the Avro, Protobuf or JSON Schema of the topic's subject. Without a schema id:
    /// string (default), json, int, long, double, uuid, hex, FILE.avsc, FILE.proto or FILE.proto#MESSAGE
    #[arg(long, value_name = "FORMAT")]
    value_format: Option<String>,

    /// Subject of the value schema; implies --value-format registry [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT")]
    value_subject: Option<String>,

    /// Version of the value schema [default: latest]
    #[arg(long, value_name = "VERSION")]
    value_version: Option<Version>,

    /// Protobuf message of the value schema [default: the first]
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,

    /// Encode keys, with the same choices as --value-format
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<String>,

    /// Subject of the key schema; implies --key-format registry [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT")]
    key_subject: Option<String>,

    /// Version of the key schema [default: latest]
    #[arg(long, value_name = "VERSION")]
    key_version: Option<Version>,

    /// Protobuf message of the key schema [default: the first]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,

    /// Schema registry (comma-separated URLs) [default: that of the context or of --command-config, or else the cluster's own]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<RegistryUrls>,
}

struct PartFlags<'a> {
    part: Part,
    format: Option<&'a str>,
    subject: Option<&'a str>,
    version: Option<Version>,
    message: Option<&'a str>,
}

pub struct Serializer {
    part: Part,
    encoder: RecordEncoder,
}

impl SerializationArgs {
    /// Returns a serializer for each part that is not sent as it is.
    pub async fn serializers(&self, topic: &str, context: &Context) -> CliResult<Vec<Serializer>> {
        let key = PartFlags {
            part: Part::Key,
            format: self.key_format.as_deref(),
            subject: self.key_subject.as_deref(),
            version: self.key_version,
            message: self.key_message.as_deref(),
        };
        let value = PartFlags {
            part: Part::Value,
            format: self.value_format.as_deref(),
            subject: self.value_subject.as_deref(),
            version: self.value_version,
            message: self.value_message.as_deref(),
        };
        let engine = Arc::new(SchemaEngine::new());
        let mut serializers = Vec::new();
        for flags in [key, value] {
            let encoder = match flags
                .format()
                .map_err(|error| error.context(format!("--{}-format", flags.part.name())))?
            {
                Format::String => continue,
                Format::Registry => {
                    let registry = schema_registry::connect(self.schema_registry.as_ref(), context).await?;
                    let choice =
                        flags.choice(&vltava_search::subject_topic(&client::admin(context)?, topic).await?);
                    let subject = choice.subject.clone();
                    RecordEncoder::of_subject(&engine, &registry, choice)
                        .await
                        .map_err(|error| with_remedy(error.into(), &subject))?
                }
                format => RecordEncoder::of_format(&engine, format).await?,
            };
            serializers.push(Serializer { part: flags.part, encoder });
        }
        if self.schema_registry.is_some() && serializers.iter().all(|it| it.encoder.registration().is_none())
        {
            return Err(CliError::usage(
                "--schema-registry needs --value-format registry or --key-format registry",
            ));
        }
        Ok(serializers)
    }
}

impl PartFlags<'_> {
    fn format(&self) -> CliResult<Format> {
        let has_choice = self.subject.is_some() || self.version.is_some() || self.message.is_some();
        match self.format {
            None if has_choice => Ok(Format::Registry),
            None => Ok(Format::String),
            Some("avro" | "protobuf" | "json-schema") => {
                Err(CliError::usage("use `registry`, which takes the type from the registered schema"))
            }
            flag => match read_format(flag)? {
                Format::Registry => Ok(Format::Registry),
                _ if has_choice => {
                    Err(CliError::usage("only the format `registry` takes a subject, a version or a message"))
                }
                format => Ok(format),
            },
        }
    }

    fn choice(&self, topic: &str) -> SchemaChoice {
        let topic_subject = format!("{topic}-{}", self.part.name());
        SchemaChoice {
            subject: self.subject.unwrap_or(&topic_subject).to_owned(),
            topic_subject,
            version: self.version.unwrap_or_default(),
            message: self.message.map(str::to_owned),
        }
    }
}

impl Serializer {
    /// Encodes its part of each record, and turns the first line that does not fit into an error. Null stays null.
    /// A line that `is_blank`, by its index, is left out if its value does not fit.
    pub async fn apply(&self, lines: &mut [ParsedLine], is_blank: impl Fn(usize) -> bool) -> CliResult {
        let texts = Vec::from_iter(
            lines.iter_mut().flatten().flatten().filter_map(|record| self.field(record).clone()),
        );
        let mut results =
            self.encoder.encode(&Vec::from_iter(texts.iter().map(|text| &text[..]))).await?.into_iter();
        for (index, line) in lines.iter_mut().enumerate() {
            let Ok(Some(record)) = line else { continue };
            let Some(field) = self.field(record) else { continue };
            match results.next().expect("the encoder returns a result for each text") {
                Ok(bytes) => *field = bytes,
                Err(_) if self.part == Part::Value && is_blank(index) => {
                    *line = Ok(None);
                    continue;
                }
                Err(reason) => {
                    *line = Err(self.problem(&reason));
                    break;
                }
            }
            if self.encoder.registration().is_some() {
                // Deserializers would prefer a copied header to the new id.
                record.headers.retain(|header| header.key != self.part.header_name());
            }
        }
        Ok(())
    }

    const fn field<'a>(&self, record: &'a mut RecordParts) -> &'a mut Option<Bytes> {
        match self.part {
            Part::Key => &mut record.key,
            Part::Value => &mut record.value,
        }
    }

    fn problem(&self, reason: &str) -> String {
        let schema = self.encoder.registration().map(|it| format!(" with {}", it.key)).unwrap_or_default();
        one_line(&format!("has a {} that cannot be encoded{schema}: {reason}", self.part.name()))
    }
}

/// Names the flag that helps if the topic validates schema ids.
pub fn delivery_error(error: ClientError) -> CliError {
    let part = match error.detail().map(ErrorDetail::cause) {
        Some(ErrorCause::KeyWithoutSchemaId) => Some("key"),
        Some(ErrorCause::ValueWithoutSchemaId) => Some("value"),
        _ => None,
    };
    let error = CliError::from(error);
    match part {
        Some(part) => CliError::new(
            error.failure(),
            format!("{error}\n  to encode JSON with the topic's schema, add --{part}-format registry"),
        ),
        None => error,
    }
}

fn with_remedy(error: CliError, subject: &str) -> CliError {
    if error.failure() != Failure::NotFound {
        return error;
    }
    CliError::new(
        Failure::NotFound,
        format!("{error}\n  to add a schema: vltava schemas register {} FILE", shell_word(subject)),
    )
}

impl From<EncoderError> for CliError {
    fn from(error: EncoderError) -> Self {
        match error {
            EncoderError::Registry(error) => error.into(),
            EncoderError::Engine(EngineError::Unavailable(reason)) => Self::failed(one_line(&reason)),
            error => Self::usage(one_line(&error.to_string())),
        }
    }
}
