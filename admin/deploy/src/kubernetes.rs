//! Replaces the pods of Vltava's StatefulSets through `kubectl`.

use std::process::Command;

use serde::Deserialize;
use serde_json::Value;

use crate::program::{self, ProgramOutput};
use crate::rollout::{self, Cluster, Fleet, Member, ProcessState, Rollout, Scope};
use crate::{DeployError, DeployResult, Progress};

const SELECTOR: &str = "--selector=app.kubernetes.io/name=vltava";
/// An annotation of the StatefulSet: the revision that is being rolled out, and the UIDs of the pods to replace.
const PENDING: &str = "vltava-rollout";
const CANNOT_RESUME: &str = "an interrupted rollout will start over: to resume one, you need permission to list ConfigMaps, and to \
    list and patch StatefulSets";

pub fn roll_out(kubectl_flags: &[String], accepts_pauses: bool, progress: Progress) -> DeployResult {
    let mut listing =
        kubectl(kubectl_flags, &["get", "statefulsets,configmaps,pods", SELECTOR, "--output=json"])?;
    if is_forbidden(&listing) {
        progress.note(CANNOT_RESUME);
        listing = kubectl(kubectl_flags, &["get", "pods", SELECTOR, "--output=json"])?;
    }
    if listing.code != Some(0) {
        return Err(DeployError::refused(listing.stderr));
    }
    let objects: ObjectList = listing.parse_json()?;
    let members = objects.members();
    if members.is_empty() {
        return Err(DeployError::Failed(
            "no pods of Vltava were found: check --namespace and --context".into(),
        ));
    }
    let fleet = &Pods { kubectl_flags, objects, progress };
    if let Some(problem) =
        Cluster::new(fleet, &members).feature_level(progress).and_then(rollout::check_level)
    {
        return Err(DeployError::Failed(problem));
    }
    Rollout {
        fleet,
        members: &members,
        scope: Scope::EachNode,
        accepts_pauses,
        accepts_unhealthy_cluster: false,
        progress,
    }
    .run()?;
    progress.report("all pods were replaced");
    Ok(())
}

fn is_forbidden(output: &ProgramOutput) -> bool {
    output.code != Some(0) && output.stderr.contains("(Forbidden)")
}

fn kubectl(flags: &[String], arguments: &[&str]) -> DeployResult<ProgramOutput> {
    program::run(Command::new("kubectl").args(flags).args(arguments))
}

#[derive(Deserialize)]
struct ObjectList {
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    kind: String,
    metadata: Metadata,
    #[serde(default)]
    status: Value,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    uid: String,
    generation: u64,
    resource_version: String,
    annotations: Value,
}

impl Object {
    fn node_id(&self) -> Option<u32> {
        self.metadata.name.rsplit('-').next().filter(|_| self.kind == "Pod")?.parse().ok()
    }

    fn process_state(&self) -> ProcessState {
        let entries = |list: &str| self.status[list].as_array().into_iter().flatten();
        let node = entries("containerStatuses").find(|container| container["name"] == "vltava");
        if entries("conditions")
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        {
            ProcessState::Ready
        } else if node.is_some_and(|node| node["state"]["waiting"]["reason"] == "CrashLoopBackOff") {
            ProcessState::Crashed
        } else if self.status["phase"] == "Pending" {
            ProcessState::Stopped
        } else {
            ProcessState::NotReady
        }
    }
}

impl ObjectList {
    /// Changes with every edit of a StatefulSet's spec or a ConfigMap.
    fn revision(&self) -> String {
        let versions = self.items.iter().filter_map(|object| match object.kind.as_str() {
            "StatefulSet" => Some(object.metadata.generation.to_string()),
            "ConfigMap" => Some(object.metadata.resource_version.clone()),
            _ => None,
        });
        versions.collect::<Vec<_>>().join(".")
    }

    fn members(&self) -> Vec<Member> {
        let prefix = format!("{}:", self.revision());
        let records = self.items.iter().filter_map(|object| object.metadata.annotations[PENDING].as_str());
        let pending: Vec<&str> = records
            .filter_map(|record| record.strip_prefix(&prefix))
            .flat_map(|uids| uids.split(','))
            .collect();
        let members = self.items.iter().filter_map(|pod| {
            Some(Member {
                id: pod.node_id()?,
                name: format!("pod/{}", pod.metadata.name),
                process: pod.process_state(),
                is_selected: true,
                is_pending: pending.contains(&pod.metadata.uid.as_str()),
                ..Member::default()
            })
        });
        members.collect()
    }
}

