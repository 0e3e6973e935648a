//! The error codes that are encoded in every advertised version of every API.
//!
//! Each [`Row`] has a request, and the codes that it must get after a [`Fault`]. The expected codes are those
//! that the clients of a version handle, according to their sources and to Kafka's message definitions.

#![allow(clippy::needless_update, reason = "some requests have few fields")]

mod admin_rows;
mod coordinator_rows;
mod fault;
mod partition_rows;
mod row;

use std::collections::BTreeSet;

use futures_util::FutureExt;
use vltava_access::Caller;
use vltava_kafka::ApiKey;
use vltava_model::{ErrorCode, Offset, PartitionIndex, TopicId, TopicPartition};

use self::coordinator_rows::offset_fetch;
use self::fault::Fault;
use self::row::Row;
use super::broker::{Broker, ORDERS, text};
use crate::errors::NONE;
use crate::request::{self, RequestError};
use crate::versions::SERVED;

fn rows() -> Vec<Row> {
    let groups = [
        partition_rows::records(),
        partition_rows::lookups(),
        coordinator_rows::classic_groups(),
        coordinator_rows::offsets(),
        coordinator_rows::newer_groups(),
        coordinator_rows::transactions(),
        admin_rows::topics(),
        admin_rows::security(),
        admin_rows::cluster(),
    ];
    groups.into_iter().flatten().collect()
}

#[test]
fn every_advertised_version_has_a_row() {
    let rows = rows();
    for key in SERVED {
        for version in key.versions() {
            let is_covered = |row: &Row| {
                row.key == *key && row.faults().any(|fault| row.expected(fault, version).is_some())
            };
            assert!(rows.iter().any(is_covered), "add the error codes of {} version {version}", key.name());
        }
    }
}

/// Describes each response that has other error codes than its row expects after this fault.
async fn wrong_responses(rows: &[Row], fault: Fault) -> Vec<String> {
    let mut broker = Broker::start().await;
    let caller = fault.inject(&mut broker).await;
    let mut wrong = Vec::new();
    for row in rows {
        for version in row.key.versions() {
            let Some(code) = row.expected(fault, version) else { continue };
            let expected: BTreeSet<i16> = (code != NONE).then_some(code).into_iter().collect();
            let sent = row.call(&broker, &caller, version).await;
            if sent != expected {
                let name = row.key.name();
                wrong.push(format!("{name} version {version} after {fault:?}: {sent:?}, not {expected:?}"));
            }
        }
    }
    broker.close().await;
    wrong
}

#[test]
fn every_version_gets_the_codes_that_its_clients_handle() {
    let rows = rows();
    let mut faults = Vec::new();
    let mut wrong = Vec::new();
    for fault in rows.iter().flat_map(|row| row.faults()) {
        if faults.contains(&fault) {
            continue;
        }
        faults.push(fault);
        // A broker's tasks end only with their runtime.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        wrong.extend(runtime.expect("it starts").block_on(wrong_responses(&rows, fault)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Clients look for a new coordinator only if the error is where their version has the group's.
#[tokio::test]
async fn offset_fetch_reports_a_moved_coordinator_at_the_depth_of_its_version() {
    let mut broker = Broker::start().await;
    let caller = Fault::Coordinator(ErrorCode::NotCoordinator).inject(&mut broker).await;
    for version in ApiKey::OffsetFetch.versions() {
        let response = broker.call(&caller, version, &offset_fetch()).await;
        let code = match version {
            1 => response.topics[0].partitions[0].error_code,
            2..=7 => response.error_code,
            _ => response.groups[0].error_code,
        };
        assert_eq!(code, ErrorCode::NotCoordinator.number(), "version {version}");
    }
    broker.close().await;
}

/// aiokafka and older releases of Sarama ignore the group's error.
#[tokio::test]
async fn offset_fetch_of_one_group_repeats_the_coordinators_error_in_each_partition() {
    let mut broker = Broker::start().await;
    let caller = Fault::Coordinator(ErrorCode::NotCoordinator).inject(&mut broker).await;
    for version in 1..=7 {
        let response = broker.call(&caller, version, &offset_fetch()).await;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let codes: Vec<_> = partitions.map(|partition| partition.error_code).collect();
        assert_eq!(codes, [ErrorCode::NotCoordinator.number()], "version {version}");
    }
    broker.close().await;
}

#[tokio::test]
async fn old_list_offsets_waits_until_a_new_leader_knows_its_end() {
    let mut broker = Broker::start().await;
    let caller = Fault::NewLeader.inject(&mut broker).await;
    let partitions = vec![message!(list_offsets_request::ListOffsetsPartition { timestamp: -1 })];
    let topic = message!(list_offsets_request::ListOffsetsTopic {
        name: "orders".to_owned(),
        partitions: partitions
    });
    let request = message!(list_offsets_request::ListOffsetsRequest { topics: vec![topic] });
    assert!(broker.call(&caller, 5, &request).now_or_never().is_some());
    let mut call = Box::pin(broker.call(&caller, 1, &request));
    assert!((&mut call).now_or_never().is_none());

    let orders = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
    let replica = broker.server.services.state.partition(orders).unwrap();
    replica.shared().set_offsets(Offset::ZERO, Offset::new(1), Offset::new(1));
    let response = call.now_or_never().unwrap();
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset), (NONE, 1));
    broker.close().await;
}

/// This is not a row, because each version needs a group of its own: a second member would wait for the first.
#[tokio::test]
async fn only_clients_that_know_member_id_required_must_join_twice() {
    let broker = Broker::start().await;
    for version in ApiKey::JoinGroup.versions() {
        let request = message!(join_group_request::JoinGroupRequest {
            group_id: format!("joiners-{version}"),
            session_timeout_ms: 10_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![message!(join_group_request::JoinGroupRequestProtocol {
                name: "range".to_owned()
            })],
        });
        let expected = if version < 4 { NONE } else { ErrorCode::MemberIdRequired.number() };
        let response = broker.call(&Caller::node(), version, &request).await;
        assert_eq!(response.error_code, expected, "version {version}");
    }
    broker.close().await;
}

/// They are advertised only for librdkafka's detection of features. Kafka closes the connection too.
#[tokio::test]
async fn produce_versions_below_three_close_the_connection() {
    let broker = Broker::start().await;
    for version in 0..3 {
        let header = vec![0, 0, 0, version, 0, 0, 0, 1, 0, 0].into();
        let decoded = request::decode(
            &broker.server,
            &mut Caller::node(),
            &Default::default(),
            ApiKey::Produce,
            header,
        );
        assert!(matches!(decoded, Err(RequestError::UnsupportedVersion { .. })), "version {version}");
    }
    broker.close().await;
}

#[tokio::test]
async fn create_partitions_without_a_controller_is_retriable() {
    let mut broker = Broker::start().await;
    let caller = Fault::StaleMetadata.inject(&mut broker).await;
    let topic = message!(create_partitions_request::CreatePartitionsTopic {
        name: text(ORDERS),
        count: 2,
        assignments: None
    });
    let request = message!(create_partitions_request::CreatePartitionsRequest { topics: vec![topic] });
    tokio::time::pause();
    for version in ApiKey::CreatePartitions.versions() {
        let response = broker.call(&caller, version, &request).await;
        assert_eq!(response.results[0].error_code, ErrorCode::NotController.number(), "version {version}");
    }
    tokio::time::resume();
    broker.close().await;
}
