//! Warns about changes to topics and ACLs that affect scheduled delivery. The changes need no permission to
//! describe other topics, so the checks cover only what the user may see, and never fail the command.

use vltava_client::Admin;
use vltava_model::access::{AclOperation, ResourceType};
use vltava_model::configs::table::{DELIVER_SET_BY, DELIVER_TO};
use vltava_proto::v1::{CheckAccessRequest, TopicDescription};

use crate::text::one_line;

/// Warns if the changed topic is a scheduled topic or a target, and their partition counts differ.
pub async fn partition_counts(admin: &Admin, changed: &str) {
    let topics = visible_topics(admin).await;
    for source in &topics {
        let Some(name) = target_of(source).filter(|target| *target == changed || source.name == changed)
        else {
            continue;
        };
        let Some(target) = topics.iter().find(|topic| topic.name == name) else { continue };
        if source.partitions.len() != target.partitions.len() && target.partitions.len() > 1 {
            eprintln!(
                "vltava: warning: the partition counts of scheduled topic {} ({}) and its target {name} ({}) differ\n  \
                 Keys are placed as by the Java producer, so librdkafka clients need partitioner=murmur2_random.\n  \
                 Records without a key may be spread unevenly. Equal counts avoid both.",
                source.name,
                source.partitions.len(),
                target.partitions.len()
            );
        }
    }
}

/// Warns about scheduled topics whose principal may not write to the target.
pub async fn denied_deliveries(admin: &Admin) {
    for source in visible_topics(admin).await {
        let set_by = source.configs.get(DELIVER_SET_BY.name()).and_then(|text| text.rsplit_once('@'));
        let (Some(target), Some((principal, host))) = (target_of(&source), set_by) else { continue };
        let request = CheckAccessRequest {
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: AclOperation::Write.number().into(),
            resource: ResourceType::Topic.number().into(),
            name: target.to_owned(),
        };
        let name = &source.name;
        match admin.check_access(request).await {
            Ok(answer) if answer.allowed => {}
            Ok(_) => eprintln!(
                "vltava: warning: scheduled delivery from {name} is held, because {} set it up and may not write to \
                 {target}\n  To resume it, run `vltava topics alter {name} --config deliver.to={target}` as a user who may.",
                one_line(principal)
            ),
            Err(error) => {
                return eprintln!("vltava: warning: can't check the effect on scheduled delivery: {error}");
            }
        }
    }
}

fn target_of(topic: &TopicDescription) -> Option<&str> {
    topic.configs.get(DELIVER_TO.name()).map(String::as_str).filter(|name| !name.is_empty())
}

async fn visible_topics(admin: &Admin) -> Vec<TopicDescription> {
    admin.list_topics().await.unwrap_or_else(|error| {
        eprintln!("vltava: warning: can't check the effect on scheduled delivery: {error}");
        Vec::new()
    })
}