struct Pods<'a> {
    kubectl_flags: &'a [String],
    objects: ObjectList,
    progress: Progress,
}

impl Pods<'_> {
    fn metadata(&self, node: u32) -> &Metadata {
        let pod = self.objects.items.iter().find(|object| object.node_id() == Some(node));
        &pod.expect("each member is a listed pod").metadata
    }

    fn names(&self, nodes: &[u32]) -> Vec<&str> {
        nodes.iter().map(|node| self.metadata(*node).name.as_str()).collect()
    }

    fn change(&self, arguments: &[&str]) -> DeployResult {
        kubectl(self.kubectl_flags, arguments)?.require_success("kubectl failed").map(drop)
    }

    fn command_text(&self, verb: &str, nodes: &[u32]) -> String {
        let flags = self.kubectl_flags.iter().map(String::as_str).collect();
        [vec!["kubectl"], flags, vec![verb], self.names(nodes)].concat().join(" ")
    }
}

impl Fleet for Pods<'_> {
    fn run_vltava(&self, node: u32, arguments: &[&str]) -> DeployResult<ProgramOutput> {
        let pod = format!("pod/{}", self.metadata(node).name);
        kubectl(
            self.kubectl_flags,
            &[&["exec", &pod, "--", "vltava", "--server", "127.0.0.1:7092"], arguments].concat(),
        )
    }

    fn process_state(&self, node: u32) -> DeployResult<ProcessState> {
        let output =
            kubectl(self.kubectl_flags, &["get", "pod", &self.metadata(node).name, "--output=json"])?;
        Ok(output.parse_json::<Object>()?.process_state())
    }

    fn record_pending(&self, nodes: &[u32]) -> DeployResult {
        let uids: Vec<&str> = nodes.iter().map(|node| self.metadata(*node).uid.as_str()).collect();
        let record = format!("{PENDING}={}:{}", self.objects.revision(), uids.join(","));
        let output =
            kubectl(self.kubectl_flags, &["annotate", "statefulsets", SELECTOR, "--overwrite", &record])?;
        if is_forbidden(&output) {
            self.progress.note(CANNOT_RESUME);
            return Ok(());
        }
        output.require_success("kubectl failed").map(drop)
    }

    fn restart(&self, nodes: &[u32]) -> DeployResult {
        self.change(&[vec!["delete", "pod"], self.names(nodes)].concat())
    }

    fn confirm(&self, _: u32) -> DeployResult {
        // Nothing was saved, because the manifest belongs to the operator.
        Ok(())
    }

    fn recover(&self, node: u32) -> DeployResult<String> {
        Ok(format!(
            "See `{}` and `{}`. Apply a working manifest and run this again, which replaces that pod first.",
            self.command_text("describe pod", &[node]),
            self.command_text("logs", &[node]),
        ))
    }

    fn describe_override(&self, nodes: &[u32]) -> String {
        format!(
            "Resolve that and run this again to resume. `{}` replaces the pod regardless, which can interrupt clients.",
            self.command_text("delete pod", nodes)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn members(config_version: &str) -> Vec<Member> {
        let pod = |id: u32, status| json!({"kind": "Pod", "metadata": {"name": format!("vltava-{id}"), "uid": format!("u{id}")}, "status": status});
        let crashed = json!({"name": "vltava", "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
        let list = json!({"items": [
            {"kind": "StatefulSet", "metadata": {"name": "zone-1", "generation": 2, "annotations": {PENDING: "2.70:old,u2"}}},
            {"kind": "ConfigMap", "metadata": {"resourceVersion": config_version}},
            pod(1, json!({"conditions": [{"type": "Ready", "status": "True"}]})),
            pod(2, json!({"conditions": [{"type": "Ready", "status": "False"}]})),
            pod(3, json!({"containerStatuses": [crashed]})),
            pod(4, json!({"phase": "Pending"})),
        ]});
        serde_json::from_value::<ObjectList>(list).unwrap().members()
    }

    #[test]
    fn a_pod_counts_as_stopped_only_on_evidence() {
        let states: Vec<_> = members("70").iter().map(|member| member.process).collect();
        assert_eq!(
            states,
            [ProcessState::Ready, ProcessState::NotReady, ProcessState::Crashed, ProcessState::Stopped]
        );
    }

    #[test]
    fn a_rollout_resumes_only_for_the_same_revision() {
        let pending =
            |version| Vec::from_iter(members(version).iter().filter(|it| it.is_pending).map(|it| it.id));
        assert_eq!(pending("70"), [2]);
        assert!(pending("71").is_empty());
    }
}
