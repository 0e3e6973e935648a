//! What will become a problem, each with the command that prevents it.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::Level;
use vltava_proto::levels;
use vltava_proto::v1::{
    BrokerCondition, BrokerLogDirs, CertificateExpiry, DescribeClusterResponse, PartitionDescription,
    PartitionSchedule, TopicDescription,
};

use super::snapshot::ConfigValues;
use super::{ClusterSnapshot, Problem, brokers, named_nodes, quorum, size_text, some_of};
use crate::clocks::wrong_clock;
use crate::healing::HealingStatus;
use crate::moves::{Moves, is_automatic, obstacle};
use crate::shell::CommandLine;

/// The feature that has the cluster's feature level.
const METADATA_VERSION: &str = "metadata.version";

/// The user of clients without a login.
const ANONYMOUS: &str = "ANONYMOUS";

/// Warn 30 days before a certificate expires.
pub const CERTIFICATE_WARNING_MS: i64 = 30 * 24 * 60 * 60 * 1000;

/// Warn when a disk will be full within this time.
const FULL_SOON_SECONDS: u64 = 24 * 60 * 60;

/// A disk is nearly full when it has less free space than both: one twentieth of its size, and 10 GiB.
const LOW_SPACE_FRACTION: u64 = 20;
const LOW_SPACE_BYTES: u64 = 10 << 30;

pub(super) fn warnings(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let mut warnings = filling_disks(snapshot.disks.iter().flatten(), snapshot.conditions());
    let brokers = snapshot.conditions().iter();
    warnings.extend(
        brokers.filter_map(|it| expiring_certificate(it.broker_id, &it.certificates, snapshot.now_ms)),
    );
    warnings.extend(snapshot.hidden_topics());
    warnings.extend(crate::clocks::warnings(snapshot));
    warnings.extend(crate::machines::warnings(snapshot));
    warnings.extend(crate::sign_on::warnings(snapshot.conditions()));
    warnings.extend(controller_machines(snapshot));
    warnings.extend(controllers_without_vote(snapshot));
    if let Ok(cluster) = &snapshot.cluster {
        warnings.extend(drained_brokers(cluster));
        warnings.extend(unfinished_upgrade(cluster, snapshot.conditions()));
        if let Ok(topics) = &snapshot.topics {
            let brokers = cluster.brokers.len();
            warnings.extend(internal_topics_with_few_replicas(brokers, &snapshot.config, topics));
            warnings.extend(topics_without_spare_replica(brokers, topics, &snapshot.moves));
        }
    }
    warnings.extend(crate::racks::warnings(snapshot));
    warnings.extend(crate::links::slow_brokers(snapshot));
    warnings.extend(blocked_moves(&snapshot.moves));
    warnings.extend(snapshot.healing.iter().flat_map(HealingStatus::warnings));
    warnings.extend(abandoned_groups(snapshot.conditions()));
    warnings.extend(unwritten_dead_letters(snapshot.conditions()));
    warnings.extend(expiring_dead_letters(snapshot.conditions()));
    warnings.extend(unlimited_retries(snapshot.conditions()));
    warnings.extend(held_deliveries(snapshot.conditions()));
    warnings.extend(refused_deliveries(snapshot.conditions()));
    warnings.extend(tiering_problems(snapshot.conditions()));
    warnings.extend(rejected_store(snapshot.conditions()));
    warnings.extend(outdated_catalog(snapshot.conditions()));
    warnings.extend(impaired_schema_registry(snapshot.conditions()));
    warnings.extend(overdue_transactions(snapshot.conditions()));
    warnings.extend(crate::capacity::warnings(snapshot.conditions()));
    warnings.extend(throttled_clients(snapshot.conditions()));
    warnings
}

/// Formats a duration as `3 hours` or `2 days`, rounded down.
pub fn duration_text(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..120 => (seconds, "second"),
        120..7_200 => (seconds / 60, "minute"),
        7_200..172_800 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    if count == 1 { format!("1 {unit}") } else { format!("{count} {unit}s") }
}

