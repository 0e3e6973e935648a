//! Authorisation and authentication on the CONTROLLER listener.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use prost::Message;
use prost_types::FileDescriptorSet;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use vltava_access::grpc::on_behalf;
use vltava_access::{Access, AccessSettings, Caller, ListenerAccess, Operation, Resource};
use vltava_controller::FirstUser;
use vltava_controller::decide::Decision;
use vltava_metadata::record;
use vltava_model::access::{Acl, PatternType, Permission, ResourceType, ScramMechanism, acl};
use vltava_proto::codec::SizedCodec;
use vltava_proto::status::detail_of;
use vltava_proto::v1::access_client::AccessClient;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{AlterConfigsRequest, CreateAclsRequest, DescribeUsersRequest, IdentifyRequest};
use vltava_security::acls;
use vltava_security::principal::Principal;
use vltava_security::sasl::{Mechanism, scram};
use vltava_transport::{ClientAuth, ClientTls, ClientTlsOptions, Dialer, Pem, ServerTls, ServerTlsOptions};

use crate::harness::{Cluster, channel, settings, until};

/// The permission that each method on the CONTROLLER listener needs. No other method may be served.
const METHODS: &[(&str, Operation, &[&str])] = &[
    ("Raft", Operation::ClusterAction, &["AppendEntries", "Vote", "InstallSnapshot", "FetchSnapshot"]),
    (
        "Controller",
        Operation::ClusterAction,
        &[
            "Session",
            "AlterPartitions",
            "AllocateProducerIds",
            "AssignDirectories",
            "MoveDirectories",
            "ReportDisks",
            "CreateInternalTopic",
            "ReportReplicas",
            "ExpireDeletedTopics",
            "RecordManifest",
            "RecordStore",
            "ChangeMirror",
            "Identify",
            "Observe",
        ],
    ),
    (
        "Admin",
        Operation::Alter,
        &[
            "CreateTopics",
            "DeleteTopics",
            "UndeleteTopic",
            "PurgeTopic",
            "CreatePartitions",
            "DeleteRecords",
            "ElectLeaders",
            "UnregisterBroker",
            "AddVoter",
            "RemoveVoter",
            "FinalizeUpgrade",
            "ReassignPartitions",
            "AlterReplicaLogDirs",
            "ApproveHealing",
        ],
    ),
    (
        "Admin",
        Operation::Describe,
        &[
            "DescribeTopics",
            "DescribeCluster",
            "DescribeQuorum",
            "DescribeLogDirs",
            "ListReassignments",
            "DescribeHealing",
            "ListDeletedTopics",
        ],
    ),
    ("Admin", Operation::AlterConfigs, &["AlterConfigs"]),
    ("Admin", Operation::DescribeConfigs, &["DescribeConfigs"]),
    // The part of an empty request.
    ("Diagnostics", Operation::Describe, &["ReadDiagnostics"]),
    ("Access", Operation::Alter, &["CreateAcls", "DeleteAcls", "AlterUsers"]),
    ("Access", Operation::Describe, &["DescribeAcls", "CheckAccess", "DescribeUsers"]),
    ("Access", Operation::AlterConfigs, &["AlterQuotas"]),
    ("Access", Operation::DescribeConfigs, &["DescribeQuotas"]),
];

/// Every method of the protocol, as `/vltava.v1.Admin/CreateTopics`.
fn all_methods() -> BTreeSet<String> {
    let set = FileDescriptorSet::decode(vltava_proto::DESCRIPTORS).unwrap();
    let services = set.file.iter().flat_map(|file| file.service.iter().map(|it| (file.package(), it)));
    let methods = services.flat_map(|(package, service)| {
        service.method.iter().map(move |it| format!("/{package}.{}/{}", service.name(), it.name()))
    });
    methods.collect()
}

/// Calls any method with an empty message.
async fn call(channel: &Channel, method: &str, on_behalf_of: Option<&Caller>) -> Result<(), Status> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let mut request = Request::new(());
    if let Some(caller) = on_behalf_of {
        on_behalf(caller, &mut request);
    }
    let path = PathAndQuery::try_from(method).unwrap();
    client.server_streaming(request, path, SizedCodec::<(), ()>::default()).await.map(drop)
}

