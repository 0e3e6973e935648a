//! What this cluster tells a mirror that copies from it, beyond what the Kafka protocol can express.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use vltava_broker_core::requests::{Caller, Operation, Resource, may};
use vltava_broker_groups::groups::requests;
use vltava_broker_tiering::backup;
use vltava_coordinator::GroupId;
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{
    CatalogGroup, ConfiguredGroups, MirrorDescription, MirrorExportRequest, MirrorExportResponse,
    MirrorRecord, MirrorTopicStatus, PartitionOffset,
};

use super::MirrorControl;
use super::view::partition_offset;

/// Decoded, a request can be many times larger.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Takes an encoded `MirrorExportRequest`, and returns an encoded `MirrorExportResponse`.
pub async fn export(control: &MirrorControl, caller: &Caller, body: Bytes) -> Result<Bytes, Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    if body.len() > REQUEST_BYTES_MAX {
        return Err(invalid(format!("an export request can have at most {REQUEST_BYTES_MAX} bytes")));
    }
    let request = MirrorExportRequest::decode(body).map_err(|error| invalid(error.to_string()))?;
    let mut response = MirrorExportResponse::default();
    match request.subject {
        Some(Subject::Catalog(request)) => {
            response.catalog = backup::catalog::export(&control.schedules, caller, request).await?.catalog;
        }
        Some(Subject::ShareGroup(id)) => {
            response.share_group = Some(share_group(control, caller, id.into()).await?)
        }
        Some(Subject::ConfiguredGroups(_)) => {
            response.configured_groups = Some(configured_groups(control, caller).await?);
        }
        Some(Subject::LostRecords(_)) => response.lost_records = lost_records(control, caller).await?,
        None => response.mirrors = mirrored_topics(control, caller).await?,
    }
    Ok(response.encode_to_vec().into())
}

async fn share_group(control: &MirrorControl, caller: &Caller, id: GroupId) -> Result<CatalogGroup, Refusal> {
    let state = control.state.clone();
    let requester = caller.clone();
    let group = id.clone();
    requests::ask(&control.groups, caller, Operation::Describe, &id, move |turn| {
        let image = state.image();
        backup::groups::describe(turn.groups, &image, &group, |topic| {
            image
                .topic(topic)
                .is_some_and(|it| may(&requester, Operation::Describe, &Resource::Topic(&it.name)))
        })
    })
    .await
}

async fn configured_groups(control: &MirrorControl, caller: &Caller) -> Result<ConfiguredGroups, Refusal> {
    let state = &control.state;
    state.read_index.catch_up_once().await;
    let image = state.image();
    state.check_metadata(&image)?;
    let mut group_ids = Vec::new();
    for target in image.configs().targets() {
        if let ConfigTarget::Group(id) = target
            && may(caller, Operation::Describe, &Resource::Group(id))
        {
            group_ids.push(id.to_string());
        }
    }
    Ok(ConfiguredGroups { group_ids })
}

/// For responses by which the other cluster decides which of the two is the primary, or what it may delete.
async fn latest_image(control: &MirrorControl) -> Result<Arc<Image>, Refusal> {
    if !control.state.read_index.catch_up().await {
        return Err(Refusal::new(ErrorCode::NotController, "the broker has no contact with its controller"));
    }
    Ok(control.state.image())
}

async fn lost_records(control: &MirrorControl, caller: &Caller) -> Result<Vec<PartitionOffset>, Refusal> {
    let image = latest_image(control).await?;
    let visible = image.tiers().losses().filter(|(of, _)| {
        image
            .stored_topic(of.topic)
            .is_some_and(|it| may(caller, Operation::Describe, &Resource::Topic(&it.name)))
    });
    Ok(visible.map(|(partition, end)| partition_offset(*partition, end.get())).collect())
}

async fn mirrored_topics(
    control: &MirrorControl,
    caller: &Caller,
) -> Result<Vec<MirrorDescription>, Refusal> {
    let image = latest_image(control).await?;
    let mut by_origin: BTreeMap<&str, Vec<MirrorTopicStatus>> = BTreeMap::new();
    for record in image.mirrors().topics() {
        let Some(topic) = image.topic(record.id) else { continue };
        if may(caller, Operation::Describe, &Resource::Topic(&topic.name)) {
            let mirror = record.mirror.as_deref().and_then(|name| image.mirrors().get(name));
            by_origin.entry(mirror.map_or("", |it| &*it.source_cluster_id)).or_default().push(
                MirrorTopicStatus {
                    name: topic.name.to_string(),
                    record: Some(record.to_record()),
                    ..MirrorTopicStatus::default()
                },
            );
        }
    }
    let mirrors = by_origin.into_iter().map(|(origin, topics)| MirrorDescription {
        settings: Some(MirrorRecord { source_cluster_id: origin.to_owned(), ..MirrorRecord::default() }),
        topics,
        ..MirrorDescription::default()
    });
    Ok(mirrors.collect())
}
