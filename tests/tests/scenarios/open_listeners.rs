//! Every combination of listeners, protocols, authorizer and dialect is refused, or has ports that treat a caller without
//! credentials as the config says.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::codegen::{Service, http};
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use vltava_cluster::{free_port, http_get};
use vltava_node::config::{Config, Environment, KafkaSetup};
use vltava_tests::cli::{self, KillOnDrop};
use vltava_tests::cluster::READY;
use vltava_tests::fixtures::security::Kafka;
use vltava_tests::wait;
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem};

/// What a config says about a listener.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Setting {
    Nothing,
    Plaintext,
    Tls,
    TlsForAnybody,
    Certificates,
    Passwords,
    PasswordsOverTls,
}

use Setting::*;

const NAMES: [&str; 4] = ["KAFKA", "GRPC", "CONTROLLER", "SCHEMA_REGISTRY"];
/// For commands that connect to nobody.
const NO_SERVER: &str = "127.0.0.1:1";
const CONTROLLER: usize = 2;
const SETTINGS: [&[Setting]; 4] = [
    &[Nothing, Plaintext, Tls, TlsForAnybody, Certificates, Passwords, PasswordsOverTls],
    &[Nothing, Plaintext, Tls, TlsForAnybody, Certificates, PasswordsOverTls],
    &[Nothing, Plaintext, Tls, TlsForAnybody, Certificates],
    &[Nothing, Plaintext, Tls, PasswordsOverTls],
];

impl Setting {
    fn protocol(self) -> Option<&'static str> {
        match self {
            Nothing => None,
            Plaintext => Some("PLAINTEXT"),
            Tls | TlsForAnybody | Certificates => Some("SSL"),
            Passwords => Some("SASL_PLAINTEXT"),
            PasswordsOverTls => Some("SASL_SSL"),
        }
    }

    fn has_tls(self) -> bool {
        self.protocol().is_some_and(|protocol| protocol.ends_with("SSL"))
    }

    fn authenticates(self) -> bool {
        matches!(self, Certificates | Passwords | PasswordsOverTls)
    }
}

#[derive(Clone, Copy, Debug)]
struct Combination {
    /// In the order of [`NAMES`].
    settings: [Setting; 4],
    has_authorizer: bool,
    is_toml: bool,
}

