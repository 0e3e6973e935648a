//! Environments that must stop a node with the container image's config file, and ones that must not.

use std::path::Path;

use crate::config::variables::ALLOW_IGNORED;
use crate::config::{Config, ConfigErrors, Environment, build};

const IMAGE: &str = include_str!("../../../../../../deploy/container/node.toml");
const SASL: &str = "listener.security.protocol.map = 'KAFKA:SASL_PLAINTEXT,GRPC:PLAINTEXT'";
const TLS: &str = "listener.security.protocol.map = 'KAFKA:SSL'\nssl.keystore.location = 'node.pem'";
const ACLS: &str = "authorizer.class.name = 'StandardAuthorizer'\nsuper.users = 'User:ANONYMOUS'\n\
                    allow.everyone.if.no.acl.found = true";
const TOKENS: &str = "listener.security.protocol.map = 'KAFKA:SASL_PLAINTEXT,GRPC:PLAINTEXT'\n\
                      sasl.oauthbearer.jwks.endpoint.url = 'keys'\nsasl.oauthbearer.expected.audience = 'a,b'\n\
                      sasl.oauthbearer.allow.unverified.issuer = true";

/// The variables are separated by spaces and lack their prefix. `MAP` stands for the protocol map.
fn load(file: &str, variables: &str, switch: &str) -> Result<Config, ConfigErrors> {
    let variables = variables.replace("MAP=", "LISTENER_SECURITY_PROTOCOL_MAP=");
    let pairs = variables.split(' ').map(|pair| pair.split_once('=').unwrap());
    let mut variables: Vec<_> =
        pairs.map(|(name, value)| (format!("KAFKA_{name}"), value.to_owned())).collect();
    variables.push((ALLOW_IGNORED.to_owned(), switch.to_owned()));
    let environment = Environment { memory: None, variables };
    build::from_text("f", Path::new("/"), &format!("{IMAGE}{file}"), Vec::new(), &environment)
}

