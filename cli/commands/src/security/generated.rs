//! The certificates that a single node generates when it starts from a secured Kafka configuration.

use vltava_node::config::GeneratedCredentials;

use super::folder::{AUTHORITY, Folder, Readers};
use crate::exit::{CliError, CliResult};

/// A start renews the certificate, and it ends with its authority at the latest.
const DAYS: u32 = 3652;

/// Keeps the authority, which clients may trust already, and signs a certificate for the current host names.
pub fn generate_node_credentials(credentials: &GeneratedCredentials) -> CliResult {
    const KEYSTORE: &str = GeneratedCredentials::KEYSTORE_FILE;
    let folder = Folder::create(&credentials.dir)?;
    let authority = folder.open_or_create_authority().map_err(|error| {
        CliError::failed(format!(
            "{error}; delete {} to generate new certificates",
            credentials.dir.display()
        ))
    })?;
    let keystore = authority.sign(GeneratedCredentials::COMMON_NAME, &credentials.hosts, DAYS);
    folder.replace(KEYSTORE, &keystore.map_err(CliError::failed)?, Readers::Owner)?;
    folder.replace(GeneratedCredentials::PRINCIPAL_FILE, &credentials.principal, Readers::Owner)?;
    let properties = format!(
        "# For `vltava --command-config`. Whoever has {KEYSTORE} may do everything.\n\
         security.protocol=SSL\n\
         ssl.truststore.location={AUTHORITY}\n\
         ssl.keystore.location={KEYSTORE}\n"
    );
    folder.replace("admin.properties", &properties, Readers::All)
}