fn filling_disks<'a>(
    disks: impl Iterator<Item = &'a BrokerLogDirs>,
    conditions: &[BrokerCondition],
) -> Vec<Problem> {
    let mut full_in = BTreeMap::new();
    for broker in conditions {
        let directories = broker.filling_directories.iter();
        full_in.extend(directories.map(|it| ((broker.broker_id, it.path.as_str()), it.full_in_seconds)));
    }
    let mut warnings = Vec::new();
    for (id, directory) in disks.flat_map(|broker| broker.log_dirs.iter().map(|it| (broker.broker_id, it))) {
        let Some(room) = directory.free_bytes.checked_sub(directory.min_free_bytes.max(1)) else { continue };
        let path = &directory.path;
        let what = match full_in.get(&(id, path.as_str())).filter(|seconds| **seconds < FULL_SOON_SECONDS) {
            Some(seconds) => {
                format!(
                    "log directory {path} of broker {id} will be full in {} at the present rate",
                    duration_text(*seconds)
                )
            }
            None if is_low(room, directory.total_bytes) => {
                format!("log directory {path} of broker {id} has room for {} more", size_text(room))
            }
            None => continue,
        };
        if !directory.has_failed {
            warnings.push(Problem::new("filling-disk", what, brokers::FREE_SPACE));
        }
    }
    warnings
}

fn expiring_certificate(node: u32, certificates: &[CertificateExpiry], now_ms: i64) -> Option<Problem> {
    let is_expiring = |it: &&CertificateExpiry| it.expires_ms - now_ms < CERTIFICATE_WARNING_MS;
    let expiring: Vec<_> = certificates.iter().filter(is_expiring).collect();
    let first = expiring.iter().map(|it| it.expires_ms).min()?;
    let listeners: Vec<String> = expiring.iter().map(|it| it.listener.clone()).collect();
    let when = match u64::try_from(first - now_ms) {
        Ok(left) => format!("expires in {}", duration_text(left / 1000)),
        Err(_) => "has expired".to_owned(),
    };
    let what = format!("the certificate of node {node} {when}: {}", some_of(&listeners));
    Some(Problem::new("certificate", what, quorum::RENEW_CERTIFICATES))
}

/// Disks, certificates and clocks of nodes that are only controllers. The others report theirs as brokers.
fn controller_machines(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let is_broker = |id| snapshot.conditions().iter().any(|broker| broker.broker_id == id);
    let controllers = snapshot.quorum.iter().flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    let mut warnings = Vec::new();
    for controller in controllers.filter(|controller| !is_broker(controller.id)) {
        let Some(machine) = &controller.condition else { continue };
        let id = controller.id;
        if is_low(machine.free_bytes, machine.total_bytes) {
            let room = size_text(machine.free_bytes);
            let what = format!(
                "metadata directory {} of controller {id} has room for {room} more",
                machine.metadata_dir
            );
            let remedy =
                "delete other files on that disk, or make it larger: without space the controller can't vote";
            warnings.push(Problem::new("filling-disk", what, remedy));
        }
        warnings.extend(expiring_certificate(id, &machine.certificates, snapshot.now_ms));
        warnings.extend(wrong_clock("controller", id, machine.clock_error_ms));
    }
    warnings
}

fn is_low(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < LOW_SPACE_BYTES.min(total_bytes / LOW_SPACE_FRACTION)
}

/// Observers that `controller.quorum.voters` names as voters.
fn controllers_without_vote(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    // Without a quorum nobody can be added.
    let Some(quorum) = snapshot.quorum.iter().find(|it| it.leader_id.is_some()) else { return Vec::new() };
    let votes = |id: u32| quorum.voters.iter().any(|voter| voter.id == id);
    let observers = quorum.observers.iter();
    let missing = observers.filter(|it| snapshot.config.voters.contains(&it.id) && !votes(it.id));
    let warning = |it: &vltava_proto::v1::QuorumReplica| {
        let what = format!("controller {} has no vote, though controller.quorum.voters names it", it.id);
        Problem::new("no-vote", what, format!("give it one: `vltava quorum add {}@{}`", it.id, it.address))
    };
    missing.map(warning).collect()
}

fn drained_brokers(cluster: &DescribeClusterResponse) -> Option<Problem> {
    let drained: BTreeSet<u32> =
        cluster.brokers.iter().filter(|it| it.is_drained).map(|it| it.node_id).collect();
    let first = drained.first()?;
    let are = if drained.len() == 1 { "is" } else { "are" };
    let what = format!(
        "{} {are} drained: no leadership goes there, not even after a restart",
        named_nodes("broker", &drained)
    );
    Some(Problem::new(
        "drained",
        what,
        format!("put it back when you are done: `vltava brokers drain {first} --undo`"),
    ))
}

