//! Reads the configs of groups from both clusters, including those of queues whose workers have not started.

use std::collections::BTreeSet;

use vltava_migration::verify::{Findings, Report, group_configs};
use vltava_mirror::Selection;
use vltava_proto::v1::{ConfigResource, ConfigTarget};

use super::reader::{Clusters, ReadError};
use crate::migration::source::if_supported;
use crate::output::counted;

const GROUPS_PER_REQUEST: usize = 200;

/// Follows the comparison of groups and queues. A mirror needs the permission to read configs only for queues, so
/// the findings about other groups are warnings.
pub async fn compare(
    clusters: &Clusters,
    selection: &Selection,
    report: &mut Report,
) -> Result<(), ReadError> {
    let source = &clusters.source;
    let mut groups: BTreeSet<String> = report.queues.0.keys().cloned().collect();
    match if_supported(source.retry(async || source.cluster.configured_groups().await).await) {
        Ok(Some(configured)) => groups.extend(configured.into_iter().chain(report.groups.0.keys().cloned())),
        Ok(None) => {}
        Err(error) => {
            let subject = "the configs of consumer groups and unstarted queues, which need DescribeConfigs on the cluster";
            report.group_configs.add("*", ReadError::from(error).findings(subject).into_warnings());
        }
    }
    groups.retain(|group| {
        group != "*" && selection.matches(group) && !report.group_configs.0.contains_key(group)
    });
    let mut denied = Vec::new();
    for groups in Vec::from_iter(groups).chunks(GROUPS_PER_REQUEST) {
        let originals = source.retry(async || source.cluster.group_configs(groups).await).await?;
        let targets =
            groups.iter().map(|id| ConfigTarget { resource: ConfigResource::Group.into(), name: id.clone() });
        let copies = clusters.admin.describe_configs(targets.collect()).await?;
        for ((group, original), copy) in originals.into_iter().zip(copies) {
            let is_queue = report.queues.0.contains_key(&group);
            let result = copy.error.map_or(original.map_err(ReadError::from), |error| Err(error.into()));
            let findings = match result {
                Ok(original) => {
                    let topic = group_configs::dead_letter_topic(&original);
                    let unmirrored =
                        topic.filter(|topic| is_queue && !clusters.mirrored_topics.contains(*topic));
                    let warning = unmirrored
                        .map(|topic| format!("queue {group}: its dead-letter topic {topic} is not mirrored"));
                    Findings {
                        warnings: Vec::from_iter(warning),
                        ..group_configs::compare(&group, &original, &copy.entries)
                    }
                }
                Err(error) if error.is_denied => {
                    denied.push(group);
                    continue;
                }
                Err(error) => error.findings(&format!("the configs of group {group}")),
            };
            report.group_configs.add(&group, if is_queue { findings } else { findings.into_warnings() });
        }
    }
    if let Some(first) = denied.first() {
        let subject = format!("the configs of {}, such as {first}", counted(denied.len() as u64, "group"));
        report.group_configs.add(
            "*",
            Findings::unreadable(&subject, "grant DescribeConfigs on the groups in both clusters", true),
        );
    }
    Ok(())
}
