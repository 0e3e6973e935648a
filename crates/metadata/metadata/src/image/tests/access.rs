//! Replay of ACLs, users and quotas.

use std::sync::Arc;

use vltava_model::access::{
    Acl, AclOperation, PatternType, Permission, QuotaEntity, QuotaKey, ResourceType, ScramCredential,
    ScramKeys, ScramMechanism,
};
use vltava_model::{ClusterId, Level};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{self, LoginSecretRecord, MetadataRecord, QuotaName, QuotaRecord};

use crate::access::{acl_to_proto, credential_to_proto};
use crate::error::{RecordError, ReplayError};
use crate::image::Image;
use crate::record;

fn acl(host: &str) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: "orders".into(),
        principal: "User:alice".into(),
        host: host.into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    }
}

fn credential(mechanism: ScramMechanism, iterations: u32) -> ScramCredential {
    let length = if mechanism == ScramMechanism::Sha256 { 32 } else { 64 };
    let key = bytes::Bytes::from(vec![1; length]);
    ScramCredential {
        mechanism,
        salt: key.clone(),
        iterations,
        keys: ScramKeys { stored: key.clone(), server: key },
        old: None,
    }
}

fn image() -> Image {
    let mut image = Image::empty();
    let records = [record::cluster(ClusterId::new(1)), record::level(Level::HIGHEST)];
    image.apply(image.offset(), &records).unwrap();
    image
}

fn replay_error(image: &Image, record: MetadataRecord) -> RecordError {
    match image.clone().apply(image.offset(), std::slice::from_ref(&record)) {
        Err(ReplayError::Inconsistent { reason, .. }) => reason,
        other => panic!("{record:?}: {:?}", other.map(|_| ())),
    }
}

#[test]
fn an_acl_exists_once_however_its_host_is_written() {
    let mut image = image();
    image.apply(image.offset(), &[record::acl(&acl("0:0:0:0:0:0:0:1"))]).unwrap();
    assert_eq!(image.access().acls().collect::<Vec<_>>(), [&acl("::1")]);
    assert!(matches!(replay_error(&image, record::acl(&acl("::1"))), RecordError::Exists(_)));
    assert!(matches!(replay_error(&image, record::acl_removed(&acl("*"))), RecordError::Missing(_)));
    image.apply(image.offset(), &[record::acl_removed(&acl("::1"))]).unwrap();
    assert_eq!(image.access().acl_count(), 0);
}

#[test]
fn a_user_is_gone_with_its_last_password() {
    let mut image = image();
    let sha256 = ScramMechanism::Sha256;
    let sha512 = ScramMechanism::Sha512;
    let set = |mechanism, iterations| record::scram("alice", &credential(mechanism, iterations));
    image.apply(image.offset(), &[set(sha512, 4096), set(sha256, 4096), set(sha512, 8192)]).unwrap();
    let known: Vec<_> =
        image.access().users().map(|(name, it)| (name, it.mechanism, it.iterations)).collect();
    assert_eq!(known, [("alice", sha256, 4096), ("alice", sha512, 8192)]);
    assert_eq!(image.access().user_count(), 1);
    assert!(matches!(replay_error(&image, record::scram_removed("bob", sha256)), RecordError::Missing(_)));
    image.apply(image.offset(), &[record::scram_removed("alice", sha512)]).unwrap();
    assert!(matches!(replay_error(&image, record::scram_removed("alice", sha512)), RecordError::Missing(_)));
    assert!(image.access().credential("alice", sha256).is_some());
    image.apply(image.offset(), &[record::scram_removed("alice", sha256)]).unwrap();
    assert_eq!((image.access().user_count(), image.access().users().count()), (0, 0));
}

#[test]
fn the_login_secret_is_chosen_once() {
    let mut image = image();
    let short = LoginSecretRecord { secret: vec![1; 31].into() };
    let short = MetadataRecord { record: Some(Record::LoginSecret(short)) };
    assert!(matches!(replay_error(&image, short), RecordError::Malformed(_)));
    image.apply(image.offset(), &[record::login_secret(&[1; 32])]).unwrap();
    assert_eq!(image.access().login_secret(), Some(&[1; 32]));
    assert!(matches!(replay_error(&image, record::login_secret(&[2; 32])), RecordError::Exists(_)));
    assert!(!format!("{image:?}").contains("1, 1, 1"), "it must not appear in logs");
}

