//! The schema registry that the console asks.

use std::fmt;

use vltava_transport::WebAddress;
use zeroize::Zeroizing;

use super::build::ConfigBuilder;

const URL: &str = "schema.registry.url";
const USER_INFO: &str = "schema.registry.basic.auth.user.info";

#[derive(Clone, PartialEq, Eq)]
pub struct SchemaRegistryConfig {
    pub url: WebAddress,
    /// `USER:PASSWORD`.
    pub user_info: Option<Zeroizing<String>>,
}

impl fmt::Debug for SchemaRegistryConfig {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SchemaRegistryConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

impl ConfigBuilder {
    pub(super) fn schema_registry(&mut self) -> Option<SchemaRegistryConfig> {
        let user_info = self.text(USER_INFO).map(Zeroizing::new);
        let url = self.text(URL).filter(|text| !text.is_empty())?.parse();
        let advice =
            format!("write one address, as https://HOST:PORT; a user and a password go into `{USER_INFO}`");
        let url =
            url.inspect_err(|_| self.reject(URL, "is not a URL, or contains credentials", advice)).ok()?;
        Some(SchemaRegistryConfig { url, user_info })
    }
}