fn unfinished_upgrade(cluster: &DescribeClusterResponse, conditions: &[BrokerCondition]) -> Option<Problem> {
    let level = cluster.features.get(METADATA_VERSION).copied().unwrap_or(Level::FIRST.get());
    let known = conditions.iter().filter(|broker| broker.error.is_none());
    let highest: BTreeMap<u32, u32> =
        known.map(|broker| (broker.broker_id, levels(broker.levels).highest().get())).collect();
    let newest = highest.values().copied().max().filter(|newest| *newest > level)?;
    let old: BTreeSet<u32> = highest.iter().filter(|(_, it)| **it < newest).map(|(id, _)| *id).collect();
    let (what, remedy) = match old.is_empty() {
        true => (
            format!(
                "an upgrade is not finalized: the cluster is at feature level {level}, and its nodes \
                 support level {newest}"
            ),
            "when no node needs a rollback to the previous release: `vltava upgrade check`, then `vltava \
             upgrade finalize`"
                .to_owned(),
        ),
        false => (
            format!(
                "an upgrade is not finished: {} can't support feature level {newest}",
                named_nodes("broker", &old)
            ),
            "install the new release there, then `vltava upgrade finalize`".to_owned(),
        ),
    };
    Some(Problem::new("upgrade", what, remedy))
}

/// Internal topics that were created when there were fewer brokers, and have yet to get more replicas.
fn internal_topics_with_few_replicas(
    brokers: usize,
    config: &ConfigValues,
    topics: &[TopicDescription],
) -> Vec<Problem> {
    let few = topics.iter().filter(|it| it.internal).filter_map(|it| Some((it, fewest_replicas(it)?)));
    few.map(|(topic, replicas)| (topic, replicas, brokers.min(config.replicas_of(&topic.name))))
        .filter(|(_, replicas, wanted)| replicas < wanted)
        .map(|(topic, replicas, wanted)| {
            let what = format!("{} has partitions with {replicas} of {wanted} replicas", topic.name);
            let remedy = "brokers add them by themselves: if that lasts, see the log of the one that leads the topic's first partition";
            Problem::new("few-replicas", what, remedy)
        })
        .collect()
}

/// The smallest number of replicas of a partition.
fn fewest_replicas(topic: &TopicDescription) -> Option<usize> {
    let of = |partition: &PartitionDescription| Some(partition.metadata.as_ref()?.replicas.len());
    topic.partitions.iter().filter_map(of).min()
}

/// Topics that take no writes as soon as one of their brokers stops. With a single broker this can't be
/// avoided, and is no warning.
fn topics_without_spare_replica(brokers: usize, topics: &[TopicDescription], moves: &Moves) -> Vec<Problem> {
    let is_moving = |topic: &TopicDescription| {
        moves.iter().any(|it| it.partition.as_ref().is_some_and(|at| at.topic == topic.name))
    };
    let mut by_replicas: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for topic in topics.iter().filter(|topic| !topic.internal && !is_moving(topic)) {
        let Some(replicas) = fewest_replicas(topic) else { continue };
        if brokers > 1 && topic.min_insync_replicas.is_some_and(|least| least as usize >= replicas) {
            by_replicas.entry(replicas).or_default().push(topic.name.clone());
        }
    }
    let warning = |(replicas, names): (usize, Vec<String>)| {
        let what = format!(
            "topics reject writes as soon as one of their brokers stops, as min.insync.replicas is the \
             number of their replicas ({replicas}): {}",
            some_of(&names)
        );
        let first = &names[0];
        let remedy = match replicas < brokers {
            true => {
                // With two, the default of min.insync.replicas would still need both.
                let more = (replicas + 1).max(brokers.min(3));
                format!("give them more replicas: `vltava topics alter {first} --replication-factor {more}`")
            }
            false => format!(
                "add a broker and a replica, or accept fewer copies of acknowledged records: `vltava \
                 configs alter --topic {first} --add-config min.insync.replicas={}`",
                replicas - 1
            ),
        };
        Problem::new("min-insync", what, remedy)
    };
    by_replicas.into_iter().map(warning).collect()
}

/// Manual moves that wait for something other than copying, grouped by the reason.
fn blocked_moves(moves: &Moves) -> Vec<Problem> {
    let mut waiting: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for of in moves.iter().filter(|it| !is_automatic(it)) {
        let obstacles: BTreeSet<String> = of.awaited_replicas.iter().filter_map(obstacle).collect();
        let at = of.partition.as_ref().map(|at| format!("{}-{}", at.topic, at.partition)).unwrap_or_default();
        obstacles.into_iter().for_each(|why| waiting.entry(why).or_default().push(at.clone()));
    }
    let problem = |(why, names): (String, Vec<String>)| {
        let what = format!("reassignments are stalled, since {why}: {}", some_of(&names));
        let remedy = "fix the cause, or cancel the reassignments: `vltava topics reassign --cancel`";
        Problem::new("held-up-move", what, remedy)
    };
    waiting.into_iter().map(problem).collect()
}

