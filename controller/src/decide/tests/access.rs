//! Access control lists, users and quotas.

use vltava_metadata::access::{acl_to_proto, credential_to_proto, filter_to_proto};
use vltava_model::access::{
    Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, QuotaEntity, QuotaKey,
    ResourceType, ScramCredential, ScramKeys, ScramMechanism,
};
use vltava_model::{ErrorCode, Level};
use vltava_proto::v1::{
    self, AclResult, AlterQuotasRequest, AlterUsersRequest, CreateAclsRequest, DeleteAclsRequest, QuotaName,
    QuotaRecord, ScramRecord, ScramRemovedRecord,
};

use super::cluster::*;
use crate::decide::*;

fn acl(principal: &str, name: &str) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: principal.into(),
        host: "*".into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    }
}

fn create(cluster: &mut Cluster, acls: &[v1::Acl]) -> Vec<String> {
    let request = CreateAclsRequest { acls: acls.to_vec() };
    let decision = create_acls::decide(&cluster.view(), &request).unwrap();
    let response = cluster.commit(decision);
    assert_eq!(response.metadata_offset, cluster.image.offset().get());
    response.results.iter().map(|result| error_of(&result.error).to_owned()).collect()
}

fn delete(cluster: &mut Cluster, filters: &[AclFilter], validate_only: bool) -> Vec<Vec<v1::Acl>> {
    let request = DeleteAclsRequest { filters: filters.iter().map(filter_to_proto).collect(), validate_only };
    let decision = delete_acls::decide(&cluster.view(), &request).unwrap();
    let deleted = |result: AclResult| {
        assert_eq!(result.error, None);
        result.deleted
    };
    cluster.commit(decision).results.into_iter().map(deleted).collect()
}

#[test]
fn each_acl_is_added_once_and_independently() {
    let mut cluster = Cluster::new();
    let read = acl_to_proto(&acl("User:alice", "orders"));
    let same = v1::Acl { host: "::ffff:10.0.0.1".into(), ..read.clone() };
    let also = v1::Acl { host: "10.0.0.1".into(), ..read.clone() };
    let bad = v1::Acl { host: String::new(), ..read.clone() };
    let results = create(&mut cluster, &[read.clone(), bad, same, also, read.clone()]);
    assert_eq!(results, ["NONE", "INVALID_REQUEST", "NONE", "NONE", "NONE"]);
    assert_eq!(cluster.image.access().acl_count(), 2);
    let before = cluster.image.offset();
    assert_eq!(create(&mut cluster, &[read]), ["NONE"]);
    assert_eq!(cluster.image.offset(), before, "it is there already");
}

/// Kafka accepts them, and a list that is imported from Kafka should be accepted as a whole.
#[test]
fn acls_without_effect_are_accepted_and_malformed_ones_refused() {
    let mut cluster = Cluster::new();
    let good = acl_to_proto(&acl("User:alice", "orders"));
    let on = |resource: v1::AclResource, name: &str, operation: v1::AclOperation| v1::Acl {
        resource: resource.into(),
        name: name.into(),
        operation: operation.into(),
        ..good.clone()
    };
    use v1::{AclOperation as Do, AclResource as On};
    let by_name = v1::Acl { host: "db1.example.com".into(), ..good.clone() };
    for legal in [
        on(On::Topic, "*", Do::All),
        on(On::Cluster, "kafka-cluster", Do::ClusterAction),
        on(On::Cluster, "*", Do::Alter),
        on(On::Group, "g", Do::Write),
        on(On::Topic, "t", Do::ClusterAction),
        by_name.clone(),
    ] {
        assert_eq!(create(&mut cluster, std::slice::from_ref(&legal)), ["NONE"], "{legal:?}");
        assert!(cluster.image.access().acls().any(|acl| acl_to_proto(acl) == legal), "{legal:?}");
    }
    let everything = vec![AclFilter { host: Some("db1.example.com".into()), ..AclFilter::default() }];
    assert_eq!(delete(&mut cluster, &everything, false), [[by_name]]);
    for illegal in [
        on(On::Topic, "", Do::Read),
        on(On::Topic, &"t".repeat(2_000), Do::Read),
        v1::Acl { principal: "alice".into(), ..good.clone() },
        v1::Acl { host: "h".repeat(2_000), ..good.clone() },
    ] {
        assert_eq!(create(&mut cluster, std::slice::from_ref(&illegal)), ["INVALID_REQUEST"], "{illegal:?}");
    }
}

