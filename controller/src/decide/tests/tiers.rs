//! The recorded remote store and its manifests.

use vltava_metadata::{Image, RecordedStore, RecordedTier, record};
use vltava_model::tier::{ManifestVersion, TierAdoption, TierProgress};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, StoreId, TopicId, TopicPartition};
use vltava_proto::v1::{RecordManifestRequest, RecordStoreRequest, RemoteStoreRecord, TierChange};

use super::cluster::*;
use crate::decide::*;

fn store(id: u128) -> RemoteStoreRecord {
    RecordedStore { id: StoreId::new(id), url: "/tier".into() }.to_record()
}

fn claim(id: u128) -> RecordStoreRequest {
    RecordStoreRequest { store: Some(store(id)), ..Default::default() }
}

fn tier(topic: TopicId, number: u64) -> RecordedTier {
    let manifest = ManifestVersion { number, end: Offset::new(10 * number), ..Default::default() };
    RecordedTier {
        partition: TopicPartition::new(topic, PartitionIndex::new(0)),
        progress: TierProgress { manifest, adoption: None },
        lost_below: Offset::ZERO,
    }
}

fn record_store(cluster: &mut Cluster, request: &RecordStoreRequest) -> Result<(), ErrorCode> {
    cluster.commit(record_store::decide(&cluster.view(), request).map_err(|refusal| refusal.code)?);
    Ok(())
}

fn report(
    cluster: &mut Cluster,
    store_id: u128,
    leader_epoch: u32,
    tier: RecordedTier,
) -> Result<(), ErrorCode> {
    let request = RecordManifestRequest {
        store_id: store(store_id).store_id,
        leader_epoch,
        tier: Some(tier.to_record()),
    };
    cluster.commit(record_manifest::decide(&cluster.view(), &request).map_err(|refusal| refusal.code)?);
    Ok(())
}

#[test]
fn the_first_claim_wins() {
    let mut cluster = Cluster::of(&[1]);
    assert_eq!(record_store(&mut cluster, &claim(1)), Ok(()));
    assert_eq!(record_store(&mut cluster, &claim(2)), Err(ErrorCode::InvalidUpdateVersion));
}

#[test]
fn only_the_leader_records_manifests_and_only_in_order() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    record_store(&mut cluster, &claim(1)).unwrap();
    let outdated = Err(ErrorCode::InvalidUpdateVersion);
    let results = [1, 2, 2, 1, 4].map(|number| report(&mut cluster, 1, 0, tier(topic, number)));
    assert_eq!(results, [Ok(()), Ok(()), Ok(()), outdated, outdated]);
    assert_eq!(report(&mut cluster, 2, 0, tier(topic, 3)), outdated);
    cluster.fence(1);
    assert_eq!(report(&mut cluster, 1, 0, tier(topic, 3)), Err(ErrorCode::FencedLeaderEpoch));

    let RecordedTier { partition, progress, .. } = tier(topic, 2);
    let restored = |cluster: &Cluster| {
        Image::from_snapshot(&cluster.view().image.to_snapshot()).unwrap().tiers().progress(partition)
    };
    assert_eq!(restored(&cluster), Some(progress));
    cluster.apply(&[record::topic_removed(topic)]);
    assert_eq!(restored(&cluster), Some(TierProgress::default()));
}

#[test]
fn a_resumed_partition_has_only_its_leader_in_sync_and_an_epoch_above_the_stores() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    let adoption = |manifest_epoch, previous_leader_epoch| {
        let mut tier = tier(topic, 9);
        tier.progress.manifest.leader_epoch = LeaderEpoch::new(manifest_epoch);
        tier.progress.adoption = Some(TierAdoption::ResumeAtEnd { log_end_max: Offset::ZERO });
        let change = TierChange { tier: Some(tier.to_record()), previous_leader_epoch, previous_manifest: 0 };
        RecordStoreRequest { partitions: vec![change], ..claim(1) }
    };
    assert_eq!(record_store(&mut cluster, &adoption(6, 1)), Err(ErrorCode::InvalidUpdateVersion));
    assert_eq!(record_store(&mut cluster, &adoption(u32::MAX, 0)), Err(ErrorCode::InvalidRequest));
    assert_eq!(record_store(&mut cluster, &adoption(6, 0)), Ok(()));
    assert_eq!(cluster.summary(topic), (Some(1), vec![1], vec![], 7));
}

#[test]
fn an_accepted_loss_outlives_later_manifests_and_snapshots() {
    let mut cluster = Cluster::of(&[1]);
    let topic = cluster.topic("t", &[&[1]], &[]);
    let loss = RecordedTier { lost_below: Offset::new(40), ..tier(topic, 0) };
    let change = TierChange { tier: Some(loss.to_record()), ..TierChange::default() };
    record_store(&mut cluster, &RecordStoreRequest { partitions: vec![change], ..claim(1) }).unwrap();
    report(&mut cluster, 1, 0, tier(topic, 1)).unwrap();
    let restored = Image::from_snapshot(&cluster.view().image.to_snapshot()).unwrap();
    assert_eq!(restored.tiers().lost_below(loss.partition), loss.lost_below);
    cluster.apply(&[record::topic_removed(topic)]);
    assert_eq!(cluster.view().image.tiers().losses().count(), 0);
}