fn abandoned_groups(conditions: &[BrokerCondition]) -> Option<Problem> {
    let groups = || conditions.iter().flat_map(|broker| &broker.abandoned_groups);
    let oldest = groups().max_by_key(|group| group.lag_ms)?;
    let names: Vec<String> = groups().map(|group| group.group_id.clone()).collect();
    let what = format!(
        "groups have no members and fall behind, by up to {}: {}",
        duration_text(oldest.lag_ms / 1000),
        some_of(&names)
    );
    let remedy = format!(
        "start their consumers, or delete those that are no longer needed: `{}`",
        CommandLine::new("groups delete").operand(&oldest.group_id)
    );
    Some(Problem::new("abandoned-group", what, remedy))
}

fn unwritten_dead_letters(conditions: &[BrokerCondition]) -> Option<Problem> {
    let groups = || conditions.iter().flat_map(|broker| &broker.unwritten_dead_letters);
    let worst = groups().max_by_key(|group| group.count)?;
    let names: BTreeSet<String> = groups().map(|group| group.group_id.clone()).collect();
    let what = format!(
        "dead letters can't be written, and share groups stop when these fill share.partition.max.record.locks: {} wait in {}",
        groups().map(|group| group.count).sum::<u64>(),
        some_of(&names.into_iter().collect::<Vec<_>>())
    );
    Some(Problem::new("dead-letters", what, worst.cause.clone()))
}

fn expiring_dead_letters(conditions: &[BrokerCondition]) -> Option<Problem> {
    let partitions = || conditions.iter().flat_map(|broker| &broker.expiring_dead_letters);
    let worst = partitions().max_by_key(|it| it.count)?;
    let names: BTreeSet<String> = partitions().map(|it| it.group_id.clone()).collect();
    let what = format!(
        "open dead letters can expire: {} in {}; topic {} has {}",
        partitions().map(|it| it.count).sum::<u64>(),
        some_of(&Vec::from_iter(names)),
        worst.topic,
        worst.config
    );
    let remedy = format!(
        "redrive or discard them with `vltava dead-letters`, or keep them with `vltava topics alter {} --config \
         cleanup.policy=delete --config retention.ms=-1 --config retention.bytes=-1`",
        worst.topic
    );
    Some(Problem::new("dead-letters-expiring", what, remedy))
}

fn unlimited_retries(conditions: &[BrokerCondition]) -> Option<Problem> {
    let groups: BTreeSet<_> =
        conditions.iter().flat_map(|broker| broker.unlimited_retry_groups.clone()).collect();
    let remedy = format!(
        "set a limit: `{} --add-config errors.deadletterqueue.max.rounds=3`",
        CommandLine::new("configs alter").option("--group", groups.first()?)
    );
    let what = format!(
        "groups can retry a failed job forever, because their dead-letter topic has deliver.to: {}",
        some_of(&Vec::from_iter(groups))
    );
    Some(Problem::new("dead-letter-rounds", what, remedy))
}

fn tiering_problems(conditions: &[BrokerCondition]) -> impl Iterator<Item = Problem> {
    [false, true].into_iter().filter_map(|is_read| {
        let all = conditions.iter().flat_map(|broker| broker.tiering_problems.iter().map(|it| (broker.broker_id, it)));
        let found: Vec<_> = all.filter(|(_, it)| it.is_read == is_read).collect();
        let (broker, worst) = found.iter().max_by_key(|(_, it)| it.unsaved_bytes)?;
        let topics: BTreeSet<String> = found.iter().map(|(_, it)| it.topic.clone()).collect();
        let (topics, cause) = (some_of(&Vec::from_iter(topics)), &worst.cause);
        if is_read {
            let what = format!("broker {broker} can't read old records of {topics} from the remote store: {cause}");
            let advice = "repair the store or restore the object; otherwise `vltava topics delete-records` discards \
                 its records and all earlier ones";
            return Some(Problem::new("remote-read", what, advice));
        }
        let unsaved = size_text(found.iter().map(|(_, it)| it.unsaved_bytes).sum());
        let what = format!("broker {broker} can't use the remote store for {topics}, so records stay on the disks ({unsaved} not copied): {cause}");
        Some(Problem::new("remote-store", what, "fix the cause before the disks are full, or enlarge them: uploads are stopped until then. If the store is full, a shorter retention frees space"))
    })
}

