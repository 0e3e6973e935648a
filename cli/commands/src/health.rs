//! `vltava cluster health`: whether clients can work, how many more nodes may fail, what to do; and whether
//! some nodes may stop now.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;
use vltava_client::{Admin, TopicSurvey};
use vltava_health::stop::{Obstacle, PausePolicy, StopCheck};
use vltava_health::{ClusterSnapshot, Count, Health, Problem, State, named_nodes};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::healing::repair_text;
use crate::output;
use crate::text::one_line;

/// The time for one request, and the pause between two rounds of requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// Say whether clients can work, how many more nodes may fail, and what to do
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava cluster health
  vltava cluster health --wait --timeout 5m && ./deploy.sh
  vltava cluster health --before-stop 2 --wait && ssh node2 systemctl restart vltava
  vltava cluster health --before-stop --rack eu-central-1a
  vltava cluster health --output json | jq -r '.problems[].what'

Checks controllers, brokers, replicas, log directories and free disk space. The exit code is 0 if the \
cluster is healthy and 1 otherwise. Warnings do not affect it.

With --before-stop, exit code 0 means that the nodes can be stopped together: the controllers keep their \
quorum, and every partition still satisfies min.insync.replicas and min.insync.racks.")]
pub struct HealthArgs {
    /// Wait until the cluster is healthy or --timeout expires
    #[arg(long)]
    wait: bool,

    /// Require at least this many brokers. A new cluster can be healthy before all of them have joined
    #[arg(long, value_name = "COUNT", conflicts_with = "before_stop")]
    brokers: Option<usize>,

    /// Check whether it is safe to stop these nodes together; with --wait, wait until it is
    #[arg(long, value_name = "ID", num_args = 0.., value_delimiter = ',')]
    before_stop: Option<Vec<u32>>,

    /// With --before-stop, check all nodes with this `broker.rack`
    #[arg(long, value_name = "NAME", requires = "before_stop")]
    rack: Option<String>,

    /// Accept downtime for partitions without a spare replica, and for a quorum of one or two controllers
    #[arg(long, requires = "before_stop")]
    accept_pauses: bool,
}

pub async fn run(args: HealthArgs, context: &Context) -> CliResult {
    match &args.before_stop {
        Some(nodes) => before_stop(&nodes.iter().copied().collect(), &args, context).await,
        None => health(&args, context).await,
    }
}

async fn health(args: &HealthArgs, context: &Context) -> CliResult {
    let health = evaluate_cluster(args, context, "waiting for the cluster to be healthy", |snapshot| {
        let mut health = Health::of(snapshot);
        if let Some(expected) = args.brokers {
            health.expect_brokers(expected);
        }
        // Waiting gives the user no more permissions.
        let reason = health.problems.first().filter(|_| !health.is_hidden()).map(|it| it.what.clone());
        Ok((health, reason))
    })
    .await?;
    output::print(context.format, &health, table)?;
    end(verdict(health.state), health.problems.iter())
}

fn verdict(state: State) -> &'static str {
    match state {
        State::Unknown => "it is not known whether the cluster is healthy",
        _ => "the cluster is not healthy",
    }
}

async fn before_stop(nodes: &BTreeSet<u32>, args: &HealthArgs, context: &Context) -> CliResult {
    let subject = match (&args.rack, nodes.is_empty()) {
        (Some(rack), true) => format!("rack {}", one_line(rack)),
        (None, false) => named_nodes("node", nodes),
        _ => return Err(CliError::new(Failure::Usage, "--before-stop needs either node ids or --rack NAME")),
    };
    let pauses = if args.accept_pauses { PausePolicy::Accept } else { PausePolicy::Refuse };
    let stop = evaluate_cluster(args, context, &format!("waiting until {subject} may stop"), |snapshot| {
        let stop = match &args.rack {
            Some(rack) => StopCheck::of_rack(snapshot, rack, pauses).map_err(not_found)?,
            None => StopCheck::of(snapshot, nodes, pauses).map_err(not_found)?,
        };
        let reason = stop.obstacles.first().filter(|_| stop.may_pass()).map(|it| it.problem.what.clone());
        Ok((stop, reason))
    })
    .await?;
    output::print(context.format, &stop, stop_table)?;
    end(&format!("{subject} may not stop now"), stop.obstacles.iter().map(|obstacle| &obstacle.problem))
}

fn not_found(error: impl ToString) -> CliError {
    CliError::new(Failure::NotFound, error.to_string())
}

