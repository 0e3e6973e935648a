//! `vltava server`: reads the config file, and runs one node until a signal.

use std::io;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use vltava_commands::exit::{CliError, CliResult};
use vltava_commands::home::Home;
use vltava_commands::node_args::ServerArgs;
use vltava_commands::node_config::{self, NodeConfig};
use vltava_commands::output;
use vltava_node::config::Config;
use vltava_node::fatal::FatalHandler;
use vltava_node::health::Health;
use vltava_node::limits::Descriptors;
use vltava_node::shutdown::Shutdown;
use vltava_node::{limits, notify, orphans, probe, telemetry};
use vltava_server::{Security, SecurityError, StartError, check_creatable, run_node};

use crate::allocator;

pub fn run(args: ServerArgs) -> CliResult {
    limits::hide_new_files_from_others();
    let loaded = node_config::load(
        &args,
        |config| Security::check(config).is_ok(),
        |dir| check_creatable(dir).map_err(CliError::failed),
    )?;
    if args.check {
        return check(&loaded, args.print_toml);
    }
    let mut config = loaded.config;
    config.may_upgrade_data = args.upgrade_data;
    telemetry::init(args.log_format.into(), "info").map_err(CliError::usage)?;
    limits::refuse_huge_pages();
    allocator::start_purging().map_err(thread_error)?;
    let descriptors = Descriptors::share(limits::raise_open_files(), 1, config.limits.connections_max);
    let runtime = runtime(config.limits.network_threads)?;
    let result = runtime.block_on(serve(config, descriptors));
    if let Err(error) = &result {
        notify::status(&format!("cannot start: {error}"));
    }
    runtime.shutdown_timeout(Duration::from_secs(5));
    result
}

fn check(NodeConfig { config, toml, .. }: &NodeConfig, prints_toml: bool) -> CliResult {
    let security = Security::check(config).map_err(|error| config_error(config, &error))?;
    let ending = security.certificates.warning(SystemTime::now());
    let warnings = config.warnings.iter().chain(&security.warnings).chain(&ending);
    let warnings: String = warnings.map(|warning| format!("warning: {warning}\n")).collect();
    if !prints_toml {
        return output::write_out(format!("{warnings}{} is in order\n", config.origin).as_bytes());
    }
    let toml = toml.as_ref().ok_or_else(|| CliError::usage(format!("{} is TOML already", config.origin)))?;
    eprint!("{warnings}");
    output::write_out(toml.as_bytes())
}

/// The runtime that serves connections.
pub fn runtime(threads: usize) -> CliResult<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("vltava-net")
        .on_thread_park(vltava_threads::run_idle_hook)
        .enable_all()
        .build()
        .map_err(thread_error)
}

pub fn thread_error(error: io::Error) -> CliError {
    CliError::failed(format!("threads cannot be started: {error}"))
}

/// An error in files or values that the config file names counts as an error of the config file.
fn config_error(config: &Config, error: &SecurityError) -> CliError {
    CliError::usage(format!("{}: {error}", config.origin))
}

/// systemd restarts a node after a failure, but not after an error in its config.
fn start_error(config: &Config, error: StartError) -> CliError {
    match error {
        // The clock may be wrong at boot, in either direction. Elsewhere an expired certificate is a config error.
        StartError::Security(SecurityError::Certificate(error))
            if error.source.is_not_yet_valid()
                || (error.source.is_expired() && notify::is_under_systemd()) =>
        {
            CliError::failed(error)
        }
        StartError::Security(error) => config_error(config, &error),
        StartError::Bind(error) if config.is_translated => CliError::failed(format!(
            "{error}. GRPC, CONTROLLER and HTTP are supplied if `listeners` lacks them: to move one, add it there, as in \
             HTTP://:8192"
        )),
        error => CliError::failed(error),
    }
}

async fn serve(config: Config, descriptors: Descriptors) -> CliResult {
    let shutdown = Shutdown::new();
    let handlers = shutdown.on_signals().and_then(|()| orphans::reap_if_init());
    handlers.map_err(|error| CliError::failed(format!("signals cannot be handled: {error}")))?;
    let version = crate::VERSION;
    tracing::info!(
        node = %config.node_id, version, config = %config.origin, roles = ?config.roles,
        log_dirs = ?config.storage.log_dirs, "starting"
    );
    let state = watch::Sender::new("starting".to_owned());
    if let Err(error) = probe::serve(state.subscribe()) {
        tracing::warn!(%error, "`vltava probe` cannot reach this node: it needs /proc and Unix sockets");
    }
    let notes = Home::of_process().mount_notes_directory();
    let started =
        run_node(config.clone(), version, descriptors, FatalHandler::process(), state.clone(), notes);
    let node = tokio::select! {
        node = started => node.map_err(|error| start_error(&config, error))?,
        reason = shutdown.requested() => {
            tracing::info!("{reason} before the node had started");
            return Ok(());
        }
    };
    // Reported before the node is ready: otherwise `systemctl start` of the first node would wait for the
    // others, which are started after it.
    notify::ready("waiting for the cluster");
    let reporting = node.health().follow(|current| {
        notify::status(&current);
        state.send_replace(current);
    });
    tokio::select! {
        _ = async { tokio::join!(reporting, log_when_ready(node.health(), &config)) } => {}
        _ = shutdown.requested() => {}
    }
    notify::stopping();
    state.send_replace("stopping".to_owned());
    node.stop().await;
    tracing::info!("stopped");
    Ok(())
}

async fn log_when_ready(health: &Health, config: &Config) {
    health.wait_ready().await;
    tracing::info!("ready");
    if config.is_translated {
        // Testcontainers and start-up scripts wait for one of these phrases.
        tracing::info!(
            "ready, in Kafka's words: Transitioning from RECOVERY to RUNNING; Kafka Server started; \
             [KafkaServer id={}] started",
            config.node_id
        );
    }
}

#[cfg(test)]
mod tests {
    use vltava_commands::exit::Failure;
    use vltava_commands::node_args::LogFormat;

    use super::*;

    #[test]
    fn a_missing_certificate_is_a_config_error() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("node.toml");
        let file = "node.id = 1\nlog.dirs = [\"d\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n\
                    listener.security.protocol.map = \"KAFKA:SSL\"\nssl.keystore.location = \"node.pem\"\n";
        std::fs::write(&config, file).unwrap();
        let args = ServerArgs {
            upgrade_data: false,
            config: Some(config),
            kafka_environment: false,
            print_toml: false,
            overrides: Vec::new(),
            log_format: LogFormat::Human,
            check: true,
        };
        let error = run(args).unwrap_err();
        assert_eq!(error.failure(), Failure::Usage);
        assert!(error.to_string().contains("KAFKA: ") && error.to_string().contains("node.pem"), "{error}");
    }
}
