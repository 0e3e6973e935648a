//! Records that a subscriber does not get, and how they are reported.

use std::fmt;

use tonic::{Code, Status};
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::pubsub::{Notice, NoticeKind};

use super::notices::notice;
use crate::pubsub::status;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SkipCause {
    Deleted,
    BeyondEnd,
    Oversized { bytes: usize },
}

pub struct Skip {
    pub topic: String,
    pub partition: TopicPartition,
    pub offset: Offset,
    /// Where delivery continues. After [`SkipCause::BeyondEnd`], that is an earlier offset.
    pub next: Offset,
    pub cause: SkipCause,
}

impl Skip {
    pub fn record_count(&self) -> u64 {
        self.next.get().saturating_sub(self.offset.get())
    }

    pub fn notice(&self) -> Notice {
        let kind = match self.cause {
            SkipCause::Deleted => NoticeKind::SkippedDeleted,
            SkipCause::BeyondEnd => NoticeKind::OffsetReset,
            SkipCause::Oversized { .. } => NoticeKind::SkippedOversized,
        };
        Notice {
            offset: self.offset.get(),
            next_offset: self.next.get(),
            ..notice(kind, &self.topic, self.partition)
        }
    }

    /// The end of a stream that must not skip.
    pub fn status(&self) -> Status {
        let code = match self.cause {
            SkipCause::Deleted | SkipCause::BeyondEnd => ErrorCode::OffsetOutOfRange,
            SkipCause::Oversized { .. } => ErrorCode::MessageTooLarge,
        };
        let message = format!(
            "{self}. To continue at offset {}, subscribe without fail_on_skip, or reset the group's offset",
            self.next
        );
        status::with_code(Code::OutOfRange, Refusal::new(code, message))
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, offset, .. } = self;
        write!(f, "offset {offset} of {topic}-{} ", self.partition.partition)?;
        match self.cause {
            SkipCause::Deleted => write!(
                f,
                "was deleted before it was delivered, with {} offsets in all: raise the topic's retention, or consume faster",
                self.record_count()
            ),
            SkipCause::BeyondEnd => {
                write!(f, "is beyond the end of the partition, as after an unclean election")
            }
            SkipCause::Oversized { bytes } => {
                write!(f, "needs a message of {bytes} bytes: raise max_message_bytes")
            }
        }
    }
}
