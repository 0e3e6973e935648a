//! The metrics of self-healing. Their labels are modes, kinds and states, so the number of series is fixed.

use vltava_model::configs::HealingMode;
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::{DescribeHealingResponse, RepairKind, RepairState};

/// Only the active controller has a `status`. The others export no series.
pub fn samples(status: Option<&DescribeHealingResponse>) -> [Sample; 4] {
    let mut modes = Vec::new();
    let mut counts = Vec::new();
    let mut replicas = Vec::new();
    let mut bytes = Vec::new();
    if let Some(status) = status {
        for mode in [HealingMode::Off, HealingMode::Advise, HealingMode::On].map(HealingMode::name) {
            modes.push((vec![mode.to_owned()], f64::from(u8::from(status.mode == mode))));
        }
        for kind in variants::<RepairKind>() {
            let name = label(kind.as_str_name(), "REPAIR_KIND_");
            let repairs = status.repairs.iter().filter(|repair| repair.kind() == kind);
            for state in variants::<RepairState>() {
                let count = repairs.clone().filter(|repair| repair.state() == state).count();
                counts.push((vec![name.clone(), label(state.as_str_name(), "REPAIR_STATE_")], count as f64));
            }
            let remaining: u64 = repairs.clone().map(|repair| u64::from(repair.replicas)).sum();
            replicas.push((vec![name.clone()], remaining as f64));
            // An unknown size must not look like a finished repair.
            let size: Option<u64> = repairs.map(|repair| repair.bytes).sum();
            bytes.extend(size.map(|size| (vec![name], size as f64)));
        }
    }
    [
        Sample {
            name: "vltava_healing_mode",
            help: "1 for the effective mode of self-healing, otherwise 0.",
            value: MetricValue::Gauges { labels: &["mode"], values: modes },
        },
        Sample {
            name: "vltava_healing_repairs",
            help: "Automatic repairs that run or wait.",
            value: MetricValue::Gauges { labels: &["kind", "state"], values: counts },
        },
        Sample {
            name: "vltava_healing_remaining_replicas",
            help: "Replicas that running and waiting repairs have yet to move.",
            value: MetricValue::Gauges { labels: &["kind"], values: replicas },
        },
        Sample {
            name: "vltava_healing_remaining_bytes",
            help: "Bytes that running and waiting repairs have yet to copy; absent while unknown.",
            value: MetricValue::Gauges { labels: &["kind"], values: bytes },
        },
    ]
}

/// The values of a consecutively numbered Protobuf enum, without the unspecified one.
fn variants<T: TryFrom<i32>>() -> impl Iterator<Item = T> {
    (1..).map_while(|number: i32| T::try_from(number).ok())
}

/// The spelling of `vltava healing status`.
fn label(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_ascii_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::Repair;

    use super::*;

    fn value(sample: &Sample, labels: &[&str]) -> Option<f64> {
        let MetricValue::Gauges { values, .. } = &sample.value else { panic!("it has labels") };
        values.iter().find(|(of, _)| of == labels).map(|(_, value)| *value)
    }

    #[test]
    fn repairs_are_summed_by_kind_and_an_unknown_size_is_absent() {
        let repairs = [Some(10), None].map(|bytes| Repair {
            kind: RepairKind::LostBroker.into(),
            state: RepairState::NeedsApproval.into(),
            replicas: 3,
            bytes,
            ..Repair::default()
        });
        let status =
            DescribeHealingResponse { mode: "on".into(), repairs: repairs.into(), recent: Vec::new() };
        let [mode, counts, replicas, bytes] = samples(Some(&status));
        assert_eq!((value(&mode, &["on"]), value(&mode, &["off"])), (Some(1.0), Some(0.0)));
        assert_eq!(value(&counts, &["lost-broker", "needs-approval"]), Some(2.0));
        assert_eq!(value(&counts, &["empty-broker", "overridden"]), Some(0.0));
        assert_eq!(value(&replicas, &["lost-broker"]), Some(6.0));
        assert_eq!((value(&bytes, &["lost-broker"]), value(&bytes, &["full-disk"])), (None, Some(0.0)));
        assert_eq!(value(&samples(None)[0], &["on"]), None);
    }
}
