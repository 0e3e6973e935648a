//! Tests of security settings read from property files.

use std::path::Path;

use super::*;

fn read(text: &str) -> Result<Security, String> {
    Security::from_properties(text, Path::new("/nowhere")).map_err(|error| error.to_string())
}

/// A certificate, and a key with it, as one line of a file.
fn store() -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let line = |pem: String| pem.trim().replace('\n', " ");
    (line(made.cert.pem()), line(made.signing_key.serialize_pem()))
}

#[test]
fn a_file_says_whether_to_encrypt_and_what_to_log_in_with() {
    let (certificate, key) = store();
    let tls = format!("ssl.truststore.type=PEM\nssl.truststore.certificates={certificate}\n");
    let login = "sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=a.ScramLoginModule required \\\n username=\"alice\" password=\"secret\";\n";
    let shown = |text: &str| {
        let security = read(text).unwrap();
        (security.dialer.is_encrypted(), format!("{:?}", security.credentials))
    };
    let nobody = "Credentials(None)".to_owned();
    let alice = "Credentials(Some(User(\"alice\")))".to_owned();
    assert_eq!(shown("bootstrap.servers=a:1\n"), (false, nobody.clone()));
    assert_eq!(shown("security.protocol=PLAINTEXT\nssl.protocol=TLSv1.3"), (false, nobody.clone()));
    assert_eq!(shown(&format!("security.protocol=SSL\n{tls}")), (true, nobody.clone()));
    assert_eq!(shown(&format!("security.protocol=SASL_SSL\n{tls}{login}")), (true, alice.clone()));
    assert_eq!(shown(&format!("security.protocol=sasl_plaintext\n{login}")), (false, alice.clone()));
    let librdkafka = "sasl.mechanisms=PLAIN\nsasl.username=alice\nsasl.password=secret\n";
    assert_eq!(shown(&format!("security.protocol=SASL_PLAINTEXT\n{librdkafka}")), (false, alice));
    let own = format!("ssl.keystore.key={key}\nssl.keystore.certificate.chain={certificate}\n");
    assert_eq!(shown(&format!("security.protocol=SSL\n{tls}{own}")), (true, nobody));
}

#[test]
fn a_password_is_not_sent_in_plaintext_unless_configured() {
    let login = "sasl.username=alice\nsasl.password=secret\n";
    for protocol in ["", "security.protocol=PLAINTEXT\n"] {
        let error = read(&format!("{protocol}{login}")).unwrap_err();
        assert!(error.contains("SASL_SSL") && !error.contains("secret"), "{error}");
    }
    let error = Security::default().with_password("alice", "secret").unwrap_err().to_string();
    assert!(error.contains("SASL_SSL") && !error.contains("secret"), "{error}");
    assert!(Security::trusted_network().with_password("alice", "secret").is_ok());
}

#[test]
fn errors_have_a_line_number_and_a_remedy() {
    for (text, line, remedy) in [
        ("security.protocl=SSL", 1, "`security.protocol`"),
        ("\nssl.truststore.loction=a", 2, "`ssl.truststore.location`"),
        ("sasl.nonsense=a", 1, "there is no property"),
        ("security.protocol=TLS", 1, "SASL_SSL"),
        ("ssl.truststore.location=a.pem", 1, "security.protocol=SSL"),
        ("security.protocol=SSL\nssl.key.location=a", 2, "ssl.certificate.location"),
        ("security.protocol=SSL\nssl.keystore.location=a\nssl.keystore.type=BCFKS", 3, "keytool"),
        ("security.protocol=SSL\nssl.keystore.key=a", 2, "ssl.keystore.certificate.chain"),
        ("security.protocol=SSL\nssl.endpoint.identification.algorithm=no", 2, "https"),
        ("security.protocol=SASL_PLAINTEXT", 1, "sasl.jaas.config"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=NTLM", 2, "SCRAM-SHA-512"),
        (
            "security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=a.IAMLoginModule required;",
            2,
            "PlainLoginModule",
        ),
        ("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=PlainLoginModule required;", 2, "username="),
        ("a=\\u1", 1, "two"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.starts_with(&format!("line {line}: ")) && error.contains(remedy), "{text}: {error}");
    }
    let missing = read("security.protocol=SSL\nssl.truststore.location=ca.pem").unwrap_err();
    assert!(missing.contains("/nowhere/ca.pem"), "relative to the file: {missing}");
    let kerberos = read("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI").unwrap_err();
    assert!(kerberos.contains("gRPC has no Kerberos"), "{kerberos}");
    let token = read("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER").unwrap_err();
    assert!(token.contains("file:///"), "{token}");
}

/// The properties of Kafka's clients whose names are closest to the supported ones.
#[test]
fn other_settings_of_kafkas_clients_are_no_spelling_mistakes() {
    for name in [
        "acks",
        "allow.auto.create.topics",
        "auto.offset.reset",
        "batch.size",
        "bootstrap.controllers",
        "bootstrap.servers",
        "buffer.memory",
        "check.crcs",
        "client.dns.lookup",
        "client.id",
        "client.rack",
        "compression.type",
        "config.providers",
        "connections.max.idle.ms",
        "default.api.timeout.ms",
        "delivery.timeout.ms",
        "enable.auto.commit",
        "enable.idempotence",
        "exclude.internal.topics",
        "fetch.max.bytes",
        "group.id",
        "group.instance.id",
        "group.protocol",
        "group.remote.assignor",
        "heartbeat.interval.ms",
        "interceptor.classes",
        "isolation.level",
        "key.deserializer",
        "key.serializer",
        "linger.ms",
        "max.block.ms",
        "max.partition.fetch.bytes",
        "max.poll.records",
        "max.request.size",
        "metadata.max.age.ms",
        "metadata.recovery.strategy",
        "metric.reporters",
        "metrics.recording.level",
        "partitioner.class",
        "receive.buffer.bytes",
        "reconnect.backoff.ms",
        "request.timeout.ms",
        "retries",
        "retry.backoff.ms",
        "send.buffer.bytes",
        "session.timeout.ms",
        "socket.connection.setup.timeout.ms",
        "transaction.timeout.ms",
        "transactional.id",
        "value.deserializer",
        "value.serializer",
        "security.providers",
        "ssl.cipher.suites",
        "ssl.key.password",
        "sasl.login.refresh.window.factor",
        "sasl.kerberos.service.name",
        "sasl.oauthbearer.scope.claim.name",
    ] {
        assert!(read(&format!("{name}=1")).is_ok(), "{name}: {}", read(&format!("{name}=1")).unwrap_err());
    }
}
