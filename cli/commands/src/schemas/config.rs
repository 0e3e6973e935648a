//! `vltava schemas config`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use vltava_schemas::client::{Config, RegistryClient};

use crate::exit::CliResult;
use crate::output::{self, Format, Rows, or_dash};
use crate::text::one_line;

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas config
  vltava schemas config orders-value --compatibility FULL_TRANSITIVE
  vltava schemas config orders-value --reset
  vltava schemas config --mode READONLY")]
pub struct ConfigArgs {
    /// Subject, or a context such as :.staging:, or :.__GLOBAL: for all contexts [default: the default context]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,

    /// Set the compatibility level for new versions
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    compatibility: Option<String>,

    /// Set the policy for JSON Schema: LENIENT allows adding and removing optional properties
    #[arg(long, value_parser = ["STRICT", "LENIENT"], ignore_case = true)]
    policy: Option<String>,

    /// Set whether new schemas must follow their specification; false accepts what an import accepts
    #[arg(long, value_name = "BOOL")]
    validate_new_schemas: Option<bool>,

    /// Set whether the field names in the metadata property confluent:reserved are protected
    #[arg(long, value_name = "BOOL")]
    validate_fields: Option<bool>,

    /// Set the mode
    #[arg(long, value_parser = ["READWRITE", "READONLY", "IMPORT"], ignore_case = true)]
    mode: Option<String>,

    /// Remove the subject's own settings, so that it inherits them
    #[arg(long, requires = "subject", conflicts_with_all = ["compatibility", "policy", "mode", "validate_new_schemas", "validate_fields"])]
    reset: bool,
}

#[derive(Serialize)]
struct Settings<'a> {
    subject: Option<&'a str>,
    mode: String,
    #[serde(flatten)]
    config: Config,
}

pub async fn run(args: ConfigArgs, registry: &RegistryClient, format: Format) -> CliResult {
    let scope = args.subject.as_deref().unwrap_or_default();
    let mode = args.mode.map(|mode| mode.to_ascii_uppercase());
    let others = [
        ("compatibilityPolicy", args.policy.map(|policy| policy.to_ascii_uppercase().into())),
        ("validateNewSchemas", args.validate_new_schemas.map(Into::into)),
        ("validateFields", args.validate_fields.map(Into::into)),
    ];
    let config = Config {
        compatibility: args.compatibility.map(|level| level.to_ascii_uppercase()),
        others: others.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect(),
    };
    // The configuration cannot change while the mode is READONLY, which decides the order.
    let is_read_only = mode.as_deref() == Some("READONLY");
    if args.reset || (mode.is_some() && !is_read_only) {
        registry.set_mode(scope, mode.as_deref()).await?;
    }
    if args.reset || config != Config::default() {
        registry.set_config(scope, (!args.reset).then_some(&config)).await?;
    }
    if is_read_only {
        registry.set_mode(scope, mode.as_deref()).await?;
    }
    let settings = Settings {
        subject: args.subject.as_deref(),
        mode: registry.effective_mode(scope).await?,
        config: registry.effective_config(scope).await?,
    };
    output::print(format, &settings, |settings| {
        let mut rows = Rows::new(&["setting", "value"]);
        rows.add(["compatibility", &one_line(&or_dash(settings.config.compatibility.as_ref()))]);
        rows.add(["mode", &one_line(&settings.mode)]);
        for (name, value) in &settings.config.others {
            rows.add([
                one_line(name),
                one_line(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
            ]);
        }
        rows.render()
    })
}
