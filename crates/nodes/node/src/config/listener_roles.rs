//! Decides what a listener serves. A name alone cannot say so, because any name may belong to a Kafka
//! listener of an existing config.

use super::Roles;
use super::address::{ListenerName, Listeners};
use super::build::ConfigBuilder;

const NAMES: &str = "grpc.listener.names";

impl ConfigBuilder {
    /// What a parsed name means in this config.
    pub(super) fn listener_name(&self, name: ListenerName) -> ListenerName {
        let is_registry_disabled = self.boolean("schema.registry.enable") == Some(false);
        match name {
            ListenerName::SchemaRegistry if is_registry_disabled => {
                ListenerName::Kafka(name.as_str().to_owned().into())
            }
            name if self.is_client_grpc(&name) => ListenerName::ClientGrpc(name.as_str().to_owned().into()),
            name => name,
        }
    }

    /// Whether `grpc.listener.names` has this name.
    pub(super) fn is_client_grpc(&self, name: &ListenerName) -> bool {
        !ListenerName::ALL.contains(name)
            && self.list(NAMES).iter().any(|it| it.eq_ignore_ascii_case(name.as_str()))
    }

    pub(super) fn check_grpc_listeners(
        &mut self,
        listeners: &Listeners,
        roles: Roles,
        warnings: &mut Vec<String>,
    ) {
        for name in listeners.kafka().filter(|name| name.as_str().starts_with("GRPC")) {
            warnings.push(format!(
                "the listener {name} serves Kafka clients: for gRPC clients, add it to `{NAMES}`"
            ));
        }
        for text in self.list(NAMES) {
            match ListenerName::parse(&text) {
                Err(problem) => self.reject(NAMES, problem, ""),
                Ok(name) if ListenerName::ALL.contains(&name) => self.reject(
                    NAMES,
                    format!("{name} is a built-in listener"),
                    "name only additional listeners, such as GRPC_EXTERNAL",
                ),
                // A misspelt name would leave the listener to Kafka's clients.
                Ok(name) if roles.broker() && listeners.get(&self.listener_name(name.clone())).is_none() => {
                    let problem = format!("names {name}, which is not among `listeners`");
                    self.reject(NAMES, problem, "add it there, or leave it out here");
                }
                Ok(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use vltava_transport::ClientAuth;

    use super::*;
    use crate::config::{Address, Config, ConfigErrors};

    const NODE: &str = r#"
node.id = 1
log.dirs = ["data"]
controller.quorum.voters = ["1@127.0.0.1:7093"]
listeners = ["GRPC://127.0.0.1:7092", "GRPC_EXTERNAL://:7094", "CONTROLLER://127.0.0.1:7093"]
advertised.listeners = ["GRPC_EXTERNAL://outside:17094"]
"#;
    const PLAINTEXT: &str = "listener.security.protocol.map = [\"GRPC_EXTERNAL:PLAINTEXT\"]";

    fn parse(lines: &[&str]) -> Result<Config, ConfigErrors> {
        Config::parse("f", Path::new("/base"), &format!("{NODE}{}", lines.join("\n")))
    }

    fn external() -> ListenerName {
        ListenerName::ClientGrpc("GRPC_EXTERNAL".into())
    }

    #[test]
    fn only_a_declared_listener_serves_grpc_clients() {
        let earlier = parse(&[PLAINTEXT]).unwrap();
        assert_eq!(earlier.listeners.kafka().count(), 1);
        assert_eq!(earlier.listeners.client_grpc().count(), 0);
        assert!(earlier.warnings.iter().any(|it| it.contains("GRPC_EXTERNAL serves Kafka clients")));
        let declared = parse(&[PLAINTEXT, "grpc.listener.names = [\"grpc_external\"]"]).unwrap();
        assert_eq!(declared.listeners.kafka().count(), 0);
        assert_eq!(declared.advertised.get(&external()), Some(&Address::new("outside", 17094)));
    }

    #[test]
    fn it_has_its_own_security_and_does_not_affect_that_of_nodes() {
        let config = parse(&[
            "grpc.listener.names = [\"GRPC_EXTERNAL\"]",
            "listener.security.protocol.map = [\"GRPC_EXTERNAL:SASL_SSL\"]",
            "listener.name.grpc_external.ssl.keystore.location = \"outside.pem\"",
            "ssl.truststore.location = \"ca.pem\"",
            "ssl.client.auth = \"required\"",
        ]);
        let security = config.unwrap().security;
        let listener = &security.listeners[&external()];
        assert!(!listener.mechanisms.is_empty());
        assert_eq!(listener.tls.as_ref().unwrap().client_auth, ClientAuth::Requested);
        assert!(security.dialing.is_none() && security.listeners[&ListenerName::Grpc].tls.is_none());
    }

    #[test]
    fn mistakes_are_refused() {
        for (protocols, name, expected) in [
            (PLAINTEXT, "GRPC_EXTRENAL", "names GRPC_EXTRENAL, which is not among `listeners`"),
            (PLAINTEXT, "GRPC", "GRPC is a built-in listener"),
            (PLAINTEXT, "a/b", "is not a valid listener name"),
            ("", "GRPC_EXTERNAL", "GRPC_EXTERNAL is missing in `listener.security.protocol.map`"),
        ] {
            let names = format!("grpc.listener.names = [\"{name}\"]");
            let error = parse(&[protocols, names.as_str()]).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