fn is_refused(response: &Result<(), Status>) -> bool {
    response.as_ref().is_err_and(|status| detail_of(status).name == "CLUSTER_AUTHORIZATION_FAILED")
}

/// Access rules with this principal as the only super user.
fn with_super_user(super_user: &str) -> Arc<Access> {
    let super_users = [Principal::user(super_user)].into();
    let acls = acls::AuthorizerSettings { enabled: true, super_users, ..acls::AuthorizerSettings::default() };
    Access::new(AccessSettings { acls, ..AccessSettings::default() })
}

fn allow_everyone(operation: Operation) -> Acl {
    Acl {
        resource: ResourceType::Cluster,
        pattern: PatternType::Literal,
        name: acl::CLUSTER.into(),
        principal: "User:*".into(),
        host: acl::ANY.into(),
        operation,
        permission: Permission::Allow,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_checks_its_permission() {
    let needs: BTreeMap<String, Operation> = METHODS
        .iter()
        .flat_map(|(service, operation, methods)| {
            methods.iter().map(move |method| (format!("/vltava.v1.{service}/{method}"), *operation))
        })
        .collect();
    let access = with_super_user("admin");
    let mut cluster = Cluster::prepare(1, settings());
    cluster.listener_access = ListenerAccess { access: access.clone(), ..ListenerAccess::open("CONTROLLER") };
    cluster.run(1).await.unwrap();
    cluster.active().await;
    let channel = channel(cluster.node(1).address);
    for method in all_methods().iter().filter(|method| !needs.contains_key(*method)) {
        let response = call(&channel, method, None).await;
        assert_eq!(
            response.unwrap_err().code(),
            Code::Unimplemented,
            "{method} is served: what does it need?"
        );
    }

    let queue = cluster.handle(1).unwrap().queue().clone();
    let alice = Caller { principal: Principal::user("alice"), access: access.clone(), ..Caller::node() };
    let mut before = None;
    for allowed in [
        Operation::ClusterAction,
        Operation::Alter,
        Operation::Describe,
        Operation::AlterConfigs,
        Operation::DescribeConfigs,
    ] {
        let removed = before.replace(allowed);
        let decided = queue.decide(move |_| {
            let removed = removed.map(|removed| record::acl_removed(&allow_everyone(removed)));
            let records = removed.into_iter().chain([record::acl(&allow_everyone(allowed))]).collect();
            Ok(Decision { records, response: () })
        });
        decided.await.unwrap();
        let may = |operation| {
            let nowhere = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
            access.explain(&Principal::anonymous(), nowhere, operation, &Resource::Cluster).allowed
        };
        until("the new rule holds", async || {
            (may(allowed) && removed.is_none_or(|removed| !may(removed))).then_some(())
        })
        .await;
        let clear = vec!["sasl.kerberos.principal.to.local.rules".to_owned()];
        let request = AlterConfigsRequest { clear, ..AlterConfigsRequest::default() };
        let response = AdminClient::new(channel.clone()).alter_configs(request).await.map(drop);
        assert!(is_refused(&response), "{allowed} alone changes the Kerberos rules: {response:?}");
        for (method, needed) in &needs {
            let response = call(&channel, method, None).await;
            assert_eq!(is_refused(&response), !may(*needed), "{method} with {allowed}: {response:?}");
            // Only a principal with ClusterAction may forward a request; for requests between nodes the
            // forwarded caller is ignored.
            let response = call(&channel, method, Some(&alice)).await;
            let is_trusted = allowed == Operation::ClusterAction;
            assert_eq!(is_refused(&response), !is_trusted, "{method} for alice with {allowed}: {response:?}");
        }
    }
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_user_can_log_in() {
    let credential =
        scram::credential(ScramMechanism::Sha512, "secret", "salt".into(), scram::ITERATIONS).unwrap();
    let mut cluster = Cluster::prepare(1, settings());
    let mechanisms = vec![Mechanism::Plain];
    cluster.listener_access =
        ListenerAccess { mechanisms, access: with_super_user("admin"), ..ListenerAccess::open("CONTROLLER") };
    cluster.first_user = Some(FirstUser { name: "admin".into(), credentials: vec![credential] });
    cluster.run(1).await.unwrap();
    cluster.active().await;
    let mut client = AccessClient::new(channel(cluster.node(1).address));
    let unauthenticated = client.describe_users(DescribeUsersRequest::default()).await.unwrap_err();
    assert_eq!(unauthenticated.code(), Code::Unauthenticated);

    let users = until("the first user is known to the listener", async || {
        let mut request = Request::new(DescribeUsersRequest::default());
        request.metadata_mut().insert("authorization", "Basic YWRtaW46c2VjcmV0".parse().unwrap());
        client.describe_users(request).await.ok()
    });
    let users = users.await.into_inner().users;
    assert_eq!(users.iter().map(|user| &*user.name).collect::<Vec<_>>(), ["admin"]);
    assert_eq!(users[0].credentials[0].iterations, scram::ITERATIONS);
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn acl_requests_without_an_authorizer_get_security_disabled() {
    let cluster = Cluster::start(1, settings()).await;
    cluster.active().await;
    let mut client = AccessClient::new(channel(cluster.nodes[0].address));
    let refused = client.create_acls(CreateAclsRequest::default()).await.unwrap_err();
    assert_eq!(detail_of(&refused).name, "SECURITY_DISABLED");
    assert!(client.describe_users(DescribeUsersRequest::default()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_authenticate_by_certificate_and_fail_over() {
    let mut cluster = Cluster::prepare(3, settings());
    let hosts: Vec<_> = cluster.addresses().iter().map(|address| address.ip().to_string()).collect();
    let mut subject = CertificateParams::new(hosts).unwrap();
    subject.distinguished_name = DistinguishedName::new();
    subject.distinguished_name.push(DnType::CommonName, "node");
    let key = KeyPair::generate().unwrap();
    let certificate = subject.self_signed(&key).unwrap().pem();
    let keystore = || Pem::Text(format!("{certificate}{}", key.serialize_pem()));
    let truststore = || Some(Pem::Text(certificate.clone()));
    let dialer = |keystore| {
        let options = ClientTlsOptions { keystore, truststore: truststore(), check_name: true };
        Dialer::tls(ClientTls::new(options).unwrap())
    };
    cluster.tls = Some(
        ServerTls::new(ServerTlsOptions {
            keystore: keystore(),
            truststore: truststore(),
            client_auth: ClientAuth::Requested,
            plaintext_too: false,
        })
        .unwrap(),
    );
    cluster.dialer = dialer(Some(keystore()));
    for id in 1..=3 {
        cluster.listener_access =
            ListenerAccess { access: with_super_user("CN=node"), ..ListenerAccess::open("CONTROLLER") };
        cluster.run(id).await.unwrap();
    }
    let first = cluster.active().await;
    cluster.kill(first).await;
    let next = cluster.active().await;
    assert_ne!(first, next);

    let address = cluster.node(next).address;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let identify = |dialer: Dialer| {
        let mut client = ControllerClient::new(dialer.connect_lazy(&endpoint));
        async move { client.identify(IdentifyRequest::default()).await.map(drop) }
    };
    identify(cluster.dialer.clone()).await.unwrap();
    assert!(is_refused(&identify(dialer(None)).await), "an anonymous client may not act as a node");
    cluster.assert_no_fatal_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_forms_and_restarts_without_super_users_and_acls() {
    let mut cluster = Cluster::prepare(3, settings());
    for _ in 0..2 {
        for id in 1..=3 {
            let acls = acls::AuthorizerSettings {
                enabled: true,
                allow_if_no_acl: true,
                ..acls::AuthorizerSettings::default()
            };
            let access = Access::new(AccessSettings { acls, ..AccessSettings::default() });
            cluster.listener_access = ListenerAccess { access, ..ListenerAccess::open("CONTROLLER") };
            cluster.run(id).await.unwrap();
        }
        cluster.active().await;
        for id in 1..=3 {
            cluster.kill(id).await;
        }
    }
    cluster.assert_no_fatal_errors();
}
