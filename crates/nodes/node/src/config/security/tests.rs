//! Config files with security: the resulting settings, errors and warnings.

use std::path::Path;

use vltava_model::access::ScramMechanism;
use vltava_security::sasl::Mechanism;
use vltava_transport::{ClientAuth, Pem};

use super::*;
use crate::config::{Config, ConfigErrors};

const NODE: &str = "node.id = 1\nlog.dirs = [\"data\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n";

/// Nodes with certificates.
const TLS: &str = r#"
listener.security.protocol.map = ["GRPC:SSL", "CONTROLLER:SSL"]
ssl.keystore.location = "tls/node.pem"
ssl.truststore.location = "/etc/ca.pem"
ssl.client.auth = "required"
"#;

/// The same with a listener for users outside.
const SECURE: &str = r#"
listeners = ["KAFKA://127.0.0.1:9092", "OUTSIDE://127.0.0.1:9094", "GRPC://127.0.0.1:7092", "CONTROLLER://127.0.0.1:7093", "HTTP://127.0.0.1:8092"]
listener.security.protocol.map = ["KAFKA:SSL", "OUTSIDE:SASL_SSL", "GRPC:SASL_SSL", "CONTROLLER:SSL", "HTTP:SSL"]
ssl.keystore.location = "tls/node.pem"
ssl.truststore.location = "/etc/ca.pem"
ssl.client.auth = "required"
listener.name.outside.ssl.keystore.location = "tls/outside.pem"
listener.name.outside.sasl.enabled.mechanisms = "SCRAM-SHA-512"
authorizer.class.name = "StandardAuthorizer"
super.users = ["User:CN=node,O=x", "User:admin"]
"#;

const CLAIMS: &str = "sasl.oauthbearer.expected.issuer = 'id'\nsasl.oauthbearer.expected.audience = 'a,b'\n";

fn parse(text: &str) -> Result<Config, ConfigErrors> {
    Config::parse("f", Path::new("/base"), &format!("{NODE}{text}"))
}

fn security(text: &str) -> SecurityConfig {
    parse(text).unwrap_or_else(|error| panic!("{error}")).security
}

#[test]
fn without_these_properties_there_is_no_security() {
    let config = parse("").unwrap();
    assert_eq!(config.warnings, Vec::<String>::new());
    let security = config.security;
    assert_eq!(security.listeners.len(), 4);
    for (name, listener) in &security.listeners {
        assert_eq!(listener.protocol, SecurityProtocol::Plaintext, "{name}");
        assert!(listener.tls.is_none() && listener.mechanisms.is_empty(), "{name}");
    }
    assert!(security.dialing.is_none() && !security.authorizer && security.metrics_open);
    assert!(security.session_max.is_none() && security.first_user.is_none());
}

#[test]
fn each_listener_has_its_own_values_before_those_for_all() {
    let security = security(SECURE);
    let listener = |name: &str| &security.listeners[&ListenerName::parse(name).unwrap()];
    let tls = |name: &str| listener(name).tls.clone().unwrap();
    let node = Pem::File("/base/tls/node.pem".into());
    assert_eq!(tls("KAFKA").keystore, node);
    assert_eq!(tls("OUTSIDE").keystore, Pem::File("/base/tls/outside.pem".into()));
    assert_eq!(tls("OUTSIDE").truststore, Some(Pem::File("/etc/ca.pem".into())));
    for (name, auth) in [
        ("KAFKA", ClientAuth::Required),
        ("CONTROLLER", ClientAuth::Required),
        // Users with passwords need no certificate, nodes show one, and health checks have none.
        ("OUTSIDE", ClientAuth::None),
        ("GRPC", ClientAuth::Requested),
        ("HTTP", ClientAuth::Requested),
    ] {
        assert_eq!(tls(name).client_auth, auth, "{name}");
        assert!(!tls(name).plaintext_too, "{name}");
    }
    assert_eq!(listener("OUTSIDE").mechanisms, [Mechanism::Scram(ScramMechanism::Sha512)]);
    assert_eq!(listener("GRPC").mechanisms.len(), 3);
    assert!(listener("KAFKA").mechanisms.is_empty());
    let dialing = security.dialing.unwrap();
    assert_eq!((dialing.keystore, dialing.check_name), (Some(node), true));
    assert!(security.super_users.contains(&Principal::user("CN=node,O=x")));
    assert!(!security.metrics_open);
}