/// Evaluates a snapshot of the cluster. With `--wait` this is repeated until `evaluate` returns no reason to
/// wait, or `--timeout` is over.
async fn evaluate_cluster<T>(
    args: &HealthArgs,
    context: &Context,
    waiting: &str,
    evaluate: impl Fn(&ClusterSnapshot) -> CliResult<(T, Option<String>)>,
) -> CliResult<T> {
    let client = client::connect(context)?;
    let timeout = context.timeout.unwrap_or(if args.wait { Duration::MAX } else { REQUEST_TIMEOUT });
    let admin = Admin::with_timeout(client.clone(), timeout.min(REQUEST_TIMEOUT));
    let admin = if args.wait { admin.with_failover() } else { admin };
    let (begun_at, wait) = (Instant::now(), client.wait_for(waiting));
    let survey = TopicSurvey::default();
    loop {
        let snapshot = ClusterSnapshot::ask(&admin, &survey).await;
        if let (Some(error), false) = (snapshot.unreachable(), args.wait) {
            return Err(error.clone().into());
        }
        let (result, reason) = evaluate(&snapshot)?;
        let Some(reason) = reason.filter(|_| args.wait) else { return Ok(result) };
        if begun_at.elapsed().saturating_add(PAUSE) >= timeout {
            return Ok(result);
        }
        wait.because(&reason);
        tokio::time::sleep(PAUSE).await;
    }
}

/// An error that names the first problem, if there is one.
fn end<'a>(verdict: &str, mut problems: impl ExactSizeIterator<Item = &'a Problem>) -> CliResult {
    let Some(first) = problems.next() else { return Ok(()) };
    let more = match problems.len() {
        0 => String::new(),
        more => format!(", and {more} more"),
    };
    Err(CliError::new(Failure::Failed, format!("{verdict}: {}{more}", first.what)))
}

fn table(health: &Health) -> String {
    let verdict = match health.state {
        State::Healthy => "The cluster is healthy.\n",
        State::ReducedRedundancy if health.problems.iter().all(|it| it.kind.starts_with("mirror-")) => {
            "The cluster is NOT healthy: a mirror needs attention.\n"
        }
        State::ReducedRedundancy => "The cluster is NOT healthy: redundancy is reduced.\n",
        State::Slow => "The cluster is NOT healthy: it is slow.\n",
        State::RequestsRefused => "The cluster is NOT healthy: requests are refused.\n",
        State::Unknown if health.is_hidden() => "This user may not see whether the cluster is healthy.\n",
        State::Unknown => "It is not known whether the cluster is healthy.\n",
    };
    let mut text = format!("{verdict}  {}\n  {}\n", health.clients, health.redundancy);
    if let Some(racks) = &health.racks {
        text.push_str(&format!("  {}\n", one_line(&racks.summary)));
    }
    let controller = match health.active_controller {
        Some(id) => format!(", controller {id} is active"),
        None => String::new(),
    };
    let moving = match health.moving_partitions {
        0 => String::new(),
        count => format!(", {count} being reassigned"),
    };
    for (what, count, condition, more) in [
        ("controllers", health.controllers, "healthy", controller.as_str()),
        ("brokers", health.brokers, "healthy", ""),
        ("partitions", health.partitions, "have all replicas in sync", moving.as_str()),
        ("log directories", health.log_directories, "healthy", ""),
    ] {
        text.push_str(&match count {
            Some(Count { all, healthy }) => format!("  {what}: {healthy} of {all} {condition}{more}\n"),
            None => format!("  {what}: not known\n"),
        });
    }
    health.problems.iter().for_each(|problem| add(&mut text, "", problem));
    health.warnings.iter().for_each(|warning| add(&mut text, "Warning: ", warning));
    if let Some(healing) = &health.healing {
        for repair in healing.repairs.iter().filter(|repair| !healing.is_warning(repair)) {
            text.push_str(&format!("\nSelf-healing ({}): {}", one_line(&healing.mode), repair_text(repair)));
        }
    }
    text
}

fn stop_table(stop: &StopCheck) -> String {
    let verdict = if stop.may_stop { "may stop now" } else { "may NOT stop now" };
    let subject =
        if stop.nodes.is_empty() { "The rack".to_owned() } else { named_nodes("Node", &stop.nodes) };
    let mut text = format!("{subject} {verdict}.\n");
    let problems = |of: &[Obstacle]| of.iter().map(|it| it.problem.clone()).collect::<Vec<_>>();
    problems(&stop.obstacles).iter().for_each(|problem| add(&mut text, "", problem));
    problems(&stop.pauses).iter().for_each(|problem| add(&mut text, "Until it is back: ", problem));
    text
}