/// Names a broker whose store is wrong before any of its partitions needs the store.
fn rejected_store(conditions: &[BrokerCondition]) -> Option<Problem> {
    let broker = conditions.iter().find(|it| {
        !it.store_identity_error.is_empty() && it.tiering_problems.iter().all(|problem| problem.is_read)
    })?;
    let what =
        format!("broker {} can't use the remote store: {}", broker.broker_id, broker.store_identity_error);
    Some(Problem::new(
        "remote-store",
        what,
        "fix the cause: until then, this broker uploads and deletes nothing",
    ))
}

fn impaired_schema_registry(conditions: &[BrokerCondition]) -> Option<Problem> {
    let broker = conditions.iter().find(|broker| !broker.schema_registry_error.is_empty())?;
    let what = format!("broker {} {}", broker.broker_id, broker.schema_registry_error);
    Some(Problem::new(
        "schema-registry",
        what,
        "fix the cause: until then, the registry can refuse new schemas or give unexpected answers",
    ))
}

fn outdated_catalog(conditions: &[BrokerCondition]) -> Option<Problem> {
    let broker = conditions.iter().find(|broker| !broker.catalog_error.is_empty())?;
    let what = format!(
        "broker {} can't write topics, ACLs and group offsets to the remote store: {}",
        broker.broker_id, broker.catalog_error
    );
    Some(Problem::new(
        "remote-catalog",
        what,
        "fix the cause: until then, a restore from the store would bring back older ones",
    ))
}

/// The first partition that `has_problem` with its topic, and the names of all topics that have one.
fn delivery_problem(
    conditions: &[BrokerCondition],
    has_problem: fn(&PartitionSchedule) -> bool,
) -> Option<(&str, &PartitionSchedule, String)> {
    let problems = conditions.iter().flat_map(|broker| &broker.delivery_problems);
    let by_topic: BTreeMap<_, _> = problems
        .filter_map(|it| Some((&it.topic, it.schedule.as_ref().filter(|it| has_problem(it))?)))
        .collect();
    let (topic, schedule) = by_topic.first_key_value()?;
    Some((topic, schedule, some_of(&by_topic.keys().copied().cloned().collect::<Vec<_>>())))
}

fn held_deliveries(conditions: &[BrokerCondition]) -> Option<Problem> {
    let (_, schedule, topics) = delivery_problem(conditions, |it| it.hold.is_some())?;
    Some(Problem::new(
        "delivery-held",
        format!("scheduled records are held back in {topics}"),
        schedule.hold.clone()?,
    ))
}

fn refused_deliveries(conditions: &[BrokerCondition]) -> Option<Problem> {
    let (topic, schedule, topics) = delivery_problem(conditions, |it| it.refused > 0)?;
    let why = if schedule.refusal.is_empty() {
        String::new()
    } else {
        format!("; the last one because {}", schedule.refusal)
    };
    let what = format!(
        "the target refuses scheduled records of {topics}: {} in {topic}-{}, from offset {} on{why}",
        schedule.refused, schedule.partition, schedule.first_refused_offset?
    );
    let remedy = "they stay, and are delivered when the target's configs or deliver.to allow it".to_owned();
    Some(Problem::new("delivery-refused", what, remedy))
}

fn overdue_transactions(conditions: &[BrokerCondition]) -> Option<Problem> {
    let transactions = || conditions.iter().flat_map(|broker| &broker.overdue_transactions);
    let oldest = transactions().max_by_key(|it| it.open_ms)?;
    let names: Vec<String> = transactions().map(|it| it.transactional_id.clone()).collect();
    let what = format!(
        "transactions are open for longer than their timeout, for up to {}, and hold up readers of committed records: {}",
        duration_text(oldest.open_ms / 1000),
        some_of(&names)
    );
    let [describe, abort] = ["transactions describe", "transactions abort"]
        .map(|command| CommandLine::new(command).operand(&oldest.transactional_id));
    let remedy = format!("see what they wait for: `{describe}`; end them: `{abort}`");
    Some(Problem::new("overdue-transaction", what, remedy))
}

fn throttled_clients(conditions: &[BrokerCondition]) -> Option<Problem> {
    let names = conditions.iter().flat_map(|broker| &broker.throttled_clients).map(|client| {
        let id = if client.client_id.is_empty() { "a client without client.id" } else { &client.client_id };
        match client.user.as_str() {
            "" | ANONYMOUS => id.to_owned(),
            user => format!("{id} of {user}"),
        }
    });
    let names: BTreeSet<String> = names.collect();
    let names: Vec<String> = names.into_iter().collect();
    (!names.is_empty()).then(|| {
        let what = format!("clients are throttled by their quotas: {}", some_of(&names));
        Problem::new(
            "throttled",
            what,
            "`vltava quotas list` shows the quotas, `vltava quotas set` changes them",
        )
    })
}
