//! Kafka's configs that have no effect here. Tools set them, mostly to Kafka's defaults, so they are recorded
//! and listed. A value that requests an unsupported feature is rejected.

use super::table::integer;
use super::{ConfigKey, ConfigKind, ConfigScope};

const LONG: i64 = i64::MAX;
const INT: i64 = i32::MAX as i64;

const fn topic(name: &'static str, kind: ConfigKind, default: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey {
        topic_name: Some(name),
        cluster_name: name,
        per_broker: false,
        has_effect: false,
        kind,
        default,
        instead: None,
        example: default,
        doc,
    }
}

/// A topic config that accepts only its default; `instead` gives the reason and the alternative.
const fn fixed(
    name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    instead: &'static str,
    doc: &'static str,
) -> ConfigKey {
    ConfigKey { instead: Some(instead), ..topic(name, kind, default, doc) }
}

const fn broker(name: &'static str, kind: ConfigKind, default: &'static str) -> ConfigKey {
    ConfigKey { topic_name: None, per_broker: true, ..topic(name, kind, default, MANAGED_BY_BROKER) }
}

const MANAGED_BY_BROKER: &str = "Has no effect: brokers manage this automatically.";
const LEVEL: &str = "Has no effect: when compression.type makes a broker compress batches, it uses Kafka's \
    default level.";

/// Topic configs without effect.
pub static TOPIC_KEYS: &[&ConfigKey] = &[
    &topic("compression.gzip.level", integer(-1, 9), "-1", LEVEL),
    &topic("compression.lz4.level", integer(1, 17), "9", LEVEL),
    &topic("compression.zstd.level", integer(-131_072, 22), "3", LEVEL),
    &topic(
        "segment.jitter.ms",
        integer(0, LONG),
        "0",
        "Has no effect: partitions begin new segments at different times anyway, since segment.ms counts \
         from a segment's first append.",
    ),
];

/// Topic configs of Kafka 3, listed only where they were set.
pub static FORMER_TOPIC_KEYS: &[&ConfigKey] = &[
    &topic(
        "message.downconversion.enable",
        ConfigKind::Boolean,
        "true",
        "Has no effect: clients that need an older record format are not supported.",
    ),
    &topic(
        "message.format.version",
        ConfigKind::RecordFormat,
        "3.0-IV1",
        "Has no effect: records are stored in format 2, which Kafka has since 0.11.",
    ),
    &fixed(
        "message.timestamp.difference.max.ms",
        integer(0, LONG),
        "9223372036854775807",
        "write message.timestamp.before.max.ms and message.timestamp.after.max.ms instead",
        "Has no effect: message.timestamp.before.max.ms and message.timestamp.after.max.ms set the bounds.",
    ),
];

/// Dynamic broker configs without effect. They are not valid in a node's config file.
pub static BROKER_KEYS: &[&ConfigKey] = &[
    &broker("background.threads", integer(1, INT), "10"),
    &broker("log.cleaner.io.buffer.load.factor", ConfigKind::Ratio, "0.9"),
    &broker("log.cleaner.io.buffer.size", integer(0, INT), "524288"),
    &broker("log.cleaner.threads", integer(0, INT), "1"),
    &broker("log.roll.jitter.ms", integer(0, LONG), "0"),
    &broker("num.recovery.threads.per.data.dir", integer(1, INT), "2"),
    &broker("num.replica.fetchers", integer(1, INT), "1"),
    &broker("sasl.kerberos.kinit.cmd", ConfigKind::Text, "/usr/bin/kinit"),
    &broker("sasl.kerberos.min.time.before.relogin", integer(0, LONG), "60000"),
    &broker("sasl.kerberos.ticket.renew.jitter", ConfigKind::Ratio, "0.05"),
    &broker("sasl.kerberos.ticket.renew.window.factor", ConfigKind::Ratio, "0.8"),
];

const fn group(name: &'static str, kind: ConfigKind, default: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey { topic_name: None, ..topic(name, kind, default, doc) }
}

const NO_WARM_UP: &str = "Has no effect: the assignor creates no warm-up tasks.";

/// Group configs without effect.
pub static GROUP_KEYS: &[&ConfigKey] = &[
    &group("consumer.assignor.offload.enable", ConfigKind::Boolean, "true", MANAGED_BY_BROKER),
    &group("share.assignment.interval.ms", integer(0, INT), "1000", MANAGED_BY_BROKER),
    &group("share.assignor.offload.enable", ConfigKind::Boolean, "true", MANAGED_BY_BROKER),
    &group("streams.acceptable.recovery.lag", integer(0, LONG), "10000", NO_WARM_UP),
    &group(
        "streams.assignor.name",
        ConfigKind::Word(&["sticky"]),
        "sticky",
        "Has no effect: there is only one assignor.",
    ),
    &group("streams.assignor.offload.enable", ConfigKind::Boolean, "true", MANAGED_BY_BROKER),
    &group("streams.num.warmup.replicas", integer(0, INT), "2", NO_WARM_UP),
    &group("streams.task.offset.interval.ms", integer(1, INT), "60000", NO_WARM_UP),
];

/// Prefixes of unsupported configs, with the reason why they can be omitted.
const UNSUPPORTED_PREFIXES: &[(ConfigScope, &str, &str)] = &[
    (ConfigScope::Topic, "confluent.", "only Confluent's brokers have it"),
    (ConfigScope::Topic, "redpanda.", "only Redpanda's brokers have it"),
    (ConfigScope::Group, "streams.rack.aware.", "the assignor ignores client tags"),
];

/// Why an unknown config can be omitted, if that is known.
pub(super) fn reason_to_leave_out(scope: ConfigScope, name: &str) -> Option<&'static str> {
    let fits = |(on, prefix, _): &&(ConfigScope, &str, &str)| *on == scope && name.starts_with(prefix);
    UNSUPPORTED_PREFIXES.iter().find(fits).map(|(.., reason)| *reason)
}