#[test]
fn quotas_are_replaced_and_removed_and_zero_has_no_sign() {
    let mut image = image();
    let user = QuotaEntity::Client { user: Some(Some("alice".into())), client_id: None };
    let key = QuotaKey::RequestPercentage;
    let set = |value| record::quota(&user, key, value);
    image.apply(image.offset(), &[set(Some(5.5))]).unwrap();
    assert_eq!(image.access().quotas().collect::<Vec<_>>(), [(&user, key, 5.5)]);
    image.apply(image.offset(), &[set(Some(-0.0))]).unwrap();
    assert!(image.access().quota(&user, key).unwrap().is_sign_positive());
    image.apply(image.offset(), &[set(None), set(None)]).unwrap();
    assert_eq!(image.access().quota_count(), 0);
}

#[test]
fn malformed_records_are_refused() {
    let image = image();
    let good = acl_to_proto(&acl("*"));
    let password = credential_to_proto("alice", &credential(ScramMechanism::Sha256, 4096));
    let name = |name: &str| Some(QuotaName { name: Some(name.into()) });
    let quota = QuotaRecord {
        user: name("alice"),
        key: "producer_byte_rate".into(),
        value: Some(1.0),
        ..QuotaRecord::default()
    };
    let connections = QuotaRecord { user: None, key: "connection_creation_rate".into(), ..quota.clone() };
    for record in [
        Record::Acl(v1::Acl::default()),
        Record::Acl(v1::Acl { name: String::new(), ..good.clone() }),
        Record::Acl(v1::Acl { principal: "alice".into(), ..good.clone() }),
        Record::Acl(v1::Acl { host: String::new(), ..good.clone() }),
        Record::Acl(v1::Acl { operation: 1, ..good.clone() }),
        Record::Acl(v1::Acl { resource: 300, ..good.clone() }),
        Record::Acl(v1::Acl { pattern: 2, ..good.clone() }),
        Record::Acl(v1::Acl { permission: 0, ..good }),
        Record::Scram(v1::ScramRecord { name: String::new(), ..password.clone() }),
        Record::Scram(v1::ScramRecord { mechanism: 2, ..password.clone() }),
        Record::Scram(v1::ScramRecord { mechanism: 3, ..password.clone() }),
        Record::Scram(v1::ScramRecord { salt: bytes::Bytes::new(), ..password.clone() }),
        Record::Scram(v1::ScramRecord { iterations: 0, ..password }),
        Record::Quota(QuotaRecord { user: None, ..quota.clone() }),
        Record::Quota(QuotaRecord { user: name(""), ..quota.clone() }),
        Record::Quota(QuotaRecord { ip: name("10.0.0.1"), ..quota.clone() }),
        Record::Quota(QuotaRecord { key: "connection_creation_rate".into(), ..quota.clone() }),
        Record::Quota(QuotaRecord { key: "rate".into(), ..quota.clone() }),
        Record::Quota(QuotaRecord { value: Some(f64::NAN), ..quota.clone() }),
        Record::Quota(QuotaRecord { value: Some(f64::INFINITY), ..quota.clone() }),
        Record::Quota(QuotaRecord { value: Some(-1.0), ..quota }),
        Record::Quota(QuotaRecord { ip: name("somewhere"), ..connections }),
    ] {
        let replay_error = replay_error(&image, MetadataRecord { record: Some(record.clone()) });
        assert!(matches!(replay_error, RecordError::Malformed(_)), "{record:?}: {replay_error}");
    }
}

#[test]
fn readers_see_by_the_pointer_whether_access_changed() {
    let mut image = image();
    image.apply(image.offset(), &[record::acl(&acl("*"))]).unwrap();
    let known = image.access().clone();
    image.apply(image.offset(), &[record::feature("x", 1)]).unwrap();
    assert!(Arc::ptr_eq(&known, image.access()));
    image.load_snapshot(&image.to_snapshot()).unwrap();
    assert!(Arc::ptr_eq(&known, image.access()), "a snapshot says the same");
    image.apply(image.offset(), &[record::acl_removed(&acl("*"))]).unwrap();
    assert!(!Arc::ptr_eq(&known, image.access()));
}
