//! The table of all properties. Parsing, checks, suggestions and `docs/configuration.md` are based on it.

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
const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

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
        "The number of this node, different for each node of the cluster and the same at every start."),
    property("process.roles", Node, PropertyKind::Words(&["controller", "broker"]), Value("[\"controller\", \"broker\"]"),
        "[\"controller\", \"broker\"]",
        "What this node does: keep the cluster's metadata (controller), keep partitions (broker), or both."),
    property("cluster.id", Node, PropertyKind::Identity, Words("chosen when the cluster is formed"),
        "\"4f1d2c3b4a5968778695a4b3c2d1e0f9\"",
        "The cluster that this node belongs to. A data directory of another cluster is refused."),
    property("broker.rack", Node, PropertyKind::Text, Words("none"), "\"eu-central-1a\"",
        "Where the node stands. Replicas of a partition are spread over racks."),

    property("listeners", Network, PropertyKind::Listeners, Words("on 127.0.0.1, ports 9092 (KAFKA), 7092 (GRPC), 7093 (CONTROLLER) and 8092 (HTTP), as the roles need them; without KAFKA where port 9092 is taken"),
        "[\"KAFKA://0.0.0.0:9092\", \"GRPC://0.0.0.0:7092\", \"CONTROLLER://0.0.0.0:7093\", \"HTTP://0.0.0.0:8092\"]",
        "Where the node listens. KAFKA serves clients of Apache Kafka, GRPC clients and other brokers, CONTROLLER the quorum, HTTP health, metrics and the console. Any other name is a further listener for clients of Apache Kafka, and stands in `listener.security.protocol.map`. An empty host means all addresses of the machine, of IPv6 and IPv4, 0.0.0.0 those of IPv4; both need `advertised.listeners`. Listeners are neither encrypted nor ask for a login unless `listener.security.protocol.map` says so: keep such ones within a trusted network."),
    property("listener.security.protocol.map", Network, PropertyKind::Protocols, Words("PLAINTEXT for the names above; SSL, SASL_SSL and the like for listeners of these names"),
        "[\"KAFKA:SASL_SSL\", \"GRPC:SSL\", \"CONTROLLER:SSL\", \"HTTP:SSL\"]",
        "How each listener is secured: not at all (PLAINTEXT), by TLS (SSL), by logins (SASL_PLAINTEXT), or by both (SASL_SSL). CONTROLLER and HTTP take PLAINTEXT and SSL, GRPC takes SASL_SSL, too. Names of your own for listeners that serve clients of Apache Kafka stand here as well. A client gets the brokers' `advertised.listeners` of the name that it came to, so networks in which brokers have other addresses need a listener each: see [operations.md](operations.md#containers-and-other-networks)."),
    property("advertised.listeners", Network, PropertyKind::Listeners, Words("as `listeners`"),
        "[\"KAFKA://10.0.0.1:9092\", \"GRPC://10.0.0.1:7092\", \"CONTROLLER://10.0.0.1:7093\"]",
        "Under which addresses others reach the listeners. Those not named here are advertised as in `listeners`."),
    property("controller.quorum.voters", Network, PropertyKind::Voters, Required,
        "[\"1@10.0.0.1:7093\", \"2@10.0.0.2:7093\", \"3@10.0.0.3:7093\"]",
        "The controllers that form the cluster at its first start, each with its CONTROLLER address: 1, 3 or 5 of them, the same list on all nodes. Later changes are made with `vltava quorum add|remove`; the list then serves to find the quorum, so a new address of a controller belongs here too."),
    property("console.enable", Network, PropertyKind::Boolean, Words("true where HTTP is on a loopback address"), "true",
        "Whether HTTP serves [the console](console.md), which shows the cluster in a browser. Where there are users, it asks for a login."),
    property("console.changes.enable", Network, PropertyKind::Boolean, Words("true for users who have logged in"), "true",
        "Whether [the console](console.md#changes) can change topics, configs and offsets, and send records. Where there are no logins, `true` lets everybody who reaches it do so."),
    property("schema.registry.url", Network, PropertyKind::Text, Words("none"), "\"https://registry.example.com:8081\"",
        "A schema registry with Confluent's HTTP interface, by which the console [decodes](search.md#schemas) keys and values in Avro, Protobuf and JSON Schema."),
    property("schema.registry.basic.auth.user.info", Network, PropertyKind::Secret, Words("none"), "\"console:change-me\"",
        "The user and the password for that registry, with a colon between them."),
    property("console.cluster.name", Network, PropertyKind::Text, Words("the cluster's id"), "\"production\"",
        "What the console calls the cluster, in the head and the title of its pages."),

    property("inter.broker.listener.name", Security, PropertyKind::Text, Value("GRPC"), "\"GRPC\"",
        "The listener by which brokers reach each other. It is always GRPC; files for Apache Kafka that say otherwise are refused."),
    property("security.inter.broker.protocol", Security, PropertyKind::Word(&["PLAINTEXT", "SSL"]), Words("SSL if GRPC and CONTROLLER use TLS"), "\"SSL\"",
        "How this node connects to the others. It is only needed while a running cluster changes over to TLS: its nodes take encrypted connections first (`ssl.plaintext.enable`), and open them when all of them do."),
    of_listeners("ssl.keystore.type", PropertyKind::Word(&["PEM"]), Value("PEM"), "\"PEM\"",
        "The format of the keystore."),
    of_listeners("ssl.keystore.location", PropertyKind::File, Words("none"), "\"tls/node.pem\"",
        "The node's private key and its certificate, with those of the authorities between it and the root, in one file. It is read again when it changes. The node also shows this certificate when it connects to others. Relative ones are relative to this file."),
    of_listeners("ssl.keystore.key", PropertyKind::Pem, Words("that of `ssl.keystore.location`"), "\"-----BEGIN PRIVATE KEY-----\\nMIG...\"",
        "The private key itself, instead of a file."),
    of_listeners("ssl.keystore.certificate.chain", PropertyKind::Pem, Words("that of `ssl.keystore.location`"), "\"-----BEGIN CERTIFICATE-----\\nMIIB...\"",
        "The certificates that go with `ssl.keystore.key`, the node's own first."),
    of_listeners("ssl.truststore.type", PropertyKind::Word(&["PEM"]), Value("PEM"), "\"PEM\"",
        "The format of the truststore."),
    of_listeners("ssl.truststore.location", PropertyKind::File, Words("none: clients' certificates can't be checked, and those of other nodes must be signed by an authority that the system knows"), "\"tls/ca.pem\"",
        "The certificates of the authorities that sign those of nodes and clients. Keys of tokens are also read from servers that they certify. It is read again when it changes. Relative ones are relative to this file."),
    of_listeners("ssl.truststore.certificates", PropertyKind::Pem, Words("those of `ssl.truststore.location`"), "\"-----BEGIN CERTIFICATE-----\\nMIIB...\"",
        "These certificates themselves, instead of a file."),
    of_listeners("ssl.client.auth", PropertyKind::Word(&["none", "requested", "required"]), Value("none"), "\"required\"",
        "Whether clients show certificates: none does, those do that have one, or each must. A client with a certificate is the user that `ssl.principal.mapping.rules` makes of it. As in Kafka, a listener with SASL_SSL only goes by its own value; GRPC then asks for certificates, so that nodes can show theirs. HTTP asks nobody for more than `requested` unless by its own value, since health checks have none."),
    of_listeners("ssl.principal.mapping.rules", PropertyKind::MappingRules, Value("DEFAULT"), "\"RULE:^CN=([^,]*).*$/$1/L, DEFAULT\"",
        "How the name in a client's certificate becomes a user's name; the first rule that fits decides. DEFAULT takes it as it is, such as `CN=alice,OU=sales`. A rule has a pattern, its replacement, and an L or a U for lower or upper case. Who fits no rule is refused."),
    property("ssl.endpoint.identification.algorithm", Security, PropertyKind::Word(&["https", ""]), Value("https"), "\"https\"",
        "Whether the certificates of other nodes must name the host to which this node connects. \"\" lets any host show any certificate that the truststore vouches for."),
    of_listeners("ssl.plaintext.enable", PropertyKind::Boolean, Value("false"), "false",
        "Lets GRPC and CONTROLLER take connections without TLS besides those with it, while a running cluster changes over: see `security.inter.broker.protocol`. Other listeners only go by their own value."),
    of_listeners("sasl.enabled.mechanisms", PropertyKind::Words(MECHANISMS), Value("[\"SCRAM-SHA-512\", \"SCRAM-SHA-256\", \"PLAIN\"]"), "[\"SCRAM-SHA-512\", \"OAUTHBEARER\"]",
        "How clients log in to listeners with SASL_PLAINTEXT or SASL_SSL. `vltava users create` makes users for SCRAM and PLAIN; OAUTHBEARER takes tokens of an identity provider. `/metrics` takes passwords with PLAIN, and tokens with OAUTHBEARER."),
    property("sasl.oauthbearer.jwks.endpoint.url", Security, PropertyKind::Text, Words("none: tokens are refused"), "\"https://id.example.com/keys\"",
        "Where the identity provider publishes the keys that it signs tokens with (JWKS): an address, or a file."),
    property("sasl.oauthbearer.jwks.endpoint.refresh.ms", Security, millis(1000, 366 * 24 * HOUR_MS), Value("3600000"), "\"1h\"",
        "How often these keys are read again."),
    property("sasl.oauthbearer.expected.audience", Security, PropertyKind::Texts, Words("none: only tokens that name no audience are taken"), "[\"vltava\"]",
        "For whom tokens must be issued: one of these."),
    property("sasl.oauthbearer.expected.issuer", Security, PropertyKind::Text, Words("any"), "\"https://id.example.com\"",
        "By whom tokens must be issued."),
    property("sasl.oauthbearer.sub.claim.name", Security, PropertyKind::Text, Value("sub"), "\"email\"",
        "The claim of a token that has the user's name."),
    property("sasl.oauthbearer.scope.claim.name", Security, PropertyKind::Text, Value("scope"), "\"scp\"",
        "The claim of a token that has its scopes."),
    property("sasl.oauthbearer.clock.skew.seconds", Security, integer(0, 86_400), Value("30"), "10",
        "How many seconds the identity provider's clock may be wrong."),
    property("connections.max.reauth.ms", Security, millis(0, i64::MAX), Value("0"), "\"1h\"",
        "How long a login holds. After that, clients of Apache Kafka log in again on the open connection, and streams of gRPC clients end with an error to retry. 0 sets no limit; a login by a token always ends with the token."),
    property("authorizer.class.name", Security, PropertyKind::Word(&["StandardAuthorizer", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"]), Words("none: everybody may do everything"), "\"StandardAuthorizer\"",
        "Whether access control lists decide who may do what: `vltava acls` changes them. The same on all nodes."),
    property("super.users", Security, PropertyKind::Principals, Words("none"), "\"User:CN=vltava-node;User:admin\"",
        "Users who may do everything, whatever access control lists say: the nodes of the cluster by the names in their certificates, and administrators. The same on all nodes."),
    property("allow.everyone.if.no.acl.found", Security, PropertyKind::Boolean, Value("false"), "false",
        "Whether everybody may do everything to a resource that no access control list names. The same on all nodes."),
    property("audit.log.allowed.enable", Security, PropertyKind::Boolean, Value("false"), "true",
        "Whether the log also tells what was allowed, and not only what was denied."),
    property("metrics.anonymous.enable", Security, PropertyKind::Boolean, Words("true where no listener asks for a login and HTTP has no TLS"), "true",
        "Whether `/metrics` is shown to everybody. Otherwise it takes a user who may describe the cluster, by password, token or certificate. `/health/live` and `/health/ready` are always open."),
    property("first.user.name", Security, PropertyKind::Text, Words("none"), "\"admin\"",
        "A user that the first start of the cluster makes, so that somebody can log in and make others. Later starts ignore it."),
    property("first.user.password", Security, PropertyKind::Secret, Words("none"), "\"change-me\"",
        "That user's password. It can be taken out of the file after the first start."),

    property("log.dirs", Storage, PropertyKind::Directories, Required, "[\"/var/lib/vltava/data\"]",
        "Directories for partitions, best each on a disk of its own. One may fail while the others serve. Relative ones are relative to this file."),
    property("metadata.log.dir", Storage, PropertyKind::Directory, Words("`__metadata` in the first of `log.dirs`"), "\"/var/lib/vltava/metadata\"",
        "Where a controller keeps the metadata log, best on a disk without much other traffic."),
    property("metadata.log.engine", Storage, PropertyKind::Word(&["wal", "sled"]), Words("what `metadata.log.dir` holds; `wal` in a new one"), "\"wal\"",
        "On what a controller's metadata log lies: a write-ahead log of Vltava's own, or the database sled. A directory that holds the other one is refused: to change over, replace the controller with `vltava quorum remove` and `add`."),
    property("log.journal.file.bytes", Storage, bytes(1 << 20, 4 * GIB), Value("67108864"), "\"128MiB\"",
        "The size of a file of the journal that makes the writes of many partitions durable together. Each log directory keeps a few of them."),
    property("log.retention.check.interval.ms", Storage, millis(100, 24 * HOUR_MS), Value("300000"), "\"5m\"",
        "How often segments are looked at for deletion by time and size."),
    property("log.scrubber.interval.ms", Storage, millis(100, 366 * 24 * HOUR_MS), Value("604800000"), "\"30d\"",
        "How often all logs are read in search of damage, so that it is found while another replica can make it good: from the beginning of one round to that of the next, at least. How long a round takes follows from `log.scrubber.io.max.bytes.per.second`."),
    property("log.scrubber.io.max.bytes.per.second", Storage, bytes(0, i64::MAX), Value("4194304"), "\"20MiB\"",
        "How much of the disks a node reads in that search: 4 MiB/s are 2.4 TB a week. 0 leaves damage to be found by whoever reads it."),
    property("remote.log.storage.url", Storage, PropertyKind::Text, Words("none"), "\"s3://logs/vltava\"",
        "The store for topics with `remote.storage.enable=true`: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, or a directory that exists and that all brokers share. It must be the same on all brokers. Credentials come from the environment."),
    property("remote.log.storage.system.enable", Storage, PropertyKind::Boolean, Words("whether `remote.log.storage.url` is set"), "true",
        "Whether the node uses that store. While it does not, the tiered partitions that it leads can't serve their old records, and keep all new ones."),
    property("remote.log.manager.task.interval.ms", Storage, millis(50, 4_000), Value("3000"), "\"1s\"",
        "How often the leader of a tiered partition looks for records to copy to the store, and for those that have expired there. It takes no request to the store."),
    property("remote.log.check.interval.ms", Storage, millis(100, 86_400_000), Value("3600000"), "\"10m\"",
        "How often the leader of a tiered partition checks that the store still has the segments whose records are also on its disk. It takes one request for each partition. A segment that is missing, or has another size, is uploaded again."),
    property("remote.log.manager.copy.max.bytes.per.second", Storage, bytes(1 << 16, i64::MAX), Value("268435456"), "\"100MiB\"",
        "How fast a node copies records to the store at most, for all partitions together. It must be more than producers write to the tiered partitions that it leads."),
    property("remote.fetch.max.wait.ms", Storage, millis(1, 20_000), Value("500"), "\"1s\"",
        "How long a fetch waits for the store, if it has nothing else to return. The download goes on for the next fetch."),
    property("remote.log.cache.bytes", Storage, bytes(0, i64::MAX), Value("1073741824"), "\"10GiB\"",
        "How much of what was read from the store stays in the first log directory for other readers. It is emptied at the start, and when that disk is nearly full."),
    property("remote.log.catalog.interval.ms", Storage, millis(100, 24 * HOUR_MS), Value("60000"), "\"10s\"",
        "How often topics, configs, permissions and the positions of groups are written to the store if they have changed, so that `vltava backup restore` can rebuild the cluster from it. One broker does that, so give all of them the same value."),
    property("remote.log.catalog.passwords.enable", Storage, PropertyKind::Boolean, Value("false"), "true",
        "Whether the hashes of users' passwords are written there, too. Whoever can read the store can then try to guess the passwords."),
    property("log.cleaner.backoff.ms", Storage, millis(100, 24 * HOUR_MS), Value("15000"), "\"1m\"",
        "How long a node waits before it looks again for logs of topics with `cleanup.policy=compact` that are due for compaction."),
    property("log.cleaner.dedupe.buffer.size", Storage, bytes(1 << 20, 64 * GIB), Value("134217728"), "\"256MiB\"",
        "The memory for the keys of logs that are being compacted, whatever their length. All log directories share it, since each compacts one log at a time. With one, the default has room for 4 million new keys. A log with more takes several passes. Where this is not set, it is at most a thirty-second of the node's memory."),
    property("log.cleaner.io.max.bytes.per.second", Storage, bytes(1 << 16, i64::MAX), Value("33554432"), "\"100MiB\"",
        "How much a node reads and writes for compaction, so that it does not slow down clients. Kafka sets no limit by default."),
    property("log.dir.free.bytes.min", Storage, bytes(0, i64::MAX), Value("104857600"), "\"1GiB\"",
        "A log directory on a disk with less room than this refuses writes with a retryable error, and goes on serving reads."),

    property("controller.quorum.election.timeout.ms", Controllers, millis(50, 60_000), Value("1000"), "1000",
        "How long a controller hears nothing from the leader of the quorum before it stands for election; up to twice that, at random. The leader waits half of it for each answer: where a round trip between controllers takes more than a third of it, raise it."),
    property("controller.quorum.heartbeat.interval.ms", Controllers, millis(10, 30_000), Value("200"), "200",
        "How often the leader of the quorum lets the others hear of it. At most a third of the election timeout."),
    property("controller.quorum.request.timeout.ms", Controllers, millis(100, 600_000), Value("5000"), "5000",
        "How long a change of the metadata waits until a quorum has confirmed it; after that its outcome is reported as unknown. In Kafka it is how long a controller waits for another's answer, 2,000 by default; here how far apart controllers may be depends on `controller.quorum.election.timeout.ms`."),
    property("metadata.log.max.records.between.snapshots", Controllers, integer(100, 100_000_000), Value("10000"), "10000",
        "After so many changes of the metadata a snapshot is taken and the log before it is dropped."),

    property("controlled.shutdown.timeout.ms", Brokers, millis(0, HOUR_MS), Value("20000"), "\"20s\"",
        "How long a stopping broker waits for its leaderships to be handed over before it stops all the same."),

    property("replica.fetch.response.max.bytes", Replication, bytes(1 << 16, GIB), Value("10485760"), "\"10MiB\"",
        "How many bytes a follower lets be under way to it from one leader. Where this is not set, it is at most a thirty-second of the node's memory."),

    property("group.min.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("6000"), "\"6s\"",
        "The shortest session timeout that a classic consumer may ask for."),
    property("group.max.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("1800000"), "\"30m\"",
        "The longest session timeout that a classic consumer may ask for."),
    property("group.initial.rebalance.delay.ms", Groups, millis(0, i32::MAX as i64), Value("3000"), "\"1s\"",
        "How long the first classic consumer of an empty group waits for others, so that those which start together need one rebalance."),
    property("group.max.size", Groups, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "How many classic consumers a group may have."),
    property("group.consumer.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("45000"), "\"45s\"",
        "How long a consumer with `group.protocol=consumer` may be silent before others get its partitions. A group can have its own, as `consumer.session.timeout.ms`."),
    property("group.consumer.min.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("45000"), "\"10s\"",
        "The shortest session timeout that can be set for a group."),
    property("group.consumer.max.session.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("60000"), "\"10m\"",
        "The longest session timeout that can be set for a group."),
    property("group.consumer.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"5s\"",
        "The longest interval between heartbeats of such a consumer. Unlike in Kafka, brokers ask for a shorter one while they have few members: 2 ms for each member, at least 0.4 s. So a small group rebalances quickly. A group can have its own, as `consumer.heartbeat.interval.ms`."),
    property("group.consumer.min.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"1s\"",
        "The shortest heartbeat interval that can be set for a group."),
    property("group.consumer.max.heartbeat.interval.ms", Groups, millis(1, i32::MAX as i64), Value("15000"), "\"15s\"",
        "The longest heartbeat interval that can be set for a group."),
    property("group.consumer.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("1000"), "\"1s\"",
        "How long the partitions of such a group stay assigned as they are, at least, so that many changes need one rebalance. A group can have its own, as `consumer.assignment.interval.ms`."),
    property("group.consumer.min.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("0"), "0",
        "The shortest such time that can be set for a group."),
    property("group.consumer.max.assignment.interval.ms", Groups, millis(0, i32::MAX as i64), Value("15000"), "\"30s\"",
        "The longest such time that can be set for a group."),
    property("group.consumer.max.size", Groups, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "How many members a group may have whose partitions the broker assigns."),
    property("group.consumer.assignors", Groups, PropertyKind::Words(&["uniform", "range"]), Value("[\"uniform\", \"range\"]"), "[\"range\"]",
        "How a broker can assign partitions: the same number for each member (uniform), or neighbouring ones, and the same ones of several topics (range). The first serves members that choose none by `group.remote.assignor`."),
    property("group.consumer.migration.policy", Groups, PropertyKind::Word(&["bidirectional", "upgrade", "downgrade", "disabled"]), Value("bidirectional"), "\"upgrade\"",
        "Whether a group with members changes its type: a classic group when the first consumer with `group.protocol=consumer` joins (upgrade), such a group when only classic members are left (downgrade), or both. An empty group always can."),
    property("group.share.session.timeout.ms", Groups, millis(1_000, 3_600_000), Value("45000"), "\"45s\"",
        "How long a member of a share group may send no heartbeat before it is removed. A group can have its own, as `share.session.timeout.ms`."),
    property("group.share.heartbeat.interval.ms", Groups, millis(100, 3_600_000), Value("5000"), "\"5s\"",
        "How often a member of a share group sends heartbeats at the least. A group can have its own, as `share.heartbeat.interval.ms`."),
    property("group.share.record.lock.duration.ms", Groups, millis(1_000, 3_600_000), Value("30000"), "\"5m\"",
        "How long a member of a share group may hold a record before it is delivered again. A group can have its own, as `share.record.lock.duration.ms`."),
    property("group.share.delivery.count.limit", Groups, integer(2, 25), Value("5"), "10",
        "How often a record is delivered before a share group gives it up. A group can have its own, as `share.delivery.count.limit`."),
    property("group.share.partition.max.record.locks", Groups, integer(100, 10_000), Value("2000"), "4000",
        "How many records of a partition a share group may have begun and not finished. A group can have its own, as `share.partition.max.record.locks`."),
    property("group.share.max.size", Groups, integer(1, 1_000), Value("200"), "500",
        "How many members a share group may have."),
    property("group.share.max.share.sessions", Groups, integer(1, 100_000), Value("2000"), "10000",
        "How many members of share groups may fetch from this broker at a time."),
    property("offset.metadata.max.bytes", Groups, integer(0, 1 << 20), Value("4096"), "4096",
        "The longest text that a client may store beside a committed offset."),
    property("offsets.retention.minutes", Groups, integer(1, i32::MAX as i64), Value("10080"), "43200",
        "How long committed offsets are kept once a group has no members, or none that reads the topic, in minutes. Those that a topic's `retention.until.consumed` waits for are kept."),
    property("offsets.retention.check.interval.ms", Groups, millis(1, i64::MAX), Value("600000"), "\"10m\"",
        "How often a broker looks for offsets whose time is over."),
    property("offsets.commit.timeout.ms", Groups, millis(1, i32::MAX as i64), Value("5000"), "\"5s\"",
        "How long a commit waits until all in-sync replicas have it."),
    property("offsets.topic.num.partitions", Groups, integer(1, 10_000), Value("50"), "50",
        "How many partitions the topic `__consumer_offsets` gets when the first group asks for it; their leaders coordinate the groups. It can't change later. The same on all brokers."),
    property("offsets.topic.replication.factor", Groups, integer(1, 32_767), Value("3"), "3",
        "How many replicas that topic gets: as many as there are brokers where that is less. When brokers are added later, it gets the replicas that it lacks."),
    property("offsets.topic.segment.bytes", Groups, bytes(1 << 14, i32::MAX as i64), Value("16777216"), "\"100MiB\"",
        "The `segment.bytes` that this topic is made with. A new coordinator reads all of its last segment, which is never compacted; so it is smaller than Kafka's 104,857,600."),

    property("transaction.max.timeout.ms", Transactions, millis(1, i32::MAX as i64), Value("900000"), "\"15m\"",
        "The longest `transaction.timeout.ms` that a producer may ask for. A transaction that takes longer than its timeout is aborted: until then it holds up all who read committed records."),
    property("transactional.id.expiration.ms", Transactions, millis(1, i32::MAX as i64), Value("604800000"), "\"7d\"",
        "After which time without a transaction a `transactional.id` is forgotten. A producer that still has it must begin anew."),
    property("transaction.state.log.num.partitions", Transactions, integer(1, 10_000), Value("50"), "50",
        "How many partitions the topic `__transaction_state` gets when the first producer with a `transactional.id` asks for it; their leaders coordinate the transactions. It can't change later. The same on all brokers."),
    property("transaction.state.log.replication.factor", Transactions, integer(1, 32_767), Value("3"), "3",
        "How many replicas that topic gets: as many as there are brokers where that is less. When brokers are added later, it gets the replicas that it lacks."),
    property("transaction.state.log.min.isr", Transactions, integer(1, 32_767), Value("2"), "2",
        "The `min.insync.replicas` that this topic is made with. Where it has fewer replicas, all of them must be in sync."),
    property("transaction.state.log.segment.bytes", Transactions, bytes(1 << 14, i32::MAX as i64), Value("16777216"), "\"100MiB\"",
        "The `segment.bytes` that this topic is made with. A new coordinator reads all of its last segment, which is never compacted; so it is smaller than Kafka's 104,857,600."),

    property("num.io.threads", Limits, integer(0, 1024), Value("0"), "2",
        "How many threads own partitions; each partition belongs to one. 0 means one a processor. More than 4 bring nothing, and are not started."),
    property("num.network.threads", Limits, integer(0, 1024), Value("0"), "4",
        "How many threads serve connections. 0 means one a processor."),
    property("queued.max.requests", Limits, integer(1, 1_000_000), Value("1024"), "1024",
        "How many requests may wait for each thread that owns partitions. A full queue refuses, and the client tries again. In Kafka it is one queue for all threads, of 500, which lets connections wait."),
    property("queued.max.request.bytes", Limits, bytes(1 << 20, i64::MAX), Value("536870912"), "\"256MiB\"",
        "The memory for requests of all clients of Apache Kafka, from their arrival to their answer. Larger ones wait when it is in use; a connection's only request is read without waiting if it is small. As much again is for records that clients fetch: when it is in use, they get fewer at once; and as much for records that come by gRPC. Where this is not set, it is at most an eighth of the node's memory: that of the machine, or the limit of its container or service."),
    property("socket.request.max.bytes", Limits, bytes(1 << 20, GIB), Value("104857600"), "\"100MiB\"",
        "The largest request that is read. No record batch may be larger, whatever `max.message.bytes` says; nor may one be larger than 64 MiB. Where this is not set, a node with less than 800 MiB of memory takes an eighth of that, and always more than `message.max.bytes`."),
    property("connections.max.idle.ms", Limits, millis(1000, i64::MAX), Value("600000"), "\"10m\"",
        "How long a client of Apache Kafka may send nothing and wait for nothing before its connection is closed."),
    property("max.connections.per.ip", Limits, integer(1, i32::MAX as i64), Value("2147483647"), "1000",
        "How many connections of one address are open at once; further ones are closed."),
    property("metrics.topics.max", Limits, integer(0, 100_000), Value("1000"), "5000",
        "How many topics have metrics of their own on a node: those of which clients wrote and read most since its start. What they write and read of all others is shown as one topic, `(others)`."),
    property("quota.window.num", Limits, integer(1, 1000), Value("11"), "11",
        "Over how many windows of time the use of clients with quotas is measured."),
    property("quota.window.size.seconds", Limits, integer(1, 3600), Value("1"), "1",
        "How long each of these windows is, in seconds."),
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