#[test]
fn metrics_take_only_the_enabled_mechanisms() {
    assert!(security("").metrics_mechanisms.contains(&Mechanism::Plain));
    let mechanisms = security("sasl.enabled.mechanisms = \"SCRAM-SHA-512\"\n").metrics_mechanisms;
    assert_eq!(mechanisms, [Mechanism::Scram(ScramMechanism::Sha512)]);
}

#[test]
fn keys_may_stand_in_the_file_and_are_shown_nowhere() {
    let text = TLS.replace(
        "ssl.keystore.location = \"tls/node.pem\"",
        "ssl.keystore.key = \"\"\"\n-----BEGIN PRIVATE KEY-----\nhush\n\"\"\"\n\
         ssl.keystore.certificate.chain = \"-----BEGIN CERTIFICATE-----\\nchain\"\n\
         listener.name.grpc.ssl.keystore.key = \"-----BEGIN PRIVATE KEY-----\\nhush\"\n\
         listener.name.grpc.ssl.keystore.certificate.chain = \"-----BEGIN CERTIFICATE-----\\nother\"\n\
         first.user.name = \"admin\"\nfirst.user.password = \"hush\"",
    );
    let config = parse(&text).unwrap_or_else(|error| panic!("{error}"));
    let keystore = config.security.listeners[&ListenerName::Controller].tls.clone().unwrap().keystore;
    assert!(matches!(keystore, Pem::Text(text) if text.contains("hush") && text.contains("chain")));
    assert!(!format!("{config:?}").contains("hush"), "{config:?}");
    let shown = config.effective_properties();
    let found =
        |name: &str| shown.iter().find(|effective| effective.property.name == name).unwrap().value.clone();
    assert!(
        shown.iter().all(|effective| !effective.value.as_ref().is_some_and(|value| value.contains("hush")))
    );
    assert_eq!(found("first.user.password"), None);
    assert_eq!(found("listener.name.grpc.ssl.keystore.key"), None);
    assert_eq!(found("ssl.truststore.location").as_deref(), Some("/etc/ca.pem"));
    for wrong in
        ["ssl.keystore.key = \"hush\"", "first.user.password = [\"hush\"]", "first.user.password = \"hush\""]
    {
        let error = parse(wrong).unwrap_err().to_string();
        assert!(!error.contains("hush"), "{error}");
    }
}

#[test]
fn tokens_are_checked_with_keys_from_an_address_or_a_file() {
    let keys = |url: &str| {
        let text = format!("sasl.oauthbearer.jwks.endpoint.url = \"{url}\"\n{CLAIMS}");
        security(&text).listeners[&ListenerName::Grpc].tokens.clone().unwrap().keys
    };
    assert_eq!(keys("https://id/keys"), "https://id/keys");
    assert_eq!(keys("file:///etc/keys.json"), "file:///etc/keys.json");
    assert_eq!(keys("keys.json"), "/base/keys.json");
}