fn add(text: &mut String, prefix: &str, Problem { what, remedy, .. }: &Problem) {
    text.push_str(&format!("\n{prefix}{what}\n  -> {remedy}\n"));
}

#[cfg(test)]
mod tests {
    use vltava_health::FORBIDDEN;

    use super::*;

    fn problem(what: &str) -> Problem {
        Problem { kind: "broker", what: what.into(), remedy: "start it".into(), refuses_requests: false }
    }

    fn health() -> Health {
        let count = |all, healthy| Some(Count { all, healthy });
        Health {
            healthy: true,
            state: State::Healthy,
            clients: "clients can work".into(),
            nodes_that_may_fail: Some(1),
            redundancy: "one more node may fail".into(),
            racks: None,
            active_controller: Some(1),
            controllers: count(3, 3),
            brokers: count(3, 2),
            partitions: None,
            writable_partitions: None,
            moving_partitions: 0,
            log_directories: count(4, 4),
            problems: Vec::new(),
            warnings: Vec::new(),
            healing: None,
        }
    }

    #[test]
    fn an_unknown_state_is_not_called_unhealthy() {
        assert!(verdict(State::Unknown).starts_with("it is not known"));
    }

    #[test]
    fn the_table_shows_counts_problems_and_warnings() {
        let healthy = "The cluster is healthy.\n  clients can work\n  one more node may fail\n";
        assert!(table(&health()).starts_with(healthy));
        let count = Some(Count { all: 9, healthy: 9 });
        let sick = Health {
            healthy: false,
            state: State::ReducedRedundancy,
            partitions: count,
            moving_partitions: 4,
            problems: vec![problem("broker 2 is gone")],
            warnings: vec![problem("broker 3 is old")],
            ..health()
        };
        let expected = "\
The cluster is NOT healthy: redundancy is reduced.
  clients can work
  one more node may fail
  controllers: 3 of 3 healthy, controller 1 is active
  brokers: 2 of 3 healthy
  partitions: 9 of 9 have all replicas in sync, 4 being reassigned
  log directories: 4 of 4 healthy

broker 2 is gone
  -> start it

Warning: broker 3 is old
  -> start it
";
        assert_eq!(table(&sick), expected);
        let problems = vec![Problem { kind: "mirror-late-writes", ..problem("the source has more records") }];
        assert!(
            table(&Health { problems, ..sick }).starts_with("The cluster is NOT healthy: a mirror needs")
        );
        let problems = vec![Problem { kind: FORBIDDEN, ..problem("nothing is known") }];
        let hidden = Health { healthy: false, state: State::Unknown, problems, ..health() };
        assert!(table(&hidden).starts_with("This user may not see whether"));
    }

    #[test]
    fn json_has_the_fields_of_release_0_2_0_and_new_ones_beside_them() {
        let problems = vec![problem("broker 2 is gone")];
        let json = serde_json::to_value(Health { healthy: false, problems, ..health() }).unwrap();
        assert_eq!((&json["healthy"], &json["active_controller"]), (&false.into(), &1.into()));
        assert_eq!(json["brokers"], serde_json::json!({"all": 3, "healthy": 2}));
        assert_eq!((&json["partitions"], &json["moving_partitions"]), (&serde_json::Value::Null, &0.into()));
        let first = serde_json::json!({
            "kind": "broker", "what": "broker 2 is gone", "remedy": "start it", "refuses_requests": false,
        });
        assert_eq!((&json["problems"][0], &json["warnings"]), (&first, &serde_json::json!([])));
        assert_eq!((&json["state"], &json["nodes_that_may_fail"]), (&"healthy".into(), &1.into()));
    }

    #[test]
    fn the_answer_about_a_stop_names_the_obstacles() {
        let obstacle = Obstacle { problem: problem("broker 2 is gone"), passes: true };
        let mut stop = StopCheck {
            node: Some(1),
            nodes: [1].into(),
            may_stop: false,
            obstacles: vec![obstacle],
            pauses: Vec::new(),
        };
        assert_eq!(stop_table(&stop), "Node 1 may NOT stop now.\n\nbroker 2 is gone\n  -> start it\n");
        std::mem::swap(&mut stop.obstacles, &mut stop.pauses);
        stop.may_stop = true;
        let expected = "Node 1 may stop now.\n\nUntil it is back: broker 2 is gone\n  -> start it\n";
        assert_eq!(stop_table(&stop), expected);
    }
}
