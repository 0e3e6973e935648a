//! The metadata of self-healing in `vltava inspect image`.

use serde::Serialize;
use vltava_health::duration_text;
use vltava_health::healing::EndedRepairStatus;
use vltava_model::DirectoryId;
use vltava_proto::v1::HealingRecord;

use crate::healing::recent_table;
use crate::output::{Rows, or_dash};

#[derive(Serialize)]
pub struct HealingRecordView {
    on_by_default: bool,
    absences: Vec<AbsenceView>,
    retired_voters: Vec<RetiredVoterView>,
    recent: Vec<EndedRepairStatus>,
}

#[derive(Serialize)]
struct AbsenceView {
    broker: u32,
    elapsed_ms: u64,
    approved: bool,
    evacuated: bool,
}

#[derive(Serialize)]
struct RetiredVoterView {
    id: u32,
    directory_id: Option<String>,
    /// `None` if an administrator removed the voter.
    successor_directory_id: Option<String>,
}

impl From<&HealingRecord> for HealingRecordView {
    fn from(record: &HealingRecord) -> Self {
        let absences = record.absences.iter().map(|absence| AbsenceView {
            broker: absence.node_id,
            elapsed_ms: absence.elapsed_ms,
            approved: absence.is_approved,
            evacuated: absence.is_evacuated,
        });
        let retired_voters = record.retired_voters.iter().map(|voter| RetiredVoterView {
            id: voter.node_id,
            directory_id: directory_text(&voter.directory_id),
            successor_directory_id: directory_text(&voter.successor_directory_id),
        });
        Self {
            on_by_default: record.is_on_by_default,
            absences: absences.collect(),
            retired_voters: retired_voters.collect(),
            recent: record.recent.iter().map(EndedRepairStatus::from).collect(),
        }
    }
}

fn directory_text(id: &[u8]) -> Option<String> {
    DirectoryId::from_slice(id).map(|id| id.to_string())
}

impl HealingRecordView {
    pub fn text(&self) -> String {
        let mut text = String::new();
        if !self.absences.is_empty() {
            let mut rows = Rows::new(&["missing broker", "approved", "evacuated", "for at least"]);
            for AbsenceView { broker, elapsed_ms, approved, evacuated } in &self.absences {
                let elapsed = duration_text(elapsed_ms / 1000);
                rows.add([broker.to_string(), approved.to_string(), evacuated.to_string(), elapsed]);
            }
            text.push('\n');
            text.push_str(&rows.render());
        }
        if !self.retired_voters.is_empty() {
            let mut rows = Rows::new(&["retired voter", "directory", "successor"]);
            for RetiredVoterView { id, directory_id, successor_directory_id } in &self.retired_voters {
                rows.add([
                    id.to_string(),
                    or_dash(directory_id.as_ref()),
                    or_dash(successor_directory_id.as_ref()),
                ]);
            }
            text.push('\n');
            text.push_str(&rows.render());
        }
        text + &recent_table(&self.recent)
    }
}