#[test]
fn missing_protection_prevents_the_start_unless_the_switch_is_set() {
    for (file, variables, request) in [
        ("", "LISTENERS=CLIENT://:9092 MAP=CLIENT:SASL_PLAINTEXT", "SASL_PLAINTEXT on CLIENT"),
        ("", "CFG_LISTENERS=SASL_SSL://:9094", "SASL_SSL on SASL_SSL"),
        ("", "ADVERTISED_LISTENERS=a://h:1,b://h:9092 MAP=A:PLAINTEXT,B:SSL", "SSL on B"),
        ("", "LISTENERS=SSL://h:port", "SSL on SSL"),
        ("", "LISTENERS=PLAINTEXT://localhost:9092", "a loopback address"),
        ("", "MAP=PLAINTEXT:SASL_PLAINTEXT", "SASL_PLAINTEXT on PLAINTEXT"),
        ("", "MAP=SASL_PLAINTEXT", "SASL_PLAINTEXT on a listener"),
        ("", "SASL_ENABLED_MECHANISMS=PLAIN\tKAFKA_A_PASSWORD=hunter2", "SASL authentication"),
        (SASL, "LISTENER_NAME_KAFKA_PRINCIPAL_BUILDER_CLASS=a.B", "a custom mapping"),
        (SASL, "LISTENER_NAME_KAFKA_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=a.B", "a custom check"),
        ("", "MAP=KAFKA:TLS", "SSL on KAFKA"),
        ("", "MAP=CONTROLLER:SASL_PLAINTEXT", "SASL_PLAINTEXT on CONTROLLER"),
        ("", "CFG_MAP=KAFKA:PLAINTEXT MAP=KAFKA:SASL_PLAINTEXT", "SASL_PLAINTEXT on KAFKA"),
        ("", "AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer", "an authorizer"),
        ("", "AUTHORIZER_CLASS_NAME=StandardAuthorizer", "an authorizer"),
        ("", "SSL_KEYSTOR_LOCATION=a.jks", "TLS"),
        ("", "SSL_KEYSTORE_FILENAME=a.jks", "TLS"),
        ("", "LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG=hunter2", "SASL authentication"),
        ("", "SECURITY_INTER_BROKER_PROTOCOL=SASL_SSL", "secured connections"),
        ("", "INTER_BROKER_LISTENER_NAME=SSL", "secured connections"),
        ("", "CREATE_TOPIC_POLICY_CLASS_NAME=a.B", "a policy"),
        ("", "METRICS_ANONYMOUS_ENABLE=FALSE", "authentication for metrics"),
        ("console.enable = true", "CONSOLE_ENABLE=false", "a disabled console"),
        ("listener.security.protocol.map = 'A:SSL'", "LISTENERS=A://:9092", "SSL on A"),
        (SASL, "MAP=KAFKA:SASL_SSL", "SASL_SSL on KAFKA"),
        (SASL, "SASL_ENABLED_MECHANISMS=NTLM", "fewer SASL mechanisms"),
        (SASL, "LISTENER_NAME_KAFKA_PLAIN_CONNECTIONS_MAX_REAUTH_MS=1000", "earlier reauthentication"),
        (TLS, "SSL_CLIENT_AUTH=required", "client certificates"),
        (TLS, "LISTENER_NAME_SSL_HOST_SSL_CLIENT_AUTH=required", "client certificates"),
        (TLS, "SSL_ENABLED_PROTOCOLS=TLSv1.3", "refusing TLS 1.2"),
        (ACLS, "ALLOW_EVERYONE_IF_NO_ACL_FOUND=false", "denying access"),
        (ACLS, "SUPER_USERS=User:admin", "fewer super users"),
        (TOKENS, "SASL_OAUTHBEARER_EXPECTED_AUDIENCE=a", "a stricter check"),
    ] {
        let request = format!("asks for {request}");
        let error = load(file, variables, "false").map(drop).expect_err(variables).to_string();
        assert!(error.contains(&request) && error.contains(ALLOW_IGNORED), "{variables}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
        let warnings = load(file, variables, "true").unwrap().warnings.join("\n");
        assert!(warnings.contains(&request), "{variables}: {warnings}");
    }
}

#[test]
fn the_switch_does_not_drop_a_variable_that_leaves_a_gap() {
    for (variables, gap) in [
        ("MAP=KAFKA:SASL_PLAINTEXT", "could use GRPC without credentials"),
        ("SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://id/keys", "tokens of any issuer"),
    ] {
        let error = load("", variables, "true").map(drop).unwrap_err().to_string();
        assert!(error.contains(gap), "{error}");
    }
}

#[test]
fn unrelated_and_satisfied_variables_do_not_prevent_the_start() {
    for (file, variables) in [
        ("", "SSL_SERVICE_HOST=h SSL_SERVICE_PORT_TLS=1 SSL_PORT=tcp://h:1 SASL_PORT_9093_TCP_PROTO=tcp"),
        ("", "SASL_USERNAME=a SASL_PASSWORD=b SASL_MECHANISM=PLAIN SECURITY_PROTOCOL=SSL SSL_CA_LOCATION=c"),
        ("", "LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 MAP=PLAINTEXT:PLAINTEXT,SSL:SSL"),
        ("", "ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 INTER_BROKER_LISTENER_NAME=PLAINTEXT"),
        ("", "LISTENERS=PLAINTEXT://:9092,SSL://:9094"),
        ("", "SSL_KEYFILE=a SSL_CHECK_HOSTNAME=true SASL_SCRAM_USERNAME=b"),
        ("", "SSL_ENABLED=0 SASL_PLAIN_USERNAME=a SSL_VERIFY=true SSL_NAME=/app/kafka-ssl"),
        ("", "AUTHORIZER_CLASS_NAME= SSL_ENABLED=false SSL_CLIENT_AUTH=NONE"),
        ("", "MAP=KAFKA:SASL_PLAINTEXT,GRPC:PLAINTEXT SASL_ENABLED_MECHANISMS=PLAIN"),
        (SASL, "LISTENERS=A://:9092 MAP=A:SASL_PLAINTEXT LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG=x"),
        (SASL, "MAP=KAFKA:PLAINTEXT"),
        (TLS, "LISTENERS=SSL://:9094 SSL_KEYSTORE_FILENAME=a.jks SSL_ENABLED_PROTOCOLS=TLSv1.2,TLSv1.3"),
        (
            ACLS,
            "AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer SUPER_USERS=User:a;User:ANONYMOUS",
        ),
        (TOKENS, "SASL_OAUTHBEARER_EXPECTED_AUDIENCE=b,a"),
    ] {
        assert_eq!(load(file, variables, "").map(drop), Ok(()), "{variables}");
    }
}
