//! `vltava mirror rollback-plan`: describes the way back to Kafka. It changes nothing.

use clap::Args;
use serde_json::Value;
use vltava_migration::rollback::{ConnectorOptions, Plan, plan};

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::text::{one_line, shell_word};
use crate::{client, output};

/// Print the steps that return a mirror's topics to Kafka
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror rollback-plan kafka --vltava-bootstrap 10.0.0.1:9092 --kafka-bootstrap kafka1:9092

The plan is a shell script with the steps as comments. For promoted topics it starts a MirrorMaker
connector at the offsets of the promotion. This command itself changes nothing.")]
pub struct RollbackPlanArgs {
    /// The mirror
    name: String,
    /// Only this topic; repeatable
    #[arg(long)]
    topic: Vec<String>,
    /// This cluster's Kafka listeners, as Kafka Connect reaches them
    #[arg(long, value_name = "SERVERS", default_value = "VLTAVA_HOST:9092")]
    vltava_bootstrap: String,
    /// The Kafka cluster's bootstrap servers
    #[arg(long, value_name = "SERVERS", default_value = "KAFKA_HOST:9092")]
    kafka_bootstrap: String,
}

pub async fn run(args: RollbackPlanArgs, context: &Context) -> CliResult {
    let mirrors = client::admin(context)?.list_mirrors().await?;
    let mirror =
        mirrors.into_iter().find(|mirror| mirror.settings.as_ref().is_some_and(|it| it.name == args.name));
    let Some(mut topics) = mirror.map(|mirror| mirror.topics) else {
        let message = format!("there is no mirror {}: see `vltava mirror list`", one_line(&args.name));
        return Err(CliError::new(Failure::NotFound, message));
    };
    if let Some(name) = args.topic.iter().find(|name| topics.iter().all(|topic| topic.name != **name)) {
        return Err(CliError::new(
            Failure::NotFound,
            format!("the mirror has no topic {}: see `vltava mirror status`", one_line(name)),
        ));
    }
    topics.retain(|topic| args.topic.is_empty() || args.topic.contains(&topic.name));
    let options = ConnectorOptions {
        name: format!("{}-rollback", args.name),
        vltava_bootstrap: args.vltava_bootstrap,
        kafka_bootstrap: args.kafka_bootstrap,
    };
    output::print(context.format, &plan(&options, topics), |plan| render(plan, &options.name))
}

fn render(plan: &Plan, connector_name: &str) -> String {
    let mut text = String::new();
    if !plan.unpromoted_topics.is_empty() {
        text += &format!(
            "# Not promoted: {}\n\
             # Kafka has all records of these topics, at the same offsets. Restart their consumers with Kafka's\n\
             # addresses. A group that has moved resumes from its last commit in Kafka, unless you first set its\n\
             # offsets there to those of `vltava groups describe`.\n\n",
            plan.unpromoted_topics.join(", ")
        );
    }
    let Some(connector) = &plan.connector else {
        return text + "# No topic is promoted, so nothing has to be copied back.\n";
    };
    if !plan.failed_over_topics.is_empty() {
        text += &format!(
            "# Failed over: {}\n\
             # Kafka may have records that never arrived here. The copied records will follow them.\n\n",
            plan.failed_over_topics.join(", ")
        );
    }
    text += &format!(
        "# Promoted: {}\n\
         # Records written since the promotion get new offsets in Kafka, and may arrive twice.\n\
         #\n\
         # 1. Set CONNECT_URL to a Kafka Connect cluster (3.7 or later) that writes to Kafka, and run this script.\n\
         #    For secured clusters, add client properties with the prefixes source.cluster. and target.cluster.\n\
         set -eu\n",
        plan.promoted_topics.join(", ")
    );
    let path = format!("/connectors/{connector_name}");
    text += &request("POST", "/connectors", Some(connector));
    if let Some(offsets) = &plan.offsets {
        text += &request("PATCH", &format!("{path}/offsets"), Some(offsets));
    }
    text += &request("PUT", &format!("{path}/resume"), None);
    text + &format!(
        "# 2. Stop the producers. Wait until GET {path}/offsets shows their last records.\n\
         # 3. Restart the producers and consumers with Kafka's addresses. A group resumes from its last commit in\n\
         #    Kafka, so it repeats what it consumed here. Offsets committed here after the promotion are not valid there.\n\
         # 4. Delete the connector and the mirror.\n"
    )
}

fn request(method: &str, path: &str, body: Option<&Value>) -> String {
    let command = format!("curl -sS --fail-with-body -X {method} \"$CONNECT_URL\"{}", shell_word(path));
    match body {
        Some(body) => {
            format!("{command} -H 'Content-Type: application/json' -d @- <<'JSON'\n{body:#}\nJSON\n")
        }
        None => command + "\n",
    }
}