#[test]
fn an_acl_is_deleted_by_the_first_filter_that_matches() {
    let mut cluster = Cluster::new();
    let [alice, bob, other] =
        [("User:alice", "orders"), ("User:bob", "orders"), ("User:bob", "x")].map(|(who, on)| acl(who, on));
    create(&mut cluster, &[acl_to_proto(&alice), acl_to_proto(&bob), acl_to_proto(&other)]);
    let orders = AclFilter { name: Some("orders".into()), ..AclFilter::default() };
    let exactly_bob = AclFilter {
        resource: Some(bob.resource),
        pattern: PatternFilter::Exactly(bob.pattern),
        name: Some(bob.name.clone()),
        principal: Some(bob.principal.clone()),
        host: Some(bob.host.clone()),
        operation: Some(bob.operation),
        permission: Some(bob.permission),
    };
    let filters = [exactly_bob.clone(), orders.clone(), exactly_bob, orders];
    let expected = [vec![acl_to_proto(&bob)], vec![acl_to_proto(&alice)], vec![], vec![]];
    assert_eq!(delete(&mut cluster, &filters, true), expected);
    assert_eq!(cluster.image.access().acl_count(), 3, "it was only validated");
    assert_eq!(delete(&mut cluster, &filters, false), expected);
    assert_eq!(cluster.image.access().acls().collect::<Vec<_>>(), [&other]);
    assert_eq!(delete(&mut cluster, &[AclFilter::default()], false), [[acl_to_proto(&other)]]);
}

#[test]
fn too_many_scanning_filters_are_refused() {
    let cluster = Cluster::new();
    let decide = |filter: &AclFilter| {
        let filters = vec![filter_to_proto(filter); 1_001];
        delete_acls::decide(&cluster.view(), &DeleteAclsRequest { filters, validate_only: false })
    };
    assert_eq!(decide(&AclFilter::default()).unwrap_err().code, ErrorCode::InvalidRequest);
    let one = acl("User:alice", "orders");
    let exact = AclFilter {
        resource: Some(one.resource),
        pattern: PatternFilter::Exactly(one.pattern),
        name: Some(one.name),
        principal: Some(one.principal),
        host: Some(one.host),
        operation: Some(one.operation),
        permission: Some(one.permission),
    };
    assert!(decide(&exact).is_ok(), "tools delete what they have listed");
}

fn password(name: &str, mechanism: ScramMechanism) -> ScramRecord {
    let key = bytes::Bytes::from(vec![1; if mechanism == ScramMechanism::Sha256 { 32 } else { 64 }]);
    let salt = key.clone();
    let server_key = key.clone();
    credential_to_proto(
        name,
        &ScramCredential {
            mechanism,
            salt,
            iterations: 4096,
            keys: ScramKeys { stored: key, server: server_key },
            old: None,
        },
    )
}

fn removal(name: &str, mechanism: ScramMechanism) -> ScramRemovedRecord {
    ScramRemovedRecord { name: name.into(), mechanism: mechanism.number().into() }
}

fn alter(cluster: &mut Cluster, set: &[ScramRecord], delete: &[ScramRemovedRecord]) -> Vec<String> {
    let request =
        AlterUsersRequest { set: set.to_vec(), delete: delete.to_vec(), finish_rotation: Vec::new() };
    let decision = alter_users::decide(&cluster.view(), &request).unwrap();
    let results = cluster.commit(decision).results;
    results.iter().map(|result| format!("{} {}", result.name, error_of(&result.error))).collect()
}

#[test]
fn passwords_are_set_and_deleted_and_the_first_user_brings_the_login_secret() {
    use ScramMechanism::{Sha256, Sha512};
    let mut cluster = Cluster::new();
    assert_eq!(alter(&mut cluster, &[], &[removal("alice", Sha256)]), ["alice RESOURCE_NOT_FOUND"]);
    assert_eq!(cluster.image.access().login_secret(), None);
    assert_eq!(alter(&mut cluster, &[password("alice", Sha256)], &[]), ["alice NONE"]);
    let secret = *cluster.image.access().login_secret().unwrap();
    // A new password, and no other way to log in.
    let replaced = alter(&mut cluster, &[password("alice", Sha512)], &[removal("alice", Sha256)]);
    assert_eq!(replaced, ["alice NONE", "alice NONE"]);
    let known: Vec<_> = cluster.image.access().users().map(|(name, it)| (name, it.mechanism)).collect();
    assert_eq!(known, [("alice", Sha512)]);
    alter(&mut cluster, &[], &[removal("alice", Sha512)]);
    alter(&mut cluster, &[password("bob", Sha512)], &[]);
    assert_eq!(cluster.image.access().login_secret(), Some(&secret), "it never changes");
    assert_ne!(secret, [0; 32]);
}

