//! Which records of a tiered partition are where, for `topics describe`.

use serde::Serialize;
use vltava_proto::v1::RemoteLog;

use crate::disk_usage::size_text;
use crate::output::or_dash;

#[derive(Serialize)]
pub(super) struct RemoteView {
    local_log_start_offset: u64,
    /// `None` while the store has no segments.
    end_offset: Option<u64>,
    segments: u64,
    bytes: u64,
    unsaved_bytes: u64,
    unsaved_age_ms: u64,
}

impl From<RemoteLog> for RemoteView {
    fn from(log: RemoteLog) -> Self {
        let RemoteLog { local_log_start_offset, end_offset, segments, bytes, unsaved_bytes, unsaved_age_ms } =
            log;
        let end_offset = (segments > 0).then_some(end_offset);
        Self { local_log_start_offset, end_offset, segments, bytes, unsaved_bytes, unsaved_age_ms }
    }
}

impl RemoteView {
    pub const HEADINGS: [&str; 4] = ["local start", "remote end", "remote size", "not copied"];

    pub fn cells(view: Option<&Self>) -> [String; 4] {
        [
            or_dash(view.map(|it| it.local_log_start_offset)),
            or_dash(view.and_then(|it| it.end_offset)),
            size_text(view.map(|it| it.bytes)),
            size_text(view.map(|it| it.unsaved_bytes)),
        ]
    }
}
