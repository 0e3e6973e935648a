//! `--schema-registry`, for the commands that show records.

use std::sync::Arc;

use clap::Args;
use vltava_schemas::Decoder;
use vltava_transport::WebAddress;

/// Not a flag, since other users can read command lines.
const USER_INFO: &str = "VLTAVA_SCHEMA_REGISTRY_USER_INFO";

#[derive(Args, Debug)]
pub struct RegistryArgs {
    /// Decode Avro, Protobuf and JSON Schema using this schema registry. Set credentials in
    /// VLTAVA_SCHEMA_REGISTRY_USER_INFO as USER:PASSWORD
    #[arg(long, value_name = "URL", value_parser = address)]
    schema_registry: Option<WebAddress>,
}

fn address(text: &str) -> Result<WebAddress, String> {
    text.parse().map_err(|_| format!("write an address as http://HOST:PORT or https://HOST:PORT; a user and a password go into {USER_INFO}"))
}

impl RegistryArgs {
    pub fn url(&self) -> Option<String> {
        self.schema_registry.as_ref().map(ToString::to_string)
    }

    pub fn decoder(&self) -> Option<Arc<Decoder>> {
        let url = self.schema_registry.clone()?;
        Some(Arc::new(Decoder::new(url, std::env::var(USER_INFO).ok().as_deref())))
    }
}
