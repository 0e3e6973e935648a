//! Warns about commands that affect or bypass scheduled delivery. The commands need no permission to
//! describe other topics, so the checks cover only what the user may see, and never fail the command.

use vltava_client::Admin;
use vltava_model::access::{AclOperation, ResourceType};
use vltava_model::configs::table::{DELIVER_SET_BY, DELIVER_TO};
use vltava_proto::v1::{
    AlterConfigsRequest, CheckAccessRequest, ConfigResource, ConfigTarget, TopicDescription,
};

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

/// Warns if the request unsets `deliver.to` while records may be waiting. Call this before sending it.
pub async fn unset_target(admin: &Admin, name: &str, request: &AlterConfigsRequest) {
    let is_unset = request.clear.iter().any(|config| config == DELIVER_TO.name())
        || request.set.get(DELIVER_TO.name()).is_some_and(String::is_empty);
    if !is_unset {
        return;
    }
    let Some(topic) = visible_topics(admin).await.into_iter().find(|topic| topic.name == name) else {
        return;
    };
    let verb = match admin.describe_schedule(&topic).await {
        Ok(None) => return,
        Ok(Some(schedule)) if schedule.waiting() + schedule.refused() > 0 => "are",
        Ok(Some(schedule)) if schedule.is_complete => return,
        Ok(Some(_)) | Err(_) => "may be",
    };
    eprintln!(
        "vltava: warning: scheduled records {verb} waiting in {name}\n  \
         Without deliver.to, retention can delete them, and added partitions can move their keys.\n  \
         New records and cancellations are ignored, even after it is set again.\n  \
         To pause delivery instead, set deliver.to to a topic that does not exist."
    );
}

/// Warns if a topic without `deliver.to` is to get records with a due time.
pub async fn ignored_headers(admin: &Admin, name: &str, headers: &[(String, String)]) {
    if let Some((header, _)) = headers
        .iter()
        .find(|(key, _)| ["deliver-at", "deliver-after", "deliver-replace"].contains(&key.as_str()))
        && read_target(admin, name).await.is_some_and(|target| target.is_empty())
    {
        eprintln!(
            "vltava: warning: the header {header} has no effect, because topic {name} has no deliver.to"
        );
    }
}

/// Warns if a worker reads a scheduled topic instead of its target.
pub async fn early_jobs(admin: Admin, topics: Vec<String>) {
    for name in topics {
        if let Some(target) = read_target(&admin, &name).await.filter(|target| !target.is_empty()) {
            eprintln!(
                "vltava: warning: {name} is a scheduled topic, so its jobs run before they are due: work on its \
                 target {target} instead"
            );
        }
    }
}

/// The topic's `deliver.to`, which is empty if it is unset, and `None` if it can't be read.
async fn read_target(admin: &Admin, name: &str) -> Option<String> {
    let topic = ConfigTarget { resource: ConfigResource::Topic.into(), name: name.to_owned() };
    let described = admin.describe_configs(vec![topic]).await.ok()?.pop().filter(|it| it.error.is_none())?;
    let entry = described.entries.into_iter().find(|it| it.name == DELIVER_TO.name());
    Some(entry.map(|it| it.value).unwrap_or_default())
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
