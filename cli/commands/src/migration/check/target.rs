//! Checks that the Vltava cluster can take the source's topics.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, NewTopic};
use vltava_model::topic_name::collision_key;
use vltava_proto::v1::DescribeLogDirsRequest;

use super::CheckArgs;
use super::report::Report;
use super::report::Severity::{Blocker, Warning};
use crate::disk_usage::size_text;
use crate::exit::CliResult;

const TOPICS_PER_REQUEST: usize = 100;

pub async fn check(admin: &Admin, args: &CheckArgs, report: &mut Report) -> CliResult {
    let mut mirrors = admin.list_mirrors().await?;
    mirrors.retain(|mirror| {
        mirror.settings.as_ref().map(|it| &it.source_cluster_id) == report.cluster_id.as_ref()
    });
    let mirrored: BTreeSet<_> =
        mirrors.into_iter().flat_map(|mirror| mirror.topics).map(|topic| topic.name).collect();
    let existing: BTreeMap<_, _> = admin
        .list_topics()
        .await?
        .into_iter()
        .map(|topic| (collision_key(&topic.name), topic.name))
        .collect();
    let names: Vec<String> = report.topics.keys().filter(|name| !mirrored.contains(*name)).cloned().collect();
    let mut new_topics = Vec::new();
    for name in names {
        if let Some(local) = existing.get(&collision_key(&name)) {
            let remedy = "A mirror never adopts an existing topic. Delete it in Vltava, or leave it out with --exclude.";
            report.add(
                Blocker,
                "name_clashes",
                format!("{name} clashes with the target's topic {local}"),
                remedy,
            );
        } else {
            let partition_count = u32::try_from(report.topics[&name].partitions).unwrap_or(u32::MAX);
            let configs = report.topics[&name].configs.clone();
            new_topics.push(NewTopic {
                name,
                configs: configs.into_iter().collect(),
                partition_count,
                replication_factor: args.replication_factor.unwrap_or(0),
                ..NewTopic::default()
            });
        }
    }
    let mut needed = 0u64;
    for topics in new_topics.chunks(TOPICS_PER_REQUEST) {
        for topic in admin.create_topics(topics.to_vec(), true).await?.topics {
            if let Some(error) = &topic.error {
                let remedy = "The target would refuse to create these topics. Remove the cause, or leave them out with --exclude.";
                report.add(Blocker, "topic_creation", format!("{}: {}", topic.name, error.message), remedy);
            }
            // Unknown sizes have a warning of their own, and the sum is then a lower bound.
            let size = report.topics.get(&topic.name).and_then(|summary| summary.size_bytes).unwrap_or(0);
            needed = needed.saturating_add(size.saturating_mul(topic.replication_factor.into()));
        }
    }
    let is_tiered =
        args.config.iter().any(|(name, value)| name == "remote.storage.enable" && value == "true");
    check_space(admin, needed, is_tiered, report).await
}

async fn check_space(admin: &Admin, needed: u64, is_tiered: bool, report: &mut Report) -> CliResult {
    let mut free = 0u64;
    for broker in admin
        .describe_log_dirs(DescribeLogDirsRequest { without_replicas: true, ..Default::default() })
        .await?
    {
        if let Some(error) = &broker.error {
            let detail = format!("broker {}: {}", broker.broker_id, error.message);
            report.add(
                Warning,
                "disk_space",
                detail,
                "Its free space was not counted. Check again when it is running.",
            );
        }
        let usable = broker.log_dirs.iter().filter(|directory| !directory.has_failed);
        free += usable
            .map(|directory| directory.free_bytes.saturating_sub(directory.min_free_bytes))
            .sum::<u64>();
    }
    if needed > free {
        let detail =
            format!("all replicas need {}, and {} are free", size_text(Some(needed)), size_text(Some(free)));
        let severity = if is_tiered { Warning } else { Blocker };
        report.add(severity, "disk_space", detail, "Add disks or brokers, mirror fewer topics, or use --config remote.storage.enable=true with a local retention.");
    }
    Ok(())
}