#[test]
fn tokens_need_an_issuer_and_an_audience_unless_they_are_waived_or_discovered() {
    let discovers_issuer = |path: &str, properties: &[&str]| {
        let lines: String = properties.iter().map(|it| format!("sasl.oauthbearer.{it}\n")).collect();
        let config = parse(&format!("sasl.oauthbearer.jwks.endpoint.url = 'https://id{path}'\n{lines}"));
        let tokens = config.map_err(|errors| errors.to_string())?.security.listeners[&ListenerName::Grpc]
            .tokens
            .clone();
        Ok::<_, String>(tokens.unwrap().discovers_issuer)
    };
    let [issuer, audience] = ["expected.issuer = 'id'", "expected.audience = 'a'"];
    let [any_issuer, any_audience] = ["allow.unverified.issuer = true", "allow.unverified.audience = true"];
    let discovery = "/.well-known/openid-configuration";
    for (path, properties, waiver) in [
        ("/keys", [audience], any_issuer),
        ("/keys", [issuer], any_audience),
        (discovery, [issuer], any_audience),
    ] {
        let error = discovers_issuer(path, &properties).unwrap_err();
        assert!(error.contains(waiver) && !error.contains("errors"), "{error}");
    }
    assert_eq!(discovers_issuer("/keys", &[any_issuer, any_audience]), Ok(false));
    assert_eq!(discovers_issuer(discovery, &[audience]), Ok(true));
    assert_eq!(discovers_issuer(discovery, &[issuer, audience]), Ok(false));
    assert_eq!(discovers_issuer(discovery, &[any_issuer, audience]), Ok(false));
}

#[test]
fn a_console_on_the_network_exposes_an_open_grpc_listener() {
    let config = "listeners = ['KAFKA://h:1', 'GRPC://127.0.0.1:2', 'CONTROLLER://127.0.0.1:7093', 'HTTP://h:3']\n\
                  listener.security.protocol.map = ['KAFKA:SASL_PLAINTEXT']\n";
    parse(config).unwrap();
    let error = parse(&format!("{config}console.enable = true")).unwrap_err().to_string();
    assert!(error.contains("could use GRPC without credentials"), "{error}");
}

#[test]
fn the_migration_to_tls_keeps_its_plaintext_listener_until_the_last_step() {
    let config = |more: &str| {
        parse(&format!(
            "listeners = ['KAFKA://h:1', 'SECURE://h:2', 'GRPC://h:3', 'CONTROLLER://h:7093']\n\
             listener.security.protocol.map = ['SECURE:SASL_SSL', 'GRPC:SSL', 'CONTROLLER:SSL']\n\
             ssl.keystore.location = 'node.pem'\nssl.truststore.location = 'ca.pem'\nssl.client.auth = 'requested'\n{more}"
        ))
    };
    config("ssl.plaintext.enable = true").unwrap();
    assert!(config("").unwrap_err().to_string().contains("could use KAFKA without"));

    let without_tls = "listeners = ['KAFKA://h:1', 'GRPC://h:3', 'CONTROLLER://h:7093']\n\
                       listener.security.protocol.map = ['KAFKA:SASL_PLAINTEXT']\nssl.plaintext.enable = true";
    assert!(parse(without_tls).unwrap_err().to_string().contains("could use GRPC and CONTROLLER without"));
}

#[test]
fn tokens_beside_mapped_certificate_names_need_a_written_prefix() {
    let config = |rules: &str, more: &str| {
        let tokens = format!("sasl.oauthbearer.jwks.endpoint.url = 'https://id/keys'\n{CLAIMS}");
        parse(&format!("{TLS}{tokens}ssl.principal.mapping.rules = '{rules}'\n{more}"))
            .map_err(|it| it.to_string())
    };
    let shortening = "RULE:^CN=(.*)$/$1/";
    for rules in [shortening.to_owned(), format!("{NODE_RULE_START}node/,{shortening}")] {
        let error = config(&rules, "").unwrap_err();
        for line in
            ["sasl.oauthbearer.principal.prefix = \"sso:\"", "sasl.oauthbearer.principal.prefix = \"\""]
        {
            assert!(error.contains(line), "{error}");
            config(&rules, line).unwrap();
        }
    }
    config("DEFAULT", "").unwrap();
    config(&format!("{NODE_RULE_START}node/"), "").unwrap();
}