#[test]
fn a_subnet_must_be_well_formed_and_needs_a_finalized_upgrade() {
    let hosts = ["10.0.0.0/8", "2001:db8::/32", "10.0.0.0/33", "a.example/8", "a.example"];
    let acls = hosts.map(|host| acl_to_proto(&Acl { host: host.into(), ..acl("User:alice", "orders") }));
    let refused = "INVALID_REQUEST";
    assert_eq!(create(&mut Cluster::at(Level::LOWEST), &acls), [refused, refused, refused, refused, "NONE"]);
    assert_eq!(
        create(&mut Cluster::at(Level::ACL_SUBNETS), &acls),
        ["NONE", "NONE", refused, refused, "NONE"]
    );
}

/// A request to rotate alice's password to the one whose stored key is made of this byte.
#[test]
fn replacing_one_mechanism_removes_the_other_keys_of_the_same_password() {
    use ScramMechanism::{Sha256, Sha512};
    let salted =
        |mechanism, salt: &'static str| ScramRecord { salt: salt.into(), ..password("ann", mechanism) };
    let salts_after = |stored: [&'static str; 2], set: &[ScramRecord]| {
        let mut cluster = Cluster::new();
        alter(&mut cluster, &[salted(Sha256, stored[0]), salted(Sha512, stored[1])], &[]);
        alter(&mut cluster, set, &[]);
        Vec::from_iter(cluster.view().image.access().credentials("ann").iter().map(|it| it.salt.clone()))
    };
    assert_eq!(salts_after(["a", "a"], &[salted(Sha512, "c")]), ["c"]);
    assert_eq!(salts_after(["a", "b"], &[salted(Sha512, "c")]), ["a", "c"], "they were set separately");
    assert_eq!(
        salts_after(["a", "a"], &[salted(Sha512, "a")]),
        ["a", "a"],
        "a copy may come in two requests"
    );
    assert_eq!(salts_after(["a", "a"], &[salted(Sha256, "c"), salted(Sha512, "d")]), ["c", "d"]);
}

fn rotation(key: u8) -> ScramRecord {
    let old = Some(v1::OldPassword { valid_until_ms: 7, ..v1::OldPassword::default() });
    ScramRecord { stored_key: vec![key; 32].into(), old, ..password("alice", ScramMechanism::Sha256) }
}

#[test]
fn a_rotation_keeps_the_stored_password_as_the_old_one_even_if_it_is_repeated() {
    let mut cluster = Cluster::at(Level::PASSWORD_ROTATION);
    let keys = |cluster: &Cluster| {
        Vec::from_iter(cluster.image.access().credentials("alice")[0].all_keys().map(|it| it.stored[0]))
    };
    assert_eq!(alter(&mut cluster, &[rotation(2)], &[]), ["alice RESOURCE_NOT_FOUND"]);
    alter(&mut cluster, &[password("alice", ScramMechanism::Sha256)], &[]);
    for wrong in [
        rotation(1),
        ScramRecord { salt: "other".into(), ..rotation(2) },
        ScramRecord { iterations: 8192, ..rotation(2) },
    ] {
        assert_eq!(alter(&mut cluster, &[wrong], &[]), ["alice UNACCEPTABLE_CREDENTIAL"]);
    }
    for _ in 0..2 {
        assert_eq!(alter(&mut cluster, &[rotation(2)], &[]), ["alice NONE"]);
        assert_eq!(keys(&cluster), [2, 1]);
    }

    let mut restored = Cluster::at(Level::PASSWORD_ROTATION);
    let saved = credential_to_proto("alice", &cluster.image.access().credentials("alice")[0]);
    alter(&mut restored, std::slice::from_ref(&saved), &[]);
    assert_eq!(keys(&restored), [2, 1]);
    assert_eq!(alter(&mut Cluster::at(Level::LOWEST), &[saved], &[]), ["alice INVALID_REQUEST"]);
    alter(&mut restored, &[password("alice", ScramMechanism::Sha256)], &[]);
    assert_eq!(keys(&restored), [1], "any other change revokes the old password");

    let request =
        AlterUsersRequest { finish_rotation: vec!["alice".into(), "bob".into()], ..Default::default() };
    let decision = alter_users::decide(&cluster.view(), &request).unwrap();
    let results = cluster.commit(decision).results;
    assert_eq!(Vec::from_iter(results.iter().map(|it| error_of(&it.error))), ["NONE", "RESOURCE_NOT_FOUND"]);
    assert_eq!(keys(&cluster), [2]);
}