impl Combination {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for index in 0..SETTINGS.iter().map(|it| it.len()).product::<usize>() * 4 {
            let mut rest = index / 4;
            let settings = SETTINGS.map(|choices| {
                let choice = choices[rest % choices.len()];
                rest /= choices.len();
                choice
            });
            all.push(Self { settings, has_authorizer: index % 2 == 0, is_toml: index % 4 < 2 });
        }
        // A Kafka file without an entry for GRPC leaves its security to the translation, whose unit tests cover that.
        all.retain(|it| it.is_toml || it.settings[1] != Nothing);
        // Nodes use TLS on both of their listeners, or on neither.
        all.retain(|it| it.settings[1].has_tls() == it.settings[CONTROLLER].has_tls());
        all
    }

    fn is_open_by_default(self, listener: usize) -> bool {
        matches!((self.settings[listener], listener), (Nothing, _) | (Tls, 0 | 1 | 3))
    }

    fn must_be_refused(self) -> bool {
        self.settings.iter().any(|it| it.authenticates())
            && (0..4).any(|listener| self.is_open_by_default(listener))
    }

    fn admits_anonymous(self, listener: usize) -> bool {
        !self.settings[listener].authenticates() && (listener, self.settings[listener]) != (CONTROLLER, Tls)
    }

    /// The values of any two of its dimensions.
    fn pairs(self) -> Vec<[(usize, u8); 2]> {
        let values = self
            .settings
            .map(|it| it as u8)
            .into_iter()
            .chain([self.has_authorizer.into(), self.is_toml.into()]);
        let values = Vec::from_iter(values.enumerate());
        (0..values.len())
            .flat_map(|one| (0..one).map(move |other| (one, other)))
            .map(|(one, other)| [values[one], values[other]])
            .collect()
    }

    /// `ports` has those of [`NAMES`], and then that of HTTP.
    fn text(self, ports: [u16; 5]) -> String {
        let listeners = |host: &str| {
            NAMES
                .iter()
                .chain(&["HTTP"])
                .zip(ports)
                .map(|(name, port)| format!("{name}://{host}:{port}"))
                .collect()
        };
        let map = NAMES
            .iter()
            .zip(self.settings)
            .filter_map(|(name, it)| Some(format!("{name}:{}", it.protocol()?)));
        let mut properties: Vec<(String, Vec<String>)> = vec![
            ("listeners".into(), listeners("0.0.0.0")),
            ("advertised.listeners".into(), listeners("127.0.0.1")),
            ("listener.security.protocol.map".into(), map.chain(["HTTP:PLAINTEXT".into()]).collect()),
            ("controller.quorum.voters".into(), vec![format!("1@127.0.0.1:{}", ports[CONTROLLER])]),
        ];
        let mut set = |name: &str, value: &str| properties.push((name.into(), vec![value.into()]));
        set("node.id", "1");
        set("log.dirs", "data");
        set("sasl.enabled.mechanisms", "PLAIN");
        set("ssl.keystore.location", "../node-127.0.0.1.pem");
        set("ssl.truststore.location", "../ca.pem");
        for (name, setting) in NAMES.iter().zip(self.settings) {
            let property = format!("listener.name.{}.ssl.client.auth", name.to_ascii_lowercase());
            match setting {
                TlsForAnybody => set(&property, "none"),
                Certificates => set(&property, "required"),
                _ => {}
            }
        }
        if self.has_authorizer {
            set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            set("super.users", "User:CN=vltava-node");
            set("allow.everyone.if.no.acl.found", "true");
        }
        if !self.is_toml {
            set("controller.listener.names", "CONTROLLER");
            set("inter.broker.listener.name", "KAFKA");
        }
        let line = |(name, values): (String, Vec<String>)| match (self.is_toml, &*values) {
            (false, _) => format!("{name}={}\n", values.join(",")),
            (true, [one]) if one == "1" || one == "true" => format!("{name} = {one}\n"),
            (true, [one]) => format!("{name} = {one:?}\n"),
            (true, _) => format!("{name} = {values:?}\n"),
        };
        properties.into_iter().map(line).collect()
    }

    fn check(self, text: String) -> Result<(), String> {
        let config = match self.is_toml {
            true => Config::parse("node.toml", Path::new("/"), &text).map(drop),
            false => KafkaSetup {
                origin: "server.properties".into(),
                text,
                overrides: &[],
                environment: &Environment::default(),
                is_container: false,
                host_name: "host".into(),
                working_dir: "/".into(),
                prefers_generated_credentials: false,
                credentials_dir: None,
                random: 0,
                read_file: &|_| Err(std::io::ErrorKind::NotFound.into()),
            }
            .translate()
            .map(drop),
        };
        config.map_err(|errors| errors.to_string())
    }
}

