//! The contents of config files for nodes and clients.

use super::folder::{ADMIN, ADMIN_NAME, AUTHORITY, NODE_NAME};

/// Lines for a node's config file. The keystore and the authority's certificate must be in the same
/// directory.
pub fn node(keystore: &str) -> String {
    format!(
        r#"# Put these lines at the top of the node's config file, and {AUTHORITY} and {keystore} beside it.
# Nodes and administrators show certificates; users log in with passwords, and may do what `vltava acls` allows them.
listener.security.protocol.map = ["KAFKA:SASL_SSL", "GRPC:SASL_SSL", "CONTROLLER:SSL", "HTTP:SSL", "SCHEMA_REGISTRY:SASL_SSL"]
ssl.keystore.location = "{keystore}"
ssl.truststore.location = "{AUTHORITY}"
ssl.client.auth = "required"
authorizer.class.name = "StandardAuthorizer"
super.users = "User:CN={NODE_NAME};User:CN={ADMIN_NAME}"
"#
    )
}

/// For the command line as the administrator. Its paths are relative, since it is in the same directory as
/// the other files.
pub fn admin() -> String {
    vltava_deploy::hosts::command_config(ADMIN)
}

/// The files for clients: name, content and description. `folder` has the authority's certificate.
pub fn clients(folder: &str) -> [(&'static str, String, &'static str); 3] {
    let about = format!("Set user and password (see `vltava users create`), and where {AUTHORITY} lies.");
    let java = format!(
        "# For Kafka's Java clients and tools, and for `vltava --command-config`.\n\
         # {about}\n\
         security.protocol=SASL_SSL\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={folder}/{AUTHORITY}\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"USER\" password=\"PASSWORD\";\n"
    );
    let librdkafka = format!(
        "# For clients on librdkafka: kcat -F, confluent-kafka and others.\n\
         # {about}\n\
         security.protocol=sasl_ssl\n\
         ssl.ca.location={folder}/{AUTHORITY}\n\
         sasl.mechanisms=SCRAM-SHA-512\n\
         sasl.username=USER\n\
         sasl.password=PASSWORD\n"
    );
    let python = format!(
        "# For kafka-python: KafkaProducer(bootstrap_servers=\"HOST:9092\", **SECURITY)\n\
         # {about}\n\
         SECURITY = dict(\n    \
             security_protocol=\"SASL_SSL\",\n    \
             ssl_cafile=\"{folder}/{AUTHORITY}\",\n    \
             sasl_mechanism=\"SCRAM-SHA-512\",\n    \
             sasl_plain_username=\"USER\",\n    \
             sasl_plain_password=\"PASSWORD\",\n\
         )\n"
    );
    [
        ("client.properties", java, "lines for Kafka's Java clients and tools, and for `vltava`"),
        ("client-librdkafka.conf", librdkafka, "lines for clients on librdkafka"),
        ("client_python.py", python, "lines for kafka-python"),
    ]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_node::config::Config;

    use super::*;

    #[test]
    fn a_node_accepts_its_lines_without_warnings() {
        let text = node("node-a.pem")
            + "node.id = 1\nlog.dirs = [\"d\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n";
        let config = Config::parse("node.toml", Path::new("/etc/vltava"), &text).unwrap();
        assert_eq!(config.warnings, Vec::<String>::new());
        assert!(config.security.authorizer);
        assert!(config.security.listeners.values().all(|listener| listener.tls.is_some()));
        let dialing = format!("{:?}", config.security.dialing.unwrap());
        assert!(
            dialing.contains("/etc/vltava/node-a.pem") && dialing.contains("/etc/vltava/ca.pem"),
            "{dialing}"
        );
    }
}
