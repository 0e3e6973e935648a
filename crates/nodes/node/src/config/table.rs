//! The table of all properties. Parsing, checks, suggestions and `docs/reference/configuration.md` are based on it.

use std::sync::LazyLock;

use super::property::{Fallback, Property, PropertyGroup, PropertyKind};
use super::{names, shared};

/// All properties, sorted by group.
pub fn properties() -> &'static [Property] {
    static ALL: LazyLock<Vec<Property>> = LazyLock::new(|| {
        let mut all = PROPERTIES.to_vec();
        all.extend(shared::properties());
        all.sort_by_key(|property| property.group);
        all
    });
    &ALL
}

/// The property with this name, including those of single listeners.
pub(crate) fn find(name: &str) -> Option<&'static Property> {
    properties().iter().find(|property| property.name == name).or_else(|| names::find(name))
}

/// As `Mechanism::ALL` has them.
const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"];

const HOUR_MS: i64 = 3_600_000;
const GIB: i64 = 1 << 30;

const fn property(
    name: &'static str,
    group: PropertyGroup,
    kind: PropertyKind,
    default: Fallback,
    example: &'static str,
    doc: &'static str,
) -> Property {
    Property { name, kind, default, group, doc, example, per_listener: false }
}

/// A property that single listeners can override.
const fn of_listeners(
    name: &'static str,
    kind: PropertyKind,
    default: Fallback,
    example: &'static str,
    doc: &'static str,
) -> Property {
    Property { name, kind, default, group: Security, doc, example, per_listener: true }
}

const fn millis(min: i64, max: i64) -> PropertyKind {
    PropertyKind::Millis { min, max }
}

const fn integer(min: i64, max: i64) -> PropertyKind {
    PropertyKind::Integer { min, max }
}

const fn bytes(min: i64, max: i64) -> PropertyKind {
    PropertyKind::Bytes { min, max }
}

use Fallback::{Required, Value, Words};
use PropertyGroup::{
    Brokers, Controllers, Groups, Limits, Network, Node, Replication, Security, Storage, Transactions,
};

