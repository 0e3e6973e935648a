//! Every pair of features: it works, is refused, or works except in a case that is refused.

use std::collections::BTreeSet;

use vltava_history::combined::Feature::{self, *};
use vltava_history::combined::Pair;

/// Each feature, and the earlier ones that it works with. A new feature adds its row at the end.
#[rustfmt::skip]
const WORKING: &[(Feature, &[Feature])] = &[
    (Compaction, &[Transactions]),
    (Retention, &[Transactions, Compaction]),
    (Tiering, &[Transactions, Retention]),
    (ShareGroup, &[Transactions, Compaction, Retention, Tiering]),
    (KeyOrder, &[Transactions, Compaction, Retention, Tiering, ShareGroup]),
    (TimeToLive, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder]),
    (Schedules, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive]),
    (Redrive, &[Transactions, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules]),
    (AddedPartitions, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive,
        Schedules, Redrive]),
    (ConfigChanges, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive,
        Schedules, Redrive, AddedPartitions]),
    (OffsetReset, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges]),
    (Undelete, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges, OffsetReset]),
    (FollowerReads, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive,
        Schedules, Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete]),
    (SchemaValidation, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive,
        Schedules, Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete, FollowerReads]),
    (Mirroring, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete, FollowerReads, SchemaValidation]),
    (PubSub, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete, FollowerReads, SchemaValidation,
        Mirroring]),
    (StreamsGroup, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete, FollowerReads, SchemaValidation,
        Mirroring, PubSub]),
    (SelfHealing, &[Transactions, Compaction, Retention, Tiering, ShareGroup, KeyOrder, TimeToLive, Schedules,
        Redrive, AddedPartitions, ConfigChanges, OffsetReset, Undelete, FollowerReads, SchemaValidation,
        Mirroring, PubSub, StreamsGroup]),
];

pub struct Refusal {
    features: [Feature; 2],
    /// What is refused, as the manual says it.
    pub case: &'static str,
    /// A part of the error message.
    pub error: &'static str,
    pub remedy: &'static str,
    pub attempt: Attempt,
}

pub enum Attempt {
    /// All but the last succeed. `NAME` stands for a new name, and `produce` writes two records.
    Commands(&'static [&'static str]),
    /// The administrator of the pair's workload gets the error, and the history still passes its check.
    Workload,
}

pub const REFUSALS: &[Refusal] = &[
    Refusal {
        features: [Compaction, Tiering],
        case: "Tiered storage on a compacted topic",
        error: "needs cleanup.policy=delete",
        remedy: "Keep compacted topics on local disks.",
        attempt: Attempt::Commands(&[
            "topics create NAME --config cleanup.policy=compact",
            "configs alter --topic NAME --add-config remote.storage.enable=true",
        ]),
    },
    Refusal {
        features: [Compaction, ShareGroup],
        case: "Compaction of a dead-letter topic",
        error: "a dead-letter topic can't be compacted",
        remedy: "Use a separate topic for dead letters.",
        attempt: Attempt::Commands(&[
            "topics create NAME --config errors.deadletterqueue.group.enable=true",
            "configs alter --topic NAME --add-config cleanup.policy=compact",
        ]),
    },
    Refusal {
        features: [Compaction, Schedules],
        case: "Compaction of a topic with `deliver.to`",
        error: "exclude each other",
        remedy: "Compact the target, or use `deliver-replace`.",
        attempt: Attempt::Commands(&[
            "topics create NAME",
            "topics create NAME.later --partitions 1 --config deliver.to=NAME",
            "configs alter --topic NAME.later --add-config cleanup.policy=compact",
        ]),
    },
    Refusal {
        features: [Tiering, Schedules],
        case: "Tiered storage on a topic with `deliver.to`",
        error: "exclude each other",
        remedy: "Enable it on the target.",
        attempt: Attempt::Commands(&[
            "topics create NAME",
            "topics create NAME.later --partitions 1 --config deliver.to=NAME",
            "configs alter --topic NAME.later --add-config remote.storage.enable=true",
        ]),
    },
    Refusal {
        features: [Transactions, Redrive],
        case: "Redriving a record of an aborted transaction",
        error: "was aborted",
        remedy: "Discard it, and set `share.isolation.level=read_committed`.",
        attempt: Attempt::Workload,
    },
    Refusal {
        features: [Compaction, Redrive],
        case: "Redriving into a compacted topic",
        error: "is compacted",
        remedy: "Redrive with `--to` into a topic that is not compacted.",
        attempt: Attempt::Workload,
    },
    Refusal {
        features: [KeyOrder, AddedPartitions],
        case: "Adding partitions while a key-ordered group has unfinished records",
        error: "share.key.order",
        remedy: "Pause the producers until the group has no lag.",
        attempt: Attempt::Commands(&[
            "topics create NAME --partitions 1",
            "configs alter --group NAME --add-config share.key.order=true",
            "configs alter --group NAME --add-config share.auto.offset.reset=earliest",
            "produce NAME --key a",
            "consume NAME --share-group NAME --max-messages 1",
            "topics alter NAME --partitions 2",
        ]),
    },
    Refusal {
        features: [Schedules, AddedPartitions],
        case: "Adding partitions to a topic with `deliver.to` while records wait",
        error: "scheduled records are waiting",
        remedy: "Pause the producers until none waits, or create another scheduled topic.",
        attempt: Attempt::Commands(&[
            "topics create NAME",
            "topics create NAME.later --partitions 1 --config deliver.to=NAME",
            "produce NAME.later --key a --header deliver-after=1h",
            "topics alter NAME.later --partitions 2",
        ]),
    },
    Refusal {
        features: [Tiering, ConfigChanges],
        case: "Turning tiered storage off without consent to delete the remote records",
        error: "deletes the records that only the store has",
        remedy: "Also set `remote.log.delete.on.disable=true`.",
        attempt: Attempt::Commands(&[
            "topics create NAME --config remote.storage.enable=true",
            "configs alter --topic NAME --add-config remote.storage.enable=false",
        ]),
    },
];

impl Refusal {
    pub fn pair(&self) -> Pair {
        Pair::new(self.features[0], self.features[1])
    }
}

pub fn working_pairs() -> BTreeSet<Pair> {
    let mut pairs = BTreeSet::new();
    for (feature, others) in WORKING {
        pairs.extend(others.iter().map(|other| Pair::new(*feature, *other)));
    }
    pairs
}
