//! Broken steps and orderings that the tests must notice. `MUTANT=N` activates one.

pub struct Mutant {
    pub file: &'static str,
    /// An expression that occurs once in the file.
    pub correct: &'static str,
    pub broken: &'static str,
    /// A part of the name of the test that fails.
    pub test: &'static str,
    /// A part of that test's panic message.
    pub symptom: &'static str,
}

pub const ALL: &[Mutant] = &[
    Mutant {
        file: "src/notifier.rs",
        correct: "self.shared.is_asleep.store(true, Ordering::SeqCst)",
        broken: "let was_ready = ready(); self.shared.is_asleep.store(true, Ordering::SeqCst); \
                 if !was_ready && limit.is_none() { thread::park(); continue }",
        test: "acknowledged_appends",
        symptom: "deadlock",
    },
    Mutant {
        file: "relief.rs",
        correct: "self.relief.wake()",
        broken: "",
        test: "a_hung_commit_blocks_no_request",
        symptom: "deadlock",
    },
    Mutant {
        file: "relief.rs",
        correct: "self.wake_by(next_timer)",
        broken: "",
        test: "timers_fire_during",
        symptom: "deadlock",
    },
    Mutant {
        file: "relief.rs",
        correct: "self.is_stopped.store(true, Ordering::SeqCst)",
        broken: "self.wake(); return self.is_stopped.store(true, Ordering::SeqCst)",
        test: "concurrent_requests",
        symptom: "deadlock",
    },
    Mutant {
        file: "threads.rs",
        correct: "self.relief.wake()",
        broken: "",
        test: "a_hung_commit_blocks_no_request",
        symptom: "deadlock",
    },
    Mutant {
        file: "threads.rs",
        correct: "self.relief.wake_by(pause.until)",
        broken: "",
        test: "timers_fire_during",
        symptom: "deadlock",
    },
    Mutant {
        file: "threads.rs",
        correct: "!self.relief.is_active()",
        broken: "false",
        test: "concurrent_requests",
        symptom: "may sleep past",
    },
    Mutant {
        file: "threads.rs",
        correct: "self.relief.deactivate()",
        broken: "let _turn = lock(&self.worker); self.relief.deactivate()",
        test: "concurrent_requests",
        symptom: "deadlock",
    },
    Mutant {
        file: "claim.rs",
        correct: "self.slot.notify()",
        broken: "",
        test: "acknowledged_appends",
        symptom: "deadlock",
    },
    Mutant {
        file: "commit.rs",
        correct: "current.sync()",
        broken: "Ok(())",
        test: "acknowledged_appends",
        symptom: "was lost",
    },
    Mutant {
        file: "commit.rs",
        correct: "state.sealed.push_back(sealed)",
        broken: "state.sealed.push_back(sealed); state.files += 2",
        test: "acknowledged_appends",
        symptom: "files are listed",
    },
    Mutant {
        file: "commit.rs",
        correct: "self.shared.fail(error)",
        broken: "",
        test: "a_failed_fsync",
        symptom: "after a failure",
    },
    Mutant {
        file: "checkpointer.rs",
        correct: "shared.sync_unless_deleted(&**segment)",
        broken: "Ok(())",
        test: "acknowledged_appends",
        symptom: "was lost",
    },
    Mutant {
        file: "published_offsets.rs",
        correct: "self.high_watermark.load(Ordering::Acquire)",
        broken: "self.high_watermark.load(Ordering::Relaxed)",
        test: "offsets::",
        symptom: "a reader sees",
    },
    Mutant {
        file: "published_offsets.rs",
        correct: "self.high_watermark.swap(high_watermark.get(), Ordering::AcqRel)",
        broken: "self.high_watermark.swap(high_watermark.get(), Ordering::Relaxed)",
        test: "offsets::",
        symptom: "a reader sees",
    },
    Mutant {
        file: "published_offsets.rs",
        correct: "committed.min(unstable.max(self.log_start()))",
        broken: "self.high_watermark().min(unstable)",
        test: "offsets::",
        symptom: "an open transaction",
    },
];