/// The config with the indented lines of a remedy, which replace those of the same properties.
fn with_remedy(text: &str, remedy: &str) -> String {
    let name = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
    let added = Vec::from_iter(remedy.lines().filter_map(|line| line.strip_prefix("    ")));
    let kept = text.lines().filter(|line| added.iter().all(|it| name(it) != name(line)));
    kept.chain(added.iter().copied()).map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_config_is_refused_with_two_remedies_or_its_ports_do_what_it_says() {
    let dir = tempfile::tempdir().unwrap();
    cli::run(
        NO_SERVER,
        &["security", "init", "--hosts", "127.0.0.1", "--dir", dir.path().to_str().unwrap()],
        b"",
    )
    .ok();
    let mut accepted = Vec::new();
    for combination in Combination::all() {
        let text = combination.text([9092, 7092, 7093, 8081, 8092]);
        let result = combination.check(text.clone());
        assert_eq!(result.is_err(), combination.must_be_refused(), "{result:?}\n{text}");
        let Err(error) = result else {
            accepted.push(combination);
            continue;
        };
        for remedy in <[&str; 2]>::from(error.split_once("or, to admit anonymous").expect(&error)) {
            let repaired = with_remedy(&text, remedy);
            assert_eq!(combination.check(repaired.clone()), Ok(()), "{error}\n{repaired}");
        }
        let on_loopback =
            text.replace("0.0.0.0", "127.0.0.1").replacen("HTTP://127.0.0.1", "HTTP://0.0.0.0", 1);
        assert_eq!(combination.check(on_loopback), Ok(()), "{text}");
    }
    // Enough nodes that any two settings which are accepted together have run together.
    let mut covered = BTreeSet::new();
    let gain = |covered: &BTreeSet<_>, it: &Combination| {
        it.pairs().iter().filter(|pair| !covered.contains(*pair)).count()
    };
    while let Some(&next) =
        accepted.iter().filter(|it| gain(&covered, it) > 0).max_by_key(|it| gain(&covered, it))
    {
        covered.extend(next.pairs());
        assert_ports(dir.path(), next);
    }
}

fn assert_ports(certificates: &Path, combination: Combination) {
    let dir = tempfile::tempdir_in(certificates).unwrap();
    let ports = std::array::from_fn(|_| free_port());
    let file = if combination.is_toml { "node.toml" } else { "server.properties" };
    fs::write(dir.path().join(file), combination.text(ports)).unwrap();
    let log = dir.path().join("log");
    let mut command = cli::command(NO_SERVER, &["server", "--config", file]);
    command.current_dir(&dir).stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
    let _node = KillOnDrop(command.spawn().unwrap());
    let ready =
        wait::until("the node", READY, || vltava_cluster::check_ready(&http_get(ports[4], "/health/ready")?));
    ready.unwrap_or_else(|error| panic!("{combination:?}: {error}\n{}", fs::read_to_string(&log).unwrap()));

    let authority = certificates.join("ca.pem");
    let dialer = |listener: usize| match combination.settings[listener].has_tls() {
        true => {
            let truststore = Some(Pem::File(authority.clone()));
            Dialer::tls(
                ClientTls::new(ClientTlsOptions { keystore: None, truststore, check_name: true }).unwrap(),
            )
        }
        false => Dialer::default(),
    };
    let security = match combination.settings[0].has_tls() {
        true => vltava_load::Security::ssl(&authority).unwrap(),
        false => vltava_load::Security::default(),
    };
    let by_kafka = Kafka::open(ports[0], &security).is_ok_and(|connection| !connection.is_closed());
    let admitted = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let by_grpc = is_admitted_by_grpc(dialer(1), ports[1]).await;
        let by_controller = is_admitted_by_grpc(dialer(CONTROLLER), ports[CONTROLLER]).await;
        [by_kafka, by_grpc, by_controller, is_admitted_by_registry(dialer(3), ports[3]).await]
    });
    assert_eq!(
        admitted,
        std::array::from_fn(|listener| combination.admits_anonymous(listener)),
        "{combination:?}"
    );
    assert_hidden_from_others(&dir.path().join("data"));
}

async fn is_admitted_by_grpc(dialer: Dialer, port: u16) -> bool {
    let mut channel =
        dialer.connect_lazy(&Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap());
    let request =
        http::Request::post("/vltava.v1.Access/DescribeUsers").header("content-type", "application/grpc");
    std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let response = channel.call(request.body(tonic::body::Body::empty()).unwrap()).await;
    response.is_ok_and(|it| {
        Status::from_header_map(it.headers()).is_none_or(|status| status.code() != Code::Unauthenticated)
    })
}

async fn is_admitted_by_registry(dialer: Dialer, port: u16) -> bool {
    let mut stream = dialer.dial(&format!("127.0.0.1:{port}")).await.unwrap();
    stream.write_all(b"GET /schemas/types HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    &status != b"HTTP/1.1 401"
}

fn assert_hidden_from_others(path: &Path) {
    // The node may have removed it meanwhile.
    let Ok(metadata) = fs::metadata(path) else { return };
    assert_eq!(metadata.permissions().mode() & 0o007, 0, "{}", path.display());
    fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .for_each(|entry| assert_hidden_from_others(&entry.path()));
}