#[rustfmt::skip]
const PROPERTIES: &[Property] = &[
    property("node.id", Node, integer(0, i32::MAX as i64), Required, "1",
        "The ID of this node. It must be unique in the cluster and must not change between restarts."),
    property("process.roles", Node, PropertyKind::Words(&["controller", "broker"]), Value("[\"controller\", \"broker\"]"),
        "[\"controller\", \"broker\"]",
        "The roles of this node. A controller stores the cluster metadata, and a broker stores partitions."),
    property("cluster.id", Node, PropertyKind::Identity, Words("chosen when the cluster is formed"),
        "\"4f1d2c3b4a5968778695a4b3c2d1e0f9\"",
        "The ID of the cluster that this node belongs to. The node rejects data directories from another cluster."),
    property("cluster.id.text", Node, PropertyKind::Text, Words("the 32 hexadecimal digits of the cluster's ID"), "\"4L6g3nShT-eMCtK--X86sw\"",
        "A cluster ID in Kafka's format, or any other text, instead of `cluster.id`. Kafka clients see this text, and the hexadecimal ID that `vltava` shows is derived from it. Set it on all nodes before the cluster's first start, and keep it."),
    property("variables.identity.check.enable", Node, PropertyKind::Boolean, Value("false"), "true",
        "Whether a node without data refuses to start if a `KAFKA_*` variable contradicts this file's `node.id`, `controller.quorum.voters` or `log.dirs`. The container image's built-in file sets it."),
    property("broker.rack", Node, PropertyKind::Text, Words("none"), "\"eu-central-1a\"",
        "The rack or availability zone of this node. The replicas of a partition are spread across racks."),

    property("listeners", Network, PropertyKind::Listeners, Words("on 127.0.0.1, ports 9092 (KAFKA), 7092 (GRPC), 7093 (CONTROLLER) and 8092 (HTTP), as required by the node's roles; KAFKA is omitted if port 9092 is in use"),
        "[\"KAFKA://0.0.0.0:9092\", \"GRPC://0.0.0.0:7092\", \"GRPC_EXTERNAL://0.0.0.0:7094\", \"CONTROLLER://0.0.0.0:7093\", \"HTTP://0.0.0.0:8092\"]",
        "The addresses that the node binds. KAFKA serves Kafka clients, GRPC serves gRPC clients and other brokers, CONTROLLER serves the quorum, and HTTP serves health checks, metrics and the console. SCHEMA_REGISTRY, usually on port 8081, serves the [schema registry](../operating/schema-registry.md). Any other name defines an additional Kafka listener, or a gRPC listener if it is in `grpc.listener.names`, and must appear in `listener.security.protocol.map`. An empty host binds all IPv6 and IPv4 addresses, and 0.0.0.0 all IPv4 addresses; both require `advertised.listeners`. Listeners have no encryption or authentication unless `listener.security.protocol.map` enables them, so keep unsecured listeners on a trusted network."),
    property("listener.security.protocol.map", Network, PropertyKind::Protocols, Words("PLAINTEXT for the built-in listeners; a listener named after a protocol uses that protocol"),
        "[\"KAFKA:SASL_SSL\", \"GRPC:SSL\", \"GRPC_EXTERNAL:SASL_SSL\", \"CONTROLLER:SSL\", \"HTTP:SSL\"]",
        "The security protocol of each listener: PLAINTEXT (none), SSL (TLS), SASL_PLAINTEXT (SASL authentication) or SASL_SSL (both). CONTROLLER and HTTP support PLAINTEXT and SSL; GRPC also supports SASL_SSL. Custom listener names must be listed here. If any listener authenticates, so must every [open one](../operating/security.md#open-listeners). Clients receive the advertised addresses of the listener that they connected to, so each network with different broker addresses needs [its own listener](../operating/networking.md#containers-and-other-networks)."),
    property("advertised.listeners", Network, PropertyKind::Listeners, Words("the value of `listeners`"),
        "[\"KAFKA://10.0.0.1:9092\", \"GRPC://10.0.0.1:7092\", \"GRPC_EXTERNAL://node1.example.com:7094\", \"CONTROLLER://10.0.0.1:7093\"]",
        "The addresses that clients and other nodes use to reach this node. A listener that is not listed advertises its address from `listeners`."),
    property("grpc.listener.names", Network, PropertyKind::Texts, Words("none"), "[\"GRPC_EXTERNAL\"]",
        "The names of additional listeners that serve gRPC clients instead of Kafka clients. Each has its own advertised address and security, and does not serve other brokers. See [gRPC listeners for clients](../operating/networking.md#grpc-listeners-for-clients)."),
    property("controller.quorum.voters", Network, PropertyKind::Voters, Required,
        "[\"1@10.0.0.1:7093\", \"2@10.0.0.2:7093\", \"3@10.0.0.3:7093\"]",
        "The IDs and CONTROLLER addresses of the 1, 3 or 5 controllers that bootstrap the cluster. Use the same list on all nodes. After the first start, change the voters with `vltava quorum add|remove`. Nodes still use this list to find the quorum, so keep its addresses current."),
    property("console.enable", Network, PropertyKind::Boolean, Words("true if HTTP is on a loopback address"), "true",
        "Whether the HTTP listener serves the [web console](../operating/console.md). On a cluster with authentication, the console asks for a user and password."),
    property("console.changes.enable", Network, PropertyKind::Boolean, Words("true for authenticated users"), "true",
        "Whether the [console](../operating/console.md#changes) can change topics, configs and offsets, and produce records. Without authentication, `true` allows this for anyone who can reach the console."),
    property("schema.registry.enable", Network, PropertyKind::Boolean, Value("true"), "false",
        "Whether a listener named SCHEMA_REGISTRY serves the [schema registry](../operating/schema-registry.md). Otherwise it serves Kafka clients. This property opens no port."),
    property("schema.registry.url", Network, PropertyKind::Text, Words("none"), "\"https://registry.example.com:8081\"",
        "The comma-separated URLs of a Confluent-compatible schema registry, which the console uses to [decode](../developing/record-formats.md) Avro, Protobuf and JSON Schema records."),
    property("schema.registry.basic.auth.user.info", Network, PropertyKind::Secret, Words("none"), "\"console:change-me\"",
        "The credentials for `schema.registry.url`, as USER:PASSWORD."),
    property("schema.registry.proxy.url", Network, PropertyKind::Secret, Words("none"), "\"http://proxy.example.com:3128\"",
        "The HTTP proxy for `schema.registry.url`. The URL can contain a user and a password."),
    property("schema.registry.ssl.truststore.location", Network, PropertyKind::File, Words("the system's CAs"), "\"tls/registry-ca.pem\"",
        "A PEM, PKCS12 or JKS file with the CA certificates used to verify the schema registry."),
    property("schema.registry.ssl.truststore.password", Network, PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password of a PKCS12 or JKS file in `schema.registry.ssl.truststore.location`."),
    property("schema.registry.ssl.keystore.password", Network, PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password of a PKCS12 or JKS file in `schema.registry.ssl.keystore.location`, and of its private key."),
    property("schema.registry.ssl.keystore.location", Network, PropertyKind::File, Words("none"), "\"tls/registry-client.pem\"",
        "A PEM, PKCS12 or JKS file with the private key and certificate chain that the node presents to the schema registry."),
    property("console.cluster.name", Network, PropertyKind::Text, Words("the cluster's id"), "\"production\"",
        "The cluster name shown in the console's header and page titles."),

    property("inter.broker.listener.name", Security, PropertyKind::Text, Value("GRPC"), "\"GRPC\"",
        "The listener for inter-broker traffic. GRPC is the only supported value."),
    property("security.inter.broker.protocol", Security, PropertyKind::Word(&["PLAINTEXT", "SSL"]), Words("SSL if GRPC and CONTROLLER use TLS"), "\"SSL\"",
        "The protocol for this node's outgoing connections to other nodes. Set it only while enabling TLS on a running cluster, where all nodes must accept TLS (see `ssl.plaintext.enable`) before any of them connects with it."),
    of_listeners("ssl.keystore.type", PropertyKind::Word(&["PEM", "PKCS12", "JKS"]), Value("PEM"), "\"PEM\"",
        "Accepted for compatibility with Kafka. The format of the keystore is detected from its content."),
    of_listeners("ssl.keystore.location", PropertyKind::File, Words("none"), "\"tls/node.pem\"",
        "A PEM, PKCS12 or JKS file with the node's private key, certificate and intermediate CA certificates. The node also presents this certificate when it connects to other nodes. The file is reloaded when it changes. A relative path is resolved against the config file's directory."),
    of_listeners("ssl.keystore.password", PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password of a PKCS12 or JKS keystore."),
    of_listeners("ssl.key.password", PropertyKind::Secret, Words("the value of `ssl.keystore.password`"), "\"change-me\"",
        "The password of the private key in a JKS keystore."),
    of_listeners("ssl.keystore.key", PropertyKind::Pem, Words("read from `ssl.keystore.location`"), "\"-----BEGIN PRIVATE KEY-----\\nMIG...\"",
        "The private key as inline PEM, instead of `ssl.keystore.location`."),
    of_listeners("ssl.keystore.certificate.chain", PropertyKind::Pem, Words("read from `ssl.keystore.location`"), "\"-----BEGIN CERTIFICATE-----\\nMIIB...\"",
        "The certificate chain for `ssl.keystore.key` as inline PEM, starting with the node's certificate."),
    of_listeners("ssl.truststore.type", PropertyKind::Word(&["PEM", "PKCS12", "JKS"]), Value("PEM"), "\"PEM\"",
        "Accepted for compatibility with Kafka. The format of the truststore is detected from its content."),
    of_listeners("ssl.truststore.location", PropertyKind::File, Words("none: client certificates cannot be verified, and other nodes are verified against the system's CAs"), "\"tls/ca.pem\"",
        "A PEM, PKCS12 or JKS file with the CA certificates used to verify nodes, clients and the JWKS endpoint. The file is reloaded when it changes. A relative path is resolved against the config file's directory."),
    of_listeners("ssl.truststore.password", PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password of a PKCS12 or JKS truststore. Without it, a JKS truststore is read but its integrity is not checked."),
    of_listeners("ssl.truststore.certificates", PropertyKind::Pem, Words("read from `ssl.truststore.location`"), "\"-----BEGIN CERTIFICATE-----\\nMIIB...\"",
        "The trusted CA certificates as inline PEM, instead of `ssl.truststore.location`."),
    of_listeners("ssl.client.auth", PropertyKind::Word(&["none", "requested", "required"]), Words("none, but required on CONTROLLER"), "\"required\"",
        "Whether client certificates (mutual TLS, mTLS) are not used, optional or required. `ssl.principal.mapping.rules` derives the principal from the certificate. As in Kafka, a SASL_SSL listener uses only its per-listener value, although GRPC requests certificates so that nodes can authenticate. HTTP treats `required` as `requested` unless it is set per listener, because health checks have no certificate."),
    of_listeners("ssl.principal.mapping.rules", PropertyKind::MappingRules, Value("DEFAULT"), "\"RULE:^CN=([^,]*).*$/$1/L, DEFAULT\"",
        "Rules that map a certificate's subject to a principal name. The first matching rule applies, and a client that matches none is rejected. DEFAULT uses the whole subject, such as `CN=alice,OU=sales`. A rule consists of a pattern, a replacement, and an optional L or U for lower or upper case."),
    property("ssl.endpoint.identification.algorithm", Security, PropertyKind::Word(&["https", ""]), Value("https"), "\"https\"",
        "Whether this node verifies the host names in other nodes' certificates. An empty value disables host name verification, so that any trusted certificate is accepted."),
    of_listeners("ssl.plaintext.enable", PropertyKind::Boolean, Value("false"), "false",
        "Whether GRPC and CONTROLLER accept plaintext connections as well as TLS, while you enable TLS on a running cluster. See `security.inter.broker.protocol`. Other listeners use only their per-listener value."),
    of_listeners("sasl.enabled.mechanisms", PropertyKind::Words(MECHANISMS), Value("[\"SCRAM-SHA-512\", \"SCRAM-SHA-256\", \"PLAIN\"]"), "[\"SCRAM-SHA-512\", \"OAUTHBEARER\"]",
        "The authentication mechanisms of SASL_PLAINTEXT and SASL_SSL listeners. SCRAM and PLAIN use the accounts from `vltava users create`; OAUTHBEARER uses tokens from an identity provider; GSSAPI uses Kerberos, on Kafka listeners only. `/metrics` accepts passwords if PLAIN is enabled, and tokens if OAUTHBEARER is."),
    of_listeners("gssapi.sasl.jaas.config", PropertyKind::Secret, Words("none"), "\"Krb5LoginModule required keyTab='kafka.keytab' principal='kafka/node1.example.com@EXAMPLE.COM';\"",
        "The keytab and the Kerberos principal of listeners with GSSAPI. The keytab is read for each authentication. A relative path is resolved against the config file's directory."),
    of_listeners("sasl.server.users", PropertyKind::Users, Words("none"), "[\"alice:change-me\"]",
        "Up to 1,000 users that this node accepts with PLAIN and SCRAM, like those of a JAAS file in Kafka. They are not stored in the cluster, so `vltava users` does not list them, and a change needs a restart. If the cluster has a user of the same name, PLAIN checks this password, and SCRAM the stored one."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.url", PropertyKind::Text, Words("none: tokens are refused"), "\"https://id.example.com/keys\"",
        "The URL or file with the identity provider's token signing keys (JWKS), or the URL of its OpenID Connect discovery document."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.refresh.ms", millis(1000, 366 * 24 * HOUR_MS), Value("3600000"), "\"1h\"",
        "The interval at which the token signing keys are reloaded."),
    of_listeners("sasl.oauthbearer.jwks.max.age.ms", millis(20_000, i64::MAX), Value("604800000"), "\"1d\"",
        "How long the last signing keys stay in use while the provider cannot be reached, also across restarts. They are reloaded after half of this time at the latest."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.ssl.truststore.location", PropertyKind::File, Words("the system's CAs, and then `ssl.truststore.location` with a warning"), "\"tls/provider-ca.pem\"",
        "A PEM, PKCS12 or JKS file with the CA certificates that verify the identity provider, and nothing else."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.ssl.truststore.password", PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password of a PKCS12 or JKS truststore for the identity provider."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.ssl.truststore.certificates", PropertyKind::Text, Words("none"), "\"-----BEGIN CERTIFICATE----- …\"",
        "The identity provider's CA certificates as PEM text, instead of a file."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.token.file", PropertyKind::File, Words("none"), "\"/var/run/secrets/kubernetes.io/serviceaccount/token\"",
        "A file with a bearer token for reading the signing keys. It is sent only to the scheme, host and port of their configured URL."),
    of_listeners("sasl.oauthbearer.jwks.endpoint.proxy.url", PropertyKind::Secret, Words("none"), "\"http://proxy.example.com:3128\"",
        "The HTTP proxy for reading the signing keys. The URL can contain a user and a password."),
    of_listeners("sasl.oauthbearer.principal.prefix", PropertyKind::Text, Words("none"), "\"k8s:\"",
        "A name and a colon, which precede the users and groups of this issuer's tokens. If listeners have different issuers, each needs its own prefix, and only one can have none. With `ssl.principal.mapping.rules`, it must be set, if only to an empty value."),
    of_listeners("sasl.oauthbearer.expected.audience", PropertyKind::Texts, Words("none; required with a JWKS URL"), "[\"vltava\"]",
        "The accepted audiences. A token must be issued for at least one of them."),
    of_listeners("sasl.oauthbearer.expected.issuer", PropertyKind::Text, Words("the `issuer` of the discovery document; required with any other JWKS URL"), "\"https://id.example.com\"",
        "The required issuer of tokens."),
    of_listeners("sasl.oauthbearer.allow.unverified.audience", PropertyKind::Boolean, Value("false"), "true",
        "Accepts tokens for any audience or none while `sasl.oauthbearer.expected.audience` is unset. Every service that gets the provider's tokens can then use them here."),
    of_listeners("sasl.oauthbearer.allow.unverified.issuer", PropertyKind::Boolean, Value("false"), "true",
        "Accepts tokens of any issuer while `sasl.oauthbearer.expected.issuer` is unset. If the provider shares its keys between tenants, that includes the other tenants' users."),
    of_listeners("sasl.oauthbearer.sub.claim.name", PropertyKind::Text, Value("sub"), "\"email\"",
        "The token claim that contains the principal name, with dots between the names of nested claims."),
    of_listeners("sasl.oauthbearer.scope.claim.name", PropertyKind::Text, Value("scope"), "\"scp\"",
        "The token claim that contains the scopes. If it is also the claim for groups, each scope counts as a group."),
    of_listeners("sasl.oauthbearer.clock.skew.seconds", integer(0, 86_400), Value("30"), "10",
        "The tolerated clock skew between this node and the identity provider, in seconds."),
    property("connections.max.reauth.ms", Security, millis(0, i64::MAX), Value("0"), "\"1h\"",
        "The maximum lifetime of an authenticated session, or 0 for no limit. Clients then reauthenticate on the open connection or stream, which otherwise ends with a retriable error. A token's session always ends when the token expires."),
    property("authorizer.class.name", Security, PropertyKind::Word(&["StandardAuthorizer", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"]), Words("none: all requests are allowed"), "\"StandardAuthorizer\"",
        "Enables authorization with ACLs, which you manage with `vltava acls`. Use the same value on all nodes."),
    property("super.users", Security, PropertyKind::Principals, Words("none"), "\"User:CN=vltava-node;User:admin\"",
        "The principals that bypass ACLs. Include the nodes' certificate principals and your administrators. Use the same value on all nodes."),
    property("allow.everyone.if.no.acl.found", Security, PropertyKind::Boolean, Value("false"), "false",
        "Whether a resource without any ACL is open to everyone. Use the same value on all nodes."),
    property("audit.log.allowed.enable", Security, PropertyKind::Boolean, Value("false"), "true",
        "Whether the audit log records allowed requests as well as denied ones."),
    property("metrics.anonymous.enable", Security, PropertyKind::Boolean, Words("true if no listener requires authentication and HTTP has no TLS"), "true",
        "Whether `/metrics` is available without authentication. Otherwise it requires the password, token or certificate of a principal with Describe on the cluster. `/health/live` and `/health/ready` never require authentication."),
    property("first.user.name", Security, PropertyKind::Text, Words("none"), "\"admin\"",
        "A user to create when the cluster first starts, so that an administrator can authenticate and create others. Later starts ignore it."),
    property("first.user.password", Security, PropertyKind::Secret, Words("none"), "\"change-me\"",
        "The password for `first.user.name`. You can remove it from the file after the first start."),

    property("log.dirs", Storage, PropertyKind::Directories, Required, "[\"/var/lib/vltava/data\"]",
        "The directories that store partitions, ideally one per disk. If one fails, the others stay in service. Relative paths are resolved against the config file's directory."),
    property("metadata.log.dir", Storage, PropertyKind::Directory, Words("`__metadata` in the first of `log.dirs`"), "\"/var/lib/vltava/metadata\"",
        "The directory of a controller's metadata log, ideally on a lightly loaded disk."),
    property("mount.points", Storage, PropertyKind::Directories, Words("none"), "[\"/var/lib/vltava\"]",
        "The paths at which data volumes must be mounted. A log directory below one without a file system of its own is offline. The node waits for the volume if it holds `metadata.log.dir`, or if no other log directory is left. While it has no data below them, the node treats the volumes in `/etc/fstab` and those of its earlier starts alike."),
    property("metadata.log.engine", Storage, PropertyKind::Word(&["wal", "sled"]), Words("the engine that wrote `metadata.log.dir`; `wal` for a new directory"), "\"wal\"",
        "The storage engine of the metadata log: Vltava's write-ahead log or the sled database. A directory written by the other engine is rejected. To switch, replace the controller with `vltava quorum remove` and `add`. `sled` is a [preview](maturity.md)."),
    property("mirror.sources.dir", Storage, PropertyKind::Directory, Words("none"), "\"/etc/vltava/mirrors\"",
        "The directory with a file `NAME.properties` for each mirror: the source's `bootstrap.servers` and other Kafka client properties. Every broker needs the files. They are read at each connect, so new credentials need no restart."),
    property("log.journal.file.bytes", Storage, bytes(1 << 20, 4 * GIB), Value("67108864"), "\"128MiB\"",
        "The size of each journal file. The journal makes writes to many partitions durable with one fsync. Each log directory has up to four files, or up to `log.journal.max.bytes` when many partitions are written."),
    property("log.index.cache.bytes", Storage, bytes(0, i64::MAX), Value("134217728"), "\"512MiB\"",
        "The memory for the segment indexes of all partitions. Beyond it, the least recently used indexes are evicted, and a fetch searches the segment's files instead. The default is capped at 1/32 of the node's memory."),
    property("log.page.cache.eviction.enable", Storage, PropertyKind::Boolean, Value("true"), "false",
        "Whether the broker keeps the [page cache](../operating/sizing.md#page-cache) for consumers, by evicting the older records of followers, what background work reads, and a journal with more than four files. With `false`, only the kernel evicts pages."),
    property("log.retention.check.interval.ms", Storage, millis(100, 24 * HOUR_MS), Value("300000"), "\"5m\"",
        "The interval between checks for segments that exceed time or size retention."),
    property("log.scrubber.interval.ms", Storage, millis(100, 366 * 24 * HOUR_MS), Value("604800000"), "\"30d\"",
        "The minimum interval between the starts of two scrubber passes. A pass reads all logs to detect corruption while another replica can still repair it. Its duration depends on `log.scrubber.io.max.bytes.per.second`."),
    property("remote.log.storage.url", Storage, PropertyKind::Text, Words("none"), "\"s3://logs/vltava\"",
        "The store for topics with `remote.storage.enable=true`: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, or a directory that exists and that all brokers share. It must be the same on all brokers. Credentials come from the environment."),
    property("remote.log.storage.system.enable", Storage, PropertyKind::Boolean, Words("whether `remote.log.storage.url` is set"), "true",
        "Whether this node uses the remote store. While it is disabled, the tiered partitions that the node leads cannot serve remote records and keep all new records on local disk."),
    property("remote.log.manager.task.interval.ms", Storage, millis(50, 4_000), Value("3000"), "\"1s\"",
        "The interval at which a tiered partition's leader checks for segments to upload or expire. The check itself sends no request to the store."),
    property("remote.log.check.interval.ms", Storage, millis(100, 86_400_000), Value("3600000"), "\"10m\"",
        "How often the leader of a tiered partition checks that the store still has the segments whose records are also on its disk. It takes one request for each partition. A segment that is missing, or has another size, is uploaded again."),
    property("remote.log.manager.copy.max.bytes.per.second", Storage, bytes(1 << 16, i64::MAX), Value("268435456"), "\"100MiB\"",
        "The maximum total upload throughput of this node. It must exceed the produce throughput of the tiered partitions that the node leads."),
    property("remote.fetch.max.wait.ms", Storage, millis(1, 20_000), Value("500"), "\"1s\"",
        "How long a fetch waits for the store, if it has nothing else to return. The download continues for the next fetch."),
    property("remote.log.cache.bytes", Storage, bytes(0, i64::MAX), Value("1073741824"), "\"10GiB\"",
        "The size of the disk cache for remote reads, in the first log directory. The cache is cleared at startup and when the disk is nearly full."),
    property("remote.log.catalog.interval.ms", Storage, millis(100, 24 * HOUR_MS), Value("60000"), "\"10s\"",
        "The interval at which changed topics, configs, ACLs and group offsets are written to the remote store, for disaster recovery with `vltava backup restore`. One broker writes this catalog, so use the same value on all of them."),
    property("remote.log.catalog.passwords.enable", Storage, PropertyKind::Boolean, Value("false"), "true",
        "Whether the catalog in the remote store includes password hashes. Anyone who can read the store can then attempt to guess the passwords offline."),
    property("log.cleaner.dedupe.buffer.size", Storage, bytes(1 << 20, 64 * GIB), Value("134217728"), "\"256MiB\"",
        "The memory for compaction's key map, shared by all log directories, each of which compacts one log at a time. Internal topics are compacted at the same time, with up to a quarter more. With one directory, the default holds 4 million new keys of any length; more keys take several passes. The default is capped at 1/32 of the node's memory."),
    property("log.dir.free.bytes.min", Storage, bytes(0, i64::MAX), Value("104857600"), "\"1GiB\"",
        "The minimum free disk space of a log directory. Below it, writes fail with a retriable error and reads continue."),

    property("controller.quorum.election.timeout.ms", Controllers, millis(50, 60_000), Value("1000"), "1000",
        "The time without contact from the quorum leader after which a controller starts an election, and the leader resigns. The leader waits half of it for the response to each heartbeat. Increase it if the round-trip time between controllers exceeds a third of it."),
    property("controller.quorum.heartbeat.interval.ms", Controllers, millis(10, 30_000), Value("200"), "200",
        "The interval between the quorum leader's heartbeats. It must not exceed a third of the election timeout."),
    property("controller.quorum.request.timeout.ms", Controllers, millis(100, 600_000), Value("5000"), "5000",
        "The maximum time to wait for a metadata change to commit, after which its outcome is reported as unknown. In Kafka this is the timeout of requests between controllers (default 2,000); here `controller.quorum.election.timeout.ms` determines that."),
    property("metadata.log.max.records.between.snapshots", Controllers, integer(100, 100_000_000), Value("10000"), "10000",
        "The number of metadata records after which a controller takes a snapshot and deletes the log before it. A cluster with more than four times as many partitions can wait for one record per four partitions, because its snapshots are expensive."),

    property("delete.topic.enable", Security, PropertyKind::Boolean, Value("true"), "false",
        "Whether clients can delete topics. Set it on all nodes: a deletion is refused if it is false on the broker that receives the \
         request, or on the active controller."),
    property("controlled.shutdown.timeout.ms", Brokers, millis(0, HOUR_MS), Value("20000"), "\"20s\"",
        "The maximum time that a graceful shutdown waits for leadership to move to other brokers."),

    property("replica.fetch.response.max.bytes", Replication, bytes(1 << 16, GIB), Value("10485760"), "\"10MiB\"",
        "The maximum number of bytes in flight from one leader to this follower. The default is capped at 1/32 of the node's memory."),
    property("replica.selector.class", Replication, PropertyKind::Word(&["RackAwareReplicaSelector", "org.apache.kafka.common.replica.RackAwareReplicaSelector", "LeaderSelector"]), Value("RackAwareReplicaSelector"), "\"LeaderSelector\"",
        "Which replica serves a consumer that sets `client.rack`. By default it is an in-sync replica in that rack. With `LeaderSelector`, this broker neither redirects consumers nor serves them as a follower."),

    property("group.min.session.timeout.ms", Groups, millis(0, i32::MAX as i64), Value("6000"), "\"6s\"",
        "The minimum session timeout that a classic consumer can request."),
    property("group.max.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("1800000"), "\"30m\"",
        "The maximum session timeout that a classic consumer can request."),
    property("group.initial.rebalance.delay.ms", Groups, millis(0, i32::MAX as i64), Value("3000"), "\"1s\"",
        "The delay before the first rebalance of an empty classic group, so that consumers that start together cause only one rebalance."),
    property("group.max.size", Groups, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "The maximum number of members in a classic group."),
    property("group.consumer.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("45000"), "\"45s\"",
        "The time without a heartbeat after which a member with `group.protocol=consumer` loses its partitions. The group config `consumer.session.timeout.ms` overrides it."),
    property("group.consumer.min.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("45000"), "\"10s\"",
        "The shortest session timeout that can be set for a group."),
    property("group.consumer.max.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("60000"), "\"10m\"",
        "The longest session timeout that can be set for a group."),
    property("group.consumer.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"5s\"",
        "The maximum heartbeat interval of members with `group.protocol=consumer`. Unlike in Kafka, a broker with few members requests a shorter interval (2 ms per member, at least 0.4 s), so that small groups rebalance quickly. librdkafka always gets the full interval, because it also uses it as a request timeout. The group config `consumer.heartbeat.interval.ms` overrides this property."),
    property("group.consumer.min.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"1s\"",
        "The shortest heartbeat interval that can be set for a group."),
    property("group.consumer.max.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("15000"), "\"15s\"",
        "The longest heartbeat interval that can be set for a group."),
    property("group.consumer.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("1000"), "\"1s\"",
        "The minimum interval between assignments of a group with `group.protocol=consumer`, so that several changes share one rebalance. The group config `consumer.assignment.interval.ms` overrides it."),
    property("group.consumer.min.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("0"), "0",
        "The shortest assignment interval that can be set for a group."),
    property("group.consumer.max.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("15000"), "\"30s\"",
        "The longest assignment interval that can be set for a group."),
    property("group.consumer.max.size", Groups, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "The maximum number of members in a group with `group.protocol=consumer`."),
    property("group.consumer.assignors", Groups, PropertyKind::Words(&["uniform", "range"]), Value("[\"uniform\", \"range\"]"), "[\"range\"]",
        "The available server-side assignors. `uniform` spreads partitions evenly; `range` assigns contiguous ranges and co-partitions topics. The first is the default for members that do not set `group.remote.assignor`."),
    property("group.consumer.migration.policy", Groups, PropertyKind::Word(&["bidirectional", "upgrade", "downgrade", "disabled"]), Value("bidirectional"), "\"upgrade\"",
        "The allowed online protocol migrations. `upgrade` converts a classic group when a member with `group.protocol=consumer` joins, and `downgrade` converts it back when only classic members remain. An empty group can always change protocol."),
    property("group.share.session.timeout.ms", Groups, millis(1_000, 3_600_000), Value("45000"), "\"45s\"",
        "The time without a heartbeat after which a share group member is removed. The group config `share.session.timeout.ms` overrides it."),
    property("group.share.heartbeat.interval.ms", Groups, millis(100, 3_600_000), Value("5000"), "\"5s\"",
        "The maximum heartbeat interval of share group members. The group config `share.heartbeat.interval.ms` overrides it."),
    property("group.share.record.lock.duration.ms", Groups, millis(1_000, 3_600_000), Value("30000"), "\"5m\"",
        "The time that a share group member can hold a record before it is redelivered. The group config `share.record.lock.duration.ms` overrides it."),
    property("group.share.delivery.count.limit", Groups, integer(2, 25), Value("5"), "10",
        "The maximum number of delivery attempts for a record in a share group. The group config `share.delivery.count.limit` overrides it."),
    property("group.share.partition.max.record.locks", Groups, integer(100, 10_000), Value("2000"), "4000",
        "The maximum number of in-flight records per partition and share group. The group config `share.partition.max.record.locks` overrides it."),
    property("group.share.acquire.policy", Groups, PropertyKind::Word(&["adaptive", "kafka"]), Value("adaptive"), "\"kafka\"",
        "Whether members of share groups get as many records as they process in time, or whole batches as in Apache Kafka. The group config `share.acquire.policy` overrides it."),
    property("group.share.max.size", Groups, integer(1, 1_000), Value("200"), "500",
        "The maximum number of members in a share group."),
    property("group.share.max.share.sessions", Groups, integer(1, 100_000), Value("2000"), "10000",
        "The maximum number of share group members that can fetch from this broker concurrently."),
    property("group.streams.session.timeout.ms", Groups, millis(1_000, 3_600_000), Value("45000"), "\"10s\"",
        "The time without a heartbeat after which a streams group member loses its tasks. The group config `streams.session.timeout.ms` overrides it."),
    property("group.streams.heartbeat.interval.ms", Groups, millis(100, 3_600_000), Value("5000"), "\"5s\"",
        "The maximum heartbeat interval of streams group members. The group config `streams.heartbeat.interval.ms` overrides it."),
    property("group.streams.assignment.interval.ms", Groups, millis(0, 3_600_000), Value("1000"), "\"1s\"",
        "The longest wait after one assignment of a streams group before the next. The group config `streams.assignment.interval.ms` overrides it."),
    property("group.streams.initial.rebalance.delay.ms", Groups, millis(0, 3_600_000), Value("3000"), "\"10s\"",
        "The delay before the first assignment of an empty streams group. The group config `streams.initial.rebalance.delay.ms` overrides it."),
    property("group.streams.num.standby.replicas", Groups, integer(0, 10), Value("0"), "1",
        "The number of standby copies of each stateful task. The group config `streams.num.standby.replicas` overrides it."),
    property("group.streams.max.standby.replicas", Groups, integer(0, 10), Value("2"), "3",
        "The most standby replicas that can be set for a streams group."),
    property("group.streams.max.size", Groups, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "The maximum number of members in a streams group."),
    property("offset.metadata.max.bytes", Groups, integer(0, 1 << 20), Value("4096"), "4096",
        "The maximum length of the metadata stored with a committed offset."),
    property("offsets.retention.minutes", Groups, integer(1, i32::MAX as i64), Value("10080"), "43200",
        "The retention of committed offsets, in minutes, after a group becomes empty or stops subscribing to the topic. Unlike in Kafka, the default applies only to offsets below the start of their log, and the others are kept for a year. A value that you set applies to all. Offsets required by a topic's `retention.until.consumed` do not expire."),
    property("offsets.retention.check.interval.ms", Groups, millis(1, i64::MAX), Value("600000"), "\"10m\"",
        "The interval between checks for expired offsets."),
    property("offsets.commit.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"5s\"",
        "The maximum time that an offset commit waits for all in-sync replicas."),
    property("offsets.topic.num.partitions", Groups, integer(1, 10_000), Value("50"), "50",
        "The partition count of `__consumer_offsets`, whose leaders are the group coordinators. It is fixed when the first group creates the topic. Use the same value on all brokers."),
    property("offsets.topic.replication.factor", Groups, integer(1, 32_767), Value("3"), "3",
        "The replication factor of `__consumer_offsets`, capped at the number of brokers. Missing replicas are added when more brokers join."),
    property("offsets.topic.segment.bytes", Groups, bytes(1 << 14, i32::MAX as i64), Value("16777216"), "\"100MiB\"",
        "The initial `segment.bytes` of `__consumer_offsets`. It is smaller than Kafka's 104,857,600 because a new coordinator must read the whole active segment, which is never compacted."),

    property("transaction.max.timeout.ms", Transactions, millis(1, i32::MAX as i64), Value("900000"), "\"15m\"",
        "The maximum `transaction.timeout.ms` that a producer can request. An open transaction blocks read_committed consumers until it completes or is aborted at its timeout."),
    property("transactional.id.expiration.ms", Transactions, millis(1, i32::MAX as i64), Value("604800000"), "\"7d\"",
        "The idle time after which a `transactional.id` expires. A producer that still uses it must initialize again."),
    property("transactional.id.max.count", Transactions, integer(1, i32::MAX as i64), Value("10000000"), "20000000",
        "The maximum number of [transactional ids](limits.md#transactional-ids) in the cluster, divided equally among the partitions of `__transaction_state`. A full partition refuses new ids until others expire. The default holds a week at ten new ids per second, and an id takes about 450 bytes of memory. Use the same value on all brokers."),
    property("transaction.state.log.num.partitions", Transactions, integer(1, 10_000), Value("50"), "50",
        "The partition count of `__transaction_state`, whose leaders are the transaction coordinators. It is fixed when the first transactional producer creates the topic. Use the same value on all brokers."),
    property("transaction.state.log.replication.factor", Transactions, integer(1, 32_767), Value("3"), "3",
        "The replication factor of `__transaction_state`, capped at the number of brokers. Missing replicas are added when more brokers join."),
    property("transaction.state.log.min.isr", Transactions, integer(1, 32_767), Value("2"), "2",
        "The initial `min.insync.replicas` of `__transaction_state`. If the topic has fewer replicas, all of them must be in sync."),
    property("transaction.state.log.segment.bytes", Transactions, bytes(1 << 14, i32::MAX as i64), Value("16777216"), "\"100MiB\"",
        "The initial `segment.bytes` of `__transaction_state`. It is smaller than Kafka's 104,857,600 because a new coordinator must read the whole active segment, which is never compacted."),

    property("num.io.threads", Limits, integer(0, 1024), Value("0"), "2",
        "The number of shard threads, each of which owns a set of partitions. They also recover the logs at startup. 0 means one per CPU core up to 4 cores, and otherwise one per two cores, but at least 4. At most two per core are started, or 4 if that is more."),
    property("num.network.threads", Limits, integer(0, 1024), Value("0"), "4",
        "The number of threads that serve connections. 0 means one per CPU core."),
    property("queued.max.requests", Limits, integer(1, 1_000_000), Value("1024"), "1024",
        "The maximum number of queued requests per shard thread. While the queue is full, producers' connections are not read. Kafka has one shared queue of 500."),
    property("queued.max.request.bytes", Limits, bytes(1 << 20, i64::MAX), Value("536870912"), "\"256MiB\"",
        "Sizes the [memory pools](../operating/overload.md#memory) for requests and responses, which together take about six times as much. While a pool is exhausted, its requests wait and its responses shrink. The default is capped at 1/8 of the memory of the machine, container or service."),
    property("socket.request.max.bytes", Limits, bytes(1 << 20, GIB), Value("104857600"), "\"100MiB\"",
        "The maximum size of a request. It also limits record batches regardless of `max.message.bytes`, and no batch can exceed 64 MiB. On a node with less than 800 MiB of memory, the default is 1/8 of the memory, but always more than `message.max.bytes`."),
    property("fetch.max.bytes", Limits, bytes(1024, 64 << 20), Value("67108864"), "\"16MiB\"",
        "The most record bytes in a response to a Kafka consumer's fetch, whatever the consumer allows. The first batch can be larger."),
    property("connections.max.idle.ms", Limits, millis(1000, i64::MAX), Value("600000"), "\"10m\"",
        "The time after which an idle Kafka connection without pending requests is closed."),
    property("metrics.topics.max", Limits, integer(0, 100_000), Value("1000"), "5000",
        "The maximum number of topics with their own metric series on this node, chosen by traffic since startup. All other topics are aggregated as `(others)`."),
    property("quota.window.num", Limits, integer(1, 1000), Value("11"), "11",
        "The number of sample windows used to measure quota usage."),
    property("quota.window.size.seconds", Limits, integer(1, 3600), Value("1"), "1",
        "The length of each quota sample window, in seconds."),
];

#[cfg(test)]
mod tests {
    use vltava_security::sasl::Mechanism;

    use super::*;
    use crate::config::source::Setting;

    #[test]
    fn every_mechanism_can_be_enabled() {
        assert_eq!(Mechanism::ALL.iter().map(|mechanism| mechanism.name()).collect::<Vec<_>>(), MECHANISMS);
    }

    #[test]
    fn names_are_unique_and_defaults_and_examples_are_legal() {
        for (i, property) in properties().iter().enumerate() {
            assert!(properties()[..i].iter().all(|other| other.name != property.name), "{}", property.name);
            let check = |text: &str| {
                let setting = Setting::from_text(text);
                property.kind.check(&setting).unwrap_or_else(|e| panic!("{} = {text}: {e:?}", property.name));
            };
            if let Value(text) = property.default {
                check(text);
            }
            check(property.example);
            assert!(property.doc.ends_with('.'), "{}", property.name);
        }
    }
}
