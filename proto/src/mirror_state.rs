//! Converts the state of a mirrored topic between messages and the model.

use vltava_model::MirrorState;

use crate::v1;

impl From<MirrorState> for v1::MirrorState {
    fn from(state: MirrorState) -> Self {
        match state {
            MirrorState::Following => Self::Following,
            MirrorState::Paused => Self::Paused,
            MirrorState::Failed => Self::Failed,
            MirrorState::Stopped => Self::Stopped,
            MirrorState::Promoted => Self::Promoted,
        }
    }
}

impl v1::MirrorState {
    /// Returns `None` for the unspecified state.
    pub fn to_model(self) -> Option<MirrorState> {
        MirrorState::ALL.into_iter().find(|state| Self::from(*state) == self)
    }
}
