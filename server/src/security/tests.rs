//! Config files with real certificates: what a node starts with, what it refuses, and who sees its metrics.

use std::fs;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use vltava_metadata::{Image, record};
use vltava_model::access::acl::{ANY, CLUSTER};
use vltava_model::access::{Acl, PatternType, Permission, ResourceType};
use vltava_model::{ClusterId, Level};
use vltava_node::metrics::MetricValue;

use super::*;

const FILE: &str = r#"
node.id = 1
log.dirs = ["data"]
controller.quorum.voters = ["1@127.0.0.1:7093"]
listener.security.protocol.map = ["KAFKA:SASL_SSL", "GRPC:SSL", "CONTROLLER:SSL", "HTTP:SSL"]
ssl.keystore.location = "node.pem"
ssl.truststore.location = "ca.pem"
ssl.client.auth = "required"
authorizer.class.name = "StandardAuthorizer"
super.users = "User:CN=node;User:admin"
first.user.name = "admin"
first.user.password = "secret"
"#;

/// A directory with a config file and what it names.
struct Home {
    dir: TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Home {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let home = Self { dir: tempfile::tempdir().unwrap(), authority };
        home.write("ca.pem", &home.authority.pem());
        home.issue(400);
        home
    }

    fn write(&self, name: &str, text: &str) {
        // As it should be done: those who read it see the old one or the new one.
        let (new, file) = (self.dir.path().join("new"), self.dir.path().join(name));
        fs::write(&new, text).unwrap();
        fs::rename(new, file).unwrap();
    }

    /// Gives the node a certificate for so many days and a bit.
    fn issue(&self, days: u64) {
        let mut params =
            CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node");
        params.not_after = (SystemTime::now() + Duration::from_secs(days * 86_400 + 3600)).into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.authority).unwrap();
        self.write("node.pem", &(key.serialize_pem() + &certificate.pem()));
    }

    fn config(&self, text: &str) -> Config {
        Config::parse("node.toml", self.dir.path(), text).unwrap_or_else(|error| panic!("{error}"))
    }

    fn open(&self, text: &str) -> Result<Security, String> {
        Security::open(&self.config(text)).map_err(|error| error.to_string())
    }
}

#[tokio::test]
async fn a_file_becomes_listener_access_rules_and_the_first_user() {
    let home = Home::new();
    let security = home.open(FILE).unwrap();
    let access = security.access();
    assert!(access.is_enabled());
    assert!(security.listener_access(&ListenerName::KAFKA, &access).needs_login());
    assert!(!security.listener_access(&ListenerName::Grpc, &access).needs_login());
    assert!(security.certificates.dialer().is_encrypted());
    let first = security.first_user().unwrap();
    assert_eq!((first.name.as_str(), first.credentials.len()), ("admin", ScramMechanism::ALL.len()));
    let plain = home.open(&FILE[..FILE.find("listener.security").unwrap()]).unwrap();
    assert!(!plain.access().is_enabled() && plain.certificates.is_empty());
    assert!(!plain.certificates.dialer().is_encrypted() && plain.first_user().is_none());
    assert!(plain.metrics_check(&access).is_none());
}

#[test]
fn what_a_node_cannot_start_with_is_named() {
    let home = Home::new();
    let refused = |text: &str| home.open(text).err().unwrap();
    let missing = refused(&FILE.replace("node.pem", "none.pem"));
    let path = home.dir.path().join("none.pem");
    assert!(missing.contains(&format!("{}: there is no such file", path.display())), "{missing}");
    let unknown_node = refused(&FILE.replace("User:CN=node", "User:CN=other"));
    assert!(
        unknown_node.contains("this node's certificate authenticates it as User:CN=node at GRPC"),
        "{unknown_node}"
    );
    let later =
        format!("{}allow.everyone.if.no.acl.found = true\n", FILE.replace("User:CN=node", "User:CN=other"));
    let warnings = home.open(&later).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("User:CN=node at GRPC"), "{warnings:?}");
    let rules = "ssl.principal.mapping.rules = \"RULE:^CN=x$/x/\"\n";
    let nameless = refused(&format!("{FILE}{rules}"));
    assert!(nameless.contains("GRPC refuses this node's certificate for CN=node"), "{nameless}");
    let anonymous = refused(&FILE.replace("\"admin\"", "\"ANONYMOUS\""));
    assert!(anonymous.starts_with("`first.user.name`: "), "{anonymous}");
    home.write("node.pem", "hello");
    assert!(refused(FILE).contains("node.pem: it has no PEM text"), "{}", refused(FILE));
}