#[test]
fn invalid_credentials_are_refused() {
    let mut cluster = Cluster::new();
    let good = password("alice", ScramMechanism::Sha256);
    let short = good.stored_key.slice(1..);
    for (bad, code) in [
        (ScramRecord { name: "ANONYMOUS".into(), ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { name: String::new(), ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { name: "a".repeat(256), ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { iterations: 4095, ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { iterations: 16_385, ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { salt: bytes::Bytes::new(), ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { stored_key: short.clone(), ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { server_key: short, ..good.clone() }, "UNACCEPTABLE_CREDENTIAL"),
        (ScramRecord { mechanism: 0, ..good.clone() }, "UNSUPPORTED_SASL_MECHANISM"),
    ] {
        let expected = format!("{} {code}", bad.name);
        assert_eq!(alter(&mut cluster, std::slice::from_ref(&bad), &[]), [expected], "{bad:?}");
    }
    let twice = alter(&mut cluster, &[good.clone(), good], &[removal("alice", ScramMechanism::Sha256)]);
    assert_eq!(twice, ["alice DUPLICATE_RESOURCE"; 3], "the request is ambiguous");
    assert_eq!(cluster.image.access().user_count(), 0);
}

fn quota(user: Option<&str>, key: QuotaKey, value: Option<f64>) -> QuotaRecord {
    let user = Some(QuotaName { name: user.map(Into::into) });
    QuotaRecord { user, key: key.name().into(), value, ..QuotaRecord::default() }
}

#[test]
fn quotas_are_changed_all_or_none() {
    let mut cluster = Cluster::new();
    let decide = |cluster: &Cluster, quotas: &[QuotaRecord]| {
        let request = AlterQuotasRequest { quotas: quotas.to_vec(), validate_only: false };
        alter_quotas::decide(&cluster.view(), &request)
    };
    let bytes = QuotaKey::ProducerByteRate;
    let good = quota(Some("alice"), bytes, Some(1e6));
    for bad in [
        quota(None, bytes, Some(-1.0)),
        quota(None, bytes, Some(1.5)),
        quota(None, QuotaKey::ConnectionCreationRate, Some(1.0)),
        quota(Some(""), bytes, Some(1.0)),
        quota(Some("alice"), bytes, None),
    ] {
        let refused = decide(&cluster, &[good.clone(), bad.clone()]);
        assert_eq!(refused.unwrap_err().code, ErrorCode::InvalidRequest, "{bad:?}");
    }
    let default = quota(None, QuotaKey::RequestPercentage, Some(12.5));
    let set = decide(&cluster, &[good.clone(), default, quota(None, bytes, None)]).unwrap();
    assert_eq!(set.records.len(), 2, "there is nothing to remove");
    cluster.commit(set);
    let alice = QuotaEntity::Client { user: Some(Some("alice".into())), client_id: None };
    assert_eq!(cluster.image.access().quota(&alice, bytes), Some(1e6));
    assert!(decide(&cluster, &[good]).unwrap().records.is_empty(), "the value is set already");
    let removed = decide(&cluster, &[quota(Some("alice"), bytes, None)]).unwrap();
    cluster.commit(removed);
    assert_eq!(cluster.image.access().quota_count(), 1);
}

#[test]
fn a_new_cluster_gets_its_first_user() {
    let (_, credential) =
        vltava_metadata::access::credential_from_proto(&password("admin", ScramMechanism::Sha512)).unwrap();
    let user = FirstUser { name: "admin".into(), credentials: vec![credential] };
    assert_eq!(user.check(), Ok(()));
    assert!(FirstUser { name: "ANONYMOUS".into(), ..user.clone() }.check().is_err());

    let mut cluster = Cluster::new();
    cluster.image = vltava_metadata::Image::empty();
    let first = bootstrap::decide(&cluster.view(), CLUSTER, Level::LOWEST, Some(&user)).unwrap();
    assert_eq!(entries(first.records.clone()).len(), 1, "a cluster without its user would never get one");
    cluster.commit(first);
    assert_eq!(cluster.image.access().user_count(), 1);
    assert!(cluster.image.access().login_secret().is_some());
}
