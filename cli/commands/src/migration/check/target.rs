//! Checks that the Vltava cluster can take the source's topics.

use std::collections::BTreeSet;

use vltava_client::Admin;
use vltava_migration::check::Report;
use vltava_migration::check::Severity::Warning;
use vltava_migration::check::target::{self, SpaceEstimate};
use vltava_model::ClusterId;
use vltava_proto::v1::DescribeLogDirsRequest;

use super::CheckArgs;
use crate::disk_usage::size_text;
use crate::exit::CliResult;

const TOPICS_PER_REQUEST: usize = 100;

pub async fn check(admin: &Admin, args: &CheckArgs, report: &mut Report) -> CliResult {
    let source = report.cluster_id.as_deref().map(ClusterId::of_text);
    target::check_cluster_id(ClusterId::from_slice(&admin.describe_cluster().await?.cluster_id), report);
    let mut mirrors = admin.list_mirrors().await?;
    mirrors.retain(|mirror| {
        mirror.settings.as_ref().map(|it| ClusterId::of_text(&it.source_cluster_id)) == source
    });
    let mirrored: BTreeSet<_> =
        mirrors.into_iter().flat_map(|mirror| mirror.topics).map(|topic| topic.name).collect();
    let mut existing = Vec::new();
    for topic in admin.list_topics().await? {
        if mirrored.contains(&topic.name) {
            target::check_replicas(&topic.name, topic.replication_factor, report);
        }
        existing.push(topic.name);
    }
    let new_topics = target::new_topics(&existing, &mirrored, args.replication_factor.unwrap_or(0), report);
    let mut results = Vec::new();
    for topics in new_topics.chunks(TOPICS_PER_REQUEST) {
        results.extend(admin.create_topics(topics.to_vec(), true).await?.topics);
    }
    let needed = target::check_creations(&results, report);
    check_space(admin, &needed, report).await
}

async fn check_space(admin: &Admin, needed: &SpaceEstimate, report: &mut Report) -> CliResult {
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
    if let Some(severity) = needed.shortage(free) {
        let detail = format!(
            "all replicas need {}, and {} are free",
            size_text(Some(needed.total_bytes)),
            size_text(Some(free))
        );
        report.add(severity, "disk_space", detail, "Add disks or brokers, mirror fewer topics, or use --config remote.storage.enable=true with a local retention.");
    }
    Ok(())
}