#[test]
fn a_check_finds_certificates_with_which_nodes_can_not_reach_each_other() {
    let home = Home::new();
    let check = |text: &str| Security::check(&home.config(text)).map_err(|error| error.to_string());
    assert_eq!(check(FILE).map(|security| security.warnings), Ok(Vec::new()));
    let elsewhere = format!(
        "{FILE}advertised.listeners = [\"GRPC://kafka-1.example:7092\", \"KAFKA://kafka-1.example:9092\"]\n"
    );
    let error = check(&elsewhere).err().unwrap();
    assert!(
        error.contains("GRPC at kafka-1.example:7092") && error.contains("only for localhost"),
        "{error}"
    );
    // It starts all the same, as it may be alone.
    let warnings = home.open(&elsewhere).unwrap().warnings;
    assert!(warnings.len() == 2 && warnings[0].contains("clients that call KAFKA"), "{warnings:?}");
    let any_host = format!("{elsewhere}ssl.endpoint.identification.algorithm = \"\"\n");
    assert_eq!(check(&any_host).unwrap().warnings.len(), 1, "clients look at the name");
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_replaced_while_the_node_runs_and_missed_before_it_ends() {
    let home = Home::new();
    let certificates = home.open(FILE).unwrap().certificates;
    let ends = || {
        let [sample] = &certificates.samples()[..] else { panic!("one figure") };
        let MetricValue::Gauges { values, .. } = &sample.value else { panic!("one for each listener") };
        assert_eq!(values.len(), 4);
        values[0].1
    };
    let (first, now) = (ends(), SystemTime::now());
    assert_eq!(certificates.warning(now), None);
    home.issue(10);
    let watching = tokio::spawn(certificates.clone().watch());
    while ends() == first {
        assert!(!watching.is_finished());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    watching.abort();
    let warning = certificates.warning(now).unwrap();
    assert!(warning.contains("GRPC") && warning.contains("ends in 10 days"), "{warning}");
    home.write("node.pem", "hello");
    let failed: Vec<_> = certificates.refresh().failed.into_values().collect();
    assert_eq!(failed, [["KAFKA", "GRPC", "CONTROLLER", "HTTP", "connections to other nodes"]], "told once");
    assert_eq!(certificates.warning(now), Some(warning), "the old one holds");
}

#[tokio::test]
async fn metrics_are_for_those_who_may_describe_the_cluster() {
    let home = Home::new();
    let security = home.open(FILE).unwrap();
    let access = security.access();
    let first = security.first_user().unwrap();
    let user =
        |name: &'static str| first.credentials.iter().map(move |credential| record::scram(name, credential));
    let allow = Acl {
        resource: ResourceType::Cluster,
        pattern: PatternType::Literal,
        name: CLUSTER.into(),
        principal: "User:CN=prometheus".into(),
        host: ANY.into(),
        operation: Operation::Describe,
        permission: Permission::Allow,
    };
    let records = [record::cluster(ClusterId::new(1)), record::level(Level::HIGHEST), record::acl(&allow)];
    let records: Vec<_> = records.into_iter().chain(user("admin")).chain(user("bob")).collect();
    let empty = Image::empty();
    access.apply_metadata(empty.replayed(empty.offset(), &records).unwrap().access());

    let listener_access = ListenerAccess {
        mechanisms: vec![Mechanism::Plain],
        ..security.listener_access(&ListenerName::Http, &access)
    };
    let sees = async |certificate: Option<&str>, login: Option<&str>| {
        let peer = Peer { address: None, certificate: certificate.map(Into::into) };
        let header = login.map(|login| format!("Basic {}", BASE64.encode(login)));
        authorise_metrics(&listener_access, &peer, header.as_deref()).await.map(drop)
    };
    assert_eq!(sees(None, Some("admin:secret")).await, Ok(()));
    assert_eq!(sees(None, Some("bob:secret")).await, Err(AccessDenial::Forbidden));
    assert_eq!(sees(None, Some("admin:wrong")).await, Err(AccessDenial::Unauthenticated));
    assert_eq!(sees(None, None).await, Err(AccessDenial::Unauthenticated));
    assert_eq!(sees(Some("CN=prometheus"), None).await, Ok(()));
    assert_eq!(sees(Some("CN=other"), None).await, Err(AccessDenial::Forbidden));
    assert!(security.metrics_check(&access).is_some());

    let listener_access =
        ListenerAccess { mechanisms: vec![Mechanism::Scram(ScramMechanism::Sha512)], ..listener_access };
    let peer = Peer { address: None, certificate: None };
    let login = format!("Basic {}", BASE64.encode("admin:secret"));
    assert_eq!(
        authorise_metrics(&listener_access, &peer, Some(&login)).await.map(drop),
        Err(AccessDenial::MechanismDisabled("PLAIN"))
    );
}