/// The rolling restarts by which a running cluster gets TLS.
#[test]
fn nodes_change_over_in_steps() {
    let first = security(&format!(
        "{TLS}ssl.plaintext.enable = true\nsecurity.inter.broker.protocol = \"PLAINTEXT\"\n"
    ));
    assert!(first.dialing.is_none());
    let grpc = |config: &SecurityConfig| config.listeners[&ListenerName::Grpc].tls.clone().unwrap();
    assert!(grpc(&first).plaintext_too);
    let second = parse(&format!("{TLS}ssl.plaintext.enable = true\n")).unwrap();
    assert!(second.security.dialing.is_some() && grpc(&second.security).plaintext_too);
    assert_eq!(second.warnings.len(), 2, "{:?}", second.warnings);
    let third = parse(TLS).unwrap();
    assert!(third.security.dialing.is_some() && !grpc(&third.security).plaintext_too);
    assert_eq!(third.warnings, Vec::<String>::new());
}

#[test]
fn invalid_security_settings_are_errors() {
    let map = |entries: &str| format!("listener.security.protocol.map = \"{entries}\"\n");
    let with_store = "ssl.keystore.location = \"n.pem\"\n";
    let cases = [
        (map("KAFKA:SSL,HTTP:SSL"), "a private key and a certificate, and there are none for KAFKA, HTTP"),
        (map("CONTROLLER:SASL_SSL"), "CONTROLLER is to use SASL_SSL: only nodes connect there"),
        (map("CONTROLLER:SASL_PLAINTEXT"), "write \"CONTROLLER:SSL\""),
        (map("GRPC:SASL_PLAINTEXT"), "write \"GRPC:SASL_SSL\""),
        (map("HTTP:SASL_SSL"), "write \"HTTP:SSL\""),
        (map("GRPC:SSL") + with_store, "nodes connect to each other by TLS, which CONTROLLER does not have"),
        (
            map("GRPC:SSL,CONTROLLER:SSL") + with_store + "security.inter.broker.protocol = \"PLAINTEXT\"\n",
            "without TLS, which GRPC does not accept; leave it out, or set `ssl.plaintext.enable = true`",
        ),
        (
            map("KAFKA:SSL") + with_store + "ssl.client.auth = \"requested\"\n",
            "ssl.client.auth: clients' certificates can't be checked without a truststore",
        ),
        (
            map("KAFKA:SASL_PLAINTEXT") + "sasl.enabled.mechanisms = []\n",
            "sasl.enabled.mechanisms: is empty, so no client could authenticate on KAFKA",
        ),
        (
            map("KAFKA:SASL_PLAINTEXT") + "listener.name.kafka.sasl.enabled.mechanisms = \"OAUTHBEARER\"\n",
            "listener.name.kafka.sasl.enabled.mechanisms: has OAUTHBEARER, and there are no keys",
        ),
        ("authorizer.class.name = \"StandardAuthorizer\"\n".into(), "f:4: authorizer.class.name: nodes could not reach each other: they connect as"),
        (
            "authorizer.class.name = \"StandardAuthorizer\"\nsuper.users = \"User:admin\"\n".into(),
            "no certificates at GRPC and CONTROLLER, so they are User:ANONYMOUS",
        ),
        (TLS.to_owned() + "ssl.keystore.key = \"-----BEGIN PRIVATE KEY-----\"\n", "says the same as `ssl.keystore.location`"),
        (map("KAFKA:SSL") + "ssl.keystore.key = \"-----BEGIN PRIVATE KEY-----\"\n", "has no certificate; add"),
        ("listener.name.kafka.ssl.client.auth = 'required'\n".into(), "KAFKA uses PLAINTEXT, so its clients need no certificate"),
        ("ssl.keystore.type = \"JCEKS\"\n".into(), "\"JCEKS\" is not supported; convert it: `keytool"),
        ("sasl.kerberos.principal.to.local.rules = \"RULE:[1]\"\n".into(), "is not a valid rule"),
        ("security.inter.broker.protocol = \"SASL_SSL\"\n".into(), "write SSL"),
        ("inter.broker.listener.name = \"INSIDE\"\n".into(), "by the listener GRPC only"),
        ("super.users = \"admin\"\n".into(), "`admin` is not a valid principal"),
        ("ssl.principal.mapping.rules = \"RULE:x\"\n".into(), "`RULE:x` is not a valid rule"),
        ("first.user.name = \"admin\"\n".into(), "has no password; add `first.user.password`"),
        ("sasl.oauthbearer.jwks.endpoint.url = \"ftp://h/k\"\n".into(), "is not a valid JWKS address"),
        ("listener.name.kafak.ssl.client.auth = \"none\"\n".into(), "there is no listener KAFAK; did you mean `listener.name.kafka.…`?"),
        ("listener.name.kafka.ssl.client.atuh = \"none\"\n".into(), "did you mean `listener.name.kafka.ssl.client.auth`?"),
        (
            "listener.name.kafka.ssl.client.auth = \"none\"\nlistener.name.KAFKA.ssl.client.auth = \"none\"\n".into(),
            "is set twice",
        ),
    ];
    for (text, expected) in cases {
        let message = parse(&text).expect_err(&text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn legal_but_unsafe_settings_are_warnings() {
    let map = |entries: &str| format!("listener.security.protocol.map = \"{entries}\"\n");
    let open = "metrics.anonymous.enable = true\n";
    let everybody = "authorizer.class.name = \"StandardAuthorizer\"\nsuper.users = \"User:ANONYMOUS\"\n";
    for (text, expected) in [
        (map("KAFKA:SASL_PLAINTEXT") + open, "KAFKA accepts passwords without encryption (PLAIN)"),
        ("metrics.anonymous.enable = false\n".into(), "HTTP accepts credentials without encryption"),
        (everybody.into(), "has every permission"),
        ("super.users = 'User:admin'\n".into(), "has no effect without `authorizer.class.name`"),
        (
            "authorizer.class.name = \"StandardAuthorizer\"\nallow.everyone.if.no.acl.found = true\n".into(),
            "once an access control list names the cluster",
        ),
        (
            SECURE.to_owned() + "first.user.name = \"ann\"\nfirst.user.password = \"x\"\n",
            "ann may do nothing before another user allows it",
        ),
    ] {
        let warnings = parse(&text).unwrap_or_else(|error| panic!("{error}")).warnings;
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{text}: {warnings:?}");
    }
    let scram = map("KAFKA:SASL_PLAINTEXT") + open + "sasl.enabled.mechanisms = \"SCRAM-SHA-512\"\n";
    assert_eq!(parse(&scram).unwrap().warnings, Vec::<String>::new());
}

#[test]
fn a_further_issuer_needs_its_own_prefix_and_inherits_no_credentials() {
    let with_prefix = |prefix: &str| {
        parse(&format!(
            "{CLAIMS}sasl.oauthbearer.jwks.endpoint.url = \"https://a/keys\"\n\
             sasl.oauthbearer.jwks.endpoint.token.file = \"token\"\n\
             listener.name.grpc.sasl.oauthbearer.jwks.endpoint.url = \"https://b/keys\"\n\
             listener.name.grpc.sasl.oauthbearer.principal.prefix = \"{prefix}\""
        ))
    };
    for (prefix, expected) in
        [("", "different issuers"), ("ad", "not a valid prefix"), ("a:b:", "not a valid prefix")]
    {
        let error = with_prefix(prefix).unwrap_err();
        assert!(format!("{error:?}").contains(expected), "{error}");
    }
    for (name, listener) in with_prefix("b:").unwrap().security.listeners {
        assert_eq!(listener.tokens.unwrap().token_file.is_none(), name == ListenerName::Grpc);
    }
}
